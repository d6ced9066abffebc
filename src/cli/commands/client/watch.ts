/** `client watch`: prints every change below a prefix once and in order, from a revision on. */
import { unreachable } from "../../../base/assert.ts";
import { bytesJson, keyJson } from "../../../base/bytes.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import {
  formatClusterId,
  nextRevision,
  noRevision,
  previousRevision,
  type Revision,
} from "../../../base/ids.ts";
import { formatNodeReports } from "../../../client/request.ts";
import type { WatchOptions, WatchUpdate } from "../../../platform/watch-stream.ts";
import { getOperation, type KeyVersion, listAllKeys, storeLimits } from "../../../store/command.ts";
import { emptyRevision } from "../../../store/key-table.ts";
import {
  countIn,
  flag,
  keyType,
  option,
  optionalArgument,
  revisionType,
} from "../../args/flag-values.ts";
import { type CommandInput, command } from "../../command.ts";
import { formatKey, formatValue } from "../../output/format-values.ts";
import type { Output } from "../../output/output.ts";
import { clientArgs, type OperationScope, throwIfInterrupted, withConnection } from "./context.ts";
import { invalidOperationError, noNodeAnswersError } from "./request-errors.ts";
import { execute, executeExpecting } from "./run-operation.ts";

const watchCommandLimits = {
  countMax: 1_000_000_000,
  /** Minimum interval between progress lines in JSON and s-expressions. */
  progressMs: 5_000,
  /** A warning is printed after this time without a message from a node. */
  silentMs: 5_000,
} as const;

const watchArgs = {
  prefix: optionalArgument("Watch only keys with this prefix", keyType),
  from: option("First revision to print changes of (default: new changes only)", revisionType),
  prev: flag("Print the value before each change, too"),
  count: option(
    "Exit after this number of changes",
    countIn({ min: 1, max: watchCommandLimits.countMax }),
  ),
  ...clientArgs,
} as const;

export const watchCommand = command({
  description: "Print all changes of keys in order until Ctrl-C.",
  args: watchArgs,
  examples: {
    "rusty-boat client watch user/": "print new changes below user/",
    "rusty-boat client watch --from 1 --json":
      "print all changes since the store was empty, one JSON object per line",
    "rusty-boat client watch --from 42": "continue a watch that ended before revision 42",
  },
  run(call) {
    const { args } = call;
    const { prefix = "" } = args;
    if (prefix.length > storeLimits.keyBytesMax)
      throw invalidOperationError("key-too-long", { ...listAllKeys, prefix });
    return withConnection(call, (scope) => printEvents(scope, args));
  },
});

async function printEvents(
  scope: OperationScope,
  {
    prefix = "",
    from,
    prev,
    count = Number.POSITIVE_INFINITY,
  }: CommandInput<typeof watchArgs>["args"],
): Promise<void> {
  const { connection, context } = scope;
  const { output, messages } = context;
  let next =
    from === noRevision ? emptyRevision : (from ?? nextRevision(await readRevision(scope)));
  let printedEvents = 0;
  let progressAt = performance.now();
  if (output.format === "text") await messages.printLine(`watching from revision ${next}`);
  const finish = async (): Promise<void> => {
    await printProgress(output, next);
    await output.flush();
    if (output.format === "text") await messages.printLine(`to continue: --from ${next}`);
  };
  for await (const update of readChanges(scope, { prefix, from: next })) {
    if (update.kind === "compacted") throw compactedError(prefix, update);
    const previous = prev === true ? await readPrevious(scope, update.events) : [];
    for (const [at, event] of update.events.entries()) {
      await printEvent(output, event, previous[at]);
      printedEvents += 1;
      if (printedEvents < count) continue;
      next = resumeAfter(update.events, event, update.next);
      return finish();
    }
    next = update.next;
    if (performance.now() >= progressAt + watchCommandLimits.progressMs) {
      progressAt = performance.now();
      await printProgress(output, next);
    }
    await output.flush();
  }
  await finish();
  throwIfInterrupted(connection);
}

/** Returns the current revision of the store. */
async function readRevision(scope: OperationScope): Promise<Revision> {
  const request = { name: "watch", operation: { ...listAllKeys, limit: 1 } };
  return (await executeExpecting(scope, request, "listed")).reply.revision;
}

/** The value before a change; null: the key did not exist; undefined: the revision is compacted. */
type PreviousValue = Uint8Array | null | undefined;

