/**
 * Defines the operations that select jobs by state and group (feature level 5), and their replies.
 */
import type { Revision } from "../../base/ids.ts";

export const sweptStates = ["waiting", "delayed", "running", "failed", "completed"] as const;
export type SweptState = (typeof sweptStates)[number];

/**
 * A transaction step that processes one page of a queue's jobs (queues/sweep.ts). `prefix` is
 * `queue/NAME/:`.
 *
 * "delete" and "retry" act on the jobs that match all of the given fields, and "count" only counts
 * those jobs. "remove" deletes every key of the queue and accepts no filter fields.
 */
export type SweepStep = {
  readonly kind: "sweep";
  readonly prefix: string;
  readonly action: "count" | "delete" | "retry" | "remove";
  /** The previous page's `continueAfter`, or "" for the first page. */
  readonly after: string;
  readonly state?: SweptState | undefined;
  /** The group to select, escaped as it is in keys (`formatGroup`). */
  readonly group?: string | undefined;
  /**
   * Minimum age of the selected jobs. The age of a failed or completed job is the time since the
   * job finished. The age of any other job is the time since the job was added.
   */
  readonly olderThanMs?: number | undefined;
  /**
   * Like `olderThanMs`, but a fixed time in Unix milliseconds, so that the selection does not grow
   * while the step is on its way. Requires feature level 11.
   */
  readonly untilMs?: number | undefined;
  /**
   * Restricts the sweep to jobs that were added at or before this revision. For failed and
   * completed jobs, the revision at which the job finished is used instead. Without this
   * restriction, a sweep might never end if a producer keeps adding jobs.
   */
  readonly untilRevision?: number | undefined;
};

/**
 * The reply to a sweep. `keys` is the number of deleted keys, and `continueAfter` is null on the
 * last page.
 */
export type SweptReply = {
  readonly kind: "swept";
  readonly revision: Revision;
  readonly jobs: number;
  readonly keys: number;
  readonly continueAfter: string | null;
};

export const queueTopics = [
  "usage",
  "groups",
  "waiting",
  "delayed",
  "failed",
  "sized-groups",
  "largest-groups",
  "suspects",
] as const;

/**
 * A read of the in-memory queue index (queues/queries.ts) at the current revision. The result
 * depends on `topic`:
 *
 * - "usage": the `limit` largest queues whose keys start with `prefix`.
 * - "groups": the counts for `group`, or for the `limit` groups with the largest backlogs.
 * - "sized-groups": the same groups with their sizes. "largest-groups" is the same, but chooses the
 *   groups by size. Both require a release that supports feature level 6.
 * - "suspects": up to `limit` jobs that may be ending their workers' processes, in the queues whose
 *   keys start with `prefix`. It also requires a release that supports feature level 6.
 * - A job state: a page of the jobs in that state, as a "listed" reply. "delayed" and "failed"
 *   require a `group`.
 *
 * Except for "usage" and "suspects", `prefix` is `queue/NAME/:`. `group` and `after` are "" when
 * they are not used.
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

/**
 * The reply to a "groups" query. The fields other than `items` summarize all of the queue's groups,
 * unless the query names a single group.
 */
export type GroupsReply = {
  readonly kind: "groups-listed";
  readonly items: readonly GroupCounts[];
  /**
   * `open`, `full` and `paused` count the groups that have a due job. An `open` group may start the
   * job, a `full` group is blocked by the concurrency limit, and a `paused` group has been paused.
   */
  readonly open: number;
  readonly full: number;
  readonly paused: number;
  /** The longest time that any group's next job has been waiting since it became due. */
  readonly oldestWaitingMs: number;
};

/** The reply to a "sized-groups" or "largest-groups" query. */
export type GroupSizesReply = {
  readonly kind: "groups-measured";
  /** `bytes` is the size of the group's jobs in all states, as `bytesPerGroup` counts it. */
  readonly items: readonly (GroupCounts & { readonly bytes: number })[];
  /** Whether the queue has a `bytesPerGroup` limit. */
  readonly hasLimit: boolean;
};

/**
 * A queue's size in bytes by category, as the quota counts it. "open" covers waiting, delayed and
 * running jobs.
 */
export type QueueUsage = Readonly<Record<"open" | "failed" | "completed" | "other", number>>;

export type UsageReply = {
  readonly kind: "queues-measured";
  readonly items: readonly (QueueUsage & { readonly queue: string })[];
};

/** The reply to a "suspects" query. `total` also counts the jobs that exceed the query's limit. */
export type SuspectsReply = {
  readonly kind: "suspects-listed";
  readonly items: readonly {
    readonly queue: string;
    readonly id: string;
    readonly crashes: number;
    readonly interruptions: number;
  }[];
  readonly total: number;
};

export const totalBytes = ({ open, failed, completed, other }: QueueUsage): number =>
  open + failed + completed + other;
