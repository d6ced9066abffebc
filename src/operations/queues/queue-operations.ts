/** Defines the operations that query a queue or change its jobs in bulk, and their replies. */
import type { Revision } from "../../base/ids.ts";
import type { QueueLimits } from "./queue-limits.ts";
import type { QueueTime, Stalls } from "./queue-ranges.ts";
import type { QueueTotals } from "./queue-totals.ts";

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

/** The state whose jobs each of these topics lists. */
export const listedStates = {
  "waiting-jobs": "waiting",
  "delayed-jobs": "delayed",
  "running-jobs": "running",
  "failed-jobs": "failed",
  "completed-jobs": "completed",
} as const satisfies Record<`${SweptState}-jobs`, SweptState>;

export type ListTopic = keyof typeof listedStates;

/** The topics that require feature level 12. Each answers a question of the library in one read. */
export type QuestionTopic = "job" | "counts" | "summary" | "first-keys" | ListTopic;

export const questionTopics: readonly QuestionTopic[] = [
  "job",
  "counts",
  "summary",
  "first-keys",
  ...(Object.keys(listedStates) as ListTopic[]),
];

export const isQuestionTopic = (topic: QueueQuery["topic"]): topic is QuestionTopic =>
  (questionTopics as readonly string[]).includes(topic);

/**
 * Returns whether the jobs are listed from the in-memory index, which shows only the current
 * revision. `group` is "" for all groups.
 */
export const isListedFromIndex = (state: SweptState, group: string): boolean =>
  state === "waiting" || (group !== "" && (state === "delayed" || state === "failed"));

/**
 * A read that a node answers from a queue's keys and its in-memory index (queues/queries.ts). The
 * result depends on `topic`:
 *
 * - "usage": the `limit` largest queues whose keys start with `prefix`.
 * - "groups": the counts for `group`, or for the `limit` groups with the largest backlogs.
 * - "sized-groups": the same groups with their sizes. "largest-groups" is the same, but chooses the
 *   groups by size. Both require a release that supports feature level 6.
 * - "suspects": up to `limit` jobs that may be ending their workers' processes, in the queues whose
 *   keys start with `prefix`. It also requires a release that supports feature level 6.
 * - A job state: a page of the jobs in that state, as a "listed" reply. "delayed" and "failed"
 *   require a `group`.
 * - "job": the job with the given `id`, as a page with at most one item.
 * - "STATE-jobs": a page of the jobs in that state, in the order of `Queue.list`.
 * - "counts" and "summary": the results of the library's calls with these names.
 * - "first-keys": like a "list" of the keys that start with `prefix`, without values, but it skips
 *   the rest of each queue after its first key. The page starts at `after`, inclusive.
 *
 * Except for "usage", "suspects" and "first-keys", `prefix` is `queue/NAME/:`. `group` and `after`
 * are "" when they are not used.
 */
export type QueueQuery = {
  readonly kind: "queue-query";
  readonly topic: (typeof queueTopics)[number] | QuestionTopic;
  readonly prefix: string;
  readonly group: string;
  readonly after: string;
  readonly limit: number;
  /**
   * Only for a `QuestionTopic`. 0 means the current revision. Another revision is valid for "job",
   * and for the lists that do not come from the index.
   */
  readonly revision?: Revision | undefined;
  /** Only for "job". */
  readonly id?: string | undefined;
};

/**
 * The reply to a "job" or "STATE-jobs" query. A page can be short or empty even if `continueAfter`
 * is set. A completed job's item is its `id/ID` key.
 */
export type JobsReply<Item> = {
  readonly kind: "jobs-listed";
  readonly revision: Revision;
  readonly now: QueueTime;
  readonly items: readonly Item[];
  readonly continueAfter: string | null;
};

export type JobCounts = Readonly<Record<"waiting" | "delayed" | "running" | "failed", number>>;

export type CountsReply = JobCounts & { readonly kind: "jobs-counted" };

/** The exact reason why none of a queue's waiting jobs can start (queue-blockers.ts). */
export type BlockCause =
  | "queue-pause"
  | "group-pause"
  | "queue-rate"
  | "worker-rate"
  | "queue-running"
  | "group-running"
  | "group-running-or-pause"
  | "earlier-job"
  | "group-running-or-earlier-job"
  | "no-worker";

/** What `summary`, the command line, the web UI and the metrics show about a queue. */
export type QueueOverview = JobCounts &
  Stalls & {
    readonly completed: number;
    readonly isPaused: boolean;
    readonly oldestWaitingMs: number;
    /** The number of schedules whose jobs have a group. Only these can skip runs. */
    readonly groupedSchedules: number;
    readonly totals: QueueTotals;
    readonly crashes: number;
    readonly pausedUntil?: number | undefined;
    readonly limits?: QueueLimits | undefined;
    readonly cause?: BlockCause | undefined;
  };

export type SummaryReply = QueueOverview & { readonly kind: "queue-summarized" };

export type GroupCounts = JobCounts & {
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
