/** The operations that select jobs by state and group (feature level 5), and their replies. */
import type { Revision } from "../../base/ids.ts";

export const sweptStates = ["waiting", "delayed", "running", "failed", "completed"] as const;
export type SweptState = (typeof sweptStates)[number];

/**
 * A step of a transaction that changes one page of a queue's jobs (queues/sweep.ts). `prefix` is
 * `queue/NAME/:`. "delete" and "retry" take the jobs that match all given fields, and "count" only
 * counts them. "remove" takes every key of the queue, and has no further fields.
 */
export type SweepStep = {
  readonly kind: "sweep";
  readonly prefix: string;
  readonly action: "count" | "delete" | "retry" | "remove";
  /** `continueAfter` of the previous page; "" for the first. */
  readonly after: string;
  readonly state?: SweptState | undefined;
  /** As in keys (`formatGroup`). */
  readonly group?: string | undefined;
  /** Counts from the end of a failed or completed job, and otherwise from when the job was added. */
  readonly olderThanMs?: number | undefined;
  /** Leaves the open jobs that were added after this revision, and the others that ended after it. So a sweep does not chase a producer. */
  readonly untilRevision?: number | undefined;
};

/** `keys`: the number of deleted keys. `continueAfter` is null after the last page. */
export type SweptReply = {
  readonly kind: "swept";
  readonly revision: Revision;
  readonly jobs: number;
  readonly keys: number;
  readonly continueAfter: string | null;
};

export const queueTopics = ["usage", "groups", "waiting", "delayed", "failed"] as const;

/**
 * A read of the queue index (queues/queries.ts), at the current revision.
 *
 *    usage      the `limit` largest queues whose keys begin with `prefix`
 *    groups     `group`, or the `limit` groups with the largest backlogs
 *    a state    a page of its jobs, as the reply "listed". "delayed" and "failed" need a `group`.
 *
 * Except for "usage", `prefix` is `queue/NAME/:`. `group` and `after` are "" if there is none.
 */
export type QueueQuery = {
  readonly kind: "queue-query";
  readonly topic: (typeof queueTopics)[number];
  readonly prefix: string;
  readonly group: string;
  readonly after: string;
  readonly limit: number;
};

export type GroupCounts = Readonly<Record<"waiting" | "delayed" | "running" | "failed", number>> & {
  readonly group: string;
  readonly isPaused: boolean;
};

/** The fields besides `items` describe all groups of the queue, unless the query names a group. */
export type GroupsReply = {
  readonly kind: "groups-listed";
  readonly items: readonly GroupCounts[];
  /** Groups with a due job: those that may start it, those at their limit, and paused ones. */
  readonly open: number;
  readonly full: number;
  readonly paused: number;
  /** The longest time that the next job of a group has been due. */
  readonly oldestWaitingMs: number;
};

/** Bytes as the quota counts them. "open" jobs are waiting, delayed or running. */
export type QueueUsage = Readonly<Record<"open" | "failed" | "completed" | "other", number>>;

export type UsageReply = {
  readonly kind: "queues-measured";
  readonly items: readonly (QueueUsage & { readonly queue: string })[];
};

export const totalBytes = ({ open, failed, completed, other }: QueueUsage): number =>
  open + failed + completed + other;
