/** What all calls of a client have in common: time limits, signals, tracing, and an error for each failure. */

import { withDataFlag } from "../base/data-flag.ts";
import { addMs, type Millis } from "../base/ids.ts";
import type { LocatedReply } from "../client/failure.ts";
import type { StorePin } from "../client/known-store.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { isAppliedReply, type ReadConsistency, type RequestId } from "../client/request.ts";
import {
  type Client,
  type ClientMachine,
  type ClientTarget,
  machineOf,
} from "../connection/client.ts";
import { ClusterStart } from "../connection/cluster-start.ts";
import { type Committed, Connection, type Failed, toFailed } from "../connection/connection.ts";
import type { Feature } from "../connection/features.ts";
import type { Reply } from "../store/operations/command.ts";
import { isReadOperation, type Operation } from "../store/operations/command.ts";
import { untilAborted } from "./abort.ts";
import { checkLimits } from "./arguments.ts";
import type { EmbeddedNode } from "./embedded-node.ts";
import { AbortError, BoatError, closedError, requestError, type SettledOutcome } from "./errors.ts";
import { describeOperation, isTraced, traced } from "./tracing.ts";

/** Options of every call. */
export type CallOptions = {
  /** Ends the call. A write that was sent before may still take effect. */
  readonly signal?: AbortSignal;
  /** Time after which a call without a conclusive response fails. Default: `timeoutMs` of `connect`. */
  readonly timeoutMs?: number;
};

/** Options of `get`, `list` and `leader`. */
export type ReadOptions = CallOptions & {
  /** Read the store as it was at this revision. Default: the current one. */
  readonly at?: number;
  /**
   * `false`: the first node that responds answers from its own copy. This is faster and works without a leader, but the answer can be outdated.
   * Default: the result contains every write that was acknowledged before the call.
   */
  readonly linearizable?: boolean;
};

type IsApplied = (reply: Reply) => boolean;

type SendOptions = {
  readonly consistency?: ReadConsistency;
  readonly retryOf?: RequestId | null;
  readonly pin?: StorePin | undefined;
  /** Whether a reply means that the call took effect, for `settle`. Default: the store has executed the write. */
  readonly isApplied?: IsApplied;
};

export const callOptions: readonly (keyof CallOptions)[] = ["signal", "timeoutMs"];
export const readOptions: readonly (keyof ReadOptions)[] = ["at", "linearizable", ...callOptions];

/** @internal What the calls for keys need. A namespace and the command line have their own. */
export type Requests = Pick<Calls, "read" | "send"> & {
  readonly supports?: Calls["supports"] | undefined;
  /** Whether keys get a prefix, so that `queue/…` is not the key of a queue. */
  readonly isNamespaced?: boolean;
};

/** @internal All these requests go to one store. */
export const pinnedRequests = (requests: Requests, pin: StorePin): Requests => ({
  supports: requests.supports,
  read: (operation, options) => requests.read(operation, options, pin),
  send: (operation, options, how) => requests.send(operation, options, { ...how, pin }),
});

/** @internal */
export class Calls {
  /** After `close`: resolves when the embedded node has stopped. */
  nodeStopped: Promise<void> | undefined;
  #node: EmbeddedNode | null = null;
  #start: ClusterStart | null = null;
  readonly client: Client;
  readonly connection: Connection<Client>;
  readonly machine: ClientMachine;
  readonly timeoutMs: number;
  /** Added to the error if no node answers. */
  readonly hint: string;
  readonly #target: ClientTarget;
  readonly #closed = new AbortController();
  /** The last watch that has asked for its first revision. Later writes wait for the answer, because it must report them. */
  #startingWatch: Promise<unknown> | null = null;

  constructor(client: Client, target: ClientTarget, timeoutMs: number, hint: string) {
    this.client = client;
    this.connection = new Connection(client);
    this.#target = target;
    this.machine = machineOf(target);
    this.timeoutMs = timeoutMs;
    this.hint = hint;
  }

