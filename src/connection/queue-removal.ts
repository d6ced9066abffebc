/**
 * Removes an entire queue in several steps. Used by `remove`, and by range deletes that are split
 * into multiple requests.
 */
import type { Operation } from "../operations/command.ts";
import { queueKeysOf } from "../operations/queues/queue-keys.ts";
import type { SweepStep, SweptReply } from "../operations/queues/queue-operations.ts";

/**
 * The request functions needed to remove a queue, supplied by the caller. Keys are binary strings.
 */
export type RemovalRequests = {
  readonly sweep: (step: SweepStep) => Promise<SweptReply>;
  readonly deleteKey: (key: string) => Promise<unknown>;
  /** Returns the number of keys under a prefix. */
  readonly count: (prefix: string) => Promise<number>;
  /** Creates the error to throw if producers add jobs faster than they are removed. */
  readonly outpacedError: () => Error;
};

/** Number of steps between checks that the queue is actually shrinking. */
const stepsPerCheck = 100;

export const outpacedText =
  "jobs are being added faster than they can be removed; stop the producers and call again";

/**
 * Wraps a sweep step in a transaction, so that the library, the CLI and the gateways report a
 * rejection with their usual transaction errors.
 */
export const sweepOperation = (step: SweepStep): Extract<Operation, { kind: "txn" }> => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success: [step],
  failure: [],
});

/**
 * Removes a queue step by step, yielding the reply to each step. After the last step, the queue has
 * no jobs left.
 */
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
  // Delete the queue's signal key. The last step may have written this key to notify workers that
  // their running jobs were removed.
  await requests.deleteKey(keys.signal);
}
