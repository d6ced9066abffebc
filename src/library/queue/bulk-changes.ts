/**
 * Cancels, retries or discards all jobs that match a selector, and removes whole queues. The store
 * processes one page of jobs per step (store/queues/sweep.ts) and serves other requests between
 * steps.
 */
import { forwardCode } from "../../base/error-codes.ts";
import { removeQueueInSteps } from "../../connection/queue-removal.ts";
import type { SweepStep, SweptReply } from "../../operations/queues/queue-operations.ts";
import { checkOptions, checkValue } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { encodeKey } from "../entry.ts";
import { BoatError } from "../errors.ts";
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
  { call, selector, ...cutoff }: BulkChange,
  options: BulkOptions,
): Promise<number> {
  const selection = checkSelector(selector, call);
  return await sumSteps(call, options, (limits) =>
    call === "retry"
      ? retryPages(root, keys, { selection, ...cutoff }, limits)
      : sweepPages(root, keys, { action: "delete", selection, ...cutoff }, limits),
  );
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
  const { limits } = checkBulkOptions(options, call);
  checkJobId(keys, target, call);
  const entry = await root.get(keys.failed + target, limits);
  if (entry === null && call === "discard")
    return Number(await discardCompletedJob(root, keys, { id: target }, limits));
  const action = call === "retry" ? "retry" : "delete";
  return Number(entry !== null && (await resolveFailedJob(root, keys, { action, entry }, limits)));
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
  for await (const count of sweepPages(root, keys, { action: "count", selection, ...cutoff }, {}))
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
  options: CallOptions,
): AsyncGenerator<number, undefined> {
  const action = "retry";
  // A coalescing job has no group.
  if (selection.group !== undefined)
    return yield* sweepPages(root, keys, { action, selection, ...cutoff }, options);
  const now = async (): Promise<number> => (await root.readTime(options)).unixMs;
  const untilRevision = cutoff.untilRevision ?? (await presentRevision(root, keys.failed, options));
  const failedUntil =
    selection.olderThanMs === undefined
      ? undefined
      : (cutoff.untilMs ?? (await now()) - selection.olderThanMs);
  yield* retryCoalescingJobs(root, keys, { untilRevision, failedUntil }, options);
  // Keep both cutoffs, so that the sweep does not pick up coalescing jobs that have failed or
  // become old enough in the meantime.
  const olderThanMs =
    failedUntil === undefined ? undefined : Math.max(0, (await now()) - failedUntil);
  const rest = { ...selection, olderThanMs };
  yield* sweepPages(root, keys, { ...cutoff, action, selection: rest, untilRevision }, options);
}

/** Processes the selected jobs page by page, and yields the number of jobs in each page. */
async function* sweepPages(
  root: KeyCalls,
  keys: QueueKeys,
  { action, selection, untilRevision, untilMs }: Sweep,
  options: CallOptions,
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
        ? root.sweepQueue({ ...step, olderThanMs: selection.olderThanMs }, options)
        : sweepUntil(root, step, untilMs));
      untilRevision ??= reply.revision;
      after = reply.continueAfter;
      yield reply.jobs;
    }
}

/**
 * @internal Deletes a queue and returns the number of jobs that it had, including completed ones.
 */
export function removeQueue(
  root: KeyCalls,
  keys: QueueKeys,
  options: BulkOptions,
): Promise<number> {
  return sumSteps("remove", options, async function* (limits) {
    for await (const { jobs } of removeQueueInSteps(
      root.removalRequests(limits),
      encodeKey(keys.name),
    ))
      yield jobs;
  });
}

function checkBulkOptions(options: BulkOptions, call: string) {
  checkOptions(options, ["onProgress", ...callOptions], call);
  const { onProgress = () => undefined, ...limits } = options;
  checkValue(onProgress, typeof onProgress === "function", "`onProgress` must be a function", call);
  return { onProgress, limits };
}

/**
 * @internal Validates the options and runs a bulk change step by step, reporting progress after each step.
 * Returns the total number of jobs processed.
 */
export async function sumSteps(
  call: string,
  options: BulkOptions,
  steps: (limits: CallOptions) => AsyncIterable<number>,
): Promise<number> {
  const { onProgress, limits } = checkBulkOptions(options, call);
  let count = 0;
  try {
    for await (const jobs of steps(limits)) {
      count += jobs;
      onProgress(count);
    }
    return count;
  } catch (error) {
    if (!(error instanceof BoatError) || (count === 0 && error.applied !== "unknown")) throw error;
    // Wrap the error, because its `applied` field only describes the last step. Earlier steps may
    // already have changed jobs.
    const text = `${call}: at least ${count} jobs were processed; call again to process the rest: ${error.message}`;
    throw new (error.constructor as typeof BoatError)(text, {
      code: forwardCode(error.code),
      applied: "unknown",
      cause: error,
    });
  }
}
