/**
 * The recent activity of a node: what happened on it, how far its log is, and the quality of its links. The gateway, the
 * page and `cluster doctor` request it from every node repeatedly, each time with the cursor of the last response.
 *
 * All times are milliseconds of the node's monotonic clock. The response contains the node's current time, so that the
 * times of several nodes can be compared (client/status/cluster-activity.ts).
 */
import type { Millis } from "../base/ids.ts";
import { nodeEventCodes } from "../base/node-event.ts";
import {
  array,
  boolean,
  byteString,
  index,
  node,
  nullable,
  oneOf,
  Schema,
  struct,
  term,
  text,
  uint,
  union,
  type ValueOf,
} from "./schema.ts";

export const activityLimits = {
  /** Events in one response. The next request gets the following ones. */
  eventsMax: 512,
  /** Log entries in one response: the newest ones. No more follow after this size. */
  entriesMax: 64,
  entryBytesMax: 256 << 10,
} as const;

const number = new Schema<number>(
  (value) => value,
  (field) => (typeof field === "number" && Number.isFinite(field) ? field : undefined),
);
const time = number as Schema<unknown> as Schema<Millis>;

const activityEvent = union({
  /** The role, term, vote or leader of the node has changed, or a candidate has received a vote. */
  state: [
    0,
    {
      at: time,
      role: oneOf({ follower: 0, "pre-candidate": 1, candidate: 2, leader: 3 }),
      term,
      votedFor: nullable(node),
      leader: nullable(node),
      /** Answers to the vote requests of this candidate, its own vote included. Empty in other roles. */
      votes: array(struct({ node, granted: boolean }), Number.POSITIVE_INFINITY),
    },
  ],
  /**
   * How far the log has got. An entry has been appended, written to disk and so on at the time of the first event whose
   * index is at least that of the entry.
   *
   * On the leader, an entry is received from the client and appended in the same turn, and the client is answered when
   * the entry is applied. A busy node does not record every step, but always those of every 1,024th entry
   * (`progressLimits` in replica/activity-recorder.ts).
   */
  progress: [
    1,
    {
      at: time,
      /** Last entry of the log. Decreases when entries are replaced. */
      last: index,
      /** Last entry on this node's disk. */
      durable: index,
      commit: index,
      applied: index,
      /** Only on the leader: the last entry sent to each follower, and the last one that the follower has on its disk. */
      followers: array(
        struct({ node, sent: index, acknowledged: index }),
        Number.POSITIVE_INFINITY,
      ),
    },
  ],
  /** A line of the node's log. `code` is stable, the wording is not. */
  report: [
    2,
    {
      at: time,
      code: oneOf(nodeEventCodes),
      text,
      /** Only for `conflict-truncated`: the removed entries. */
      entries: nullable(struct({ from: index, to: index })),
      /** Only for `campaign-started`: the time since the last message of a leader; null if this node has heard of no leader. */
      silentMs: nullable(number),
    },
  ],
});
export type ActivityEvent = ValueOf<typeof activityEvent>;

/**
 * Upper bounds of the buckets of `Durations`: 0.05 ms to 6.6 s, two per power of two. Longer durations are in one more
 * bucket.
 */
export const durationBucketsMs: readonly number[] = Array.from(
  { length: 35 },
  (_, at) => 0.05 * 2 ** (at / 2),
);

/** The number of durations in each bucket, and their sum. */
const durations = struct({
  counts: array(uint, Number.POSITIVE_INFINITY),
  sumMs: number,
});
export type Durations = ValueOf<typeof durations>;

/** The link from another node to this one. */
const link = struct({
  from: node,
  /** Time since the last datagram from the node; null if the node has sent none since this node started. */
  silentMs: nullable(number),
  /** To the node and back; null: not measured yet, or the node does not respond. */
  roundTripMs: nullable(number),
  /** Of the last probes that the node has sent: the number that should have arrived, and of those that did not. */
  probes: uint,
  lostProbes: uint,
  /** All round trip times since this node started. */
  roundTrips: durations,
});
export type LinkReport = ValueOf<typeof link>;

const recentEntry = struct({
  index,
  term,
  /** `put`, `txn`, `register`, `noop`, `configuration`, … */
  operation: text,
  /** null: the operation has no key, or several. */
  key: nullable(byteString(Number.POSITIVE_INFINITY)),
});
export type RecentEntry = ValueOf<typeof recentEntry>;

export const activityRequestSchema = struct({
  id: uint,
  /** `next` of the last response; 0 at first. */
  after: uint,
  /** The client has the entries up to this index. Without new ones, `entries` is empty. */
  entriesAfter: index,
});
export type ActivityRequest = ValueOf<typeof activityRequestSchema>;

export const activitySchema = struct({
  id: uint,
  /** When the node has started. If it has changed, the events of the new process begin after 0. */
  startedAt: time,
  /** The node's current time. */
  now: time,
  /** The status as in a status-response (parseNodeStatus). */
  status: text,
  /** `after` of the next request. */
  next: uint,
  events: array(activityEvent, activityLimits.eventsMax),
  links: array(link, Number.POSITIVE_INFINITY),
  entries: array(recentEntry, activityLimits.entriesMax),
  /** Since the node started. `commit`: from the arrival of a write to the answer, measured for some writes. */
  durations: struct({ sync: durations, commit: durations }),
});
export type NodeActivity = ValueOf<typeof activitySchema>;
