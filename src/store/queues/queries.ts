/** Answers "queue-query" reads (operations/queues/queue-operations.ts). */

import { unreachable } from "../../base/assert.ts";
import { type Millis, noRevision } from "../../base/ids.ts";
import { listOfFirstKeys, type Reply } from "../../operations/command.ts";
import { noGroup } from "../../operations/queues/indexed-keys.ts";
import {
  keyAfterQueue,
  queueNameOf,
  queuePrefixOf,
} from "../../operations/queues/names-in-keys.ts";
import {
  isGroupOfSchedule,
  parseQueueKey,
  queueKeysOf,
} from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import {
  type GroupCounts,
  type GroupSizesReply,
  type GroupsReply,
  isListedFromIndex,
  listedStates,
  type QueueQuery,
  type SweptState,
  totalBytes,
  type UsageReply,
} from "../../operations/queues/queue-operations.ts";
import { formatDue, readClock } from "../../operations/queues/timed-steps.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { type Keyspace, listKeys, viewAt } from "../keys/keyspace.ts";
import { laterTime, type Now } from "../schedule.ts";
import { realTime, type StoreClock, timeOfDay } from "../time/clock.ts";
import { createGroup, type Group, type GroupOutline } from "./group-table.ts";
import type { JobIndex } from "./job-index.ts";
import { fillJobPage, findJob, scanJobs } from "./job-pages.ts";
import type { Queue } from "./queue-set.ts";
import { countStates, summarizeQueue } from "./queue-summary.ts";
import { type Selected, selectJobs } from "./select-jobs.ts";

/**
 * Maximum number of timers that a query checks when it counts groups by state. Only a "take" step
 * marks delayed jobs as due in the index. The query therefore checks the timers itself to find jobs
 * that have become due since the last "take".
 */
const sampledTimersMax = 100;

export function answerQueueQuery(
  store: Keyspace & { readonly clock: StoreClock },
  query: QueueQuery,
  time: Millis,
): Reply {
  const { topic, group, after } = query;
  if (topic === "usage") return measureQueues(store, query);
  if (topic === "suspects") return store.queues.suspects.list(store.keys, query);
  if (topic === "first-keys") return listFirstKeys(store.keys, query);
  const { keys: table, clock } = store;
  const view = viewAt(table, query.revision ?? noRevision);
  if (view === null) return { kind: "revision-unavailable", revision: query.revision! };
  const { revision } = view;
  const keys = queueKeysOf(queueNameOf(query.prefix)!);
  const queue = { store, view, keys };
  const cluster = readClock(table.peek(keys.clock), time).now;
  const stepTime = { cluster, real: realTime(clock, time), clock };
  const now = { cluster, realTime: stepTime.real, unixMs: timeOfDay(clock, time) };
  const groupsOf = (wanted: Pick<QueueQuery, "group" | "limit">): GroupsReply =>
    listGroups(store.queues.indexOf(keys.name), wanted, stepTime);
  const selectFromIndex = (state: Exclude<SweptState, "completed">): Iterable<Selected> => {
    const index = store.queues.indexOf(keys.name);
    return selectJobs(
      { table, keys, index, group: group || undefined, after, now: stepTime },
      state,
    );
  };
  switch (topic) {
    case "groups":
      return groupsOf(query);
    case "sized-groups":
    case "largest-groups":
      return measureGroups(store, keys.name, query, laterTime(stepTime));
    case "waiting":
    case "delayed":
    case "failed":
      return { kind: "listed", revision, ...fillJobPage(queue, selectFromIndex(topic), query) };
    case "job":
      return { kind: "jobs-listed", revision, now, ...findJob(queue, query.id!, after) };
    case "counts":
      return { kind: "jobs-counted", ...countStates(queue, now) };
    case "summary": {
      const overview = summarizeQueue(queue, now, (limit) => groupsOf({ group: "", limit }));
      return { kind: "queue-summarized", ...overview };
    }
    case "waiting-jobs":
    case "delayed-jobs":
    case "running-jobs":
    case "failed-jobs":
    case "completed-jobs": {
      const state = listedStates[topic];
      const jobs = isListedFromIndex(state, group)
        ? selectFromIndex(state as Exclude<SweptState, "completed">)
        : scanJobs(queue, { state, group, after, now });
      return { kind: "jobs-listed", revision, now, ...fillJobPage(queue, jobs, query) };
    }
    default:
      return unreachable(topic);
  }
}

function listFirstKeys(table: KeyTable, query: QueueQuery): Reply {
  function* keysFrom(from: string): Generator<string> {
    for (let key = table.keysFrom(from).next().value; key !== undefined;) {
      yield key;
      const queue = parseQueueKey(key)?.queue;
      key = table.keysFrom(queue === undefined ? `${key}\0` : keyAfterQueue(queue)).next().value;
    }
  }
  const { limits, revision } = table;
  const view = { limits, revision, keysFrom, peek: (key: string) => table.peek(key) };
  return listKeys(view, listOfFirstKeys(query));
}

type Best<Item> = { readonly cutoff: Item | undefined };

/**
 * Returns the first `limit` items in `compare` order, without sorting the whole input. `scan` may
 * leave out the items that come after the current `cutoff`.
 */
function firstOf<Item>(
  scan: (best: Best<Item>) => Iterable<Item>,
  limit: number,
  compare: (a: Item, b: Item) => number,
): Item[] {
  let first: Item[] = [];
  const best: { cutoff: Item | undefined } = { cutoff: undefined };
  for (const item of scan(best)) {
    if (best.cutoff !== undefined && compare(item, best.cutoff) > 0) continue;
    if (first.push(item) < 2 * limit) continue;
    first = first.sort(compare).slice(0, limit);
    best.cutoff = first.at(-1);
  }
  return first.sort(compare).slice(0, limit);
}

