/** One attempt of a job: its handler as a transaction that also completes the job; after an error, a retry or the list of failed jobs. */
import { describeValue } from "../../arguments.ts";
import type { Host } from "../host.ts";
import { type Commit, runUntilCommitted } from "../transact.ts";
import type { Tx } from "../tx.ts";
import { type Change, type Completions, sendChange } from "./completions.ts";
import type { TakenJob } from "./taken-job.ts";

/** A job as its handler gets it. */
export type Job<Data = unknown> = {
  readonly id: string;
  readonly data: Data;
  /** 1, and one more for each earlier attempt that has thrown. */
  readonly attempt: number;
};

/** Runs a job. `signal` is aborted when another worker may get the job. If the handler throws, nothing of `tx` is written. */
export type JobHandler<Data = unknown> = (
  job: Job<Data>,
  context: { readonly signal: AbortSignal; readonly tx: Tx },
) => unknown;

/** @internal What the jobs of a worker share. */
export type Runner = {
  readonly host: Host;
  readonly handler: JobHandler;
  readonly attempts: number;
  readonly backoffMs: number;
  readonly completions: Completions;
  readonly onError: (error: unknown, job?: Job) => void;
};

const backoffMsMax = 3_600_000;

/** @internal `onHandled` is called if the handler is known not to run again before the job is completed. */
export async function runJob(
  runner: Runner,
  taken: TakenJob,
  onHandled: () => void,
): Promise<void> {
  const { host, handler, attempts, backoffMs, completions } = runner;
  const { record, signal } = taken;
  if (record.error !== undefined) return await taken.fail(record, record.error);
  if (signal.aborted) return await taken.giveBack();
  const job = { id: record.id, data: record.data, attempt: record.failures + 1 };
  // Each run gets its own data, because the handler can change it.
  const work = (tx: Tx): unknown => handler({ ...job, data: taken.copyOfData() }, { signal, tx });
  const commit: Commit = (conditions, steps) =>
    taken.complete(conditions, steps, (change: Change) => {
      if (conditions.length > 0) return sendChange(host.boat, change);
      // Without conditions there is no conflict.
      const result = completions.send(change);
      onHandled();
      return result;
    });
  try {
    await runUntilCommitted(
      host,
      { work, commit, readsAfter: completions.ended, reservedSteps: 3 },
      {},
    );
  } catch (error) {
    runner.onError(error, job);
    if (signal.aborted) return await taken.giveBack();
    const next = { ...record, failures: job.attempt };
    if (job.attempt >= attempts) return await taken.fail(next, describeThrown(error));
    const delayMs = backoffMs * 2 ** Math.min(record.failures, 32);
    await taken.retryAfter(Math.min(delayMs, Math.max(backoffMs, backoffMsMax)), next);
  }
}

/** A handler can throw any value, also one that has no text. */
function describeThrown(thrown: unknown): string {
  try {
    const { message } = Object(thrown);
    return typeof message === "string" ? message : String(thrown);
  } catch {
    return describeValue(thrown);
  }
}
