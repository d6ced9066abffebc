/**
 * Keys in the order in which they are due: the steps "schedule" and "take". All numbers are hexadecimal, with a fixed width.
 *
 *    scheduled key    PREFIX due-revision-position     `position` orders the keys of one transaction; "take" changes only `due`
 *    with a label     PREFIX due-revision-position~earlierDue~label
 *    ranked key       PREFIX later/due-revision-position-rank, and once it is due: PREFIX ready/rank-due-revision-position
 *    clock value      now clusterTime revision         as of the last write of the clock
 *
 * From feature level 3 on, a `due` from `realTimeMin` on is real time (time/clock.ts). A prefix can have keys of both scales.
 *
 * A lower `due` is a time of the clock key, which runs with cluster time; without that key, it is cluster time. Only steps of level 2
 * create the key. It is for a restore into a cluster of another age: it then has another revision than its value says, and continues
 * from `now`.
 */

import { emptyBytes, fromBinaryString } from "../base/bytes.ts";
import type { Revision } from "../base/ids.ts";
import type { KeyView } from "./keys/keyspace.ts";
import { type LeaseId, noLease, type StoredValue } from "./operations/command.ts";
import { formatPointer, formatWaiting, queueLimitsLevel } from "./operations/queue-keys.ts";
import { realTimeMin } from "./operations/time.ts";
import type { TimedReply, TimedStep } from "./operations/timed-command.ts";
import {
  arrivalBytesMax,
  clockAgeMsMax,
  digits,
  formatDue,
  formatRank,
  groupedArrivalBytesMax,
  hasThirdLevelField,
  pauseMark,
  plainRank,
  rankedLater,
  rankedReady,
  readClock,
} from "./operations/timed-command.ts";
import { deadlineAt, realTime, type StoreClock } from "./time/clock.ts";

/** The store inside a transaction. */
export type WritableView = KeyView & {
  readonly level: number;
  readonly writeRevision: Revision;
  readonly writes: ReadonlyMap<string, StoredValue | null>;
  put(key: string, value: Uint8Array, lease: LeaseId): void;
  delete(key: string): void;
};

type Schedule = Extract<TimedStep, { kind: "schedule" }>;
export type Take = Extract<TimedStep, { kind: "take" }>;
export type Item = { readonly key: string; readonly value: Uint8Array | null };
export type Outcome = Omit<Extract<TimedReply, { kind: "scheduled" }>, "kind" | "revision">;
/** The time on both scales. `cluster` is the time of the clock key. */
export type Now = { readonly cluster: number; readonly real: number; readonly clock: StoreClock };
/** `stamp` is the part of the key that begins with its time. */
export type Scheduled = {
  readonly key: string;
  readonly stamp: string;
  readonly value: Uint8Array;
  readonly due: number;
};

const duePattern = /^[0-9a-f]{12}/;
const arrivalPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}$/;
const labelledPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}~/;
const rankPattern = /-([0-9a-f]{8})$/;
const rankBytes = 9;
/** A worker of level 2 does not notice that a key is deleted. So it is told to ask again. */
const blockedRetryMs = 1000;

/** `nextMs` for a step that is held back by a pause or by running jobs. */
export const retryMsOfBlocked = (step: Take): number | null =>
  hasThirdLevelField(step) ? null : blockedRetryMs;

/** `takeKeys` replaces `take` for the jobs of a queue. */
export function applyScheduleStep(
  view: WritableView,
  step: Schedule | Take,
  { time: clusterTime, clock }: { readonly time: number; readonly clock: StoreClock },
  takeKeys: (step: Take, now: Now) => Outcome = (one, now) => take(view, one, now),
): TimedReply {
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
  return { kind: "scheduled", revision: view.revision, ...outcome };
}

/** When the keys that the step creates are due. */
export function dueOf(step: Schedule | Take, now: Now): number {
  const onCluster = now.cluster + step.delayMs;
  if (step.time !== "real" && (onCluster < realTimeMin || !now.clock.isSet)) return onCluster;
  const runAt = step.kind === "schedule" ? step.runAt : undefined;
  return Math.max(now.real + step.delayMs, runAt === undefined ? 0 : deadlineAt(now.clock, runAt));
}

/** The time until `due`; negative if it has passed. */
export const waitMs = (due: number, now: Now): number =>
  due - (due >= realTimeMin && now.clock.isSet ? now.real : now.cluster);

