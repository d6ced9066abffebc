/** Removes a whole queue in steps (feature level 5), for `remove` and for a delete in parts. */
import type { Operation } from "../store/operations/command.ts";
import { queueKeysOf } from "../store/operations/queue-keys.ts";
import type { SweepStep, SweptReply } from "../store/operations/queue-operations.ts";

/** The requests of a removal. Keys are binary strings. */
export type RemovalRequests = {
  readonly sweep: (step: SweepStep) => Promise<SweptReply>;
  readonly deleteKey: (key: string) => Promise<unknown>;
  /** The number of keys with the prefix. */
  readonly count: (prefix: string) => Promise<number>;
  /** The error to throw if producers add jobs faster than the steps remove them. */
  readonly outpacedError: () => Error;
};

/** After this many steps, the queue must have shrunk. */
const stepsPerCheck = 100;

export const outpacedText =
  "jobs are added faster than they are removed; stop the producers, and repeat the call";

/** A transaction, because its refusals have the same errors everywhere. */
export const sweepOperation = (step: SweepStep): Extract<Operation, { kind: "txn" }> => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success: [step],
  failure: [],
});

/** Yields the reply to each step. The last step leaves the queue without a job. */
export async function* removeQueueInSteps(
  requests: RemovalRequests,
  queue: string,
): AsyncGenerator<SweptReply, void> {
  const keys = queueKeysOf(queue);
  let remaining = Number.POSITIVE_INFINITY;
  for (let steps = 1; ; steps++) {
    const reply = await requests.sweep({
      kind: "sweep",
      prefix: keys.all,
      action: "remove",
      after: "",
    });
    yield reply;
    if (reply.continueAfter === null) break;
    if (steps % stepsPerCheck !== 0) continue;
    const before = remaining;
    remaining = await requests.count(keys.all);
    if (remaining >= before) throw requests.outpacedError();
  }
  // The last step may have written this key, to tell the workers of their running jobs.
  await requests.deleteKey(keys.signal);
}
