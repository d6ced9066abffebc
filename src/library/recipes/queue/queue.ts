/** A queue of jobs. jobs.ts has the record of a job, worker.ts runs the jobs, and queue-admin.ts has the calls for operators. */

import { fieldsOf } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { isTraced, traced } from "../../tracing.ts";
import { type Host, sleep } from "../host.ts";
import { warnOnce } from "../warnings.ts";
import {
  type AddedJob,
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
import { cancelJob, rescheduleJob, setPaused } from "./job-changes.ts";
import { type JobList, type JobListOptions, listJobs } from "./job-list.ts";
import { getJob } from "./job-lookup.ts";
import { awaitResult } from "./job-result.ts";
import type { GroupSelector, JobSelector } from "./job-selector.ts";
import type { Job, JobInfo } from "./job-types.ts";
import {
  type JobDefaults,
  type JobOptions,
  type JobTime,
  jobOptions,
  keysOfQueue,
  type Producer,
  type QueueKeys,
} from "./jobs.ts";
import type { JobInput, OtherResult } from "./json-types.ts";
import { countJobs, type QueueCounts, type QueueSummary, summarizeQueue } from "./queue-admin.ts";
import { type GroupInfo, type GroupListOptions, listGroups } from "./queue-groups.ts";
import { type QueueLimits, readLimits, setLimits } from "./queue-limits.ts";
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

/** Options of `retry` and `discard`. */
export type FailedSelection = BulkOptions;

/** A queue of jobs whose data and results are JSON, from `queue`. Needs feature level 2. */
export class Queue<Data = unknown, Result = unknown> {
  /** The name, with the prefix of its namespace. */
  readonly name: string;
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #producer: Producer;

  /** @internal */
  constructor(host: Host, name: string, options: QueueOptions | undefined) {
    this.name = name;
    this.#host = host;
    this.#keys = keysOfQueue(name);
    this.#producer = { host, keys: this.#keys, defaults: checkDefaults(name, options) };
  }

  /** @internal For `tx.add`, even from another copy of the library. */
  get defaults(): JobDefaults {
    return this.#producer.defaults;
  }

  /** Adds a job. `added` is false if the queue knows the id. */
  add(data: JobInput<Data>, options?: JobOptions & CallOptions): Promise<AddedJob>;
  async add(
    data: JobInput<Data>,
    options?: JobOptions & CallOptions,
    ...surplus: unknown[]
  ): Promise<AddedJob> {
    if (mayBeNameAndData(data, options, surplus)) {
      const text = `add(string, object) of the queue ${JSON.stringify(this.name)}: the string is the data of the job, and the object its options. Jobs have no name as in BullMQ: call add({ name, ...data })`;
      warnOnce("job-name", text);
    }
    return await addJob(this.#producer, data, options === undefined ? {} : options);
  }

  /**
   * Adds up to 100,000 jobs in their order, with up to 2,000 in a commit; `timeoutMs` applies to
   * each commit. If a job is invalid, nothing is added. If a commit fails, an AddManyError says
   * which jobs are in the queue.
   */
  addMany(jobs: readonly NewJob<JobInput<Data>>[], options: CallOptions = {}): Promise<AddedJob[]> {
    return addJobs(this.#producer, jobs, options);
  }

  /**
   * Runs the handler for each job, until the worker is stopped. A job can be run more than once.
   * What the handler writes through `tx` is committed with the completion, exactly once.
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
    // The requests of the worker then descend from this call, and not from the caller's span.
    return isTraced() ? traced("work", this.name, start) : start();
  }

  /** Returns the job, or null if the queue does not know the id. A completed job is known for its `keepIdMs`. */
  get(id: string, options: CallOptions = {}): Promise<JobInfo<Data, Result> | null> {
    return getJob(this.#host, this.#keys, id, options) as Promise<JobInfo<Data, Result> | null>;
  }

  /**
   * Returns a page of the jobs in one state. Waiting jobs come by priority and then group by group, although the groups take turns
   * when they start. Delayed jobs come the next one first, and failed and completed ones the latest first.
   */
  list(options: JobListOptions): Promise<JobList<Data, Result>> {
    return listJobs(this.#host, this.#keys, options) as Promise<JobList<Data, Result>>;
  }

  /**
   * Waits until the job has ended, and returns what its handler has returned. If the job is failed, the error has the code "job-failed", and
   * the last error of the handler as its `cause`. Without `timeoutMs`, it waits as long as that takes.
   */
  result(id: string, options: CallOptions = {}): Promise<Result> {
    return awaitResult(this.#host, this.#keys, id, options) as Promise<Result>;
  }

  /**
   * Deletes a job that is waiting, delayed or running, and returns whether there was one. A running job gets its signal, and its writes
   * through `tx` are not committed. The id can be added again. Needs feature level 3.
   */
  cancel(id: string, options?: CallOptions): Promise<boolean>;
  /** Deletes the selected jobs in steps, and returns their number. Jobs that are added meanwhile stay. Needs feature level 5. */
  cancel(
    selector: JobSelector<"waiting" | "delayed" | "running">,
    options?: BulkOptions,
  ): Promise<number>;
  cancel(target: string | JobSelector, options: BulkOptions = {}): Promise<boolean | number> {
    if (!isSelector(target)) return cancelJob(this.#host, this.#keys, target, options);
    return changeJobs(this.#oneStore, this.#keys, { call: "cancel", selector: target }, options);
  }

  /** A call with several steps must not continue in a store that a restore has put in place. */
  get #oneStore(): Host["root"] {
    return this.#host.inOneStore({}).root;
  }

  /**
   * Deletes the queue with all its jobs, schedules, limits and pauses, in steps, and returns the number of jobs. Running jobs get their
   * signal. Workers and producers can stay: a job that is added after the last step begins a new queue. Needs feature level 5.
   */
  remove(options: BulkOptions = {}): Promise<number> {
    return removeQueue(this.#oneStore, this.#keys, options);
  }

  /**
   * Gives a job whose handler has not begun another time, and returns whether there was one. Needs
   * feature level 3.
   */
  reschedule(id: string, options: JobTime & CallOptions): Promise<boolean> {
    const host = this.#host;
    const pause = (ms: number) => host.wait(sleep(host, ms, { signal: options.signal }));
    return rescheduleJob({ ...host, sleep: pause }, this.#keys, id, options);
  }

  /** No worker takes a job until `resume`. Running jobs go on, and jobs can be added. Needs feature level 3, and 5 for one `group`. */
  pause(options: GroupSelector & CallOptions = {}): Promise<void> {
    return setPaused(this.#host, this.#keys, true, options);
  }

  /** Resumes the queue, or one `group`. A paused group stays paused when its queue resumes. */
  resume(options: GroupSelector & CallOptions = {}): Promise<void> {
    return setPaused(this.#host, this.#keys, false, options);
  }

  /**
   * Replaces the limits of the queue, for all its workers; `{}` removes them. A job that may not start stays waiting. Running jobs go on,
   * also above a lowered limit. Needs feature level 4.
   */
  setLimits(limits: QueueLimits, options: CallOptions = {}): Promise<void> {
    return setLimits(this.#host, this.#keys, limits, options);
  }

  /** Returns the limits of the queue; `{}` if it has none. */
  limits(options: CallOptions = {}): Promise<QueueLimits> {
    return readLimits(this.#host, this.#keys, options);
  }

  /**
   * Creates or changes the schedule with this name. The workers add one job for each of its moments; if several have passed without a worker,
   * one for all. Every process can call it at every start. Needs feature level 3.
   */
  repeat(
    name: string,
    data: JobInput<Data>,
    options: RepeatOptions,
  ): Promise<{ changed: boolean; nextAt: number | null }> {
    return setSchedule(this.#producer, { name, data }, options);
  }

  /** Returns the schedules, sorted by name. */
  schedules(options: CallOptions = {}): Promise<Schedule<Data>[]> {
    return listSchedules(this.#host, this.#keys, options) as Promise<Schedule<Data>[]>;
  }

  /** Ends a schedule, and returns whether there was one. The jobs that it has added stay. */
  removeSchedule(name: string, options: CallOptions = {}): Promise<boolean> {
    return removeSchedule(this.#host, this.#keys, name, options);
  }

  /** Returns `counts`, the number of completed jobs, the pause and the limits, how long the oldest job has waited, and why none starts. */
  summary(options: CallOptions = {}): Promise<QueueSummary> {
    return summarizeQueue(this.#host, this.#keys, options);
  }

  /** Returns the groups that have jobs or are paused, those with the most waiting and delayed jobs first. */
  groups(options: GroupListOptions = {}): Promise<GroupInfo[]> {
    return listGroups(this.#host.root, this.#keys, options);
  }

  /** Returns the numbers of jobs, of the queue or of one `group`. */
  counts(options: GroupSelector & CallOptions = {}): Promise<QueueCounts> {
    return countJobs(this.#host.root, this.#keys, options);
  }

  /** Returns the jobs that have no attempt left, in the order of their ids. */
  failed(options: FailedOptions = {}): Promise<FailedJob<Data>[]> {
    return failedJobs(this.#host.root, this.#keys, options) as Promise<FailedJob<Data>[]>;
  }

  /** Puts a failed job, or the selected ones, at the end of the queue, with all their attempts. Returns their number. */
  retry(id: string | JobSelector<"failed">, options: FailedSelection = {}): Promise<number> {
    return resolveJobs(this.#oneStore, this.#keys, { call: "retry", target: id }, options);
  }

  /** Deletes a failed job, or the selected failed or completed ones. Their ids can be added again. Returns their number. */
  discard(
    id: string | JobSelector<"failed" | "completed">,
    options: FailedSelection = {},
  ): Promise<number> {
    return resolveJobs(this.#oneStore, this.#keys, { call: "discard", target: id }, options);
  }
}

/** A string with options of this library, or with itself as the id, is meant as data. `id` alone is also a common field of data. */
function mayBeNameAndData(
  data: unknown,
  options: JobOptions | undefined,
  surplus: readonly unknown[],
): boolean {
  if (typeof data !== "string" || typeof options !== "object" || options === null) return false;
  if (surplus.length > 0) return true;
  const known: readonly string[] = [...jobOptions, ...callOptions];
  const hasOption = fieldsOf(options)?.some((field) => field !== "id" && known.includes(field));
  return !hasOption && options.id !== data && /^[A-Za-z_][\w .:/-]{0,63}$/.test(data);
}