/** The time with which the stamps below `later/` are compared, from feature level 5 on. */
export const laterTime = ({ clock, real, cluster }: Now): number => (clock.isSet ? real : cluster);

/** The ranges of the stamps that are due, or of those that are not: one for each scale. */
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
  const stamp = putDue(view, keyOf, { due, value, arrival });
  if (unique !== "" && view.level >= 3)
    view.put(unique, fromBinaryString(formatPointer({ stamp, rank, group })), noLease);
  return { items: [{ key: keyOf(stamp), value: null }], nextMs: null };
}

export function take(view: WritableView, step: Take, now: Now): Outcome {
  const { prefix, into, ranked, limit } = step;
  if (view.level >= 3 && view.peek(prefix + pauseMark) !== undefined)
    return { items: [], nextMs: retryMsOfBlocked(step) };
  // Until all due keys are in the order of their ranks, the first one is not known.
  const isSorted = ranked === undefined || limit === 0 || sortDue(view, ranked, now);
  const candidates =
    ranked === undefined ? dueBelow(view, prefix, now) : byRank(view, { prefix, ranked }, now);
  const page = firstPage(view, candidates, { limit: isSorted ? limit : 0, into });
  const items = page.map((entry) => moveInto(view, step, entry, now));
  return { items, nextMs: nextDueMs(view, step, now) };
}

/** Takes one key. */
export function moveInto(view: WritableView, step: Take, entry: Scheduled, now: Now): Item {
  const { into } = step;
  const { value } = entry;
  view.delete(entry.key);
  const next = { due: dueOf(step, now), value, arrival: arrivalAfter(step, entry, view.level) };
  return { key: into + putDue(view, (stamp) => into + stamp, next), value };
}

/** The time until the first key of the step, or of the `others` prefixes, is due; null: there is none. */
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

/** What follows the new time of a key that is taken; undefined: a new arrival. */
function arrivalAfter(
  { label, prefix, into }: Take,
  { stamp, due }: Scheduled,
  level: number,
): string | undefined {
  const arrival = stamp.slice(digits);
  if (arrivalPattern.test(arrival))
    return label ? `${arrival}~${formatDue(due)}~${label}` : arrival;
  // A job of a group whose lease has ended keeps its group when a worker takes it to return it.
  const bytesMax =
    level >= queueLimitsLevel && prefix === into ? groupedArrivalBytesMax : arrivalBytesMax;
  const isKept = label !== undefined && labelledPattern.test(arrival) && arrival.length <= bytesMax;
  return isKept ? arrival : undefined;
}

/** Moves a page of the ranked keys that have become due. Returns whether these were all. */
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

/** A key that does not begin with a time is due. `skipped`: the bytes between the prefix and the stamp. */
function* entriesBelow(
  view: KeyView,
  prefix: string,
  { skipped = 0, from = prefix, to }: { skipped?: number; from?: string; to?: string } = {},
): Generator<Scheduled, undefined> {
  for (const key of view.keysFrom(from)) {
    if (!key.startsWith(prefix) || (to !== undefined && key >= to)) return;
    const value = view.peek(key)?.value;
    const stamp = key.slice(prefix.length + skipped);
    const due = Number.parseInt(duePattern.exec(stamp)?.[0] ?? "0", 16);
    if (value !== undefined) yield { key, stamp, value, due };
  }
}

/** Merges the keys of both scales, so that neither can starve the other. */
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

/** The due keys of both prefixes, by rank and then by stamp. */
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

/** At most the size of a page, but at least one. The values are copies, because the commit can reuse the stored bytes. */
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

/** Returns the stamp of the new key. */
function putDue(
  view: WritableView,
  keyOf: (stamp: string) => string,
  {
    due,
    value,
    arrival,
  }: { readonly due: number; readonly value: Uint8Array; readonly arrival?: string | undefined },
): string {
  const start = formatDue(due);
  let stamp = arrival === undefined ? null : start + arrival;
  // An import from another cluster can contain the same key.
  for (
    let position = view.writes.size;
    stamp === null || view.peek(keyOf(stamp)) !== undefined;
    position++
  )
    stamp = `${start}-${formatDue(view.writeRevision)}-${position.toString(16).padStart(4, "0")}`;
  view.put(keyOf(stamp), value, noLease);
  return stamp;
}
