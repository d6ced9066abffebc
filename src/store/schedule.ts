/**
 * Implements the "schedule" and "take" steps, which keep keys sorted by due time. All numbers in
 * the keys are fixed-width hexadecimal.
 *
 * ```
 * scheduled key      PREFIX due-revision-position
 * with a label       PREFIX due-revision-position~earlierDue~label
 * ranked, not due    PREFIX later/due-revision-position-rank
 * ranked, once due   PREFIX ready/rank-due-revision-position
 * clock value        now clusterTime revision   (as of the clock's last write)
 * ```
 *
 * `due-revision-position` is the key's *stamp*. `position` orders the keys created by one
 * transaction. "take" changes only the `due` part of a stamp.
 *
 * At feature level 3 and above, a `due` of at least `realTimeMin` is on the real-time scale, which
 * includes downtime (time/clock.ts). A lower `due` refers to the clock stored in the *clock key*.
 * That clock advances with cluster time. If there is no clock key, a lower `due` is plain cluster
 * time. One prefix can hold keys on both time scales.
 *
 * Only steps without a `time` field, such as level 2 steps, create a clock key. The clock key keeps
 * due times valid after a restore into a cluster with a different cluster time. After a restore,
 * the clock key's revision no longer matches the revision in its value. When a step sees this
 * mismatch, the clock resumes from the stored `now`.
 */

import { emptyBytes, fromBinaryString } from "../base/bytes.ts";
import type { Revision } from "../base/ids.ts";
import { realTimeMin } from "../operations/clock-operations.ts";
import { type LeaseId, noLease, type StoredValue } from "../operations/command.ts";
import { formatPointer, formatWaiting } from "../operations/queues/queue-keys.ts";
import type { QueueRules } from "../operations/queues/queue-rules.ts";
import type { TimedReply, TimedStep } from "../operations/queues/timed-steps.ts";
import {
  arrivalBytesMax,
  clockAgeMsMax,
  digits,
  formatArrival,
  formatDue,
  formatRank,
  groupedArrivalBytesMax,
  hasThirdLevelField,
  pauseMark,
  plainRank,
  rankedLater,
  rankedReady,
  readClock,
} from "../operations/queues/timed-steps.ts";
import type { KeyView } from "./keys/keyspace.ts";
import { deadlineAt, realTime, type StoreClock } from "./time/clock.ts";

/** A transaction's read-write view of the store. */
export type WritableView = KeyView & {
  readonly rules: QueueRules;
  readonly writeRevision: Revision;
  readonly writes: ReadonlyMap<string, StoredValue | null>;
  put(key: string, value: Uint8Array, lease: LeaseId): void;
  delete(key: string): void;
};

export type Schedule = Extract<TimedStep, { kind: "schedule" }>;
export type Take = Extract<TimedStep, { kind: "take" }>;
export type Item = { readonly key: string; readonly value: Uint8Array | null };
export type Outcome = Omit<Extract<TimedReply, { kind: "scheduled" }>, "kind" | "revision">;
/**
 * The current time on the two scales that due times can use. `cluster` is read from the clock key
 * and excludes downtime, whereas `real` includes downtime.
 */
export type Now = { readonly cluster: number; readonly real: number; readonly clock: StoreClock };
/** A scheduled key and its value. `stamp` is the part of the key that starts with its due time. */
export type Scheduled = {
  readonly key: string;
  readonly stamp: string;
  readonly value: Uint8Array;
  readonly due: number;
  readonly lease?: LeaseId;
};

const duePattern = /^[0-9a-f]{12}/;
const arrivalPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}$/;
const labelledPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}~/;
const rankPattern = /-([0-9a-f]{8})$/;
const rankBytes = 9;
/**
 * Polling interval for a worker that is blocked by a pause or a concurrency limit. Only workers
 * that use feature level 2 steps have to poll. These workers do not notice key deletions, so they
 * cannot otherwise tell when they become unblocked.
 */
const blockedRetryMs = 1000;

/**
 * Returns the `nextMs` to report for a step that is blocked by a pause or by a concurrency limit.
 */
export const retryMsOfBlocked = (step: Take): number | null =>
  hasThirdLevelField(step) ? null : blockedRetryMs;

