/** `add` and `addMany`, and the defaults of a queue for its new jobs. */
import {
  argumentError,
  checkArgument,
  checkFields,
  checkOptions,
  fieldsOf,
} from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { encodeKey } from "../../entry.ts";
import { AddManyError, BoatError } from "../../errors.ts";
import type { JobTrace } from "../../tracing.ts";
import type { Scheduled } from "../../transaction.ts";
import { warnOnce } from "../warnings.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import {
  type CheckedJob,
  checkJobRules,
  checkJobTime,
  type JobDefaults,
  type JobOptions,
  jobOptions,
  limitsIn,
  newJob,
  type Producer,
  ruleOptions,
} from "./jobs.ts";
import { explainFullStore } from "./queue-groups.ts";

/** Options of `queue`. */
export type QueueOptions = {
  /** For the jobs of `add`, `addMany`, `tx.add` and `repeat` with this object. They are not stored. */
  readonly defaults?: JobDefaults;
};

/** A job for `addMany`: its data beside its options. */
export type NewJob<Data = unknown> = JobOptions & { readonly data: Data };

/** `added` is false if the queue knows the id. */
export type AddedJob = { id: string; added: boolean };

/** A call encodes all its jobs before it sends the first. */
const callLimits = { jobs: 100_000, bytes: 64 << 20 } as const;
/** Well below the limits of a transaction: a node answers no other request while it applies a transaction. */
const commitLimits = { jobs: 2000, bytes: 1 << 20 } as const;
const newJobFields = ["data", ...jobOptions];

/** @internal Release 0.3.0 ignores the argument, so other fields only get a warning. */
export function checkDefaults(name: string, options: QueueOptions | undefined): JobDefaults {
  // `names.map(boat.queue)` passes a number.
  if (typeof options !== "object" || options === null) return {};
  if (fieldsOf(options)?.every((field) => field === "defaults") !== true) {
    const text = `queue(${JSON.stringify(name)}, options) ignores all options but \`defaults\`: pass them in \`defaults\`, or to \`work\` or \`add\``;
    warnOnce("queue-options", text);
  }
  const call = "queue";
  const { defaults = {} } = options;
  checkFields(defaults, ["delayMs", ...ruleOptions], call, "`defaults`");
  checkJobRules(defaults, { call, hasId: false });
  checkJobTime(defaults, call);
  return { ...defaults };
}

/** @internal */
export async function addJob(
  producer: Producer,
  data: unknown,
  options: JobOptions & CallOptions,
): Promise<AddedJob> {
  const call = "add";
  checkOptions(options, [...jobOptions, ...callOptions], call);
  const job = newJob(producer, { data, call }, options);
  const [result] = await traceAdd({ keys: producer.keys, operation: "send", id: job.id }, (trace) =>
    commitJobs(producer, { jobs: [job], trace }, limitsIn(options)),
  );
  return result!;
}

/** @internal The commits are sequential, so after a failure only a prefix of the jobs is added. */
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
    // A restore between two commits can drop the earlier jobs, so the call must not succeed then.
    const pinned = { ...producer, host: producer.host.inOneStore({}) };
    for (const commit of commits) {
      try {
        results.push(...(await commitJobs(pinned, { jobs: commit, trace }, options)));
      } catch (error) {
        if (!(error instanceof BoatError)) throw error;
        const ids = commits.flat().map(({ id }) => id);
        throw new AddManyError(error, { ids, doneCount: results.length, sentCount: commit.length });
      }
    }
    return results;
  });
}

/** Checks all jobs, and divides them into commits. */
function planCommits(producer: Producer, jobs: readonly NewJob[]): CheckedJob[][] {
  checkArgument(Array.isArray(jobs), "`jobs` must be an array of `{ data, …options }`", "addMany");
  if (jobs.length > callLimits.jobs) throw tooManyError(`${callLimits.jobs} jobs`);
  const nameBytes = encodeKey(producer.keys.name).length;
  const commits: CheckedJob[][] = [];
  let callBytes = 0;
  let commitBytes = 0;
  for (const [at, given] of jobs.entries()) {
    const call = `addMany: jobs[${at}]`;
    checkFields(given, newJobFields, call, "a job");
    const job = newJob(producer, { data: given.data, call }, given);
    callBytes += job.bytes;
    if (callBytes > callLimits.bytes) throw tooManyError(`${callLimits.bytes >> 20} MiB of jobs`);
    // The step also has three keys with the name of the queue.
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
  argumentError(`one call can add at most ${limit}; use several`, "addMany", "request-too-large");

async function commitJobs(
  { host, keys }: Producer,
  { jobs, trace }: { readonly jobs: readonly CheckedJob[]; readonly trace: JobTrace | undefined },
  options: CallOptions,
): Promise<AddedJob[]> {
  const steps = jobs.map(({ step }) => withTrace(keys, step, trace));
  try {
    const { results } = await host.root.txn({ do: steps }, options);
    return jobs.map(({ id }, at) => ({ id, added: (results[at] as Scheduled).entries.length > 0 }));
  } catch (error) {
    await explainFullStore(host, keys, error);
    throw error;
  }
}
