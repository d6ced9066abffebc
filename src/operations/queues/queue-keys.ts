/**
 * Defines the format of a queue's keys.
 *
 * Every key starts with `queue/NAME/:`. A name cannot contain `/:`, so one queue's keys never fall
 * into another queue's ranges. A STAMP is `DUE-REVISION-POSITION` (store/schedule.ts). The
 * `REVISION-POSITION` part is called the *arrival*. All numbers except WINDOW are fixed-width
 * hexadecimal.
 *
 * ```
 * clock                            the time base for job leases and, below level 3, for delays
 * waiting/STAMP                    a waiting job; DUE is when it may start
 * waiting/!paused                  exists while the queue is paused
 * waiting_ranked/later/STAMP-RANK  a job with options that level 2 workers do not support
 * waiting_ranked/ready/RANK-STAMP  such a job once it is due
 * running/STAMP~DUE~LABEL          a claimed job. STAMP is due when its lease expires, DUE is
 *                                  when the waiting job was due, and LABEL is `START~WORKER`.
 * failed/ID                        a job that has used up its attempts
 * failure/TIME-ID                  empty; indexes the failed jobs by time
 * id/ID                            deduplicates `add` calls with this ID. Holds a pointer to the
 *                                  waiting job, or the completed job.
 * result/ID                        exists briefly to pass a completed job without an `id/ID` key
 *                                  to callers that are waiting in `result`
 * done/STAMP                       a completed job's ID; due when `id/ID` should be deleted
 * recent/STAMP                     like `done/`, for an array of IDs that are kept only until
 *                                  enough newer jobs have completed
 * repeat/NAME                      a schedule
 * tick/TIME-NAME                   empty; a trigger, which indexes a schedule by its next run
 * reserved/NAME                    exists while a slow `repeat` call is changing the schedule
 * limit/WINDOW                     the job starts within the window of a worker's `limit`
 * signal                           notifies workers of a cancellation, pause or new schedule
 * signal/restored                  exists briefly after an import or restore
 * import                           exists while an import writes the queue (backup/live-keys.ts)
 * moved/SOURCE                     the last batch that `moveQueue` added; unknown to the store
 * ```
 *
 * Feature level 4 adds the keys below. Workers from earlier releases do not read them, so they
 * never claim or requeue a job that belongs to a group. The last five keys form an index of the
 * groups, which the store writes only at level 4 (store/old-levels/). At level 5 and above, the
 * store keeps that index in memory.
 *
 * ```
 * limits                                  the queue's limits (queues/queue-limits.ts)
 * limit/0                                 the job starts within the window of the queue's `rate`
 * moments                                 the store's `shiftedMs` when a large number of delayed
 *                                         jobs was last checked
 * waiting_wake                            empty; written to wake the workers
 * waiting_grouped/later/STAMP-RANK~GROUP  a job that belongs to a group
 * waiting_grouped/ready/GROUP~RANK-STAMP  such a job once it is due
 * running_grouped/STAMP~DUE~GROUP~LABEL   such a job while it runs
 * tick_grouped/TIME-NAME                  the trigger of a schedule whose jobs have a group
 * place/GROUP~STAMP                       empty; a job that occupies one of its group's slots
 * turn/open/RANK-TURN-GROUP               empty; a group with a due job and a free slot
 * turn/full/LIMIT-TURN-GROUP              empty; a group with a due job and LIMIT slots in use
 * group/GROUP                             the suffix of the group's key under `turn/`
 * turn                                    the last TURN, and the TURN of the ungrouped jobs
 * ```
 *
 * Feature level 5 adds the keys below. At that level, a delayed job with a rank stays under
 * `later/` until it starts.
 *
 * ```
 * paused/GROUP  exists while the group is paused
 * totals        counters of finished jobs, written by the store (queue-totals.ts)
 * ```
 *
 * Feature level 6 adds one key. A pause with an end time is a pause key with a TTL.
 *
 * ```
 * crashes  the number of job leases that have expired, written by the store
 * ```
 */

