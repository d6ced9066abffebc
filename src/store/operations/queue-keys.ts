/**
 * The keys of a queue. This file owns their format. All begin with `queue/NAME/:`, and no name
 * contains `/:`, so no queue has keys in the ranges of another one. A STAMP is `DUE-REVISION-POSITION`
 * (store/schedule.ts); its part after DUE is the arrival. All numbers but WINDOW are hexadecimal,
 * with a fixed width.
 *
 *    clock                            the time for the leases of jobs; below level 3, also for delays
 *    waiting/STAMP                    a job; due when it may start
 *    waiting/!paused                  exists while the queue is paused
 *    waiting_ranked/later/STAMP-RANK  a job with options that workers of level 2 do not know
 *    waiting_ranked/ready/RANK-STAMP  the same once it is due
 *    running/STAMP~DUE~LABEL          a job that a worker has taken; due when its lease ends. DUE is
 *                                     that of the waiting job, and LABEL is `START~WORKER`.
 *    failed/ID                        a job that has no attempt left
 *    failure/TIME-ID                  empty; orders the failed jobs by time
 *    id/ID                            exists while `add` with this id adds nothing: a pointer to the
 *                                     waiting job, or the completed job
 *    result/ID                        exists for a moment: a completed job that leaves no `id/ID`,
 *                                     for the callers of `result` that wait
 *    done/STAMP                       the id of a completed job; due when `id/ID` is to be deleted
 *    recent/STAMP                     the same for an array of ids that are kept only while few jobs
 *                                     are completed after them
 *    repeat/NAME                      a schedule
 *    tick/TIME-NAME                   empty; a trigger, which orders the schedules by their next run
 *    reserved/NAME                    exists while a slow `repeat` changes the schedule
 *    limit/WINDOW                     the starts in the window of a worker's `limit`
 *    signal                           tells the workers of a cancellation, a pause, or a new schedule
 *    signal/restored                  exists for a moment, after an import or a restore
 *    import                           exists while an import writes the queue (backup/live-keys.ts)
 *
 * Feature level 4 adds these. Workers of earlier releases read none of them, so they neither take
 * nor return a job of a group. The store writes the last five, and only at level 4
 * (store/queues/level-4/). From level 5 on, it keeps that index in memory.
 *
 *    limits                                  the limits of the queue (throttling/queue-limits.ts)
 *    limit/0                                 the starts in the window of its `rate`
 *    moments                                 `shiftedMs` of the store when many delayed jobs were last checked
 *    waiting_wake                            empty; is written to wake the workers
 *    waiting_grouped/later/STAMP-RANK~GROUP  a job of a group
 *    waiting_grouped/ready/GROUP~RANK-STAMP  the same once it is due
 *    running_grouped/STAMP~DUE~GROUP~LABEL   the same while it runs
 *    tick_grouped/TIME-NAME                  a trigger of a schedule whose jobs have a group
 *    place/GROUP~STAMP                       empty; a job that holds a place of its group
 *    turn/open/RANK-TURN-GROUP               empty; a group with a due job and a free place
 *    turn/full/LIMIT-TURN-GROUP              empty; a group with a due job and LIMIT places in use
 *    group/GROUP                             the rest of the group's key below `turn/`
 *    turn                                    the last TURN, and that of the jobs without a group
 *
 * Feature level 5 adds these. A delayed job with a rank then stays below `later/` until it starts.
 *
 *    paused/GROUP  exists while the group is paused
 *    totals        counters of the jobs that have ended, which the store writes (queue-totals.ts)
 */

import {
  digits,
  formatDue,
  formatRank,
  groupBytesMax,
  pauseMark,
  plainRank,
  rankedLater,
  rankedReady,
} from "./timed-command.ts";

export const queuesPrefix = "queue/";
export const nameEnd = "/:";

/** From this feature level on, queues have limits and groups. */
export const queueLimitsLevel = 4;

/** From this feature level on, the index of the groups is in memory, and jobs can be selected by group. */
export const queueIndexLevel = 5;

/** A path that ends with "/" is a prefix. */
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
} as const;

/** Prefixes that cover several kinds. */
const coveringPaths = { all: "", anyWaiting: "waiting", anyRunning: "running" } as const;

export type QueueKeyKind = keyof typeof paths;

/** The keys and prefixes of the queue `name`. */
export type QueueKeys = Readonly<
  Record<QueueKeyKind | keyof typeof coveringPaths | "name", string>
