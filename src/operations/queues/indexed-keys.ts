/** Reads from a queue's key and its value what the in-memory metadata needs to know about them. */
import { type ByteRange, viewOf } from "../../base/bytes.ts";
import { nameEnd } from "../name-end.ts";
import { finishedAtOf, isCompletedRange, isSuccessorRecord, RecordFields } from "./job-record.ts";
import { formatGroup, queuesPrefix } from "./names-in-keys.ts";
import {
  isGroupOfSchedule,
  parseRanked,
  parseRunning,
  type QueueKeyKind,
  queueKeysOf,
  timedNameKey,
} from "./queue-keys.ts";

/** The group name used for jobs that do not belong to a group. */
export const noGroup = "";

/** A waiting or delayed job that has a rank. `rank` is in the hexadecimal form used in keys. */
export type QueuedKey = {
  readonly kind: "queued";
  readonly group: string;
  readonly rank: string;
  readonly stamp: string;
  readonly part: "ready" | "later";
  readonly isSuccessor: boolean;
};

/** A key that belongs in a `JobIndex`. `failure` has the form `TIME-ID`. */
export type IndexedKey =
  | QueuedKey
  | { readonly kind: "running" | "paused"; readonly group: string }
  | { readonly kind: "failed"; readonly group: string; readonly failure: string };

export type CompletedKey = { readonly kind: "completed"; readonly group: string };

/** Returns null if the metadata only needs the key's size. */
export function parseIndexedKey(
  queue: string,
  kind: QueueKeyKind | null,
  key: string,
  value: ByteRange,
): IndexedKey | CompletedKey | null {
  if (kind === "id") {
    if (!isCompletedRange(value)) return null;
    const name = new RecordFields(viewOf(value)).text("group");
    return { kind: "completed", group: name ? formatGroup(name) : noGroup };
  }
  if (kind === "ranked" || kind === "grouped") {
    const job = parseRanked(key, kind, queuesPrefix.length + queue.length + nameEnd.length);
    if (job === null) return null;
    const { group = noGroup, rank, stamp, part } = job;
    const isSuccessor =
      isGroupOfSchedule(group) && isSuccessorRecord(new RecordFields(viewOf(value)));
    return { kind: "queued", group, rank, stamp, part, isSuccessor };
  }
  if (kind === "groupedRunning") {
    const { group } = parseRunning(queueKeysOf(queue), key);
    return group === undefined ? null : { kind: "running", group };
  }
  if (kind === "failed") {
    const record = new RecordFields(viewOf(value));
    const group = record.text("group");
    if (!group) return null;
    const id = key.slice(queueKeysOf(queue).failed.length);
    const failure = timedNameKey("", finishedAtOf(record) ?? 0, id);
    return { kind: "failed", group: formatGroup(group), failure };
  }
  if (kind !== "pausedGroup") return null;
  const group = key.slice(queueKeysOf(queue).pausedGroup.length);
  return group === "" || group.includes("~") ? null : { kind: "paused", group };
}

/**
 * Returns the size of a job as the `bytesPerGroup` limit counts it. The constant stands for the
 * job's other keys and for its share of the index.
 */
export const jobBytes = (keyLength: number, valueLength: number): number =>
  256 + keyLength + valueLength;

/** The length of `ready/~RANK-STAMP`, the rest of a job's key besides its prefix and group. */
const positionLength = 46;

/** Returns the `jobBytes` of the job that a "schedule" step adds. */
export const addedJobBytes = (prefix: string, group: string, value: Uint8Array): number =>
  jobBytes(prefix.length + group.length + positionLength, value.length);
