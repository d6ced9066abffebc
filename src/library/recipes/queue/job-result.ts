/** `result`: waits for the end of a job, by watches on the keys that can tell it. */
import { realTimeMin } from "../../../store/operations/time.ts";
import { formatDue } from "../../../store/operations/timed-command.ts";
import { checkOptions } from "../../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../../calls.ts";
import { BoatError, closedError, TimeoutError } from "../../errors.ts";
import { callAfter, callOnAbort, type Host } from "../host.ts";
import { completedJob, failedJob, findJob } from "./job-lookup.ts";
import { describeJob, type StoredJob } from "./job-types.ts";
import { checkJobId, type QueueKeys } from "./jobs.ts";

const call = "result";
/** The stamps below `realTimeMin` begin with it. */
const earlierScale = /^0*/.exec(formatDue(realTimeMin - 1))![0];

/** @internal Without `timeoutMs`, it waits as long as the job takes. */
export async function awaitResult(
  anyStore: Host,
  keys: QueueKeys,
  id: string,
  options: CallOptions,
): Promise<unknown> {
  checkJobId(keys, id, call);
  checkOptions(options, callOptions, call);
  const host = anyStore.inOneStore({});
  const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
  const name = `job ${JSON.stringify(id)} of the queue ${JSON.stringify(keys.name)}`;
  const ended = new AbortController();
  const cancels = [
    callOnAbort([signal, host.closed], () => ended.abort()),
    callAfter(host, timeoutMs, () => ended.abort()),
  ];
  try {
    while (!ended.signal.aborted) {
      const { job, revision } = await findJob(host.root, keys, id, options);
      if (job === null) {
        const text = `${call}: there is no ${name}; it was never added, was cancelled, or is completed and no longer kept, which \`keepIdMs\` of \`add\` prevents`;
        throw new BoatError(text, { code: "job-unknown", applied: "no" });
      }
      const hasEnded = job.place === "completed" || job.place === "failed";
      const last = hasEnded
        ? job
        : await host.wait(watchEnd(host, keys, { id, name, revision, signal: ended.signal }));
      if (last !== null) return outcomeOf(keys, last, name);
    }
  } finally {
    ended.abort();
    for (const cancel of cancels) cancel();
  }
  if (host.closed.aborted) throw closedError(host.closed);
  if (signal?.aborted === true) throw abortError(signal);
  const text = `${call}: ${name} has not ended within ${timeoutMs} ms. It stays in the queue`;
  throw new TimeoutError(text, { code: "job-pending", applied: "no" });
}

type Watched = {
  readonly id: string;
  readonly name: string;
  readonly revision: number;
  readonly signal: AbortSignal;
};

/** Returns null if the signal is aborted, or the job must be looked up again. */
async function watchEnd(
  host: Host,
  keys: QueueKeys,
  { id, name, revision, signal }: Watched,
): Promise<StoredJob | null> {
  const ended = new AbortController();
  const forget = callOnAbort([signal], () => ended.abort());
  const watch = (watched: { readonly key: string } | { readonly prefix: string }) =>
    host.root.watch({ ...watched, after: revision, signal: ended.signal, atLeader: true });
  const completion = async (): Promise<StoredJob | null> => {
    for await (const change of watch({ key: keys.id + id })) {
      if (change.type === "delete") {
        const text = `${call}: ${name} is gone: it was cancelled, or completed without being kept`;
        throw new BoatError(text, { code: "job-cancelled", applied: "no" });
      }
      const job = completedJob(change);
      if (job !== null) return job;
    }
    return null;
  };
  const failure = async (): Promise<StoredJob | null> => {
    for await (const change of watch({ key: keys.failed + id }))
      if (change.type === "put") return failedJob(keys, change);
    return null;
  };
  // A worker of feature level 2 leaves `id/ID` as it is, and only says when that is to be deleted.
  const earlierCompletion = async (): Promise<null> => {
    for await (const change of watch({ prefix: keys.done + earlierScale }))
      if (change.type === "put" && change.text() === id) break;
    return null;
  };
  try {
    return await Promise.race([failure(), completion(), earlierCompletion()]);
  } catch (error) {
    if (signal.aborted || (error instanceof BoatError && error.code === "compacted")) return null;
    throw error;
  } finally {
    forget();
    ended.abort();
  }
}

function outcomeOf(keys: QueueKeys, job: StoredJob, name: string): unknown {
  const { result, lostResult } = job.record;
  if (job.place === "completed") {
    if (lostResult === undefined) return result;
    const text = `${call}: ${name} is completed, but its result is not kept: ${lostResult}`;
    throw new BoatError(text, { code: "result-not-kept", applied: "no" });
  }
  const last = describeJob(keys, job, null).errors.at(-1);
  const { message = "the error is not kept", ...fields } = last ?? {};
  const cause = Object.assign(new Error(message), fields);
  throw new BoatError(`${name} has failed: ${message}`, {
    code: "job-failed",
    applied: "no",
    cause,
  });
}
