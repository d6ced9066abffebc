/**
 * Adds bookkeeping writes to the end of any transaction that changed jobs, at feature level 5 and
 * above. These writes count the finished jobs and wake the workers if a slot was freed. Doing this
 * in the store means that no client can forget it, and that workers from any release can finish a
 * job with plain writes.
 */
import { emptyBytes } from "../../base/bytes.ts";
import { realTimeMin } from "../../operations/clock-operations.ts";
import { noLease } from "../../operations/command.ts";
import {
  finishedAtOf,
  isCompletedRecord,
  RecordFields,
} from "../../operations/queues/job-record.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import {
  isGroupOfSchedule,
  isLaterKey,
  parseRunning,
  parseWaiting,
  type QueueKeys,
  queueKeysOf,
  timeOfStamp,
} from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import { decodeTotals, encodeTotals } from "../../operations/queues/queue-totals.ts";
import { type StoreClock, wallClockTimeOf } from "../time/clock.ts";
import type { Group } from "./group-table.ts";
import { type JobIndex, lastStartOf } from "./job-index.ts";
import type { QueueView } from "./queue-view.ts";

/** The net changes that a transaction has made so far to a queue's running jobs. */
export type RunningChanges = {
  readonly total: number;
  readonly byGroup: ReadonlyMap<string, number>;
  readonly deletedKeys: readonly string[];
};

export function runningChanges(view: QueueView, keys: QueueKeys): RunningChanges {
  const byGroup = new Map<string, number>();
  const deletedKeys: string[] = [];
  let total = 0;
  for (const key of new Set(view.jobKeys)) {
    if (!key.startsWith(keys.anyRunning)) continue;
    const change = Number(view.writes.get(key) !== null) - Number(view.committed.has(key));
    total += change;
    if (change < 0) deletedKeys.push(key);
    const group = key.startsWith(keys.groupedRunning) ? parseRunning(keys, key).group : undefined;
    if (group !== undefined) byGroup.set(group, (byGroup.get(group) ?? 0) + change);
  }
  return { total, byGroup, deletedKeys };
}

export function finishJobChanges(view: QueueView, clock: StoreClock): void {
  const queues = new Set<string>();
  for (const key of view.jobKeys) {
    if (view.writes.get(key) !== null) continue;
    // Only the deletion of a running or delayed job matters here. Every "take" deletes the keys of
    // waiting jobs, but deleting a waiting job's key neither frees a slot nor finishes a job.
    const keys = queueKeysOf(queueNameOf(key)!);
    if (key.startsWith(keys.anyRunning) || isLaterKey(keys, key)) queues.add(keys.name);
  }
  for (const queue of queues) {
    const index = view.queues.indexOf(queue);
    const keys = queueKeysOf(queue);
    const changes = runningChanges(view, keys);
    if (freesSlot(view, keys, index, changes)) view.put(keys.wake, emptyBytes, noLease);
    addToTotals(view, keys, changes.deletedKeys, clock);
    if (index !== null) keepTurns(view, index, changes);
  }
}

/**
 * Preserves a group's round-robin position when the group's only job is requeued. Requeuing deletes
 * the job's old key and writes a new key. In between, the group has no keys, so the index forgets
 * the group and its `lastStart`. Without `lastStart`, the group would move to the front of the
 * round robin. This function therefore restores `lastStart` after the commit.
 */
function keepTurns(view: QueueView, index: JobIndex, { byGroup }: RunningChanges): void {
  for (const name of byGroup.keys()) {
    const group = index.group(name);
    if (group === undefined || group.ready + group.later > 0) continue;
    const lastStart = lastStartOf(group);
    view.afterCommit(() => {
      const current = view.queues.indexOf(index.keys.name);
      if (current === null || current.group(name)?.lastStart !== "") return;
      current.onStarted(name, lastStart);
      // If this was the queue's only group, the whole index has been recreated, so `lastPlainStart`
      // must be restored too.
      current.lastPlainStart ||= index.lastPlainStart;
    });
  }
}

/**
 * Returns true if the transaction frees a concurrency slot under a limit that had been reached. A
 * group's slot counts only if the group has a queued job. A queue-wide slot always counts.
 */
function freesSlot(
  view: QueueView,
  keys: QueueKeys,
  index: JobIndex | null,
  { total, byGroup }: RunningChanges,
): boolean {
  const limits = decodeLimits(view.peek(keys.limits)?.value);
  if (total < 0 && limits.running !== undefined) {
    const before = view.countCommitted(keys.anyRunning);
    if (before >= limits.running && before + total < limits.running) return true;
  }
  if (index === null) return false;
  for (const [name, change] of byGroup) {
    if (change >= 0) continue;
    index.refresh(limits);
    const group = index.group(name)!;
    const isFreed = group.state === "full" && group.running + change < index.limitOf(group);
    if (isFreed && keepsQueuedJob(view, group, index)) return true;
  }
  // If a schedule forbids overlapping runs, a job that is waiting for a retry blocks the schedule's
  // next run. Deleting such a job therefore also frees a slot.
  return view.jobKeys.some((key) => {
    if (view.writes.get(key) !== null || !isLaterKey(keys, key)) return false;
    const name = parseWaiting(keys, key)?.group ?? "";
    const group = isGroupOfSchedule(name) ? index.group(name) : undefined;
    return group !== undefined && keepsQueuedJob(view, group, index);
  });
}

/**
 * Returns true if the group still has a queued job after the transaction. The store wakes the
 * workers by writing a key, and does so only if such a job remains. Without this check, a
 * transaction that deletes the whole queue would leave that key behind.
 */
function keepsQueuedJob(view: QueueView, { name }: Group, index: JobIndex): boolean {
  for (const lane of index.lanesFrom({ group: name, rank: "" }, name))
    for (const { key } of index.jobsIn(lane, { isDue: true, time: "f".repeat(12), from: "" }))
      if (view.writes.get(key) !== null) return true;
  return false;
}

function addToTotals(
  view: QueueView,
  keys: QueueKeys,
  endedRuns: readonly string[],
  clock: StoreClock,
): void {
  // A transaction that writes the `totals` key itself, such as a restore, has already counted its
  // jobs in that key.
  if (endedRuns.length === 0 || view.writes.has(keys.totals)) return;
  const totals = { ...decodeTotals(view.peek(keys.totals)?.value) };
  const endedBefore = totals.completed + totals.failed;
  for (const key of endedRuns) {
    const id = new RecordFields(view.committed.valueViewOf(key)!).text("id") ?? "";
    const kept = view.writes.get(keys.result + id) ?? view.writes.get(keys.id + id);
    if (view.writes.get(keys.failed + id)) totals.failed += 1;
    if (!kept || !isCompletedRecord(kept.value)) continue;
    totals.completed += 1;
    const { due = "", start } = parseRunning(keys, key);
    const { startedAt = Number.NaN } = start;
    const dueAt =
      timeOfStamp(due) < realTimeMin ? startedAt : wallClockTimeOf(clock, timeOfStamp(due));
    const finishedAt = finishedAtOf(new RecordFields(kept.value)) ?? startedAt;
    totals.waitedMs += Math.max(0, startedAt - dueAt) || 0;
    totals.ranMs += Math.max(0, finishedAt - startedAt) || 0;
  }
  if (totals.completed + totals.failed > endedBefore)
    view.put(keys.totals, encodeTotals(totals), noLease);
}
