/**
 * Keys in the order in which they are due: the steps "schedule" and "take". All numbers are hexadecimal, with a fixed width.
 *
 *    scheduled key    PREFIX due-revision-position     `position` orders the keys of one transaction; "take" changes only `due`
 *    clock value      now clusterTime revision         as of the last write of the clock
 *
 * `due` is a time of the clock key, which runs with cluster time. Cluster time itself would not do: a backup can be restored into a
 * cluster of any age. The clock key then has another revision than its value says, and continues from `now`.
 */

import { emptyBytes, fromBinaryString } from "../base/bytes.ts";
import type { Revision } from "../base/ids.ts";
import type { KeyView } from "./keys/keyspace.ts";
import { type LeaseId, noLease } from "./operations/command.ts";
import type { TimedReply, TimedStep } from "./operations/timed-command.ts";
import { clockAgeMsMax, digits, formatDue, readClock } from "./operations/timed-command.ts";

/** The store inside a transaction. */
export type WritableView = KeyView & {
  readonly writeRevision: Revision;
  readonly writes: ReadonlyMap<string, unknown>;
  put(key: string, value: Uint8Array, lease: LeaseId): void;
  delete(key: string): void;
};

const duePattern = /^[0-9a-f]{12}/;
const arrivalPattern = /^-[0-9a-f]{12}-[0-9a-f]{4}$/;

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