const readPrevious = (
  scope: OperationScope,
  events: readonly KeyVersion[],
): Promise<readonly PreviousValue[]> =>
  Promise.all(
    events.map(async ({ key, revision }) => {
      const operation = getOperation(key, previousRevision(revision));
      const { reply } = await execute(scope, { operation });
      if (reply.kind === "found") return reply.value;
      return reply.kind === "absent" ? null : undefined;
    }),
  );

/** Yields all changes below a prefix in log order, until a signal arrives. The timeout applies only to the first response. */
export async function* readChanges(
  scope: OperationScope,
  watch: WatchOptions,
): AsyncGenerator<Extract<WatchUpdate, { kind: "events" | "compacted" }>> {
  const { connection, context, timeoutMs } = scope;
  const stream = await connection.openWatch(watch);
  void connection.interrupted.then(() => stream.close());
  let remainingMs: number | null = timeoutMs;
  try {
    for (;;) {
      const silentMs = Math.min(remainingMs ?? Infinity, watchCommandLimits.silentMs);
      const update = await stream.next(silentMs);
      const isUnanswered = update.kind === "silence" && !update.hasAnswered;
      remainingMs = isUnanswered && remainingMs !== null ? remainingMs - silentMs : null;
      switch (update.kind) {
        case "events":
        case "compacted":
          yield update;
          break;
        case "replaced":
          throw storeReplacedError(update);
        case "silence":
          if (remainingMs !== null && remainingMs <= 0)
            throw noNodeAnswersError(scope, update.nodes);
          await context.messages.printLine(
            `no node answers: ${formatNodeReports(update.nodes)}; retrying`,
          );
          break;
        case "closed":
          return;
        default:
          return unreachable(update);
      }
    }
  } finally {
    stream.close();
  }
}

/**
 * The revision from which another watch must continue after the last printed event. If the same revision
 * has further events, that is the revision itself.
 */
function resumeAfter(events: readonly KeyVersion[], last: KeyVersion, next: Revision): Revision {
  const following = events[events.indexOf(last) + 1];
  if (following === undefined) return next;
  return following.revision === last.revision ? last.revision : nextRevision(last.revision);
}

/** Prints the revision to continue from, in JSON and s-expressions only. */
const printProgress = (output: Output, next: Revision): Promise<void> =>
  output.print({
    text: () => "",
    json: () => ({ kind: "progress", next }),
  });

const printEvent = (
  output: Output,
  { revision, key, value }: KeyVersion,
  previous: PreviousValue,
): Promise<void> =>
  output.print({
    text: () => {
      const { dim } = output.colors;
      const change =
        value === null
          ? `del ${formatKey(key)}`
          : `put ${formatKey(key)} ${dim("=")} ${formatValue(value)}`;
      const before = previous == null ? "" : dim(`  (was ${formatValue(previous)})`);
      return `${dim(String(revision))}  ${change}${before}`;
    },
    json: () => ({
      revision,
      kind: value === null ? "del" : "put",
      key: keyJson(key),
      value: value === null ? undefined : bytesJson(value),
      previous: previous == null ? previous : bytesJson(previous),
    }),
  });

function storeReplacedError({
  next,
  by,
}: Extract<WatchUpdate, { kind: "replaced" }>): OperatorError {
  return new OperatorError({
    code: "store-replaced",
    message:
      by.kind === "other-cluster"
        ? "the nodes have another store than the one that was watched"
        : "the nodes have not reached the revision of the watch",
    reason:
      by.kind === "other-cluster"
        ? `cluster ${formatClusterId(by.cluster)} answers at their addresses`
        : `their current revision is ${by.last}, but the next change was expected at revision ${next}; either --from is too high, or the store was replaced`,
    suggestions: ["read the current values, then watch again without --from"],
    exitCode: exitCodes.negative,
    effect: "no further changes can be read",
  });
}

function compactedError(
  prefix: string,
  { next, first }: Extract<WatchUpdate, { kind: "compacted" }>,
): OperatorError {
  const args = prefix === "" ? [] : [formatKey(prefix)];
  return new OperatorError({
    code: "compacted",
    message: `cannot read the changes from revision ${next} on`,
    reason: `the store was compacted; the first available revision is ${first}`,
    suggestions: [
      { purpose: "read the current values", command: "client ls", args, flags: ["--values"] },
      { command: "client watch", args, flags: ["--from", `${first}`] },
    ],
    exitCode: exitCodes.negative,
    effect: `the changes from revision ${next} to ${first - 1} are not available`,
  });
}
