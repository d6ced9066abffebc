/** Implements `add` and `addMany`, and validates a queue's default job options. */

import {
  argumentError,
  checkArgument,
  checkFields,
  checkOptions,
  checkValue,
  fieldsOf,
  type Replacements,
} from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import { encodeKey } from "../entry.ts";
import { AddManyError, BoatError } from "../errors.ts";
import type { JobTrace } from "../tracing.ts";
import type { Scheduled } from "../transaction.ts";
import { bullmqJobOptions } from "./bullmq-options.ts";
import { addFailedJob } from "./failed-jobs.ts";
import { explainFullGroup } from "./full-groups.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import {
  type CheckedJob,
  checkJobRules,
  checkJobTime,
  type JobDefaults,
  type JobOptions,
  jobOptions,
  newJob,
  outcomeOfAdd,
  type Producer,
  ruleOptions,
} from "./jobs.ts";
import { explainFullStore } from "./queue-groups.ts";

/** Options for `queue`. */
export type QueueOptions = {
  /**
   * Default options for jobs added through this queue object with `add`, `addMany`, `tx.add` or
   * `repeat`. The defaults are not saved in the cluster.
   */
  readonly defaults?: JobDefaults;
};

/** Options for `add`. */
export type AddOptions = JobOptions &
  CallOptions & {
    /**
     * Adds the job in the `failed` state, with this error, instead of running it. Use this option to
     * import failed jobs from another system. Cannot be combined with `delayMs`, `runAt` or
     * `coalesce`. The limits per group do not reject such a job.
     */
    readonly failedWith?: { readonly message: string; readonly stack?: string | undefined };
  };

/** A job to pass to `addMany`: its `data` and its options in one object. */
export type NewJob<Data = unknown> = JobOptions & { readonly data: Data };

/**
 * The result of adding a job. `added` is false if the queue already had a job with this ID. With
 * `coalesce`, that job has received the new data.
 */
export type AddedJob = { id: string; added: boolean };

/** Limits for one `addMany` call, which encodes all its jobs in memory before it sends any. */
const callLimits = { jobs: 100_000, bytes: 64 << 20 } as const;
/**
 * Limits for one commit of `addMany`. A node cannot serve other requests while it applies a
 * transaction, so these limits are well below the store's transaction limits.
 */
const commitLimits = { jobs: 2000, bytes: 1 << 20 } as const;
const addOptions = [...jobOptions, "failedWith", ...callOptions];
const newJobFields = ["data", ...jobOptions];

const defaultOptions = ["delayMs", ...ruleOptions];
/** The advice for a job option that is passed to `queue` directly. */
const misplacedDefaults: Replacements = {
  ...Object.fromEntries(defaultOptions.map((name) => [name, `\`defaults: { ${name} }\``])),
  defaultJobOptions: "`defaults`",
};

/** @internal Validates the options passed to `queue` and returns the job defaults. */
export function checkDefaults(options: QueueOptions | undefined): JobDefaults {
  // Ignore non-objects, such as the index that `names.map(boat.queue)` passes.
  if (typeof options !== "object" || options === null) return {};
  const call = "queue";
  checkFields(options, ["defaults"], call, "the options", misplacedDefaults);
  const { defaults = {} } = options;
  checkFields(defaults, defaultOptions, call, "`defaults`", bullmqJobOptions);
  checkJobRules(defaults, { call, hasId: false });
  checkJobTime(defaults, call);
  return { ...defaults };
}

/** If the call may be BullMQ's `add(name, data)`, the error for an unknown option says so. */
function checkAddOptions(data: unknown, options: AddOptions): void {
  try {
    checkOptions(options, addOptions, "add", bullmqJobOptions);
  } catch (error) {
    const isOption = (field: string): boolean =>
      addOptions.includes(field) || Object.hasOwn(bullmqJobOptions, field);
    if (typeof data !== "string" || fieldsOf(options)?.every(isOption) !== false) throw error;
    const advice =
      "The first argument is the job's data; to name a job, call `add(data, { name })`";
    throw argumentError(`${(error as Error).message}. ${advice}`);
  }
}

