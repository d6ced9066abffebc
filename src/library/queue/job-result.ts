/**
 * Implements `Queue.result`, which waits for a job to finish by watching the keys below. In nearly
 * all cases, one of the watches delivers the outcome immediately, even if the job is deleted right
 * afterwards.
 *
 *     id/ID        receives the completed job, or is deleted along with the job
 *     result/ID    receives a completed job that does not keep its `id/ID` key, and is watched only
 *                  for such a job
 *     failed/ID    receives the failed job
 *
 * However, a job can finish without changing any of these keys if its worker runs an earlier
 * release or the store is full. To cover both cases, `result` also looks the job up again shortly
 * after the job's own key is deleted.
 */
import { storeLimits } from "../../operations/command.ts";
import { checkOptions } from "../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../calls.ts";
import type { Change } from "../entry.ts";
import { BoatError, closedError, hasCode, TimeoutError } from "../errors.ts";
import { callAfter, callOnAbort, type Host, sleep } from "../host/host.ts";
import { Retries } from "../host/retries.ts";
import { markAbsolute } from "../namespace.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { warnOnce } from "../warnings.ts";
import { describeJob, type StoredJob } from "./job-types.ts";
import { checkJobId, keepsIdKey, type QueueKeys } from "./jobs.ts";
import { findJob } from "./questions.ts";
import { beginResultWait } from "./result-waits.ts";
import { completedJob, failedJob } from "./stored-jobs.ts";

const call = "result";
/**
 * The delay between the deletion of a job's key and the next lookup of that job. The delay doubles
 * after each lookup. Every lease renewal deletes the job's key and creates a new key, so with a
 * fixed delay a long-running job would be looked up very often.
 */
const lookupPause = { firstMs: 500, maxMs: 16_000 };
/** A job's own key is watched only after this time, so that a short wait saves that watch. */
const followAfterMs = 250;

/**
 * @internal Returns the transaction step that stores a job's result under `result/ID` for a short
 * time. It is used for jobs whose `id/ID` key is deleted on completion. `value` is the completed
 * job's record.
 */
export const resultStep = (keys: QueueKeys, id: string, value: Uint8Array): AnyTxnStep =>
  markAbsolute({ put: keys.result + id, value, ttlMs: storeLimits.leaseMsMin });

/** Without a reason, `abort` would create an error with a stack trace for every call. */
const abort = (controller: AbortController): void => controller.abort(null);

const hasEnded = ({ place }: StoredJob): boolean => place === "completed" || place === "failed";

/**
 * @internal Waits for a job to finish and returns its result. Without `timeoutMs`, it waits
 * indefinitely.
 */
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
  const name = `job ${JSON.stringify(id)} in queue ${JSON.stringify(keys.name)}`;
  const ended = new AbortController();
  const cancels = [
    callOnAbort([signal, host.closed], () => abort(ended)),
    callAfter(host, timeoutMs, () => abort(ended)),
  ];
  const since = host.clock.now();
  try {
    const { job, revision } = await findJob(host.root, keys, id, options);
    if (job === null) {
      const text = `${call}: there is no ${name}; it was never added, was cancelled, or has completed and is no longer retained (to retain it, pass a longer \`keepIdMs\` to \`add\`, and no \`keepCompletedCount\` to \`work\`)`;
      throw new BoatError(text, { code: "job-unknown", applied: "no" });
    }
    if (!hasEnded(job))
      cancels.push(beginResultWait({ queue: keys.name, since, crashes: job.record.expiries }));
    const wait = new JobWait(host, keys, { id, signal: ended.signal });
    const last = hasEnded(job) ? job : await host.wait(wait.untilEnd({ job, revision }));
    if (last === "gone") {
      const text = `${call}: ${name} is gone: it was cancelled or deleted, or it completed and was not retained`;
      throw new BoatError(text, { code: "job-cancelled", applied: "no" });
    }
    if (last !== null) return outcomeOf(keys, last, name);
  } finally {
    abort(ended);
    for (const cancel of cancels) cancel();
  }
  if (host.closed.aborted) throw closedError(host.closed);
  if (signal?.aborted === true) throw abortError(signal);
  const text = `${call}: ${name} did not finish within ${timeoutMs} ms. It remains in the queue`;
  throw new TimeoutError(text, { code: "job-pending", applied: "no" });
}

type Found = { readonly job: StoredJob; readonly revision: number };

/**
 * The outcome of a wait: the finished job, "gone" if the job disappeared, or null if the wait was
 * aborted.
 */
type End = StoredJob | "gone" | null;

/** Waits for one job to finish, and keeps waiting while the cluster is unreachable. */
class JobWait {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #id: string;
  readonly #signal: AbortSignal;

  constructor(
    host: Host,
    keys: QueueKeys,
    { id, signal }: { readonly id: string; readonly signal: AbortSignal },
  ) {
    this.#host = host;
    this.#keys = keys;
    this.#id = id;
    this.#signal = signal;
  }

