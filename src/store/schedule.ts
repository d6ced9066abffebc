/**
 * Keys in the order in which they are due: the steps "schedule" and "take". All numbers are hexadecimal, with a fixed width.
 *
 *    scheduled key    PREFIX due-revision-position     `position` orders the keys of one transaction; "take" changes only `due`
 *    clock value      now clusterTime revision         as of the last write of the clock
 *
 * `due` is a time of the clock key, which runs with cluster time. Cluster time itself would not do: a backup can be restored into a
 * cluster of any age. The clock key then has another revision than its value says, and continues from `now`.
 */
import { emptyBytes, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { idLimits, type Revision } from "../base/ids.ts";
import type { KeyView } from "./keys/keyspace.ts";
import { type LeaseId, noLease, type StoredValue } from "./operations/command.ts";
import type { TimedReply, TimedStep } from "./operations/timed-command.ts";

/** The store inside a transaction. */
export type WritableView = KeyView & {
  readonly writeRevision: Revision;
  readonly writes: ReadonlyMap<string, unknown>;
  put(key: string, value: Uint8Array, lease: LeaseId): void;
  delete(key: string): void;
};

/** While keys wait, a "take" writes a clock that is older than this. A restore delays the keys by the age of their clock. */
export const clockAgeMsMax = 30_000;

const digits = 12;
const clockBytes = 3 * digits + 2;
const clockPattern = /^[0-9a-f]{12} [0-9a-f]{12} [0-9a-f]{12}$/;
const duePattern = /^[0-9a-f]{12}/;
const arrivalPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}$/;

export const formatDue = (time: number): string =>
  Math.min(time, idLimits.uint48Max).toString(16).padStart(digits, "0");

type ClockReading = { readonly now: number; readonly ageMs: number };

/** A clock that is missing or malformed begins at the cluster time. */
export function readClock(
  stored: Pick<StoredValue, "value" | "revision"> | undefined,
  clusterTime: number,
): ClockReading {
  const text = stored?.value.length === clockBytes ? toBinaryString(stored.value) : "";
  if (!clockPattern.test(text)) return { now: clusterTime, ageMs: Number.POSITIVE_INFINITY };
  const [now = 0, writtenAt = 0, revision] = text.split(" ").map((hex) => Number.parseInt(hex, 16));
  const ageMs = clusterTime - writtenAt;
  const isRestored = revision !== stored?.revision || ageMs < 0;
  return isRestored ? { now, ageMs: Number.POSITIVE_INFINITY } : { now: now + ageMs, ageMs };
}

export function applyScheduleStep(
  view: WritableView,
  step: Extract<TimedStep, { kind: "schedule" | "take" }>,
  clusterTime: number,
): TimedReply {
  const { now, ageMs } = readClock(view.peek(step.clock), clusterTime);
  const items: { key: string; value: Uint8Array | null }[] = [];
  let nextMs: number | null = null;
  if (step.kind === "take") {
    for (const [key, value] of dueEntries(view, step, now)) {
      view.delete(key);
      const arrival = arrivalPattern.exec(key.slice(step.prefix.length + digits))?.[0];
      items.push({
        key: putDue(view, step.into, { due: now + step.delayMs, value, arrival }),
        value,
      });
    }
    const [next] = entriesBelow(view, step.prefix);
    if (next !== undefined) nextMs = Math.max(0, next.due - now);
  } else if (step.unique === "" || view.peek(step.unique) === undefined) {
    if (step.unique !== "") view.put(step.unique, emptyBytes, noLease);
    const key = putDue(view, step.prefix, { due: now + step.delayMs, value: step.value });
    items.push({ key, value: null });
  }
  if (items.length > 0 || (nextMs !== null && ageMs >= clockAgeMsMax)) {
    const text = [now, clusterTime, view.writeRevision].map(formatDue).join(" ");
    view.put(step.clock, fromBinaryString(text), noLease);
  }
  return { kind: "scheduled", revision: view.revision, items, nextMs };
}

/** A key that does not begin with a time is due. */
function* entriesBelow(view: KeyView, prefix: string) {
  for (const key of view.keysFrom(prefix)) {
    if (!key.startsWith(prefix)) return;
    const value = view.peek(key)?.value;
    const due = Number.parseInt(duePattern.exec(key.slice(prefix.length))?.[0] ?? "0", 16);
    if (value !== undefined) yield { key, value, due };
  }
}

/** At most the size of a page, but at least one. The values are copies, because the commit can reuse the stored bytes. */
function dueEntries(
  view: KeyView,
  { prefix, into, limit }: Extract<TimedStep, { kind: "take" }>,
  now: number,
): readonly (readonly [key: string, value: Uint8Array])[] {
  const entries: [string, Uint8Array][] = [];
  let bytes = 0;
  for (const { key, value, due } of limit === 0 ? [] : entriesBelow(view, prefix)) {
    bytes += key.length + into.length + value.length + 3 * view.limits.changeHeaderBytes;
    if (due > now || (entries.length > 0 && bytes > view.limits.listBytesMax)) break;
    if (entries.push([key, value.slice()]) === limit) break;
  }
  return entries;
}

/** Returns the new key. */
function putDue(
  view: WritableView,
  prefix: string,
  {
    due,
    value,
    arrival,
  }: { readonly due: number; readonly value: Uint8Array; readonly arrival?: string | undefined },
): string {
  const start = prefix + formatDue(due);
  let key = arrival === undefined ? null : start + arrival;
  // An import from another cluster can contain the same key.
  for (let position = view.writes.size; key === null || view.peek(key) !== undefined; position++)
    key = `${start}-${formatDue(view.writeRevision)}-${position.toString(16).padStart(4, "0")}`;
  view.put(key, value, noLease);
  return key;
}