/**
 * Applies a "schedule" or "take" step. If the keys are jobs in a queue, the caller passes
 * `takeKeys` to replace the default implementation of "take".
 */
export function applyScheduleStep(
  view: WritableView,
  step: Schedule | Take,
  { time: clusterTime, clock }: { readonly time: number; readonly clock: StoreClock },
  takeKeys: (step: Take, now: Now) => Outcome = (one, now) => take(view, one, now),
): Extract<TimedReply, { kind: "scheduled" }> {
  const stored = step.clock === "" ? undefined : view.peek(step.clock);
  const { now: cluster, ageMs } = readClock(stored, clusterTime);
  const now = { cluster, real: realTime(clock, clusterTime), clock };
  const outcome = step.kind === "take" ? takeKeys(step, now) : schedule(view, step, now);
  const { items, nextMs } = outcome;
  const isOld = ageMs >= clockAgeMsMax;
  const writesClock =
    step.time === undefined
      ? items.length > 0 || (nextMs !== null && isOld)
      : stored !== undefined && isOld && (items.length > 0 || nextMs !== null);
  if (writesClock) {
    const text = [cluster, clusterTime, view.writeRevision].map(formatDue).join(" ");
    view.put(step.clock, fromBinaryString(text), noLease);
  }
  const { revision } = view;
  // A spread is slow, and only "take" has further fields.
  if (step.kind === "schedule") return { kind: "scheduled", revision, items, nextMs };
  return { kind: "scheduled", revision, ...outcome };
}

/** Returns the time at which the keys created by `step` become due. */
export function dueOf(step: Schedule | Take, now: Now): number {
  const onCluster = now.cluster + step.delayMs;
  if (step.time !== "real" && (onCluster < realTimeMin || !now.clock.isSet)) return onCluster;
  const runAt = step.kind === "schedule" ? step.runAt : undefined;
  return Math.max(now.real + step.delayMs, runAt === undefined ? 0 : deadlineAt(now.clock, runAt));
}

/** Returns the time remaining until `due`. The result is negative if `due` is in the past. */
export const waitMs = (due: number, now: Now): number =>
  due - (due >= realTimeMin && now.clock.isSet ? now.real : now.cluster);

/**
 * Returns the current time for comparison with the due times of delayed jobs under `later/`. Used
 * at feature level 5 and above. The result is in real time if the store's clock is set, and in
 * cluster time otherwise.
 */
export const laterTime = ({ clock, real, cluster }: Now): number => (clock.isSet ? real : cluster);

/**
 * Returns the key ranges that contain the stamps of all due keys. There is one range for cluster
 * time and, if the store's clock is set, one for real time. If `isDue` is false, the ranges contain
 * the stamps that are not yet due instead.
 */
export function stampRanges(now: Now, isDue: boolean): readonly Record<"from" | "to", string>[] {
  const end = "\u0100";
  const cluster = formatDue(now.cluster + 1);
  if (!now.clock.isSet) return [isDue ? { from: "", to: cluster } : { from: cluster, to: end }];
  const border = formatDue(realTimeMin);
  const real = formatDue(now.real + 1);
  const bounds = isDue ? ["", cluster, border, real] : [cluster, border, real, end];
  return [0, 2].map((at) => ({ from: bounds[at]!, to: bounds[at + 1]! }));
}

function schedule(view: WritableView, step: Schedule, now: Now): Outcome {
  const { prefix, unique, rank, group, value, arrival } = step;
  if (unique !== "" && view.peek(unique) !== undefined) return { items: [], nextMs: null };
  if (unique !== "") view.put(unique, emptyBytes, noLease);
  const due = dueOf(step, now);
  const part = waitMs(due, now) > 0 ? "later" : "ready";
  const keyOf = (stamp: string): string => prefix + formatWaiting({ stamp, rank, group }, part);
  const { key, stamp } = putDue(view, keyOf, { due, value, arrival });
  if (unique !== "" && view.rules.hasPausesAndPointers)
    view.put(unique, fromBinaryString(formatPointer({ stamp, rank, group })), noLease);
  return { items: [{ key, value: null }], nextMs: null };
}

