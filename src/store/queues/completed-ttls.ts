/**
 * Gives completed jobs a TTL for the time that they are kept (feature level 10). No request sees an
 * expired key (leases/overdue.ts), so a job's ID is then free for every caller, even if no worker
 * is running.
 *
 * A worker completes a job by writing `id/ID` and scheduling a note under `done/` or `recent/`. The
 * note shares the TTL. If it outlived the ID, a worker would use it to delete a later job's ID.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { type LeaseId, noLease, storeLimits } from "../../operations/command.ts";
import { parseStrings } from "../../operations/queues/job-record.ts";
import { parseQueueKey, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import type { TransactionLeases } from "../leases/transaction-leases.ts";
import type { Schedule, WritableView } from "../schedule.ts";

/** A note that the transaction has scheduled, and the keys of the jobs that it lists. */
export type CompletionNote = {
  readonly key: string;
  readonly idKeys: readonly string[];
  readonly keepMs: number;
};

/** Returns null unless `step`, which has created `key`, adds a note. */
export function noteOf(step: Schedule, key: string): CompletionNote | null {
  // Nearly all other steps add a job, and have a `unique` key.
  const parsed = step.unique === "" ? parseQueueKey(key) : null;
  if (parsed?.kind !== "done" && parsed?.kind !== "recent") return null;
  const ids = parsed.kind === "done" ? [toBinaryString(step.value)] : parseStrings(step.value);
  const prefix = queueKeysOf(parsed.queue).id;
  const keepMs = Math.min(Math.max(step.delayMs, storeLimits.leaseMsMin), storeLimits.leaseMsMax);
  return { key, idKeys: ids.map((id) => prefix + id), keepMs };
}

/**
 * Adds the TTLs to a transaction that has passed the quota checks, so that they cannot keep a job
 * from completing. Only keys that the transaction writes anyway are changed. A worker at feature
 * level 2 does not write `id/ID`, so its jobs stay until a worker deletes them.
 */
export function expireCompletedJobs(
  view: Pick<WritableView, "writes"> & { setTtl(key: string, ttl: LeaseId): void },
  leases: TransactionLeases,
  notes: readonly CompletionNote[],
): void {
  if (!leases.clock.isSet) return;
  for (const { key, idKeys, keepMs } of notes) {
    const keys = [key, ...idKeys];
    if (!keys.every((own) => view.writes.get(own)?.lease === noLease)) continue;
    const ttl = leases.holdTtl(key, keepMs);
    for (const own of keys) view.setTtl(own, ttl);
  }
}
