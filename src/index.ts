/**
 * Entry point of the client library for TypeScript and JavaScript applications
 * (docs/reference/package.md).
 */
import { Boat } from "./library/boat.ts";
import { type ConnectOptions, findTarget } from "./library/target.ts";

export { Boat } from "./library/boat.ts";
export type { Cache, CachePutOptions, GetOrLoadOptions } from "./library/cache/cache.ts";
export type { CallOptions, ReadOptions } from "./library/calls.ts";
export type { Message } from "./library/channels/message.ts";
export type { PublishOptions, PublishResult } from "./library/channels/publish.ts";
export type {
  MessageHandler,
  SubscribeOptions,
  Subscription,
} from "./library/channels/subscription.ts";
export type { ObserveOptions } from "./library/election.ts";
export type { Change, Entry, Listed, ListedKey, Value } from "./library/entry.ts";
export {
  AbortError,
  AddManyError,
  type Applied,
  BoatError,
  ConditionFailedError,
  type ErrorCode,
  LockLostError,
  type SettledOutcome,
  TimeoutError,
} from "./library/errors.ts";
export type { CutJob, DisposeOptions } from "./library/host/disposal.ts";
export type { Lease } from "./library/lease.ts";
export type { Held, Lock, LockOptions } from "./library/lock.ts";
export type { Health, HealthOptions } from "./library/monitoring/monitor.ts";
export type {
  Identity,
  KeyOptions,
  KeyRights,
  NamedKey,
  NewKeyOptions,
} from "./library/named-keys.ts";
export type { NamespaceOptions } from "./library/namespace.ts";
export type {
  AddedJob,
  AddOptions,
  NewJob,
  QueueOptions,
} from "./library/queue/add-jobs.ts";
export type { BulkOptions } from "./library/queue/bulk-changes.ts";
export type { FailedJob, FailedOptions } from "./library/queue/failed-jobs.ts";
export {
  type JobError,
  PermanentError,
  SnoozeError,
  type SnoozeTime,
} from "./library/queue/job-errors.ts";
export type { JobList, JobListOptions } from "./library/queue/job-list.ts";
export type { GroupSelector, JobSelector } from "./library/queue/job-selector.ts";
export type { Job, JobInfo, JobState, JobTimes } from "./library/queue/job-types.ts";
export type { JobDefaults, JobOptions, JobRules, JobTime } from "./library/queue/jobs.ts";
export type { AsJson, JobInput } from "./library/queue/json-types.ts";
export type { PauseOptions } from "./library/queue/pauses.ts";
export type { FailedSelection, Queue } from "./library/queue/queue.ts";
export type { GroupInfo, GroupListOptions } from "./library/queue/queue-groups.ts";
export type {
  BlockedBy,
  LimitChanges,
  QueueLimits,
  SetLimitsOptions,
} from "./library/queue/queue-limits.ts";
export type { QueueCounts, QueueSummary } from "./library/queue/queue-summary.ts";
export type { ScheduleTiming } from "./library/queue/schedule-times.ts";
export type { Overlap, RepeatOptions, Schedule } from "./library/queue/schedules.ts";
export type { QueueOf, TxJobOptions } from "./library/queue/tx-jobs.ts";
export type { JobContext, JobHandler } from "./library/queue/worker/run-job.ts";
export type {
  JobCompletion,
  JobLimit,
  WorkOptions,
} from "./library/queue/worker/work-options.ts";
export type { Worker } from "./library/queue/worker/worker.ts";
export type { Range } from "./library/range.ts";
export type { HistoryOptions, ListOptions, PagesOptions, Version } from "./library/reads.ts";
export type { Mirror, MirrorOptions, MirrorUpdate } from "./library/recipes/mirror.ts";
export type { RateLimitOptions, RateLimitResult } from "./library/recipes/rate-limit.ts";
export type {
  SchemaIssue,
  SchemaResult,
  StandardSchema,
  TypedEntry,
} from "./library/recipes/schema.ts";
export type { Tx } from "./library/recipes/tx.ts";
export type { WindowCount, WindowOptions } from "./library/recipes/window-counter.ts";
export type { BackupStatus, ClusterStatus, NodeStatus } from "./library/status.ts";
export type { ConnectOptions } from "./library/target.ts";
export type { CallMessage, JobMessage, JobTrace, TracingMessage } from "./library/tracing.ts";
export type {
  Admission,
  Rate,
  Scheduled,
  Transaction,
  TxnCondition,
  TxnListStep,
  TxnResult,
  TxnStep,
  TxnTimedStep,
} from "./library/transaction.ts";
export type { ChangeBatch, Watch, WatchedChange, WatchOptions } from "./library/watch.ts";
export type {
  DeleteOptions,
  ExpireOptions,
  IncrementOptions,
  PutOptions,
} from "./library/writes.ts";

/**
 * Creates a client for a cluster. Over UDP, this does not wait for the cluster to be reachable.
 * Instead, each call fails if no node responds within its timeout. With `ws://` or `wss://`
 * addresses, one of them must accept a connection. Passing a string is shorthand for the `nodes`
 * option.
 *
 *     await using boat = await connect();
 *     await boat.put("config/color", "blue");
 */
export async function connect(options: ConnectOptions | string = {}): Promise<Boat> {
  if (typeof options === "string") return connect({ nodes: options });
  const { target, hint } = await findTarget(options);
  return Boat.open(
    { ...target, cacheMemoryBytes: options.cacheMemoryBytes },
    options.timeoutMs,
    hint,
  );
}