import { nameEnd } from "../name-end.ts";
import { formatGroup, queueNameOf, queuePrefixOf, queuesPrefix } from "./names-in-keys.ts";
import {
  digits,
  formatDue,
  formatRank,
  groupBytesMax,
  pauseMark,
  plainRank,
  rankedLater,
  rankedReady,
} from "./timed-steps.ts";

/**
 * The path of each kind of queue key, relative to `queue/NAME/:`. A path that ends with "/" is a
 * prefix.
 */
const paths = {
  clock: "clock",
  signal: "signal",
  restored: "signal/restored",
  import: "import",
  waiting: "waiting/",
  paused: `waiting/${pauseMark}`,
  ranked: "waiting_ranked/",
  running: "running/",
  failed: "failed/",
  failure: "failure/",
  id: "id/",
  result: "result/",
  done: "done/",
  recent: "recent/",
  repeat: "repeat/",
  trigger: "tick/",
  reserved: "reserved/",
  limit: "limit/",
  limits: "limits",
  moments: "moments",
  wake: "waiting_wake",
  grouped: "waiting_grouped/",
  groupedRunning: "running_grouped/",
  groupedTrigger: "tick_grouped/",
  place: "place/",
  turns: "turn/",
  group: "group/",
  lastTurns: "turn",
  pausedGroup: "paused/",
  totals: "totals",
  crashes: "crashes",
} as const;

/** Prefixes that each cover several kinds of queue key. */
const coveringPaths = { all: "", anyWaiting: "waiting", anyRunning: "running" } as const;

export type QueueKeyKind = keyof typeof paths;

/** The full keys and key prefixes of one queue, along with its `name`. */
export type QueueKeys = Readonly<
  Record<QueueKeyKind | keyof typeof coveringPaths | "name", string>
>;

const allPaths = Object.entries({ ...paths, ...coveringPaths });

/**
 * Caches the last result of `queueKeysOf`, which is called many times for the same queue while a
 * transaction is validated and applied.
 */
let lastKeys: QueueKeys | null = null;

export function queueKeysOf(name: string): QueueKeys {
  if (lastKeys !== null && lastKeys.name === name) return lastKeys;
  const start = queuePrefixOf(name);
  const fields = allPaths.map(([field, path]) => [field, start + path]);
  lastKeys = Object.fromEntries([["name", name], ...fields]) as QueueKeys;
  return lastKeys;
}

// Finding the queue that a key belongs to

/**
 * The entries of `paths`, sorted so that the longest path is matched first. This keeps
 * `waiting/!paused` from being mistaken for a waiting job.
 */
const pathsByLength = (Object.entries(paths) as [QueueKeyKind, string][])
  .map(([kind, path]) => ({ kind, path, isPrefix: path.endsWith("/") }))
  .sort((a, b) => b.path.length - a.path.length);

const pathsByInitial = Array.from({ length: 128 }, (_, code) =>
  pathsByLength.filter(({ path }) => path.charCodeAt(0) === code),
);

export type QueueKey = { readonly queue: string; readonly kind: QueueKeyKind };

/**
 * Returns the name of the queue from which a "take" step claims jobs. Returns undefined unless the
 * step moves keys from a queue's `waiting/` prefix to its `running/` prefix.
 */
export function queueOfTake({
  prefix,
  into,
}: Readonly<Record<"prefix" | "into", string>>): string | undefined {
  const queue = queueNameOf(prefix);
  if (queue === undefined) return undefined;
  const start = queuesPrefix + queue + nameEnd;
  return prefix === start + paths.waiting && into === start + paths.running ? queue : undefined;
}

/** Returns the queue and the kind of a queue key, or null for any other key. */
export function parseQueueKey(key: string): QueueKey | null {
  const queue = queueNameOf(key);
  if (queue === undefined) return null;
  const kind = queueKindOf(key, queuesPrefix.length + queue.length + nameEnd.length);
  return kind === null ? null : { queue, kind };
}