  readonly supports = (feature: Feature): boolean => this.connection.supports(feature);

  /** Aborted when the client is closed. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /** `failure`: the error with which the embedded node has failed. */
  close(failure?: BoatError): void {
    if (this.#closed.signal.aborted) return;
    this.#closed.abort(failure);
    this.client.timeOutAll();
    this.client.close();
    this.nodeStopped = this.#node?.stop();
  }

  adopt(node: EmbeddedNode): void {
    this.#node = node;
    void node.failed.then((failure) => this.close(failure));
    if (node.hasPeers) this.#start = new ClusterStart(this.client, this.closed, node.warn);
  }

  /** The timeout of the first request of a lock, a mirror or a worker. They wait for the other instances of an embedded node. */
  readonly startTimeoutMs = (): number =>
    this.#start?.join() === true ? Number.POSITIVE_INFINITY : this.timeoutMs;

  /** The embedded node, as this client reaches it; null after `connect`. */
  get ownNode(): NodeAddress | null {
    const id = this.#node?.nodes[0]?.id;
    return id === undefined ? null : (this.#target.nodes.find((node) => node.id === id) ?? null);
  }

  get backupStatus(): EmbeddedNode["backupStatus"] {
    return this.#node?.backupStatus;
  }

  /** For loops, which end without an error when the client is closed on purpose. */
  throwIfFailed(): void {
    if (this.closed.reason instanceof BoatError) throw closedError(this.closed);
  }

  /** Writes are not sent before `start` has settled. */
  holdWritesUntil(start: Promise<unknown>): void {
    const onStarted = (): void => {
      if (this.#startingWatch === starting) this.#startingWatch = null;
    };
    const starting = start.then(onStarted, onStarted);
    this.#startingWatch = starting;
  }

  /** The nodes that the client knows now. The nodes that it was given may have left the cluster. */
  currentTarget(): ClientTarget {
    return { ...this.#target, nodes: this.client.report() };
  }

  read(operation: Operation, options: ReadOptions, pin?: StorePin): Promise<Committed> {
    const consistency = options.linearizable === false ? "stale" : "linearizable";
    return this.send(operation, options, { consistency, pin });
  }

  /** Throws if the call must not begin. */
  checkCall(options: CallOptions): void {
    checkLimits(options);
    if (this.#closed.signal.aborted) throw closedError(this.closed);
    if (options.signal?.aborted === true) throw abortError(options.signal);
  }

  async send(
    operation: Operation,
    options: CallOptions,
    how: SendOptions = {},
  ): Promise<Committed> {
    this.checkCall(options);
    try {
      if (!isTraced()) return await this.#request(operation, options, how);
      const { name, subject } = describeOperation(operation);
      return await traced(name, subject, () => this.#request(operation, options, how));
    } catch (error) {
      throw withStackOfCall(error);
    }
  }

  #request(
    operation: Operation,
    { signal, timeoutMs = this.timeoutMs }: CallOptions,
    { consistency = "linearizable", retryOf = null, pin, isApplied = isAppliedReply }: SendOptions,
  ): Promise<Committed> {
    const isRead = isReadOperation(operation);
    const deadline = addMs(this.client.now, timeoutMs);
    let canHaveEffect = false;
    const response = new Promise<Committed>((resolve, reject) => {
      const submit = (): void => {
        if (this.#closed.signal.aborted) return reject(closedError(this.closed));
        if (signal?.aborted === true) return reject(abortError(signal));
        canHaveEffect = !isRead;
        this.client.submit({ operation, consistency, deadline, retryOf, pin }, (result) => {
          if (result.kind === "committed") resolve(this.#locate(result));
          else reject(this.#toError(toFailed(result, operation), isApplied));
        });
      };
      if (this.#startingWatch === null || isRead) submit();
      else void this.#endOf(this.#startingWatch, deadline).then(submit);
    });
    if (signal === undefined) return this.machine.wait(response);
    const toError = (): AbortError =>
      abortError(signal, canHaveEffect ? () => this.#outcomeOf(response, isApplied) : undefined);
    return this.machine.wait(untilAborted(response, signal, toError));
  }

  /** What happened to a write whose call was aborted. The client still waits for the response. */
  async #outcomeOf(response: Promise<Committed>, isApplied: IsApplied): Promise<SettledOutcome> {
    try {
      const { reply } = await this.machine.wait(response);
      return settledBy(reply, isApplied);
    } catch (error) {
      if (error instanceof BoatError) return error.settle();
      throw error;
    }
  }

  /** Resolves when the promise does, or at the deadline. */
  async #endOf(promise: Promise<unknown>, deadline: Millis): Promise<void> {
    let cancel = (): void => undefined;
    const timeout = new Promise<void>((resolve) => {
      cancel = this.client.clock.scheduleAt(deadline, resolve);
    });
    await Promise.race([promise, timeout]);
    cancel();
  }

  #locate(result: Committed): Committed {
    if (result.reply.kind !== "store-full" || this.#node === null) return result;
    const reply: LocatedReply = { ...result.reply, folder: this.#node.folder };
    return { ...result, reply };
  }

  /** The commands in the advice reach an embedded node only by its folder. */
  #withFolder(failure: Failed["failure"]): Failed["failure"] {
    if (this.#node === null || failure.advice === undefined) return failure;
    return { ...failure, advice: withDataFlag(failure.advice, this.#node.folder) };
  }

  #toError({ failure: reported, requestId }: Failed, isApplied: IsApplied): BoatError {
    const { hint } = this;
    const failure = this.#withFolder(reported);
    if (this.#start?.isPending === true && failure.library === "no-leader") {
      const advice =
        "to wait until the other instances have started, pass a longer `timeoutMs` to this call or to `open`";
      return requestError({ ...failure, advice }, { hint });
    }
    if (failure.applied === "no")
      return this.#closed.signal.aborted
        ? closedError(this.closed)
        : requestError(failure, { hint });
    if (this.closed.reason instanceof BoatError) return closedError(this.closed, "unknown");
    const settle = requestId === null ? undefined : () => this.#settle(requestId, isApplied);
    return requestError(failure, { hint, settle });
  }

  /** A no-op with the same id returns the reply of the request, or takes its place. */
  async #settle(retryOf: RequestId, isApplied: IsApplied): Promise<SettledOutcome> {
    try {
      const { reply } = await this.send({ kind: "noop" }, {}, { retryOf, isApplied });
      return settledBy(reply, isApplied);
    } catch (error) {
      if (!(error instanceof BoatError) || error.applied === "unknown") throw error;
      // The no-op had no effect. That says nothing about the request.
      const { message, code } = error;
      throw new BoatError(message, {
        code,
        applied: "unknown",
        settle: () => this.#settle(retryOf, isApplied),
      });
    }
  }
}

/** `succeeded` is not enumerable: programs compare the outcome with `{ applied }`. */
function settledBy(reply: Reply, isApplied: IsApplied): SettledOutcome {
  const outcome = { applied: isApplied(reply) };
  if (reply.kind !== "transacted") return outcome;
  return Object.defineProperty(outcome, "succeeded", { value: reply.branch === "then" });
}

/** An error is created where its response arrives. This replaces its stack, so that it names the line that made the call. */
export function withStackOfCall(error: unknown): unknown {
  if (error instanceof Error) Error.captureStackTrace(error, withStackOfCall);
  return error;
}

/** `settle`: finds out whether the request took effect, if it was sent. */
export const abortError = (
  signal: AbortSignal,
  settle?: () => Promise<SettledOutcome>,
): AbortError =>
  new AbortError("the call was aborted", {
    code: "aborted",
    applied: settle === undefined ? "no" : "unknown",
    cause: signal.reason,
    settle,
  });
