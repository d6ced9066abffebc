/**
 * Changes jobs only if a time has not passed when the change is applied. From feature level 11 on,
 * the store checks the time. Below that level, the change leaves out the jobs that are close to it.
 */
import type { SweepStep, SweptReply } from "../../operations/queues/queue-operations.ts";
import { dueOfQueued, msUntil } from "../../operations/queues/queue-ranges.ts";
import type { JobTransaction } from "../conditional-requests.ts";
import { hasCode } from "../errors.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { QueueKeys } from "./jobs.ts";
import { readQueueTime } from "./queue-time.ts";

/** How long a request is assumed to take at most, where the store cannot check the time. */
const marginMs = 60_000;

/** @internal Runs the step on the jobs that had finished at `untilMs`. */
export async function sweepUntil(
  root: KeyCalls,
  step: SweepStep,
  untilMs: number,
): Promise<SweptReply> {
  try {
    return await root.sweepQueue({ ...step, untilMs });
  } catch (error) {
    if (!hasCode(error, "level-too-low")) throw error;
    const ageMs = Math.max(0, (await root.readTime()).unixMs - untilMs);
    const olderThanMs = step.action === "count" ? ageMs : ageMs + marginMs;
    return await root.sweepQueue({ ...step, olderThanMs });
  }
}

/** @internal Runs independent transactions in one commit, and returns how many succeeded. */
export async function transactOnJobs(
  root: KeyCalls,
  keys: QueueKeys,
  transactions: readonly JobTransaction[],
): Promise<number> {
  try {
    return await root.txnEach(transactions);
  } catch (error) {
    if (!hasCode(error, "level-too-low")) throw error;
    const now = await readQueueTime(root, keys, {});
    const isSafe = (key: string): boolean => msUntil(dueOfQueued(keys, key), now) > marginMs;
    return await root.txnEach(
      transactions.flatMap(({ whileDelayed, ...transaction }) =>
        whileDelayed === undefined || isSafe(whileDelayed) ? transaction : [],
      ),
    );
  }
}
