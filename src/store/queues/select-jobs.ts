/**
 * Finds the keys of a queue's jobs by state and group, for lists and sweeps. Only committed keys
 * are read.
 */

import { noGroup } from "../../operations/queues/indexed-keys.ts";
import {
  parseRunning,
  parseTimedName,
  type QueueKeys,
} from "../../operations/queues/queue-keys.ts";
import type { SweptState } from "../../operations/queues/queue-operations.ts";
import { formatDue, formatRank, plainRank } from "../../operations/queues/timed-steps.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { laterTime, type Now, stampRanges } from "../schedule.ts";
import { formatListedLane, type JobIndex, parseListedLane } from "./job-index.ts";

export type Selection = {
  readonly table: KeyTable;
  readonly keys: QueueKeys;
  readonly index: JobIndex | null;
  readonly group: string | undefined;
  /** A previously yielded `position` to resume after, or "" to start from the beginning. */
  readonly after: string;
  readonly now: Now;
};

/**
 * One position that `selectJobs` visits. `key` is null if the position holds no matching job.
 * `selectJobs` yields such positions too, so that callers can limit how many positions are scanned.
 */
export type Selected = { readonly key: string | null; readonly position: string };

export function selectJobs(
  selection: Selection,
  state: Exclude<SweptState, "completed">,
): Iterable<Selected> {
  if (state === "running") return runningJobs(selection);
  if (state === "failed") return failedJobs(selection);
  return queuedJobs(selection, state === "waiting");
}

/**
 * Yields the keys under `prefix` whose position is greater than `after`. A key's position is the
 * part that follows the prefix.
 */
export function* keysAfter(
  table: KeyTable,
  prefix: string,
  after: string,
): Generator<{ readonly key: string; readonly position: string }, undefined> {
  for (const key of table.keysFrom(after === "" ? prefix : `${prefix}${after}\0`)) {
    if (!key.startsWith(prefix)) return;
    yield { key, position: key.slice(prefix.length) };
  }
}

/**
 * Yields the running jobs in key order. Renewing a job can only move its key later in that order,
 * so a paginated scan never misses a job.
 */
function* runningJobs({ table, keys, group, after }: Selection): Generator<Selected> {
  for (const { key, position } of keysAfter(table, keys.anyRunning, after)) {
    const isSelected = group === undefined || parseRunning(keys, key).group === group;
    yield { key: isSelected ? key : null, position };
  }
}

/**
 * Yields the failed jobs in ID order, or newest first if a group is selected. With either order, a
 * paginated scan never visits a job twice, even if the job is retried and fails again during the
 * scan.
 */
function* failedJobs({ table, keys, index, group, after }: Selection): Generator<Selected> {
  if (group === undefined) return yield* keysAfter(table, keys.failed, after);
  for (const position of index?.failuresOf(group, after) ?? [])
    yield { key: keys.failed + parseTimedName("", position).name, position };
}

/**
 * Yields the waiting or delayed jobs, ordered by rank, group and time. Each job's `position` is a
 * pagination cursor. The cursor does not depend on other jobs, so it stays valid as jobs are added
 * and removed.
 */
function* queuedJobs(selection: Selection, isDue: boolean): Generator<Selected> {
  const plain = selection.group === undefined ? plainJobs(selection, isDue) : null;
  let other = plain?.next().value;
  for (const ranked of rankedJobs(selection, isDue)) {
    for (; other !== undefined && other.position < ranked.position; other = plain!.next().value)
      yield other;
    yield ranked;
  }
  for (; other !== undefined; other = plain!.next().value) yield other;
}

function* rankedJobs({ index, group, after, now }: Selection, isDue: boolean): Generator<Selected> {
  if (index === null) return;
  const time = formatDue(laterTime(now));
  for (const lane of index.lanesFrom(parseListedLane(after), group)) {
    const start = formatListedLane(lane);
    const isResumed = after.startsWith(start);
    if (!isResumed && start < after) continue;
    if (!isResumed) yield { key: null, position: start };
    const from = isResumed ? `${after.slice(start.length)}\0` : "";
    for (const { key, stamp } of index.jobsIn(lane, { isDue, time, from }))
      yield { key, position: start + stamp };
  }
}

const plainLane = formatListedLane({ rank: formatRank(plainRank), group: noGroup });

/**
 * Yields the jobs under `waiting/` that are due, or those that are not yet due if `isDue` is false.
 * A due time is in either cluster time or real time (schedule.ts), and the keys are in due order
 * only within each of these time scales. The function therefore scans a separate key range for each
 * scale.
 */
function* plainJobs(
  { table, keys, after, now }: Selection,
  isDue: boolean,
): Generator<Selected, undefined> {
  if (after > plainLane && !after.startsWith(plainLane)) return;
  const resumed = after.startsWith(plainLane) ? `${after.slice(plainLane.length)}\0` : "";
  for (const { from, to } of stampRanges(now, isDue)) {
    const [, first] = [resumed, from].sort();
    for (const key of table.keysFrom(keys.waiting + first)) {
      if (key >= keys.waiting + to) break;
      if (key !== keys.paused) yield { key, position: plainLane + key.slice(keys.waiting.length) };
    }
  }
}
