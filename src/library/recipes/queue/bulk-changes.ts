/**
 * Cancels, retries or discards the jobs that a selector picks, and removes a queue. The store
 * changes a page of jobs in each step (store/queues/sweep.ts), and serves other requests in between.
 */
import { ifSupported } from "../../../connection/features.ts";
import { removeQueueInSteps } from "../../../connection/queue-removal.ts";
import { checkArgument, checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { encodeKey } from "../../entry.ts";
import { BoatError } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { resolveFailedJob, resolveFailedOneByOne } from "./failed-jobs.ts";
import {
  type BulkCall,
  checkSelector,
  encodeGroup,
  type JobSelector,
  type Selection,
} from "./job-selector.ts";
import { checkJobId, type QueueKeys } from "./jobs.ts";

/** Options of the calls that change many jobs. `timeoutMs` applies to each step. */
export type BulkOptions = CallOptions & {
  /** Called after each step with the number of jobs so far. */
  readonly onProgress?: (jobs: number) => void;
};

/** @internal */
export type BulkChange = { readonly call: BulkCall; readonly selector: JobSelector };

/** @internal Returns the number of jobs. Jobs that arrive after the first step are left alone. */
export async function changeJobs(
  root: KeyCalls,
  keys: QueueKeys,
  { call, selector }: BulkChange,
  options: BulkOptions,
): Promise<number> {
  const selection = checkSelector(selector, call);
  const action = call === "retry" ? "retry" : "delete";
  return await sumSteps(call, options, (limits) =>
    pagesAtAnyLevel(root, keys, { action, selection }, limits),
  );
}

/** @internal `retry` and `discard`, for one failed job or for a selector. Returns the number of jobs. */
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
  const action = call === "retry" ? "retry" : "delete";
  return Number(entry !== null && (await resolveFailedJob(root, keys, { action, entry }, limits)));
}

/** @internal An id that is undefined or null by mistake is reported as a wrong id. */
export const isSelector = (target: string | JobSelector): target is JobSelector =>
  typeof target === "object" && target !== null;

/** @internal The number of jobs that `changeJobs` would change now. */
export async function countSelected(
  root: KeyCalls,
  keys: QueueKeys,
  { call, selector }: BulkChange,
): Promise<number> {
  const selection = checkSelector(selector, call);
  let jobs = 0;
  for await (const count of pagesAtAnyLevel(root, keys, { action: "count", selection }, {}))
    jobs += count;
  return jobs;
}

type Sweep = { readonly action: "count" | "delete" | "retry"; readonly selection: Selection };

/** Yields the number of jobs of each page. Below feature level 5, the client changes failed jobs itself. */
async function* pagesAtAnyLevel(
  root: KeyCalls,
  keys: QueueKeys,
  sweep: Sweep,
  options: CallOptions,
): AsyncGenerator<number, undefined> {
  const pages = sweepPages(root, keys, sweep, options);
  const hasFallback = sweep.selection.states[0] === "failed";
  const first = await (hasFallback ? ifSupported(pages.next()) : pages.next());
  if (first === null) return yield* resolveFailedOneByOne(root, keys, sweep, options);
  yield first.value!;
  yield* pages;
}

async function* sweepPages(
  root: KeyCalls,
  keys: QueueKeys,
  { action, selection }: Sweep,
  options: CallOptions,
): AsyncGenerator<number, undefined> {
  const { olderThanMs } = selection;
  const group = encodeGroup(selection.group);
  const fields = {
    kind: "sweep",
    prefix: encodeKey(keys.all),
    action,
    group,
    olderThanMs,
  } as const;
  const { states } = selection;
  // A job can move to a state that has been swept already, as from running to a backoff. Few jobs
  // do, so a second pass finds them before they move again.
  const passes = action === "delete" && states.length > 1 ? [...states, ...states] : states;
  let untilRevision: number | undefined;
  for (const state of passes)
    for (let after: string | null = ""; after !== null; ) {
      const reply = await root.sweepQueue({ ...fields, state, after, untilRevision }, options);
      untilRevision ??= reply.revision;
      after = reply.continueAfter;
      yield reply.jobs;
    }
}

/** @internal Returns the number of jobs that the queue had, completed ones included. */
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
  checkArgument(typeof onProgress === "function", "`onProgress` must be a function", call);
  return { onProgress, limits };
}

/** Checks the options, and adds up the jobs of the steps. */
async function sumSteps(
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
    // The error of one request would say that the call had no effect.
    const text = `${call}: at least ${count} jobs are done, and a new call does the rest: ${error.message}`;
    throw new (error.constructor as typeof BoatError)(text, {
      code: error.code,
      applied: "unknown",
      cause: error,
    });
  }
}