>;

const allPaths = Object.entries({ ...paths, ...coveringPaths });

/** Validating and applying one transaction asks for the keys of the same queue many times. */
let lastKeys: QueueKeys | null = null;

export function queueKeysOf(name: string): QueueKeys {
  if (lastKeys !== null && lastKeys.name === name) return lastKeys;
  const start = queuesPrefix + name + nameEnd;
  const fields = allPaths.map(([field, path]) => [field, start + path]);
  lastKeys = Object.fromEntries([["name", name], ...fields]) as QueueKeys;
  return lastKeys;
}

/** The first key after the keys of the queue: ";" follows the ":" of `nameEnd`. */
export const keyAfterQueue = (name: string): string => `${queuesPrefix}${name}/;`;

// Which queue a key belongs to

/** The longest first, so that `waiting/!paused` is no waiting job. */
const pathsByLength = (Object.entries(paths) as [QueueKeyKind, string][]).toSorted(
  ([, a], [, b]) => b.length - a.length,
);

const pathsByInitial = new Map(
  pathsByLength.map(([, { 0: initial = "" }]) => [
    initial.charCodeAt(0),
    pathsByLength.filter(([, path]) => path.startsWith(initial)),
  ]),
);

export type QueueKey = { readonly queue: string; readonly kind: QueueKeyKind };

/** The queue in whose range a key or a prefix lies. */
export function queueNameOf(key: string): string | undefined {
  const end = key.startsWith(queuesPrefix) ? key.indexOf(nameEnd, queuesPrefix.length + 1) : -1;
  return end < 0 ? undefined : key.slice(queuesPrefix.length, end);
}

/** The queue whose jobs a step "take" starts, if it does. */
export function queueOfTake({
  prefix,
  into,
}: Readonly<Record<"prefix" | "into", string>>): string | undefined {
  const queue = queueNameOf(prefix);
  if (queue === undefined) return undefined;
  const start = queuesPrefix + queue + nameEnd;
  return prefix === start + paths.waiting && into === start + paths.running ? queue : undefined;
}

/** Returns null for an ordinary key. */
export function parseQueueKey(key: string): QueueKey | null {
  const queue = queueNameOf(key);
  if (queue === undefined) return null;
  const kind = queueKindOf(key, queuesPrefix.length + queue.length + nameEnd.length);
  return kind === null ? null : { queue, kind };
}

/** `at`: the length of `queue/NAME/:`. */
export function queueKindOf(key: string, at: number): QueueKeyKind | null {
  for (const [kind, path] of pathsByInitial.get(key.charCodeAt(at)) ?? [])
    if (key.startsWith(path, at) && (path.endsWith("/") || key.length === at + path.length))
      return kind;
  return null;
}

// How a full or slowed store classifies a key. Logs are replayed with the patterns of their level, so
// the patterns of a released level never change, also for malformed keys.

const jobPatterns = {
  third: /^queue\/.*?\/:(waiting|waiting_ranked|running|failed)\//s,
  fourth: /^queue\/.*?\/:((?:waiting|running)(?:_grouped)?|waiting_ranked|failed)\//s,
};

const controlPatterns = {
  third: /^queue\/.*?\/:(waiting\/!paused|signal|signal\/restored|limit\/\d+)$/s,
  fourth: /^queue\/.*?\/:(waiting\/!paused|waiting_wake|signal(\/restored)?|limits|limit\/\d+)$/s,
  fifth:
    /^queue\/.*?\/:(waiting\/!paused|paused\/.+|waiting_wake|signal(\/restored)?|limits|limit\/\d+)$/s,
};

const runningPattern = /^queue\/.*\/:running(?:_grouped)?\//s;

/** Returns null if the key contains no job. */
export function jobStateOfKey(key: string, level: number): "running" | "other" | null {
  const path = jobPatterns[level < queueLimitsLevel ? "third" : "fourth"].exec(key)?.[1];
  if (path === undefined) return null;
  return path.startsWith("running") ? "running" : "other";
}

/** The keys that control the workers of a queue: its pause, its signals, its limits and their windows. */
export const isControlKey = (key: string, level: number): boolean =>
  controlPatterns[
    level < queueLimitsLevel ? "third" : level < queueIndexLevel ? "fourth" : "fifth"
  ].test(key);

export const isRunningKey = (key: string): boolean => runningPattern.test(key);

// Groups

const placesPattern = /^queue\/.+?\/:(?:running|waiting_grouped|waiting$)/s;