/** @internal */
export async function addJob(
  producer: Producer,
  data: unknown,
  options: AddOptions,
): Promise<AddedJob> {
  const call = "add";
  checkAddOptions(data, options);
  const job = newJob(producer, { data, call }, options);
  const { failedWith, delayMs, runAt } = options;
  if (failedWith !== undefined) {
    const isError = typeof failedWith === "object" && failedWith !== null;
    checkValue(failedWith, isError, "`failedWith` must be an error or `{ message }`", call);
    checkArgument(
      delayMs === undefined && runAt === undefined,
      "a job with `failedWith` cannot have `delayMs` or `runAt`",
      call,
    );
    checkArgument(!job.coalesces, "a job with `failedWith` cannot have `coalesce`", call);
    return {
      id: job.id,
      added: await addFailedJob(producer, { job, thrown: failedWith }, limitsIn(options)),
    };
  }
  const [result] = await traceAdd(
    { keys: producer.keys, operation: "send", id: job.id, name: options.name },
    (trace) => commitJobs(producer, { jobs: [job], trace }, limitsIn(options)),
  );
  return result!;
}

/**
 * @internal Implements `addMany`. The commits are sent one after another. If a commit fails, the
 * jobs added so far are therefore always a prefix of `jobs`.
 */
export async function addJobs(
  producer: Producer,
  jobs: readonly NewJob[],
  options: CallOptions,
): Promise<AddedJob[]> {
  checkOptions(options, callOptions, "addMany");
  const commits = planCommits(producer, jobs);
  const addition = { keys: producer.keys, operation: "send", count: jobs.length } as const;
  return await traceAdd(addition, async (trace) => {
    const results: AddedJob[] = [];
    for (const commit of commits) {
      try {
        results.push(...(await commitJobs(producer, { jobs: commit, trace }, options)));
      } catch (error) {
        if (!(error instanceof BoatError)) throw error;
        const ids = commits.flat().map(({ id }, at) => results[at]?.id ?? id);
        throw new AddManyError(error, { ids, doneCount: results.length, sentCount: commit.length });
      }
    }
    return results;
  });
}

/** Validates all jobs and splits them into commits. */
function planCommits(producer: Producer, jobs: readonly NewJob[]): CheckedJob[][] {
  checkValue(
    jobs,
    Array.isArray(jobs),
    "`jobs` must be an array of `{ data, …options }`",
    "addMany",
  );
  if (jobs.length > callLimits.jobs) throw tooManyError(`${callLimits.jobs} jobs`);
  const nameBytes = encodeKey(producer.keys.name).length;
  const commits: CheckedJob[][] = [];
  let callBytes = 0;
  let commitBytes = 0;
  for (const [at, given] of jobs.entries()) {
    const call = `addMany: jobs[${at}]`;
    checkFields(given, newJobFields, call, "a job", bullmqJobOptions);
    const job = newJob(producer, { data: given.data, call }, given);
    callBytes += job.bytes;
    if (callBytes > callLimits.bytes) throw tooManyError(`${callLimits.bytes >> 20} MiB of jobs`);
    // Besides the job itself, each step contains three keys that include the queue name.
    const bytes = job.bytes + 3 * nameBytes;
    const last = commits.at(-1);
    const fits =
      last !== undefined &&
      last.length < commitLimits.jobs &&
      commitBytes + bytes <= commitLimits.bytes;
    if (fits) last.push(job);
    else commits.push([job]);
    commitBytes = fits ? commitBytes + bytes : bytes;
  }
  return commits;
}

const tooManyError = (limit: string): BoatError =>
  argumentError(
    `one call can add at most ${limit}; split the jobs across several calls`,
    "addMany",
    "request-too-large",
  );

const isDueAtOnce = ({ step }: CheckedJob): boolean =>
  "schedule" in step && !step.delayMs && step.runAt === undefined;

async function commitJobs(
  { host, keys }: Producer,
  { jobs, trace }: { readonly jobs: readonly CheckedJob[]; readonly trace: JobTrace | undefined },
  options: CallOptions,
): Promise<AddedJob[]> {
  const steps = jobs.map(({ step }) => withTrace(step, trace));
  try {
    const committed = host.root.txn({ do: steps }, options);
    if (jobs.length === 1 && isDueAtOnce(jobs[0]!)) host.workers.offers.offer(keys.name);
    const { results } = await committed;
    return jobs.map((job, at) => outcomeOfAdd(job, results[at] as Scheduled));
  } catch (error) {
    await explainFullStore(host, keys, error);
    throw await explainFullGroup(host, error);
  }
}