export function take(view: WritableView, step: Take, now: Now): Outcome {
  const { prefix, into, ranked, limit } = step;
  if (view.rules.hasPausesAndPointers && view.peek(prefix + pauseMark) !== undefined)
    return { items: [], nextMs: retryMsOfBlocked(step) };
  // Ranked keys that are due must first be moved to `ready/`, where they are sorted by rank. No key
  // can be claimed until all of them have been moved.
  const isSorted = ranked === undefined || limit === 0 || sortDue(view, ranked, now);
  const candidates =
    ranked === undefined ? dueBelow(view, prefix, now) : byRank(view, { prefix, ranked }, now);
  const page = firstPage(view, candidates, { limit: isSorted ? limit : 0, into });
  const items = page.map((entry) => moveInto(view, step, entry, now));
  return { items, nextMs: nextDueMs(view, step, now) };
}

/** Claims one key by moving it under the step's `into` prefix with a new due time. */
export function moveInto(view: WritableView, step: Take, entry: Scheduled, now: Now): Item {
  const { into } = step;
  const { value } = entry;
  view.delete(entry.key);
  // A claimed note must still expire together with its jobs (queues/completed-ttls.ts).
  const lease = view.rules.expiresCompletedJobs ? entry.lease : undefined;
  const arrival = arrivalAfter(step, entry, view.rules);
  const next = { due: dueOf(step, now), value, arrival, lease };
  return { key: putDue(view, (stamp) => into + stamp, next).key, value };
}

/**
 * Returns the time until the next key becomes due, or null if there are no keys. It considers the
 * keys under the step's prefixes and under the extra prefixes in `others`.
 */
export function nextDueMs(
  view: KeyView,
  { prefix, ranked }: Take,
  now: Now,
  others: readonly string[] = [],
): number | null {
  const prefixes = ranked === undefined ? [prefix] : [prefix, ranked + rankedLater];
  const waits = [...prefixes, ...others]
    .flatMap((one) => inTimeOrder(view, one, now).next().value ?? [])
    .map(({ due }) => waitMs(due, now));
  if (ranked !== undefined && !entriesBelow(view, ranked + rankedReady).next().done) waits.push(0);
  return waits.length === 0 ? null : Math.max(0, Math.min(...waits));
}

/**
 * Returns the suffix to put after the new due time when a key is claimed. The suffix is derived
 * from the old key. Returns undefined if the old suffix cannot be reused, in which case a new
 * suffix must be generated.
 */
function arrivalAfter(
  { label, prefix, into }: Take,
  { stamp, due }: Scheduled,
  { enforcesLimits }: QueueRules,
): string | undefined {
  const arrival = stamp.slice(digits);
  if (arrivalPattern.test(arrival))
    return label ? `${arrival}~${formatDue(due)}~${label}` : arrival;
  // A worker requeues a job whose lease has expired by first claiming it again. If the job belongs
  // to a group, its key must keep the group's name during this second claim, so allow a longer
  // suffix.
  const bytesMax = enforcesLimits && prefix === into ? groupedArrivalBytesMax : arrivalBytesMax;
  const isKept = label !== undefined && labelledPattern.test(arrival) && arrival.length <= bytesMax;
  return isKept ? arrival : undefined;
}

/**
 * Moves one page of ranked keys that have become due from `later/` to `ready/`. Returns true if
 * none remain.
 */
export function sortDue(view: WritableView, ranked: string, now: Now): boolean {
  const later = ranked + rankedLater;
  const into = ranked + rankedReady;
  const limit = view.limits.listKeysMax;
  const page = firstPage(view, dueBelow(view, later, now), { limit, into });
  for (const { key, stamp, value, due } of page) {
    view.delete(key);
    const rank = rankPattern.exec(stamp)?.[1] ?? formatRank(plainRank);
    const arrival = arrivalPattern.exec(stamp.slice(digits, -rankBytes))?.[0];
    putDue(view, (rest) => `${into}${rank}-${rest}`, { due, value, arrival });
  }
  return page.length === 0 || dueBelow(view, later, now).next().done === true;
}

/**
 * Yields the scheduled keys under a prefix. A key whose stamp does not start with a time is treated
 * as due. `skipped` is the number of bytes between the prefix and the stamp.
 */
