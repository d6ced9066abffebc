/**
 * The public `Queue` class. Job records are defined in jobs.ts, jobs are run by worker/worker.ts,
 * and administrative queries are in queue-summary.ts.
 */

import { argumentError } from "../arguments.ts";
import type { CallOptions } from "../calls.ts";
import { type Host, sleep } from "../host/host.ts";
import { isTraced, traced } from "../tracing.ts";
import {
  type AddedJob,
  type AddOptions,
  addJob,
  addJobs,
  checkDefaults,
  type NewJob,
  type QueueOptions,
} from "./add-jobs.ts";
import {
  type BulkOptions,
  changeJobs,
  isSelector,
  removeQueue,
  resolveJobs,
} from "./bulk-changes.ts";
import { type FailedJob, type FailedOptions, failedJobs } from "./failed-jobs.ts";
import { forgetGroupLimits } from "./full-groups.ts";
import { cancelJob, rescheduleJob } from "./job-changes.ts";
import { JobImport } from "./job-import.ts";
import { type JobList, type JobListOptions, listJobs } from "./job-list.ts";
import { getJob } from "./job-lookup.ts";
import { awaitResult } from "./job-result.ts";
import type { GroupSelector, JobSelector } from "./job-selector.ts";
import type { Job, JobInfo } from "./job-types.ts";
import {
  type JobDefaults,
  type JobTime,
  keysOfQueue,
  type Producer,
  type QueueKeys,
} from "./jobs.ts";
import type { JobInput, OtherResult } from "./json-types.ts";
import { type PauseOptions, pause, resume } from "./pauses.ts";
import { type GroupInfo, type GroupListOptions, listGroups } from "./queue-groups.ts";
import {
  type LimitChanges,
  type QueueLimits,
  readLimits,
  type SetLimitsOptions,
  setLimits,
} from "./queue-limits.ts";
import { countJobs, type QueueCounts, type QueueSummary, summarizeQueue } from "./queue-summary.ts";
import {
  listSchedules,
  type RepeatOptions,
  removeSchedule,
  type Schedule,
  setSchedule,
} from "./schedules.ts";
import type { JobContext, JobHandler } from "./worker/run-job.ts";
import type { WorkOptions } from "./worker/work-options.ts";
import { Worker } from "./worker/worker.ts";

/** Options for `retry` and `discard`. */
export type FailedSelection = BulkOptions;

/** A job queue, returned by `boat.queue(name)`. Job data and results are stored as JSON. */
export class Queue<Data = unknown, Result = unknown> {
  /** The queue name, including the namespace prefix. */
  readonly name: string;
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #producer: Producer;

  /** @internal */
  constructor(host: Host, name: string, options: QueueOptions | undefined) {
    this.name = name;
    this.#host = host;
    this.#keys = keysOfQueue(name);
    this.#producer = { host, keys: this.#keys, defaults: checkDefaults(options) };
  }

  /**
   * @internal The default job options. Exposed for `tx.add`, which may come from another copy of
   * the library.
   */
  get defaults(): JobDefaults {
    return this.#producer.defaults;
  }

