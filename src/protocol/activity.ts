/**
 * Messages that report a node's recent activity: its events, the progress of its log and the
 * quality of its links. The gateway, the web UI and `cluster doctor` poll every node for its
 * activity. Each request passes the cursor from the previous response.
 *
 * All times are in milliseconds on the node's monotonic clock. A response includes the node's
 * current time, so that times from different nodes can be compared (see
 * diagnostics/reports/cluster-activity.ts).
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
  /** Maximum number of events per response. The next request returns any that remain. */
  eventsMax: 512,
  /**
   * Maximum number of log entries per response. The node adds entries from newest to oldest, and
   * stops at this count or when their total size reaches `entryBytesMax`.
   */
  entriesMax: 64,
  entryBytesMax: 256 << 10,
} as const;

const number = new Schema<number>(
  (value) => value,
  (field) => (typeof field === "number" && Number.isFinite(field) ? field : undefined),
);
const time = number as Schema<unknown> as Schema<Millis>;

const activityEvent = union({
  /**
   * The node's role, term, vote or known leader changed. This event is also recorded when a
   * candidate receives a vote.
   */
  state: [
    0,
    {
      at: time,
      role: oneOf({ follower: 0, "pre-candidate": 1, candidate: 2, leader: 3 }),
      term,
      votedFor: nullable(node),
      leader: nullable(node),
      /**
       * The responses to the vote requests of this candidate or pre-candidate, including its own
       * vote. Empty in other roles.
       */
      votes: array(struct({ node, granted: boolean }), Number.POSITIVE_INFINITY),
    },
  ],
  /**
   * The progress of the log. To find out when an entry was appended, written to disk, committed or
   * applied, look for the first event in which the corresponding index has reached that entry.
   *
   * The leader appends an entry as soon as it receives the client's request, unless the write is
   * queued. It answers the client when the entry is applied. A busy node skips recording some of
   * these steps, but it always records all of them for every 1,024th entry (see `progressLimits` in
   * replica/activity-recorder.ts).
   */
  progress: [
    1,
    {
      at: time,
      /** Index of the last log entry. It can decrease when conflicting entries are replaced. */
      last: index,
      /** Index of the last entry that is durable on this node's disk. */
      durable: index,
      commit: index,
      applied: index,
      /**
       * For each follower, the last entry sent to that follower and the last entry on its disk.
       * Empty unless this node is the leader.
       */
      followers: array(
        struct({ node, sent: index, acknowledged: index }),
        Number.POSITIVE_INFINITY,
      ),
    },
  ],
  /**
   * A message that the node logged. `code` is stable across releases, but the wording of `text` is
   * not.
   */
  report: [
    2,
    {
      at: time,
      code: oneOf(nodeEventCodes),
      text,
      /** The range of removed entries for `conflict-truncated`. Null for other codes. */
      entries: nullable(struct({ from: index, to: index })),
      /**
       * For `campaign-started`, the time since the last message from a leader. Null for other
       * codes, or if this node has never heard from a leader.
       */
      silentMs: nullable(number),
    },
  ],
});
export type ActivityEvent = ValueOf<typeof activityEvent>;

/**
 * Upper bounds of the `Durations` histogram buckets, from 0.05 ms to 6.6 s with two buckets per
 * power of two. Longer durations go into an extra overflow bucket.
 */
export const durationBucketsMs: readonly number[] = Array.from(
  { length: 35 },
  (_, at) => 0.05 * 2 ** (at / 2),
);

/** A histogram of durations: the count in each bucket, and the sum of all durations. */
const durations = struct({
  counts: array(uint, Number.POSITIVE_INFINITY),
  sumMs: number,
});
export type Durations = ValueOf<typeof durations>;

/** Measurements of the network link from another node to this one. */
const link = struct({
  from: node,
  /**
   * Time since the last datagram from the other node. Null if nothing has arrived from it since
   * this node started.
   */
  silentMs: nullable(number),
  /**
   * Round-trip time to the other node. Null if it has not been measured yet or the node is not
   * responding.
   */
  roundTripMs: nullable(number),
  /**
   * `probes` is the number of recent link probes expected from the other node. `lostProbes` is the
   * number that did not arrive.
   */
  probes: uint,
  lostProbes: uint,
  /** Histogram of all round-trip times since this node started. */
  roundTrips: durations,
});
export type LinkReport = ValueOf<typeof link>;

const recentEntry = struct({
  index,
  term,
  /** The kind of operation, such as `put`, `txn`, `register`, `noop` or `configuration`. */
  operation: text,
  /** The operation's key. Null if it has no key or more than one. */
  key: nullable(byteString(Number.POSITIVE_INFINITY)),
});
export type RecentEntry = ValueOf<typeof recentEntry>;

export const activityRequestSchema = struct({
  id: uint,
  /** The event cursor: `next` from the previous response, or 0 in the first request. */
  after: uint,
  /**
   * Index of the last log entry that the client already has. The response contains only later
   * entries.
   */
  entriesAfter: index,
});
export type ActivityRequest = ValueOf<typeof activityRequestSchema>;

const wireActivity = struct({
  id: uint,
  /**
   * The node's start time. If this time differs from the start time in the previous response, the
   * node has restarted. The client must then reset its cursor to 0.
   */
  startedAt: time,
  /** The node's current time. */
  now: time,
  /** The node's status in the same format as a status-response. Parse it with `parseNodeStatus`. */
  status: text,
  /** The cursor to pass as `after` in the next request. */
  next: uint,
  events: array(activityEvent, activityLimits.eventsMax),
  links: array(link, Number.POSITIVE_INFINITY),
  entries: array(recentEntry, activityLimits.entriesMax),
  /**
   * Latency histograms since the node started. `commit` is the time from a write's append to the
   * leader's log to its response, sampled for some writes.
   */
  durations: struct({ sync: durations, commit: durations }),
});
type WireActivity = ValueOf<typeof wireActivity>;

export type NodeActivity = WireActivity & {
  /** `queue` is the time that writes waited before their append. */
  readonly durations: { readonly queue?: Durations };
};

/**
 * Released clients reject a response that has an additional field, but they ignore unknown fields
 * of the status. `durations.queue` therefore travels as the last field of the status, in the form
 * `(queue-wait "SUM_MS" COUNT…)`. The sum is quoted because s-expressions have only integers.
 */
const queueWaitField = / \(queue-wait "([^"]+)" ([\d ]+)\)\)$/;

function moveQueueWaitToStatus(activity: NodeActivity): WireActivity {
  const { queue } = activity.durations;
  if (queue === undefined) return activity;
  const field = `(queue-wait "${queue.sumMs}" ${queue.counts.join(" ")})`;
  return { ...activity, status: `${activity.status.slice(0, -1)} ${field})` };
}

function takeQueueWaitFromStatus(activity: WireActivity): NodeActivity | undefined {
  const match = queueWaitField.exec(activity.status);
  if (match === null) return activity;
  const queue = durations.fromField([match[2]!.split(" ").map(Number), Number(match[1])]);
  if (queue === undefined) return undefined;
  const status = `${activity.status.slice(0, match.index)})`;
  return { ...activity, status, durations: { ...activity.durations, queue } };
}

export const activitySchema = wireActivity.convert(moveQueueWaitToStatus, takeQueueWaitFromStatus);
