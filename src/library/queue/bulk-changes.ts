/**
 * Cancels, retries or discards all jobs that match a selector, and removes whole queues. The store
 * processes one page of jobs per step (store/queues/sweep.ts) and serves other requests between
 * steps.
 *
 * `root` must belong to a running call (call-context.ts), which has the signal and the timeout.
 */
import { removeQueueInSteps } from "../../connection/queue-removal.ts";
import type { SweepStep, SweptReply } from "../../operations/queues/queue-operations.ts";
import { checkOptions, checkValue } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { encodeKey } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import { discardCompletedJob } from "./completed-jobs.ts";
import { sweepUntil } from "./exact-times.ts";
import { resolveFailedJob } from "./failed-jobs.ts";
import {
  type BulkCall,
  checkSelector,
  encodeGroup,
  type JobSelector,
  type Sweep,
} from "./job-selector.ts";
import { checkJobId, presentRevision, type QueueKeys } from "./jobs.ts";
import { retryCoalescingJobs } from "./ordered-retry.ts";

/**
 * Options for calls that change many jobs. `timeoutMs` applies to each step rather than to the
 * whole call.
 */
export type BulkOptions = CallOptions & {
  /** Called after each step with the total number of jobs changed so far. */
  readonly onProgress?: (jobs: number) => void;
};

type OnProgress = (jobs: number) => void;

/** @internal */
export type BulkChange = Pick<Sweep, "untilRevision" | "untilMs"> & {
  readonly call: BulkCall;
  readonly selector: JobSelector;
};

/**
 * @internal Cancels, retries or discards the selected jobs, and returns how many there were. Jobs
 * added after the first step are not affected.
 */
export async function changeJobs(
  root: KeyCalls,
  keys: QueueKeys,
  change: BulkChange,
  options: BulkOptions,
): Promise<number> {
  const steps = changeSteps(root, keys, change);
  return await sumSteps(steps, reportingJobs(root, checkBulkOptions(options, change.call)));
}

/** @internal Returns the steps of a bulk change, each of which yields its number of jobs. */
export function changeSteps(
  root: KeyCalls,
  keys: QueueKeys,
  { call, selector, ...cutoff }: BulkChange,
): AsyncIterable<number> {
  const selection = checkSelector(selector, call);
  return call === "retry"
    ? retryPages(root, keys, { selection, ...cutoff })
    : sweepPages(root, keys, { action: "delete", selection, ...cutoff });
}

/**
 * @internal Implements `retry` and `discard`. `target` is either the ID of one job or a job
 * selector. Returns the number of jobs changed.
 */
export async function resolveJobs(
  root: KeyCalls,
  keys: QueueKeys,
  { call, target }: { readonly call: "retry" | "discard"; readonly target: string | JobSelector },
  options: BulkOptions,
): Promise<number> {
  if (isSelector(target)) return await changeJobs(root, keys, { call, selector: target }, options);
  checkBulkOptions(options, call);
  checkJobId(keys, target, call);
  const entry = await root.get(keys.failed + target);
  if (entry === null && call === "discard")
    return Number(await discardCompletedJob(root, keys, { id: target }, {}));
  const action = call === "retry" ? "retry" : "delete";
  return Number(entry !== null && (await resolveFailedJob(root, keys, { action, entry }, {})));
}

/**
 * @internal Returns whether the argument is a selector rather than a job ID. An accidental
 * undefined or null is treated as an ID, so the caller gets an error about an invalid ID.
 */
export const isSelector = (target: string | JobSelector): target is JobSelector =>
  typeof target === "object" && target !== null;

/** @internal Returns the number of jobs that `changeJobs` would change right now. */
export async function countSelected(
  root: KeyCalls,
  keys: QueueKeys,
  { call, selector, ...cutoff }: BulkChange,
): Promise<number> {
  const selection = checkSelector(selector, call);
  let jobs = 0;
  for await (const count of sweepPages(root, keys, { action: "count", selection, ...cutoff }))
    jobs += count;
  return jobs;
}

