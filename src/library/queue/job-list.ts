/** Implements `Queue.list`, which returns the jobs in one state. */
import { storeLimits } from "../../operations/limits.ts";
import { checkCount, checkOptions, checkValue } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { checkSelectedGroup } from "./job-selector.ts";
import { type JobInfo, type JobState, jobStates } from "./job-types.ts";
import type { QueueCalls, QueueKeys } from "./jobs.ts";
import { readJobs } from "./questions.ts";

/** Options for `Queue.list`. */
export type JobListOptions = CallOptions & {
  readonly state: JobState;
  /** Lists only the jobs in this group. */
  readonly group?: string;
  /** The maximum number of jobs to return, up to 1,000. Default: no limit. */
  readonly limit?: number;
  /** The cursor to continue from: pass `next` from the previous page. */
  readonly after?: string | undefined;
};

/**
 * The jobs in one state. If `limit` has cut the list off, pass `next` as `after` to get the
 * following page. Otherwise, `next` is absent.
 */
export type JobList<Data = unknown, Result = unknown> = JobInfo<Data, Result>[] & {
  readonly next?: string;
};

/**
 * The maximum length of the `after` cursor. It is far longer than any queue key that contains a job
 * ID.
 */
const positionLengthMax = 10_000;

/** @internal */
export async function listJobs(
  calls: QueueCalls,
  keys: QueueKeys,
  options: JobListOptions,
): Promise<JobList> {
  const call = "list";
  checkOptions(options, ["state", "group", "limit", "after", ...callOptions], call);
  const { state, group: _group, limit = Number.POSITIVE_INFINITY, after = "", ...limits } = options;
  const group = checkSelectedGroup(options, call);
  checkValue(
    state,
    jobStates.includes(state),
    `\`state\` must be one of ${jobStates.join(", ")}`,
    call,
  );
  const isPosition = typeof after === "string" && after.length <= positionLengthMax;
  checkValue(after, isPosition, "`after` must be the `next` value from the previous page", call);
  checkCount(options.limit, { call, name: "limit" }, storeLimits.listKeysMax);
  const { jobs, next } = await readJobs(calls.root, keys, { state, group, limit, after }, limits);
  // If each page shows the current revision, a job that is requeued in between can appear twice.
  const distinct = [...new Map(jobs.map((job) => [job.id, job])).values()];
  return next === null ? distinct : Object.defineProperty(distinct, "next", { value: next });
}
