/**
 * The object through which the command line and the web UI inspect and manage a queue. Unlike `Queue`,
 * it needs only `KeyCalls`, which both provide on top of their own requests.
 *
 * Besides this file, they import only queue-texts.ts and job-text.ts from this folder.
 */
import type { FullGroup } from "../../client/failure.ts";
import { parseGroup, queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { systemRandom } from "../../platform/system.ts";
import type { Host } from "../host/host.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Scheduled } from "../transaction.ts";
import {
  type BulkChange,
  type BulkOptions,
  changeJobs,
  removeQueue,
  resolveJobs,
} from "./bulk-changes.ts";
import {
  type Confirmation,
  changeConfirmedJobs,
  removeConfirmedQueue,
} from "./bulk-confirmation.ts";
import { type FailedOptions, failedRecords } from "./failed-jobs.ts";
import { GroupLimitReader } from "./full-groups.ts";
import { cancelJob, rescheduleJob } from "./job-changes.ts";
import { type JobList, type JobListOptions, listJobs } from "./job-list.ts";
import { type DescribedJob, getDescribedJob, getJob, getStoredJob } from "./job-lookup.ts";
import type { ConfirmedChange, GroupSelector } from "./job-selector.ts";
import type { JobInfo, StoredJob } from "./job-types.ts";
import {
  type JobOptions,
  type JobRecord,
  keysOfQueue,
  newJob,
  type QueueCalls,
  type QueueKeys,
} from "./jobs.ts";
import { type ManualRun, retryWithData, runSchedule } from "./manual-jobs.ts";
import { type PauseOptions, type PauseState, pause, readPause, resume } from "./pauses.ts";
import {
  explainFullStore,
  type GroupInfo,
  type GroupListOptions,
  listGroups,
  type QueueSpace,
  readGroup,
  readLargestQueue,
} from "./queue-groups.ts";
import { type LimitChanges, mergeLimits, type QueueLimits, readLimits } from "./queue-limits.ts";
import { pageOfQueues, type QueueNames, queueExists } from "./queue-names.ts";
import { type ExplainedQueue, explainQueue, queueNames } from "./queue-summary.ts";
import {
  definitionOf,
  listSchedules,
  removeSchedule,
  removeUnchangedSchedule,
  type Schedule,
} from "./schedules.ts";
import { cancelShownJob, resolveShownJob, startShownJob } from "./shown-jobs.ts";
import { listSuspects, type Suspects } from "./suspects.ts";

export { toFailedJob } from "./failed-jobs.ts";
export {
  type BulkCall,
  checkSelectedGroup,
  type JobSelector,
  selectableStates,
} from "./job-selector.ts";
export { type JobState, jobStates } from "./job-types.ts";
export type { ManualRun } from "./manual-jobs.ts";
export type { QueueSummary } from "./queue-summary.ts";
export { noSuspects } from "./suspects.ts";
export type {
  BulkChange,
  ExplainedQueue,
  GroupInfo,
  JobInfo,
  JobOptions,
  JobRecord,
  PauseState,
  QueueLimits,
  QueueNames,
  QueueSpace,
  Schedule,
  StoredJob,
  Suspects,
};

/** @internal A validated job. `add` returns false if the queue already has a job with its ID. */
export type NewJob = {
  readonly id: string;
  readonly bytes: number;
  readonly add: () => Promise<boolean>;
};

/** @internal */
export class QueueAdmin {
  readonly name: string;
  readonly #root: KeyCalls;
  readonly #calls: QueueCalls;
  readonly #keys: QueueKeys;

  static names(root: KeyCalls, prefix: string): Promise<string[]> {
    return queueNames(root, prefix, {});
  }

  static pageOfNames(
    root: KeyCalls,
    page: Parameters<typeof pageOfQueues>[1],
  ): Promise<QueueNames> {
    return pageOfQueues(root, page, {});
  }

  static suspectsOfAll(root: KeyCalls): Promise<Suspects> {
    return listSuspects(root, queuesPrefix);
  }

  /** Throws if the name is invalid. The queue does not have to exist. */
  constructor(root: KeyCalls, name: string) {
    this.name = name;
    this.#root = root;
    this.#calls = { root, unixMs: Date.now };
    this.#keys = keysOfQueue(name);
  }

  /** Returns an ID for a job that may have to be sent again, because its first try got no reply. */
  static randomId(): string {
    return systemRandom()
      .below(2 ** 48)
      .toString(16);
  }

  // The queue

  exists(): Promise<boolean> {
    return queueExists(this.#root, this.name, {});
  }

  summary(): Promise<ExplainedQueue> {
    return explainQueue(this.#root, this.#keys);
  }

  space(): Promise<QueueSpace | null> {
    return readLargestQueue(this.#root, this.#keys.all);
  }

  suspects(): Promise<Suspects> {
    return listSuspects(this.#root, this.#keys.all);
  }

  limits(): Promise<QueueLimits> {
    return readLimits(this.#calls, this.#keys, {});
  }

  /** `checkCurrent` is called with the limits that are about to be changed, and throws to refuse. */
  mergeLimits(
    changes: LimitChanges,
    checkCurrent?: (limits: QueueLimits) => Promise<void>,
  ): Promise<QueueLimits> {
    return mergeLimits(this.#calls, this.#keys, changes, {}, checkCurrent);
  }

  pauseState(group: string | undefined): Promise<PauseState> {
    return readPause(this.#root, this.#keys, group, {});
  }

  pause(options: PauseOptions): Promise<void> {
    return pause(this.#calls, this.#keys, options);
  }

  resume(selector: GroupSelector): Promise<void> {
    return resume(this.#calls, this.#keys, selector);
  }

  remove(options: BulkOptions): Promise<number> {
    return this.#root.run("remove", options, (root) => removeQueue(root, this.#keys, options));
  }

  removeConfirmed(confirmation: Confirmation): ReturnType<typeof removeConfirmedQueue> {
    return this.#root.run("remove", {}, (root) =>
      removeConfirmedQueue(root, this.#keys, confirmation),
    );
  }

  // Groups

  groups(options: GroupListOptions): Promise<GroupInfo[]> {
    return listGroups(this.#root, this.#keys, options);
  }

  group(name: string): Promise<GroupInfo> {
    return readGroup(this.#root, this.#keys, name, {});
  }

  async pausedGroups(limit: number): Promise<{ names: string[]; hasMore: boolean }> {
    const prefix = this.#keys.pausedGroup;
    const pauses = await this.#root.list({ prefix }, { keysOnly: true, limit });
    const names = pauses.map(({ key }) => parseGroup(key.slice(prefix.length)));
    return { names, hasMore: pauses.hasMore };
  }

  // Reading jobs

  jobs(options: JobListOptions): Promise<JobList> {
    return listJobs(this.#calls, this.#keys, options);
  }

  failedRecords(options: FailedOptions): Promise<JobRecord[]> {
    return failedRecords(this.#root, this.#keys, options);
  }

  job(id: string): Promise<JobInfo | null> {
    return getJob(this.#calls, this.#keys, id, {});
  }

  storedJob(id: string): Promise<StoredJob | null> {
    return getStoredJob(this.#root, this.#keys, id, {});
  }

  describedJob(id: string): Promise<DescribedJob | null> {
    return getDescribedJob(this.#root, this.#keys, id, {});
  }

  // Changing one job. The result is false if the job is missing or in another state.

  newJob(data: unknown, options: JobOptions): NewJob {
    const host = { random: systemRandom(), unixMs: Date.now };
    const producer = { host, keys: this.#keys, defaults: {} };
    const { id, step, bytes } = newJob(producer, { data, call: "add" }, options);
    const add = async (): Promise<boolean> => {
      const { results } = await this.#root.txn({ do: [step] });
      return (results[0] as Scheduled).entries.length > 0;
    };
    return { id, bytes, add };
  }

  cancel(id: string): Promise<boolean> {
    return cancelJob(this.#calls, this.#keys, id, {});
  }

  reschedule(id: string, delayMs: number): Promise<boolean> {
    return rescheduleJob(this.#calls, this.#keys, id, { delayMs });
  }

  async resolve(call: "retry" | "discard", id: string): Promise<boolean> {
    return (await resolveJobs(this.#root, this.#keys, { call, target: id }, {})) > 0;
  }

  retryWithData(job: StoredJob, text: string): Promise<boolean> {
    return retryWithData(this.#calls, this.#keys, { job, text });
  }

  cancelShown(shown: JobInfo): Promise<boolean> {
    return cancelShownJob(this.#calls, this.#keys, shown);
  }

  startShown(shown: JobInfo): Promise<boolean> {
    return startShownJob(this.#calls, this.#keys, shown);
  }

  resolveShown(call: "retry" | "discard", shown: JobInfo): Promise<boolean> {
    return resolveShownJob(this.#calls, this.#keys, { call, shown });
  }

  // Changing many jobs

  change(change: BulkChange, options: BulkOptions): Promise<number> {
    return this.#root.run(change.call, options, (root) =>
      changeJobs(root, this.#keys, change, options),
    );
  }

  changeConfirmed(change: BulkChange, confirmation: Confirmation): Promise<ConfirmedChange> {
    return this.#root.run(change.call, {}, (root) =>
      changeConfirmedJobs(root, this.#keys, change, confirmation),
    );
  }

  // Schedules

  schedules(page?: { readonly from: string; readonly limit: number }): Promise<Schedule[]> {
    return listSchedules(this.#calls, this.#keys, {}, page);
  }

  /** Returns whether a schedule has another definition than when it was shown. */
  async isRedefined(shown: Schedule): Promise<boolean> {
    const [current] = await this.schedules({ from: shown.name, limit: 1 });
    return current?.name === shown.name && definitionOf(current) !== definitionOf(shown);
  }

  runSchedule(name: string, suffix = QueueAdmin.randomId()): Promise<ManualRun> {
    return runSchedule(this.#calls, this.#keys, { name, suffix });
  }

  removeSchedule(name: string): Promise<boolean> {
    return removeSchedule(this.#calls, this.#keys, name, {});
  }

  removeShownSchedule(shown: Schedule): ReturnType<typeof removeUnchangedSchedule> {
    return removeUnchangedSchedule(this.#root, this.#keys, shown);
  }

  // Explaining a rejected job

  explainFullGroup(full: FullGroup): Promise<string> {
    return new GroupLimitReader(this.#calls).explain(full);
  }

  /** Adds advice on freeing space to the message of a "store-full" error. */
  explainFullStore(error: unknown, clusterFlags: NonNullable<Host["clusterFlags"]>): Promise<void> {
    return explainFullStore({ ...this.#calls, clusterFlags }, this.#keys, error);
  }
}
