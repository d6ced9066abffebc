/**
 * The context in which the `client` commands run. On the command line, each command opens its own
 * connection and stops on a signal. At the interactive prompt, all commands share one connection.
 * Tests pass in a fake cluster.
 */

import type { ReadConsistency, RequestId, RequestResult } from "../../../client/request.ts";
import type { StorePin } from "../../../client/stores/known-store.ts";
import { Client, type ClientTarget } from "../../../connection/client.ts";
import { Connection } from "../../../connection/connection.ts";
import { Members } from "../../../connection/members.ts";
import { queryStatus } from "../../../connection/node-client.ts";
import type { Operation, Reply } from "../../../operations/command.ts";
import { interruptibleBy } from "../../../platform/interruptible.ts";
import { durationIn, option, requestIdType } from "../../args/flag-values.ts";
import {
  embeddedAdvice,
  endpointOf,
  resolveTarget,
  type Target,
  type TargetFlags,
  targetArgs,
} from "../../args/target.ts";
import { usageError } from "../../args/usage-errors.ts";
import type { CommandContext } from "../../command.ts";
import { escapeControl } from "../../output/format-values.ts";
import { createInterruption, Interrupted, Signals } from "../../signals.ts";
import { type CommandChanges, withChanges } from "./command-changes.ts";
import type { ClientContext, CommandConnection } from "./connection.ts";

const commandLineContext: ClientContext = {
  connect: openConnection,
  queryStatus,
  stdin: () => Bun.stdin.stream(),
  releaseTerminal: (work) => work(),
  alwaysEndsWithNewline: false,
};

export const clientArgs = {
  ...targetArgs,
  timeout: option(
    "Timeout for each request",
    durationIn({ min: 1, max: 60 * 60 * 1000, example: 5000 }),
    { default: "5s" },
  ),
} as const;

/** The context, connection and timeout that all of a command's requests share. */
export type OperationScope = {
  readonly context: CommandContext;
  readonly connection: CommandConnection;
  readonly timeoutMs: number;
  readonly changes: CommandChanges;
};

/** The parsed values of `clientArgs`. */
export type ClientFlags = TargetFlags & { readonly timeout: number };

export type OperationRequest = {
  readonly operation: Operation;
  /**
   * The name that messages use to refer to the request. Defaults to a description of the operation,
   * such as `put "color"`.
   */
  readonly name?: string;
  /** The read consistency. Defaults to linearizable. */
  readonly consistency?: ReadConsistency;
  /** The maximum staleness that a stale read accepts, in milliseconds. */
  readonly ageMsMax?: number | undefined;
  /** If true, the result shows the size of the written value instead of the value. */
  readonly hidesValue?: boolean;
  readonly onBehalfOf?: string;
  readonly pin?: StorePin;
  /**
   * If true, the read waits for any restore in progress to finish, just as a write does. If false,
   * the read may see a partially restored store.
   */
  readonly needsWholeStore?: boolean;
  /** The request ID of the earlier write that this request retries. */
  readonly retryOf?: RequestId | null;
};

export type Committed<R extends Reply = Reply> = Omit<
  Extract<RequestResult, { kind: "committed" }>,
  "reply"
> & {
  readonly reply: R;
  /** The time from submitting the request to receiving its result, in milliseconds. */
  readonly ms: number;
};

/** The flags shared by all commands that write. */
export const writeArgs = {
  "request-id": option(
    "Request id of an earlier write to retry; the write is applied at most once",
    requestIdType,
  ),
  ...clientArgs,
} as const;

export const clientOf = ({ context }: { readonly context: CommandContext }): ClientContext =>
  context.client ?? commandLineContext;

/**
 * Returns standard input. Throws if the prompt is reading its commands from standard input. `name`
 * is the flag or argument to mention in the error.
 */
