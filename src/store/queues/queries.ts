/** Answers "queue-query" reads (operations/queues/queue-operations.ts). */

import { ownSlice } from "../../base/bytes.ts";
import type { Millis } from "../../base/ids.ts";
import type { KeyVersion, Reply } from "../../operations/command.ts";
import { noGroup } from "../../operations/queues/indexed-keys.ts";
import { queueNameOf, queuePrefixOf } from "../../operations/queues/names-in-keys.ts";
import { isGroupOfSchedule, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import {
  type GroupCounts,
  type GroupSizesReply,
  type GroupsReply,
  type QueueQuery,
  totalBytes,
  type UsageReply,
} from "../../operations/queues/queue-operations.ts";
import { formatDue, readClock } from "../../operations/queues/timed-steps.ts";
import type { Keyspace } from "../keys/keyspace.ts";
import { laterTime, type Now } from "../schedule.ts";
import { realTime, type StoreClock } from "../time/clock.ts";
import { createGroup, type Group, type GroupOutline } from "./group-table.ts";
import type { JobIndex } from "./job-index.ts";
import type { Queue } from "./queue-set.ts";
import { selectJobs } from "./select-jobs.ts";

/**
 * Maximum number of entries scanned for one page of jobs, including entries that do not match the
 * query. Scanning this many takes about 10 ms.
 */
const passedMax = 5000;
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
  const { topic, after, limit } = query;
  if (topic === "usage") return measureQueues(store, query);
  if (topic === "suspects") return store.queues.suspects.list(store.keys, query);
  const { keys: table, clock } = store;
  const keys = queueKeysOf(queueNameOf(query.prefix)!);
  const index = store.queues.indexOf(keys.name);
  const cluster = readClock(table.peek(keys.clock), time).now;
  const now = { cluster, real: realTime(clock, time), clock };
  if (topic === "groups") return listGroups(index, query, now);
  if (topic === "sized-groups" || topic === "largest-groups")
    return measureGroups(store, keys.name, query, laterTime(now));

  const selection = { table, keys, index, group: query.group || undefined, after, now };
  const { revision } = table;
  const items: KeyVersion[] = [];
  let last = after;
  let bytes = 0;
  let passed = 0;
  for (const { key, position } of selectJobs(selection, topic)) {
    const stored = key === null ? undefined : table.peek(key);
    bytes += stored?.value.length ?? 0;
    const isFull =
      items.length === limit || (items.length > 0 && bytes > table.limits.listBytesMax);
    if (++passed > passedMax || (stored !== undefined && isFull))
      return { kind: "listed", revision, items, continueAfter: last };
    if (stored !== undefined) items.push({ ...stored, key: key!, value: ownSlice(stored.value) });
    last = position;
  }
  return { kind: "listed", revision, items, continueAfter: null };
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

function listGroups(index: JobIndex | null, query: QueueQuery, now: Now): GroupsReply {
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