function* entriesBelow(
  view: KeyView,
  prefix: string,
  { skipped = 0, from = prefix, to }: { skipped?: number; from?: string; to?: string } = {},
): Generator<Scheduled, undefined> {
  for (const key of view.keysFrom(from)) {
    if (!key.startsWith(prefix) || (to !== undefined && key >= to)) return;
    const stored = view.peek(key);
    const stamp = key.slice(prefix.length + skipped);
    const due = Number.parseInt(duePattern.exec(stamp)?.[0] ?? "0", 16);
    if (stored !== undefined) yield { key, stamp, value: stored.value, due, lease: stored.lease };
  }
}

/**
 * Yields the keys under a prefix in the order in which they are due. A key is scheduled either in
 * cluster time or on the clock that includes downtime. The two kinds are interleaved, so that
 * neither can starve the other.
 */
function* inTimeOrder(view: KeyView, prefix: string, now: Now): Generator<Scheduled, undefined> {
  if (!now.clock.isSet) return yield* entriesBelow(view, prefix);
  const border = prefix + formatDue(realTimeMin);
  const others = entriesBelow(view, prefix, { to: border });
  let other = others.next().value;
  for (const real of entriesBelow(view, prefix, { from: border })) {
    const realMs = waitMs(real.due, now);
    for (; other !== undefined && waitMs(other.due, now) <= realMs; other = others.next().value)
      yield other;
    yield real;
  }
  for (; other !== undefined; other = others.next().value) yield other;
}

export function* dueBelow(
  view: KeyView,
  prefix: string,
  now: Now,
): Generator<Scheduled, undefined> {
  for (const entry of inTimeOrder(view, prefix, now)) {
    if (waitMs(entry.due, now) > 0) return;
    yield entry;
  }
}

/**
 * Yields the due keys under both the plain and the ranked prefix, ordered by rank and then by
 * stamp.
 */
export function* byRank(
  view: KeyView,
  { prefix, ranked }: { readonly prefix: string; readonly ranked: string },
  now: Now,
): Generator<Scheduled, undefined> {
  const ready = ranked + rankedReady;
  const plainStart = `${ready}${formatRank(plainRank)}-`;
  const others = entriesBelow(view, ready, { skipped: rankBytes });
  let other = others.next().value;
  for (const plain of dueBelow(view, prefix, now)) {
    for (; other !== undefined && other.key < plainStart + plain.stamp; other = others.next().value)
      yield other;
    yield plain;
  }
  for (; other !== undefined; other = others.next().value) yield other;
}

/**
 * Takes candidates in order until the page is full, and returns them. The first candidate is always
 * included, regardless of its size. The values are copied, because committing the transaction may
 * overwrite the stored bytes.
 */
export function firstPage<Entry extends Pick<Scheduled, "key" | "value">>(
  view: KeyView,
  candidates: Iterable<Entry>,
  { limit, into }: { readonly limit: number; readonly into: string },
): readonly Entry[] {
  const entries: Entry[] = [];
  let bytes = 0;
  for (const entry of limit === 0 ? [] : candidates) {
    const { key, value } = entry;
    bytes += key.length + into.length + value.length + 3 * view.limits.changeHeaderBytes;
    if (entries.length > 0 && bytes > view.limits.listBytesMax) break;
    if (entries.push({ ...entry, value: value.slice() }) === limit) break;
  }
  return entries;
}

type DueKey = Pick<Scheduled, "due" | "value"> & {
  readonly arrival?: string | undefined;
  readonly lease?: LeaseId | undefined;
};

/**
 * Writes a key that becomes due at `due`. Returns the key and its stamp, the part that encodes the
 * key's due time and arrival order.
 */
function putDue(
  view: WritableView,
  keyOf: (stamp: string) => string,
  { due, value, arrival, lease = noLease }: DueKey,
): Pick<Scheduled, "key" | "stamp"> {
  const start = formatDue(due);
  let position = view.writes.size;
  // Skip any stamp whose key already exists. Such a key may have been imported from another
  // cluster.
  for (let given = arrival; ; given = undefined) {
    const stamp = start + (given ?? formatArrival(view.writeRevision, position++));
    const key = keyOf(stamp);
    if (view.peek(key) !== undefined) continue;
    view.put(key, value, lease);
    return { key, stamp };
  }
}