/**
 * Retries the selected jobs, and yields the number of jobs in each step. The store's sweep goes by
 * job ID, so the coalescing jobs are retried before it, in the order in which they were added.
 */
async function* retryPages(
  root: KeyCalls,
  keys: QueueKeys,
  { selection, ...cutoff }: Omit<Sweep, "action">,
): AsyncGenerator<number, undefined> {
  const action = "retry";
  // A coalescing job has no group.
  if (selection.group !== undefined)
    return yield* sweepPages(root, keys, { action, selection, ...cutoff });
  const now = async (): Promise<number> => (await root.readTime()).unixMs;
  const untilRevision = cutoff.untilRevision ?? (await presentRevision(root, keys.failed, {}));
  const failedUntil =
    selection.olderThanMs === undefined
      ? undefined
      : (cutoff.untilMs ?? (await now()) - selection.olderThanMs);
  yield* retryCoalescingJobs(root, keys, { untilRevision, failedUntil });
  // Keep both cutoffs, so that the sweep does not pick up coalescing jobs that have failed or
  // become old enough in the meantime.
  const olderThanMs =
    failedUntil === undefined ? undefined : Math.max(0, (await now()) - failedUntil);
  const rest = { ...selection, olderThanMs };
  yield* sweepPages(root, keys, { ...cutoff, action, selection: rest, untilRevision });
}

/** Processes the selected jobs page by page, and yields the number of jobs in each page. */
async function* sweepPages(
  root: KeyCalls,
  keys: QueueKeys,
  { action, selection, untilRevision, untilMs }: Sweep,
): AsyncGenerator<number, undefined> {
  const group = encodeGroup(selection.group);
  const fields = {
    kind: "sweep",
    prefix: encodeKey(keys.all),
    action,
    group,
  } as const;
  const { states } = selection;
  // While the first pass runs, a job can move into a state that the pass has already visited. For
  // example, a running job becomes delayed when it is retried. A second pass over the states
  // catches such jobs. Few jobs are left by then, so the second pass is fast enough to reach each
  // job before its state changes again.
  const passes = action === "delete" && states.length > 1 ? [...states, ...states] : states;
  for (const state of passes)
    for (let after: string | null = ""; after !== null;) {
      const step: SweepStep = { ...fields, state, after, untilRevision };
      const reply: SweptReply = await (untilMs === undefined
        ? root.sweepQueue({ ...step, olderThanMs: selection.olderThanMs })
        : sweepUntil(root, step, untilMs));
      untilRevision ??= reply.revision;
      after = reply.continueAfter;
      yield reply.jobs;
    }
}

/**
 * @internal Deletes a queue and returns the number of jobs that it had, including completed ones.
 */
export async function removeQueue(
  root: KeyCalls,
  keys: QueueKeys,
  options: BulkOptions,
): Promise<number> {
  async function* steps(): AsyncGenerator<number, undefined> {
    for await (const { jobs } of removeQueueInSteps(root.removalRequests(), encodeKey(keys.name)))
      yield jobs;
  }
  return await sumSteps(steps(), reportingJobs(root, checkBulkOptions(options, "remove")));
}

/** Returns the callback for the progress. */
function checkBulkOptions(options: BulkOptions, call: string): OnProgress {
  checkOptions(options, ["onProgress", ...callOptions], call);
  const { onProgress = () => undefined } = options;
  checkValue(onProgress, typeof onProgress === "function", "`onProgress` must be a function", call);
  return onProgress;
}

/** @internal Returns a callback that also records the progress for the running call's error. */
export function reportingJobs(root: KeyCalls, onProgress: OnProgress): OnProgress {
  const report = (jobs: number): void =>
    root.report({
      done: `at least ${jobs} jobs were processed`,
      advice: "call again to process the rest",
    });
  report(0);
  return (jobs) => {
    report(jobs);
    onProgress(jobs);
  };
}

/** @internal Runs the steps, reports the total after each of them, and returns it. */
export async function sumSteps(
  steps: AsyncIterable<number>,
  onProgress: OnProgress,
): Promise<number> {
  let count = 0;
  for await (const jobs of steps) {
    count += jobs;
    onProgress(count);
  }
  return count;
}