  /** @internal Gives `rusty-boat/bullmq`, which is bundled separately, access to this queue. */
  startImport(): JobImport {
    return new JobImport(this.#producer);
  }

  /**
   * Adds a job and returns its ID. If the queue already has a job with that ID, nothing is added
   * and `added` is false. With `coalesce`, `added` is false if a waiting job received the data.
   */
  add(data: JobInput<Data>, options?: AddOptions): Promise<AddedJob>;
  async add(data: JobInput<Data>, options?: AddOptions, ...surplus: unknown[]): Promise<AddedJob> {
    if (surplus.length > 0)
      throw argumentError(
        "expected at most two arguments. Instead of `add(name, data, options)`, call `add(data, { name, ...options })`",
        "add",
      );
    return await addJob(this.#producer, data, options === undefined ? {} : options);
  }

  /**
   * Adds up to 100,000 jobs in order, in commits of up to 2,000 jobs each. `timeoutMs` applies to
   * each commit.
   *
   * If any job is invalid, nothing is added. If a commit fails, the call throws an AddManyError
   * that reports which jobs were added.
   */
  addMany(jobs: readonly NewJob<JobInput<Data>>[], options: CallOptions = {}): Promise<AddedJob[]> {
    return this.#host.run("addMany", options, (host) =>
      addJobs({ ...this.#producer, host }, jobs, options),
    );
  }

  /**
   * Starts a worker that calls `handler` for each job until the worker is stopped.
   *
   * The handler may run more than once for the same job. However, the handler's writes through `tx`
   * are committed exactly once, together with the job's completion.
   */
  work<const Returned = never>(
    handler: (
      job: Job<Data>,
      context: JobContext,
    ) => Result | PromiseLike<Result> | OtherResult<Returned, Result>,
    options: WorkOptions<Data, Result> = {},
  ): Promise<Worker> {
    const start = (): Promise<Worker> =>
      Worker.start(this.#host, this.#keys, handler as JobHandler, options as WorkOptions);
    // Start the worker in its own span, so that its later requests do not become children of the
    // caller's span.
    return isTraced() ? traced("work", this.name, start) : start();
  }

  /**
   * Returns the job with this ID, or null if the queue has no such job. A completed job is
   * usually available until its `keepIdMs` has passed.
   */
  get(id: string, options: CallOptions = {}): Promise<JobInfo<Data, Result> | null> {
    return getJob(this.#host, this.#keys, id, options) as Promise<JobInfo<Data, Result> | null>;
  }

  /**
   * Returns all jobs in one state, or one page of them if you pass `limit`.
   *
   * Waiting jobs are sorted by priority, group and due time. The jobs may start in a different order,
   * because groups are served round-robin. Delayed jobs are listed soonest first. Failed jobs,
   * and completed jobs that are kept equally long, are listed most recent first.
   */
  list(options: JobListOptions): Promise<JobList<Data, Result>> {
    const host = this.#host.inOneStore({});
    return listJobs(host, this.#keys, options) as Promise<JobList<Data, Result>>;
  }

  /**
   * Waits for a job to finish and returns the handler's result. If the job fails, the call throws a
   * BoatError with the code "job-failed" and the handler's last error as its `cause`. Without
   * `timeoutMs`, the call waits indefinitely.
   */
  result(id: string, options: CallOptions = {}): Promise<Result> {
    return awaitResult(this.#host, this.#keys, id, options) as Promise<Result>;
  }

  /**
   * Cancels a waiting, delayed or running job, and returns whether there was such a job. If the job
   * is running, its `signal` is aborted and its writes through `tx` are discarded. The ID can be
   * reused afterwards.
   */
  cancel(id: string, options?: CallOptions): Promise<boolean>;
  /**
   * Cancels all jobs that match the selector and returns the number of jobs canceled. The call
   * works in batches and is not atomic. Jobs added during the call are not affected.
   */
  cancel(
    selector: JobSelector<"waiting" | "delayed" | "running">,
    options?: BulkOptions,
  ): Promise<number>;
  // Repeated, because `Parameters`, `ReturnType` and generic wrappers use the last overload.
  /** Cancels one job, and returns whether there was such a job. */
  cancel(id: string, options?: CallOptions): Promise<boolean>;
  cancel(target: string | JobSelector, options: BulkOptions = {}): Promise<boolean | number> {
    return this.#host.run<boolean | number>("cancel", options, (host) =>
      isSelector(target)
        ? changeJobs(host.root, this.#keys, { call: "cancel", selector: target }, options)
        : cancelJob(host, this.#keys, target, options),
    );
  }

  /**
   * Deletes the queue with all its jobs, schedules, limits and pauses, and returns the number of
   * jobs deleted. The call works in batches, and aborts the `signal` of any running job.
   *
   * Workers and producers can keep running: a job added after the last batch creates the queue
   * again.
   */
  remove(options: BulkOptions = {}): Promise<number> {
    return this.#host.run("remove", options, (host) => removeQueue(host.root, this.#keys, options));
  }

  /**
   * Changes a job's earliest start time. Returns false if the job does not exist or its handler has
   * already started.
   */
  reschedule(id: string, options: JobTime & CallOptions): Promise<boolean> {
    return this.#host.run("reschedule", options, (host) => {
      const wait = (ms: number) => host.wait(sleep(host, ms, { signal: options.signal }));
      return rescheduleJob({ ...host, sleep: wait }, this.#keys, id, options);
    });
  }

  /**
   * Pauses the queue, or one `group`, so that workers start no more of its jobs until `resume` is
   * called or `forMs` has passed. Running jobs continue, and new jobs can still be added.
   */
  pause(options: PauseOptions = {}): Promise<void> {
    return this.#host.run("pause", options, (host) => pause(host, this.#keys, options));
  }

  /**
   * Resumes the queue, or one `group`. Resuming the queue does not resume groups that were paused
   * individually.
   */
  resume(options: GroupSelector & CallOptions = {}): Promise<void> {
    return resume(this.#host, this.#keys, options);
  }

  /**
   * Sets limits that apply across all of the queue's workers. Omitted limits are kept, and `null`
   * removes a limit. With `merge: false`, the given limits replace all others.
   *
   * Jobs that are held back by a limit stay in the "waiting" state. Lowering a limit does not
   * interrupt running jobs.
   */
  setLimits(limits: LimitChanges, options: SetLimitsOptions = {}): Promise<void> {
    return this.#host
      .run("setLimits", options, (host) => setLimits(host, this.#keys, limits, options))
      .then(() => forgetGroupLimits(this.#host));
  }

  /** Returns the queue's limits, or `{}` if it has none. */
  limits(options: CallOptions = {}): Promise<QueueLimits> {
    return readLimits(this.#host, this.#keys, options);
  }

  /**
   * Creates or updates a named schedule for a recurring job. This method is idempotent, so every
   * process can call it at startup.
   *
   * Workers add one job for each scheduled run. If several runs were missed while no worker was
   * running, a single job is added for all the missed runs. By default, at most one job waits, and
   * it starts after the previous one has finished.
   */
  repeat(
    name: string,
    data: JobInput<Data>,
    options: RepeatOptions,
  ): Promise<{ changed: boolean; nextAt: number | null }> {
    return this.#host.run("repeat", options, (host) =>
      setSchedule({ ...this.#producer, host }, { name, data }, options),
    );
  }

  /** Returns the queue's schedules, sorted by name. */
  schedules(options: CallOptions = {}): Promise<Schedule<Data>[]> {
    return listSchedules(this.#host, this.#keys, options) as Promise<Schedule<Data>[]>;
  }

  /** Removes a schedule and returns whether it existed. Jobs that it has already added are kept. */
  removeSchedule(name: string, options: CallOptions = {}): Promise<boolean> {
    return this.#host.run("removeSchedule", options, (host) =>
      removeSchedule(host, this.#keys, name, options),
    );
  }

  /**
   * Returns the job counts (including completed jobs), the pause, the limits, how long the oldest job
   * has been waiting, and why jobs are blocked.
   */
  summary(options: CallOptions = {}): Promise<QueueSummary> {
    return summarizeQueue(this.#host, this.#keys, options);
  }

  /**
   * Returns the groups that are paused or have jobs, largest backlog first. Completed jobs count
   * only if `bytesPerGroup` is set. With 1,000 groups or more, a call without `limit` has to read
   * their jobs.
   */
  groups(options: GroupListOptions = {}): Promise<GroupInfo[]> {
    return listGroups(this.#host.inOneStore({}).root, this.#keys, options);
  }

  /**
   * Returns the number of waiting, delayed, running and failed jobs in the queue, or in one
   * `group`.
   */
  counts(options: GroupSelector & CallOptions = {}): Promise<QueueCounts> {
    return countJobs(this.#host.root, this.#keys, options);
  }

  /** Returns the failed jobs (the dead-letter list), sorted by ID. */
  failed(options: FailedOptions = {}): Promise<FailedJob<Data>[]> {
    return failedJobs(this.#host.root, this.#keys, options) as Promise<FailedJob<Data>[]>;
  }

  /**
   * Retries one failed job, or all failed jobs that match a selector. Each job goes to the end of
   * the queue with its attempt count reset. Returns the number of jobs retried.
   *
   * With a selector, the jobs of a coalescing key are retried in the order in which they were added.
   * A retried job can still run after a newer job with its key has completed.
   */
  retry(id: string | JobSelector<"failed">, options: FailedSelection = {}): Promise<number> {
    return this.#host.run("retry", options, (host) =>
      resolveJobs(host.root, this.#keys, { call: "retry", target: id }, options),
    );
  }

  /**
   * Deletes one failed or completed job, or all that match a selector. Their IDs can be reused
   * afterwards. Returns the number of jobs deleted.
   */
  discard(
    id: string | JobSelector<"failed" | "completed">,
    options: FailedSelection = {},
  ): Promise<number> {
    return this.#host.run("discard", options, (host) =>
      resolveJobs(host.root, this.#keys, { call: "discard", target: id }, options),
    );
  }
}