/** Whether a change of this key, or of keys with this prefix, can take or free a place of a queue or a group. */
export const affectsPlaces = (key: string): boolean => placesPattern.test(key);

/** Whether the key belongs to the order in which the groups of a queue start their jobs. */
export function isTurnKey(key: string): boolean {
  const kind = parseQueueKey(key)?.kind;
  return kind === "turns" || kind === "group" || kind === "lastTurns";
}

const scheduleMark = "%schedule:";

/** The GROUP of a group that a user has named. It contains no "~". */
export const formatGroup = (name: string): string =>
  name.replaceAll("%", "%25").replaceAll("~", "%7e");

/** The inverse of `formatGroup`. */
export const parseGroup = (group: string): string =>
  group.replaceAll("%7e", "~").replaceAll("%25", "%");

/** The GROUP of a schedule whose runs must not overlap. No group of a user has this form. */
export const groupOfSchedule = (name: string): string => scheduleMark + formatGroup(name);

export const isGroupOfSchedule = (group: string): boolean => group.startsWith(scheduleMark);

/** The prefix of the due jobs of a group. */
export const readyPrefix = (keys: QueueKeys, group: string): string =>
  `${keys.grouped}${rankedReady}${group}~`;

/** The prefix of the places that the jobs of a group hold. */
export const placePrefix = (keys: QueueKeys, group: string): string => `${keys.place}${group}~`;

/** The inverse of `placePrefix`. Returns null for any other prefix. */
export function parsePlacePrefix(prefix: string): { queue: string; group: string } | null {
  const parsed = prefix.endsWith("~") ? parseQueueKey(prefix) : null;
  if (parsed?.kind !== "place") return null;
  return { queue: parsed.queue, group: prefix.slice(queueKeysOf(parsed.queue).place.length, -1) };
}

/** `order` is the rank of the first job of an open group, or the limit that a full one has reached. */
export type GroupTurn = {
  readonly state: "open" | "full";
  readonly order: number;
  readonly turn: number;
  readonly group: string;
};

export const turnPrefix = (keys: QueueKeys, state: GroupTurn["state"]): string =>
  `${keys.turns}${state}/`;

/** The rest of a key after `keys.turns`. Its length does not depend on the state. */
export const formatTurn = ({ state, order, turn, group }: GroupTurn): string =>
  `${state}/${formatRank(order)}-${formatDue(turn)}-${group}`;

export function parseTurn(rest: string): GroupTurn | null {
  const [, state, order, turn, group] =
    /^(open|full)\/([0-9a-f]{8})-([0-9a-f]{12})-([^~]+)$/.exec(rest) ?? [];
  if (group === undefined) return null;
  return { state: state as GroupTurn["state"], order: hex(order!), turn: hex(turn!), group };
}

// Jobs that wait

/** `stamp` has the time at which the job is due. A job of a group has a rank. */
export type JobPosition = {
  readonly stamp: string;
  readonly rank?: number | undefined;
  readonly group?: string | undefined;
};

const hex = (text: string): number => Number.parseInt(text, 16);

/** The time with which a stamp begins; 0 if there is none. */
export const timeOfStamp = (stamp: string): number => hex(stamp.slice(0, digits)) || 0;

export const arrivalOfStamp = (stamp: string): string => stamp.slice(digits);

export const withTime = (stamp: string, time: number): string =>
  formatDue(time) + arrivalOfStamp(stamp);

/** The value of `id/ID` while the job is open, and the rest of its key below `later/`. */
export const formatPointer = ({ stamp, rank, group }: JobPosition): string =>
  stamp + (rank === undefined ? "" : `-${formatRank(rank)}`) + (group ? `~${group}` : "");

/** The longest pointer. */
export const pointerBytesMax = 40 + groupBytesMax;

const stampSource = "[0-9a-f]{12}-[0-9a-f]{12}-[0-9a-f]{4}";
const pointerPattern = new RegExp(`^(${stampSource})(?:-([0-9a-f]{8})(?:~([^~]+))?)?$`);
const readyPattern = new RegExp(`^(?:([^~]+)~)?([0-9a-f]{8})-(${stampSource})$`);

export function parsePointer(text: string): JobPosition | null {
  const [, stamp, rank, group] = pointerPattern.exec(text) ?? [];
  if (stamp === undefined) return null;
  return { stamp, rank: rank === undefined ? undefined : hex(rank), group };
}

