/**
 * Limits a change of many jobs to those that a question covered, for the CLI and the web UI.
 *
 * A job is covered if it matched the selector when the question was asked, and has not changed since.
 * The store checks this in the step that changes the job:
 *
 * - A waiting or delayed job is covered while its key has not been written. Starting, requeuing and
 *   new data all write the key. A delayed job must also not have become due.
 * - A running job is covered while its run lasts. A lease renewal moves the job to another key, so
 *   the runs are remembered by name. There are only as many as the workers have slots.
 * - Failed and completed jobs do not change, so the store's sweep only needs a revision, and a
 *   time if the selector has an age.
 */

import { pluralize } from "../../base/plural.ts";
import { formatGroup } from "../../operations/queues/names-in-keys.ts";
import {
  parseRunning,
  parseWaiting,
  readyPrefix,
  runOfKey,
} from "../../operations/queues/queue-keys.ts";
import {
  dueOfQueued,
  msUntil,
  type QueueTime,
  queuedRanges,
} from "../../operations/queues/queue-ranges.ts";
import { type Entry, encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";
import type { AnyTxnStep, TxnCondition } from "../transaction.ts";
import {
  type BulkChange,
  changeSteps,
  countSelected,
  reportingJobs,
  sumSteps,
} from "./bulk-changes.ts";
import { transactOnJobs } from "./exact-times.ts";
import { signalStep } from "./job-changes.ts";
import {
  type ConfirmedChange,
  type ConfirmedRemoval,
  checkSelector,
  type Selection,
} from "./job-selector.ts";
import type { JobState } from "./job-types.ts";
import { deleteId, parseJob, presentRevision, type QueueKeys } from "./jobs.ts";
import { describeSelection, formatJobCount } from "./queue-texts.ts";
import { readQueueTime } from "./queue-time.ts";
import { listSchedules, removeUnchangedSchedule } from "./schedules.ts";

/** @internal */
export type Confirmation = {
  /** Asks about the described jobs, and throws if the user declines. */
  readonly ask: (jobs: string) => Promise<void>;
  readonly onProgress: (jobs: number) => void;
};

/** @internal Asks once, and then changes the jobs that the question covered. Asks nothing if no job matches. */
export async function changeConfirmedJobs(
  root: KeyCalls,
  keys: QueueKeys,
  change: BulkChange,
  { ask, onProgress }: Confirmation,
): Promise<ConfirmedChange> {
  const covered = await CoveredJobs.read(root, keys, change);
  const asked = covered.count;
  if (asked === 0) return { asked, changed: 0, spared: 0 };
  await ask(describeSelection(checkSelector(change.selector, change.call), asked));
  const changed = await covered.change(reportingJobs(root, onProgress));
  const matching = await countSelected(root, keys, change);
  return { asked, changed, spared: matching + (await covered.countAdvanced(asked - changed)) };
}

const allJobs: readonly BulkChange[] = [
  { call: "cancel", selector: { all: true } },
  { call: "discard", selector: { state: "failed" } },
  { call: "discard", selector: { state: "completed" } },
];

/**
 * @internal Asks once, and then deletes the jobs and schedules that the question covered. The queue
 * itself, with its limits and pauses, is removed only if nothing else is left in it.
 */
export async function removeConfirmedQueue(
  root: KeyCalls,
  keys: QueueKeys,
  { ask, onProgress }: Confirmation,
): Promise<ConfirmedRemoval> {
  const revision = await presentRevision(root, keys.limits, {});
  const schedules = await listSchedules({ root }, keys, {});
  // The finished jobs are read first, so that a job that finishes meanwhile is not counted twice.
  const parts: CoveredJobs[] = [];
  for (const change of allJobs.toReversed())
    parts.unshift(await CoveredJobs.read(root, keys, change));
  const asked = parts.reduce((sum, { count }) => sum + count, 0);
  const withSchedules = ` and ${pluralize(schedules.length, "schedule")}`;
  await ask(formatJobCount(asked) + (schedules.length === 0 ? "" : withSchedules));
  let removedSchedules = 0;
  let changed = 0;
  const report = (jobs: number): void => {
    const done = `at least ${pluralize(removedSchedules, "schedule")} and ${formatJobCount(jobs)} were deleted`;
    root.report({ done, advice: "remove the queue again to delete the rest" });
  };
  report(changed);
  const removals = schedules.map(async (one) => {
    if ((await removeUnchangedSchedule(root, keys, one)) === "removed") removedSchedules += 1;
    report(changed);
  });
  // If one removal fails, the error must still count the others.
  await Promise.allSettled(removals);
  await Promise.all(removals);
  for (const part of parts)
    changed += await part.change((jobs) => {
      report(changed + jobs);
      onProgress(changed + jobs);
    });
  const isRemoved = await removeEmptyQueue(root, keys, revision);
  let spared = 0;
  if (!isRemoved) for (const change of allJobs) spared += await countSelected(root, keys, change);
  const settings = isRemoved ? [] : await describeSettings(root, keys);
  return { asked, changed, spared, removedSchedules, isRemoved, settings };
}

/** Names what a queue has apart from its jobs. */
async function describeSettings(root: KeyCalls, keys: QueueKeys): Promise<string[]> {
  const [schedules, pausedGroups, pause, limits] = await Promise.all([
    listSchedules({ root }, keys, {}),
    root.count({ prefix: keys.pausedGroup }),
    root.get(keys.paused),
    root.get(keys.limits),
  ]);
  return [
    schedules.length > 0 && pluralize(schedules.length, "schedule"),
    limits !== null && "its limits",
    pause !== null && "its pause",
    pausedGroups > 0 && pluralize(pausedGroups, "paused group"),
  ].filter((text) => text !== false);
}

/** Removes a queue, unless it has a job, a schedule, or a setting that is newer than `revision`. */
async function removeEmptyQueue(
  root: KeyCalls,
  keys: QueueKeys,
  revision: number,
): Promise<boolean> {
  const { ranked, grouped, anyRunning, failed, done, recent, repeat } = keys;
  const conditions: TxnCondition[] = [
    { prefix: keys.waiting, from: `${keys.paused}\0`, exists: false },
    ...[ranked, grouped, anyRunning, failed, done, recent, repeat].map((prefix) => ({
      prefix,
      exists: false,
    })),
    ...[keys.limits, keys.paused, keys.pausedGroup].map((prefix) => ({
      prefix,
      maxRevision: revision,
    })),
  ];
  const step = { kind: "sweep", prefix: encodeKey(keys.all), action: "remove", after: "" } as const;
  for (;;) {
    const reply = await root.sweepQueueIf(conditions, step);
    if (reply === null || reply.continueAfter === null) return reply !== null;
  }
}

/** The state of the store when a question was asked. */
type Moment = {
  readonly revision: number;
  readonly time: QueueTime;
};

/** How often a running job is looked up again if a lease renewal has just moved it. */
const runningAttemptsMax = 5;

class CoveredJobs {
  count = 0;
  readonly #root: KeyCalls;
  readonly #keys: QueueKeys;
  readonly #change: BulkChange;
  readonly #selection: Selection;
  readonly #moment: Moment;
  /** The covered running jobs, named by `runOfKey`. */
  readonly #runs = new Set<string>();
  /** The runs at the time of the question, even if they are not covered. */
  #earlierRuns: ReadonlySet<string> = new Set();

  static async read(root: KeyCalls, keys: QueueKeys, change: BulkChange): Promise<CoveredJobs> {
    const revision = await presentRevision(root, keys.failed, {});
    const time = await readQueueTime(root, keys, {});
    const covered = new CoveredJobs(root, keys, change, { revision, time });
    await covered.#count();
    return covered;
  }

  private constructor(root: KeyCalls, keys: QueueKeys, change: BulkChange, moment: Moment) {
    this.#root = root;
    this.#keys = keys;
    this.#change = change;
    this.#selection = checkSelector(change.selector, change.call);
    this.#moment = moment;
  }

  async #count(): Promise<void> {
    const keys = this.#keys;
    if (this.#change.call !== "cancel") {
      this.count = await countSelected(this.#root, keys, this.#coveredSweep);
      return;
    }
    // The running jobs are read first, so that a job that starts meanwhile is not counted twice.
    this.#earlierRuns = await this.#readRuns();
    if (this.#selects("running")) for (const run of this.#earlierRuns) this.#runs.add(run);
    this.count = this.#runs.size;
    for await (const page of this.#queuedPages(this.#keysOnly)) this.count += page.length;
  }

  get #keysOnly(): boolean {
    return this.#selection.olderThanMs === undefined;
  }

  /** Returns the runs of the jobs that have the selected group and age. */
  async #readRuns(): Promise<Set<string>> {
    const keys = this.#keys;
    const runs = new Set<string>();
    const options = { keysOnly: this.#keysOnly };
    for await (const page of this.#root.pages({ prefix: keys.anyRunning }, options))
      for (const entry of page)
        if (this.#matches(entry, parseRunning(keys, entry.key).group))
          runs.add(runOfKey(keys, entry.key));
    return runs;
  }

  /**
   * Returns how many of the `missed` jobs, which were covered but not changed, can have become due
   * or started. They are still in the queue, but the selector no longer matches them.
   */
  async countAdvanced(missed: number): Promise<number> {
    const { call, selector } = this.#change;
    if (missed <= 0 || call !== "cancel" || this.#selects("running")) return 0;
    const waiting = { call, selector: { ...selector, state: "waiting" } } as const;
    const due = this.#selects("waiting") ? 0 : await countSelected(this.#root, this.#keys, waiting);
    const started = (await this.#readRuns()).difference(this.#earlierRuns).size;
    return Math.min(missed, due + started);
  }

  /** Changes the jobs that are still covered, and returns their number. */
  change(onProgress: (jobs: number) => void): Promise<number> {
    if (this.#change.call === "cancel") return sumSteps(this.#cancelPages(), onProgress);
    return sumSteps(changeSteps(this.#root, this.#keys, this.#coveredSweep), onProgress);
  }

  /** The latest time at which a covered job was added or finished, if the selector has an age. */
  get #untilMs(): number | undefined {
    const { olderThanMs } = this.#selection;
    if (olderThanMs === undefined) return undefined;
    return Math.max(0, this.#moment.time.unixMs - olderThanMs);
  }

  get #coveredSweep(): BulkChange {
    return { ...this.#change, untilRevision: this.#moment.revision, untilMs: this.#untilMs };
  }

  #selects(state: JobState): boolean {
    return this.#selection.states.includes(state);
  }

  /** `group` is the job's group as it appears in keys. The value is needed only to check the age. */
  #matches(entry: Entry, group: string | undefined): boolean {
    const { group: selected } = this.#selection;
    if (selected !== undefined && group !== formatGroup(selected)) return false;
    const untilMs = this.#untilMs;
    return untilMs === undefined || (parseJob(entry)?.addedAt ?? 0) <= untilMs;
  }

  /** Returns the ranges that held the selected waiting and delayed jobs at the question. */
  #queuedRanges(): Range[] {
    const keys = this.#keys;
    const { group } = this.#selection;
    const { plain, ready, unsorted, groupedReady, groupedUnsorted, delayed } = queuedRanges(
      keys,
      this.#moment.time,
    );
    const waiting =
      group === undefined
        ? [...plain, ready, unsorted, groupedReady, groupedUnsorted]
        : [{ prefix: readyPrefix(keys, formatGroup(group)) }, groupedUnsorted];
    return [
      ...(this.#selects("waiting") ? waiting : []),
      ...(this.#selects("delayed") ? delayed : []),
    ].filter(({ prefix }) => group === undefined || prefix.startsWith(keys.grouped));
  }

  async *#queuedPages(keysOnly: boolean): AsyncGenerator<Entry[], undefined> {
    for (const range of this.#queuedRanges())
      for await (const page of this.#root.pages(range, { keysOnly, live: true }))
        yield page.filter(
          (entry) =>
            entry.revision <= this.#moment.revision &&
            this.#matches(entry, parseWaiting(this.#keys, entry.key)?.group),
        );
  }

  /** Cancels the queued jobs first, so that they do not start in the slots of the running ones. */
  async *#cancelPages(): AsyncGenerator<number, undefined> {
    for await (const page of this.#queuedPages(false))
      if (page.length > 0) yield await this.#cancelQueued(page);
    for (let attempt = 0; attempt < runningAttemptsMax && this.#runs.size > 0; attempt++)
      yield* this.#cancelRunning();
  }

  #cancelQueued(entries: readonly Entry[]): Promise<number> {
    const keys = this.#keys;
    const wasDelayed = (key: string): boolean =>
      msUntil(dueOfQueued(keys, key), this.#moment.time) > 0;
    const changes = entries.map((entry) => ({
      if: [{ key: entry.key, revision: entry.revision }],
      do: this.#cancelSteps(entry, { isRunning: false }),
      ...(wasDelayed(entry.key) && { whileDelayed: entry.key }),
    }));
    return transactOnJobs(this.#root, keys, changes);
  }

  /** Cancels the covered runs, and keeps only those in `#runs` that may have been renewed. */
  async *#cancelRunning(): AsyncGenerator<number, undefined> {
    const keys = this.#keys;
    const runs = new Set(this.#runs);
    this.#runs.clear();
    // Each job needs its own commit, because its `signal` names the job that a worker must abort.
    for await (const page of this.#root.pages({ prefix: keys.anyRunning }, { live: true })) {
      let cancelled = 0;
      const commits = page.map(async (entry) => {
        const run = runOfKey(keys, entry.key);
        if (!runs.has(run)) return;
        const { succeeded } = await this.#root.txn({
          if: [{ key: entry.key, exists: true }],
          do: this.#cancelSteps(entry, { isRunning: true }),
        });
        if (succeeded) cancelled += 1;
        else this.#runs.add(run);
      });
      // If one commit fails, the error must still count the others.
      await Promise.allSettled(commits);
      yield cancelled;
      await Promise.all(commits);
    }
  }

  #cancelSteps(entry: Entry, { isRunning }: { readonly isRunning: boolean }): AnyTxnStep[] {
    const record = parseJob(entry);
    return [
      { delete: entry.key },
      ...(record === null ? [] : deleteId(this.#keys, record)),
      signalStep(this.#keys, { cancelled: isRunning && record !== null ? [record.id] : [] }),
    ];
  }
}