/**
 * Returns the kind of a queue key, or null if its path is unknown. `at` is the length of its
 * `queue/NAME/:` prefix.
 */
export function queueKindOf(key: string, at: number): QueueKeyKind | null {
  for (const { kind, path, isPrefix } of pathsByInitial[key.charCodeAt(at)] ?? []) {
    const end = at + path.length;
    const endsAlike = isPrefix ? end <= key.length && key[end - 1] === "/" : end === key.length;
    if (endsAlike && key.startsWith(path, at)) return kind;
  }
  return null;
}

// Groups

/**
 * Returns true if the key stores the round-robin order in which a queue's groups start their jobs.
 */
export function isTurnKey(key: string): boolean {
  const kind = parseQueueKey(key)?.kind;
  return kind === "turns" || kind === "group" || kind === "lastTurns";
}

const scheduleMark = "%schedule:";

/**
 * Returns the GROUP key part for a schedule whose runs must not overlap. It cannot collide with a
 * user-supplied group.
 */
export const groupOfSchedule = (name: string): string => scheduleMark + formatGroup(name);

export const isGroupOfSchedule = (group: string): boolean => group.startsWith(scheduleMark);

/** Returns the key prefix of a group's due jobs. */
export const readyPrefix = (keys: QueueKeys, group: string): string =>
  `${keys.grouped}${rankedReady}${group}~`;

/** Returns the prefix of the keys that record a group's occupied concurrency slots. */
export const placePrefix = (keys: QueueKeys, group: string): string => `${keys.place}${group}~`;

/** The inverse of `placePrefix`. Returns null for any other prefix. */
export function parsePlacePrefix(prefix: string): { queue: string; group: string } | null {
  const parsed = prefix.endsWith("~") ? parseQueueKey(prefix) : null;
  if (parsed?.kind !== "place") return null;
  return { queue: parsed.queue, group: prefix.slice(queueKeysOf(parsed.queue).place.length, -1) };
}

/**
 * A group's position in its queue's round-robin order. An "open" group may start a job, and a
 * "full" group has reached its concurrency limit. For an open group, `order` is the rank (encoded
 * priority) of its first job. For a full group, `order` is the concurrency limit.
 */
export type GroupTurn = {
  readonly state: "open" | "full";
  readonly order: number;
  readonly turn: number;
  readonly group: string;
};

export const turnPrefix = (keys: QueueKeys, state: GroupTurn["state"]): string =>
  `${keys.turns}${state}/`;

/**
 * Formats a group's key in the round-robin index, without the `keys.turns` prefix. The result has
 * the same length whether the group is "open" or "full".
 */
export const formatTurn = ({ state, order, turn, group }: GroupTurn): string =>
  `${state}/${formatRank(order)}-${formatDue(turn)}-${group}`;

export function parseTurn(rest: string): GroupTurn | null {
  const [, state, order, turn, group] =
    /^(open|full)\/([0-9a-f]{8})-([0-9a-f]{12})-([^~]+)$/.exec(rest) ?? [];
  if (group === undefined) return null;
  return { state: state as GroupTurn["state"], order: hex(order!), turn: hex(turn!), group };
}

// Waiting jobs

/**
 * A waiting job's position in its queue. `stamp` contains the time at which the job is due. A job
 * with a group always has a rank.
 */
export type JobPosition = {
  readonly stamp: string;
  readonly rank?: number | undefined;
  readonly group?: string | undefined;
};

const hex = (text: string): number => Number.parseInt(text, 16);

/**
 * Returns the due time at the start of a `DUE-REVISION-POSITION` stamp, or 0 if the time cannot be
 * parsed.
 */
export const timeOfStamp = (stamp: string): number => hex(stamp.slice(0, digits)) || 0;

export const arrivalOfStamp = (stamp: string): string => stamp.slice(digits);

export const withTime = (stamp: string, time: number): string =>
  formatDue(time) + arrivalOfStamp(stamp);

/**
 * Formats a pointer to a waiting job. The pointer is the value of `id/ID` until the job finishes,
 * and also the suffix of the job's key under `later/`.
 */