/** Breaks ties. Scans run in name order, so they can leave out an item that ties with the cutoff. */
const byName = (a: { name: string }, b: { name: string }): number => (a.name < b.name ? -1 : 1);

function measureQueues(store: Keyspace, { prefix, limit }: QueueQuery): UsageReply {
  const items = largestQueues(store, (queuePrefix) => queuePrefix.startsWith(prefix), limit);
  return { kind: "queues-measured", items };
}

/**
 * Returns the `limit` largest queues for which `isWanted` returns true. `isWanted` is called with
 * a queue's key prefix.
 */
export function largestQueues(
  { queues }: Keyspace,
  isWanted: (prefix: string) => boolean,
  limit: number,
): UsageReply["items"] {
  const matching = (best: Best<Queue>): Iterable<Queue> =>
    queues.byName.inOrder(
      ({ bytes }) => best.cutoff === undefined || bytes > totalBytes(best.cutoff),
      (name) => isWanted(queuePrefixOf(name)),
    );
  const largest = firstOf(matching, limit, (a, b) => totalBytes(b) - totalBytes(a) || byName(a, b));
  return largest.map(({ name, open, failed, completed, other }) => {
    return { queue: name, open, failed, completed, other };
  });
}

type Backlog = Pick<Group, "ready" | "later" | "failed">;

const compareBacklogs = (a: Backlog, b: Backlog): number =>
  b.ready + b.later - a.ready - a.later || b.failed - a.failed;

const byBacklog = (a: Group, b: Group): number => compareBacklogs(a, b) || byName(a, b);

const hasLargerBacklog = (group: Backlog, { cutoff }: Best<Group>): boolean =>
  cutoff === undefined || compareBacklogs(group, cutoff) < 0;

function countJobs(index: JobIndex | null, group: Group, time: number): GroupCounts {
  const { name, ready, later, running, failed, isPaused } = group;
  const delayed = index?.countDelayed(group, formatDue(time)) ?? 0;
  return { group: name, waiting: ready + later - delayed, delayed, running, failed, isPaused };
}

/** Answers a "sized-groups" or "largest-groups" query. */
export function measureGroups(
  { keys, queues }: Keyspace,
  queue: string,
  { topic, group: wanted, limit }: Pick<QueueQuery, "topic" | "group" | "limit">,
  time: number,
): GroupSizesReply {
  const { index = null, completedGroups = null } = queues.byName.get(queue) ?? {};
  const hasLimit = "bytesPerGroup" in decodeLimits(keys.peek(queueKeysOf(queue).limits)?.value);
  const bytesOf = ({ name, bytes }: Group): number => bytes + (completedGroups?.get(name) ?? 0);
  const bySize = (a: Group, b: Group): number => bytesOf(b) - bytesOf(a) || byName(a, b);
  const isBySize = topic === "largest-groups";
  // The scan does not know about completed jobs. If they matter, their groups are looked up instead.
  const lookedUp = isBySize || hasLimit ? completedGroups : null;
  function* allGroups(best: Best<Group>): Generator<Group> {
    const isCandidate = (group: GroupOutline): boolean =>
      isBySize ? group.bytes > (best.cutoff?.bytes ?? -1) : hasLargerBacklog(group, best);
    for (const group of index?.namedGroups(isCandidate) ?? [])
      if (!isGroupOfSchedule(group.name) && !lookedUp?.has(group.name)) yield group;
    for (const name of lookedUp?.keys() ?? []) {
      const group = index?.group(name);
      // A group that has only completed jobs is of interest only if they can fill its limit.
      if (group !== undefined || hasLimit) yield group ?? createGroup(name, "");
    }
  }
  const groups =
    wanted === ""
      ? firstOf(allGroups, limit, isBySize ? bySize : byBacklog)
      : [index?.group(wanted) ?? createGroup(wanted, "")];
  const items = groups.map((one) => ({ ...countJobs(index, one, time), bytes: bytesOf(one) }));
  return { kind: "groups-measured", items, hasLimit };
}

function listGroups(
  index: JobIndex | null,
  query: Pick<QueueQuery, "group" | "limit">,
  now: Now,
): GroupsReply {
  const none = { kind: "groups-listed", open: 0, full: 0, paused: 0, oldestWaitingMs: 0 } as const;
  if (index === null) return { ...none, items: [] };
  const time = laterTime(now);
  const countsOf = (group: Group): GroupCounts => countJobs(index, group, time);
  if (query.group !== "") {
    const group = index.group(query.group);
    return { ...none, items: group === undefined ? [] : [countsOf(group)] };
  }

  index.refresh();
  const states = { ...index.states };
  let oldest = time;
  // One scan finds both the oldest job and the largest groups.
  function* visitGroups(best: Best<Group>): Generator<Group> {
    const candidates = index!.namedGroups((group) => {
      if (group.dueAt > 0) oldest = Math.min(oldest, group.dueAt);
      return hasLargerBacklog(group, best);
    });
    for (const group of candidates) if (!isGroupOfSchedule(group.name)) yield group;
  }
  const items = firstOf(visitGroups, query.limit, byBacklog).map(countsOf);
  let sampled = 0;
  for (const { at, group } of index.timers()) {
    if (at > time || ++sampled > sampledTimersMax) break;
    if (group.name !== noGroup && group.state === "idle") states[index.stateWhenDue(group)] += 1;
    oldest = Math.min(oldest, at);
  }
  const { open, full, paused } = states;
  return { ...none, items, open, full, paused, oldestWaitingMs: time - oldest };
}