/** The rest of the key of a waiting job after its prefix: `keys.waiting`, `ranked` or `grouped`. */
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

/** Returns null unless the key belongs to a waiting or delayed job. */
export function parseWaiting(keys: QueueKeys, key: string): JobPosition | null {
  if (key.startsWith(keys.waiting)) return { stamp: key.slice(keys.waiting.length) };
  const prefix = key.startsWith(keys.grouped) ? keys.grouped : keys.ranked;
  const rest = key.slice(prefix.length + rankedLater.length);
  let position: JobPosition | null = null;
  if (key.startsWith(prefix + rankedLater)) position = parsePointer(rest);
  else if (key.startsWith(prefix + rankedReady)) {
    const [, group, rank, stamp] = readyPattern.exec(rest) ?? [];
    if (stamp !== undefined) position = { stamp, rank: hex(rank!), group };
  }
  return position !== null && waitingPrefix(keys, position) === prefix ? position : null;
}

export const isLaterKey = (keys: QueueKeys, key: string): boolean =>
  key.startsWith(rankedLater, (key.startsWith(keys.grouped) ? keys.grouped : keys.ranked).length);

/** The prefix of the due jobs that have the rank of this key below `waiting_ranked/ready/`. */
export const prefixOfRank = (keys: QueueKeys, key: string): string =>
  key.slice(0, key.indexOf("-", keys.ranked.length));

// Jobs that run

export type RunningKey = {
  readonly arrival: string;
  /** When the waiting job was due. A key without a label has only an arrival. */
  readonly due: string | undefined;
  readonly group: string | undefined;
  readonly start: { readonly startedAt?: number; readonly worker?: string };
};

const runningPrefix = (keys: QueueKeys, key: string): string =>
  key.startsWith(keys.groupedRunning) ? keys.groupedRunning : keys.running;

/** The stamp of a running job, whose time is the end of the lease. */
export const stampOfRunning = (keys: QueueKeys, key: string): string =>
  key.slice(runningPrefix(keys, key).length).split("~")[0]!;

/** The part of the key that a renewal keeps. */
export const runOfKey = (keys: QueueKeys, key: string): string =>
  key.slice(runningPrefix(keys, key).length + digits);

/** Runs several times for every job, so it avoids `split`, which takes five times as long. */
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

/** The key of a job of a group from its start until `leaseEnd`. */
export const groupedRunningKey = (
  keys: QueueKeys,
  { stamp, group }: JobPosition,
  { leaseEnd, label }: { readonly leaseEnd: number; readonly label: string },
): string =>
  `${keys.groupedRunning}${withTime(stamp, leaseEnd)}~${stamp.slice(0, digits)}~${group}~${label}`;

/** The fields of the step "schedule" that renews the lease of a running job. */
export function renewalOf(
  keys: QueueKeys,
  key: string,
): { readonly schedule: string; readonly arrival: string | undefined } {
  const run = runOfKey(keys, key);
  return { schedule: runningPrefix(keys, key), arrival: run.includes("~") ? run : undefined };
}

/** The position at which a running job has waited. Without a label, the time is 0: the front. */
export function positionOfRunning(keys: QueueKeys, key: string): JobPosition {
  const { arrival, due = formatDue(0), group } = parseRunning(keys, key);
  return { stamp: due + arrival, group };
}

/** The key that puts a running job back at its place in the queue. */
export function returnedKey(keys: QueueKeys, key: string, rank: number | undefined): string {
  const { stamp, group } = positionOfRunning(keys, key);
  const groupRank = group === undefined ? undefined : plainRank;
  return waitingKey(keys, { stamp, group, rank: rank ?? groupRank }, "ready");
}

// Other keys

/** A key below `keys.trigger`, `groupedTrigger` or `failure`. */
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

/** The window of the queue's `rate`. No `limit` has a window of this length. */
export const rateKey = (keys: QueueKeys): string => limitKey(keys, 0);

/** A key with a stamp, cut at its times: `head + due + middle + earlierDue + tail`. */
export type KeyTimes = {
  readonly head: string;
  readonly due: string;
  readonly middle: string;
  /** "" unless the key belongs to a running job with a label. */
  readonly earlierDue: string;
  readonly tail: string;
};

/** What comes between the prefix and the stamp. */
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

/** Returns null if the key has no stamp. */
export function cutAtTimes(key: string, { queue, kind }: QueueKey): KeyTimes | null {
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