export const formatPointer = ({ stamp, rank, group }: JobPosition): string =>
  stamp + (rank === undefined ? "" : `-${formatRank(rank)}`) + (group ? `~${group}` : "");

/** Maximum length of a pointer returned by `formatPointer`. */
export const pointerBytesMax = 40 + groupBytesMax;

const stampSource = "[0-9a-f]{12}-[0-9a-f]{12}-[0-9a-f]{4}";
const pointerPattern = new RegExp(`^(${stampSource})(?:-([0-9a-f]{8})(?:~([^~]+))?)?$`);

export function parsePointer(text: string): JobPosition | null {
  const [, stamp, rank, group] = pointerPattern.exec(text) ?? [];
  if (stamp === undefined) return null;
  return { stamp, rank: rank === undefined ? undefined : hex(rank), group };
}

/**
 * Returns the part of a waiting job's key that follows its prefix (`keys.waiting`, `keys.ranked` or
 * `keys.grouped`).
 */
export function formatWaiting(position: JobPosition, part: "later" | "ready"): string {
  const { stamp, rank, group } = position;
  if (rank === undefined) return stamp;
  if (part === "later") return rankedLater + formatPointer(position);
  return `${rankedReady}${group ? `${group}~` : ""}${formatRank(rank)}-${stamp}`;
}

export const waitingPrefix = (keys: QueueKeys, { rank, group }: Partial<JobPosition>): string =>
  group !== undefined ? keys.grouped : rank !== undefined ? keys.ranked : keys.waiting;

export const waitingKey = (
  keys: QueueKeys,
  position: JobPosition,
  part: "later" | "ready",
): string => waitingPrefix(keys, position) + formatWaiting(position, part);

/**
 * Returns the keys under which the job that a pointer names can be waiting. One of them has a due
 * time of 0, which a job gets when it is requeued after a claim without a label.
 */
export function keysOfPointer(keys: QueueKeys, position: JobPosition): string[] {
  const atFront = { ...position, stamp: withTime(position.stamp, 0) };
  const ready = [position, atFront].map((one) => waitingKey(keys, one, "ready"));
  return position.rank === undefined ? ready : [waitingKey(keys, position, "later"), ...ready];
}

/** Parses the key of a waiting or delayed job. Returns null for any other key. */
export function parseWaiting(keys: QueueKeys, key: string): JobPosition | null {
  if (key.startsWith(keys.waiting)) return { stamp: key.slice(keys.waiting.length) };
  const kind = key.startsWith(keys.grouped) ? "grouped" : "ranked";
  const job = key.startsWith(keys[kind]) ? parseRanked(key, kind, keys.all.length) : null;
  return job && { stamp: job.stamp, rank: hex(job.rank), group: job.group };
}

/** The parts of the key of a waiting or delayed job that has a rank. */
type RankedKey = {
  readonly part: "later" | "ready";
  readonly group: string | undefined;
  readonly rank: string;
  readonly stamp: string;
};

const rankLength = 8;
const stampLength = 30;
const laterSource = `${stampSource}-[0-9a-f]{8}`;
const readySource = `[0-9a-f]{8}-${stampSource}`;
const rankedPatterns = {
  ranked: new RegExp(`(?:later/${laterSource}|ready/${readySource})$`, "y"),
  grouped: new RegExp(`(?:later/${laterSource}~[^~]+|ready/[^~]+~${readySource})$`, "y"),
} as const;

/**
 * Parses a key of the given kind, or returns null if it is malformed. `at` is the length of its
 * `queue/NAME/:` prefix.
 */