  async untilEnd(first: Found): Promise<End> {
    const retries = new Retries(this.#host.clock);
    try {
      for (let found = first; ;) {
        const end = await this.#watchFrom(found);
        if (end !== "compacted") return end;
        const delayMs = retries.onFailure();
        if (retries.isPersistent) {
          const text = `${call}: the watches on queue ${JSON.stringify(this.#keys.name)} keep falling behind the store's history, so results arrive late`;
          warnOnce("result-failing", text);
          await sleep(this.#host, delayMs, { signal: this.#signal });
        }
        const { job, revision } = await this.#lookUp(this.#signal);
        if (job === null || hasEnded(job)) return job ?? "gone";
        found = { job, revision };
      }
    } catch (error) {
      if (this.#signal.aborted) return null;
      throw error;
    }
  }

  async #watchFrom(found: Found): Promise<End | "compacted"> {
    const keys = this.#keys;
    const id = this.#id;
    const ended = new AbortController();
    const { signal } = ended;
    const forget = callOnAbort([this.#signal], () => abort(ended));
    const watch = async (key: string, endOf: (change: Change) => End | Promise<End>) => {
      for await (const change of this.#changes(key, found.revision, signal)) {
        const end = await endOf(change);
        if (end !== null) return end;
      }
      return null;
    };
    const resultOf = (change: Change): End => (change.type === "put" ? completedJob(change) : null);
    try {
      return await Promise.race([
        watch(keys.id + id, (change) => resultOf(change) ?? this.#endAt(change, signal)),
        watch(keys.failed + id, (change) =>
          change.type === "put" ? failedJob(keys, change) : null,
        ),
        ...(keepsIdKey(found.job.record) ? [] : [watch(keys.result + id, resultOf)]),
        this.#follow(found, signal),
      ]);
    } catch (error) {
      if (hasCode(error, "compacted")) return "compacted";
      throw error;
    } finally {
      forget();
      abort(ended);
    }
  }

  #changes(key: string, after: number, signal: AbortSignal): AsyncIterable<Change> {
    return this.#host.root.watch({ key, after, signal, atLeader: true });
  }

  /**
   * Determines whether and how the job ended, given that its `id/ID` key was deleted or got a new
   * pointer. The pointer can belong to a new job that the handler has added with the same ID. The
   * other watches may lag behind, so this method reads the keys directly.
   */
  async #endAt({ type, revision }: Change, signal: AbortSignal): Promise<End> {
    const keys = this.#keys;
    const read = (key: string, at: number) =>
      retryOnTimeout(() => this.#host.root.get(key, { at, signal })).catch((error: unknown) => {
        if (hasCode(error, "revision-unavailable")) return null;
        throw error;
      });
    const [result, failed] = await Promise.all([
      read(keys.result + this.#id, revision),
      type === "delete" ? read(keys.failed + this.#id, revision - 1) : null,
    ]);
    if (result?.revision === revision) return completedJob(result) ?? "gone";
    if (type === "put") return null;
    return failed === null ? "gone" : failedJob(keys, failed);
  }

  /**
   * Follows the job from key to key until it finishes. It sends no requests while the job's key
   * stays the same.
   */
  async #follow(first: Found, signal: AbortSignal): Promise<End> {
    await sleep(this.#host, followAfterMs, { signal });
    if (signal.aborted) return null;
    let found = first;
    for (let ms = lookupPause.firstMs; ; ms = Math.min(2 * ms, lookupPause.maxMs)) {
      await this.#untilMoved(found, signal);
      await sleep(this.#host, ms, { signal });
      if (signal.aborted) return null;
      const { job, revision } = await this.#lookUp(signal);
      if (job === null) break;
      if (hasEnded(job)) return job;
      found = { job, revision };
    }
    // If the job had an `id/ID` key, the watch on that key will report how the job ended, so just
    // wait.
    if (found.job.record.keepIdMs === undefined) return "gone";
    await sleep(this.#host, Number.POSITIVE_INFINITY, { signal });
    return null;
  }

  /** Resolves once the job's key may have been deleted. */
  async #untilMoved({ job, revision }: Found, signal: AbortSignal): Promise<void> {
    try {
      for await (const change of this.#changes(job.entry.key, revision, signal))
        if (change.type === "delete") return;
    } catch (error) {
      // A busy store can compact the revision before the first watch starts.
      if (!hasCode(error, "compacted")) throw error;
    }
  }

  #lookUp(signal: AbortSignal): ReturnType<typeof findJob> {
    return retryOnTimeout(() => findJob(this.#host.root, this.#keys, this.#id, { signal }));
  }
}

/** Retries a read after every timeout, until the read's signal is aborted. */
async function retryOnTimeout<Result>(read: () => Promise<Result>): Promise<Result> {
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!(error instanceof TimeoutError) || hasCode(error, "refused")) throw error;
    }
  }
}

function outcomeOf(keys: QueueKeys, job: StoredJob, name: string): unknown {
  const { result, lostResult } = job.record;
  if (job.place === "completed") {
    if (lostResult === undefined) return result;
    const text = `${call}: ${name} completed, but its result was not retained: ${lostResult}`;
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