export function stdinOf(
  call: { readonly context: CommandContext },
  name: string,
): AsyncIterable<Uint8Array> {
  const { stdin } = clientOf(call);
  if (stdin !== null) return stdin();
  throw usageError({
    code: "stdin-in-use",
    message: `${name} cannot be used at the prompt`,
    reason: "the prompt reads its commands from standard input",
    suggestions: ["read a file instead"],
  });
}

/**
 * Throws `Interrupted` if a signal has arrived. The program then prints any pending output and
 * exits with the signal's exit code.
 */
export function throwIfInterrupted({ interruptedBy }: CommandConnection): void {
  const signal = interruptedBy();
  if (signal !== null) throw new Interrupted(signal);
}

/**
 * Yields the items until a signal arrives, then throws `Interrupted`. A signal also interrupts the
 * wait for the next item.
 */
export async function* untilInterrupted<T>(
  { interrupted }: CommandConnection,
  items: AsyncIterable<T>,
): AsyncGenerator<T> {
  const iterator = items[Symbol.asyncIterator]();
  const wait = interruptibleBy(interrupted);
  for (;;) {
    const next = await wait(iterator.next());
    if (typeof next === "string") throw new Interrupted(next);
    if (next.done === true) return;
    yield next.value;
  }
}

/**
 * Opens a connection, runs `work`, and closes the connection even if `work` fails. Pass `earlier` if
 * the command may already have made changes.
 */
export async function withConnection<T>(
  { context, args }: { readonly context: CommandContext; readonly args: ClientFlags },
  work: (scope: OperationScope) => Promise<T>,
  earlier?: CommandChanges,
): Promise<T> {
  const connection = await clientOf({ context }).connect(args);
  connection.cluster.client.onOtherStore?.(
    (text) => void context.messages.printLine(`warning: ${escapeControl(text)}`),
  );
  try {
    return await withChanges(
      (changes) => work({ context, connection, timeoutMs: args.timeout, changes }),
      earlier,
    );
  } finally {
    connection.close();
  }
}

/**
 * Opens a connection to the cluster specified by the flags. If the process receives a signal such
 * as SIGINT, all pending requests time out immediately.
 */
async function openConnection(flags: TargetFlags): Promise<CommandConnection> {
  const target = await resolveTarget(flags);
  const endpoint = await endpointOf(target);
  const client = await Client.open(endpoint);
  // For a local cluster, cluster.json already lists all members, so a short-lived command does not
  // need to request the member list from the nodes.
  const members = new Members(client, { asksImmediately: !target.isLocalCluster });
  const signals = new Signals();
  const { interrupt, interrupted, interruptedBy } = createInterruption();
  void signals.next().then((signal) => {
    interrupt(signal);
    client.timeOutAll();
  });
  return {
    cluster: new Connection(client),
    nodes: client,
    // `source` and `embeddedAdvice` are getters because their values can change while the command
    // waits for an embedded node.
    get source() {
      return target.source;
    },
    get embeddedAdvice() {
      return embeddedAdvice(target);
    },
    isLocalCluster: target.isLocalCluster,
    isDefaultAddress: target.isDefaultAddress,
    openWatch: async (watch) => client.watch(watch),
    members: () => members.known,
    interruptedBy,
    interrupted,
    close: () => {
      signals.close();
      members.close();
      client.close();
    },
  };
}

/**
 * Resolves the cluster endpoint for a command that serves other clients, such as `cluster gateway`.
 * These commands must reach the nodes directly, over UDP or through the data folder. Throws if
 * `target` is the URL of another gateway.
 */
export function resolveEndpoint(target: Target): Promise<ClientTarget> {
  if (target.gateways.length === 0) return endpointOf(target);
  throw usageError({
    code: "bad-value",
    message: `this command cannot use the URL in ${target.source}`,
    reason: "a gateway sends datagrams to the nodes, not to another gateway",
    suggestions: ["pass the nodes' addresses: --nodes HOST:PORT,…"],
  });
}