export function parseRanked(key: string, kind: "ranked" | "grouped", at: number): RankedKey | null {
  const partAt = at + paths[kind].length;
  const pattern = rankedPatterns[kind];
  pattern.lastIndex = partAt;
  if (!pattern.test(key)) return null;
  const start = partAt + rankedLater.length;
  const isLater = key.startsWith(rankedLater, partAt);
  const stampAt = isLater ? start : key.length - stampLength;
  const rankAt = isLater ? stampAt + stampLength + 1 : stampAt - 1 - rankLength;
  const group = isLater ? key.slice(rankAt + rankLength + 1) : key.slice(start, rankAt - 1);
  return {
    part: isLater ? "later" : "ready",
    group: kind === "grouped" ? group : undefined,
    rank: key.slice(rankAt, rankAt + rankLength),
    stamp: key.slice(stampAt, stampAt + stampLength),
  };
}

export const isLaterKey = (keys: QueueKeys, key: string): boolean =>
  key.startsWith(rankedLater, (key.startsWith(keys.grouped) ? keys.grouped : keys.ranked).length);

/**
 * Given a key under `waiting_ranked/ready/`, returns the prefix of all due jobs with the same rank.
 */
export const prefixOfRank = (keys: QueueKeys, key: string): string =>
  key.slice(0, key.indexOf("-", keys.ranked.length));

// Running jobs

export type RunningKey = {
  readonly arrival: string;
  /**
   * The due time that the job had before it was claimed. Undefined if the job's key has no
   * `~DUE~LABEL` suffix.
   */
  readonly due: string | undefined;
  readonly group: string | undefined;
  readonly start: { readonly startedAt?: number; readonly worker?: string };
};

const runningPrefix = (keys: QueueKeys, key: string): string =>
  key.startsWith(keys.groupedRunning) ? keys.groupedRunning : keys.running;

/**
 * Returns the `DUE-REVISION-POSITION` stamp in a running job's key. For a running job, `DUE` is the
 * time at which its lease expires.
 */
export const stampOfRunning = (keys: QueueKeys, key: string): string =>
  key.slice(runningPrefix(keys, key).length).split("~")[0]!;

/** Returns the part of a running job's key that stays the same when its lease is renewed. */
export const runOfKey = (keys: QueueKeys, key: string): string =>
  key.slice(runningPrefix(keys, key).length + digits);

/**
 * Parses the key of a running job. This function runs several times for every job, so it is written
 * without `split`. Using `split` would take five times as long.
 */
export function parseRunning(keys: QueueKeys, key: string): RunningKey {
  const isGrouped = key.startsWith(keys.groupedRunning);
  let at = (isGrouped ? keys.groupedRunning : keys.running).length + digits;
  const nextPart = (): string | undefined => {
    if (at > key.length) return undefined;
    const end = key.indexOf("~", at);
    const part = key.slice(at, end < 0 ? key.length : end);
    at += part.length + 1;
    return part;
  };
  const arrival = nextPart() ?? "";
  const due = nextPart();
  const group = isGrouped ? nextPart() || undefined : undefined;
  const startedAt = nextPart();
  const start = startedAt
    ? { startedAt: Number.parseInt(startedAt, 36), worker: key.slice(at) }
    : {};
  return { arrival, due, group, start };
}

/**
 * Returns the key for a running job that belongs to a group. `leaseEnd` is the time at which the
 * job's lease expires.
 */
export const groupedRunningKey = (
  keys: QueueKeys,
  { stamp, group }: JobPosition,
  { leaseEnd, label }: { readonly leaseEnd: number; readonly label: string },
): string =>
  `${keys.groupedRunning}${withTime(stamp, leaseEnd)}~${stamp.slice(0, digits)}~${group}~${label}`;

/** Returns the fields for the "schedule" step that renews a running job's lease. */
export function renewalOf(
  keys: QueueKeys,
  key: string,
): { readonly schedule: string; readonly arrival: string | undefined } {
  const run = runOfKey(keys, key);
  return { schedule: runningPrefix(keys, key), arrival: run.includes("~") ? run : undefined };
}

/**
 * Returns the queue position that a running job had while it was waiting. The position includes the
 * job's original due time, which is read from the key's `~DUE~LABEL` suffix. If the key has no such
 * suffix, the due time defaults to 0. A due time of 0 puts the job at the front of the queue.
 */
export function positionOfRunning(keys: QueueKeys, key: string): JobPosition {
  const { arrival, due = formatDue(0), group } = parseRunning(keys, key);
  return { stamp: due + arrival, group };
}

/**
 * Returns the key under which to requeue a running job, so that the job regains its original
 * position.
 */
export function returnedKey(keys: QueueKeys, key: string, rank: number | undefined): string {
  const { stamp, group } = positionOfRunning(keys, key);
  const groupRank = group === undefined ? undefined : plainRank;
  return waitingKey(keys, { stamp, group, rank: rank ?? groupRank }, "ready");
}

// Other keys

/** Builds a `TIME-NAME` key under `keys.trigger`, `keys.groupedTrigger` or `keys.failure`. */
export const timedNameKey = (prefix: string, at: number, name: string): string =>
  `${prefix}${formatDue(at)}-${name}`;

export type TimedName = { readonly at: number; readonly name: string };

export function parseTimedName(prefix: string, key: string): TimedName {
  const rest = key.slice(prefix.length);
  return { at: timeOfStamp(rest), name: rest.slice(digits + 1) };
}

export const parseTrigger = (keys: QueueKeys, key: string): TimedName =>
  parseTimedName(key.startsWith(keys.groupedTrigger) ? keys.groupedTrigger : keys.trigger, key);

export const limitKey = (keys: QueueKeys, windowMs: number): string => keys.limit + windowMs;

export const windowOfKey = (keys: QueueKeys, key: string): number =>
  Number(key.slice(keys.limit.length));

/**
 * Returns the key `limit/0`, which tracks the queue's `rate` limit. A worker's `limit` option is
 * tracked in the key `limit/WINDOW`, where WINDOW is the duration of the window. That duration is
 * never 0, so the two kinds of key cannot collide.
 */
export const rateKey = (keys: QueueKeys): string => limitKey(keys, 0);

/**
 * A queue key split into its timestamps and the text around them. The full key is
 * `head + due + middle + earlierDue + tail`.
 */
export type KeyTimes = {
  readonly head: string;
  readonly due: string;
  readonly middle: string;
  /**
   * A running job's original due time, from before a worker claimed the job. Empty unless the key
   * belongs to a running job and has a `~DUE~LABEL` suffix.
   */
  readonly earlierDue: string;
  readonly tail: string;
};

/**
 * For each kind of key, a pattern that matches the text between the key's prefix and its
 * `DUE-REVISION-POSITION` stamp.
 */
const beforeStamp: Partial<Record<QueueKeyKind, RegExp>> = {
  waiting: /^/,
  running: /^/,
  groupedRunning: /^/,
  done: /^/,
  recent: /^/,
  ranked: /^(?:later\/|ready\/[0-9a-f]{8}-)/,
  grouped: /^(?:later\/|ready\/[^~]+~[0-9a-f]{8}-)/,
  place: /^[^~]+~/,
};

/**
 * Splits a queue key around its timestamps. Returns null if the key contains no
 * `DUE-REVISION-POSITION` stamp.
 */
export function splitAtTimes(key: string, { queue, kind }: QueueKey): KeyTimes | null {
  const start = (queuesPrefix + queue + nameEnd + paths[kind]).length;
  const skipped = beforeStamp[kind]?.exec(key.slice(start))?.[0];
  if (skipped === undefined) return null;
  const head = key.slice(0, start + skipped.length);
  const [, due, rest] = /^([0-9a-f]{12})(-.*)$/s.exec(key.slice(head.length)) ?? [];
  if (due === undefined) return null;
  const labelled = /^(-[0-9a-f]{12}-[0-9a-f]{4}~)([0-9a-f]{12})(~.*)$/s.exec(rest!);
  if (labelled === null || !isRunningKind(kind))
    return { head, due, middle: rest!, earlierDue: "", tail: "" };
  return { head, due, middle: labelled[1]!, earlierDue: labelled[2]!, tail: labelled[3]! };
}

export const isRunningKind = (kind: QueueKeyKind): boolean =>
  kind === "running" || kind === "groupedRunning";
