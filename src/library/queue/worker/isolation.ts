/**
 * Keeps the precautions for suspect jobs from stopping a worker. A worker holds one suspect at a
 * time, and claims nothing while a suspect has the worker to itself. A handler that waits for
 * another job of its queue would therefore wait forever, unless the worker lifts these rules.
 */
import { callAfter, type Host } from "../../host/host.ts";
import type { QueueKeys } from "../jobs.ts";
import { countJobs } from "../queue-summary.ts";
import { observeResultWaits, pendingResultWaits, type ResultWait } from "../result-waits.ts";
import type { JobHandler } from "./run-job.ts";
import { type JobFacts, stateOf, type WorkerState } from "./worker-state.ts";
import type { WorkerEvent } from "./worker-steps.ts";

/** How often the worker checks what an isolated job is holding up. */
const checkIntervalMs = 30_000;

type Options<Job extends JobFacts> = {
  readonly keys: QueueKeys;
  readonly state: WorkerState<Job>;
  /** The number of crashes from which a job is a suspect. */
  readonly suspectCrashes: number;
  readonly dispatch: (event: WorkerEvent<Job>) => void;
  readonly onHoldingUp: (job: Job, delay: { readonly jobs: number; readonly ms: number }) => void;
};

/** @internal */
export class Isolation<Job extends JobFacts> {
  readonly #host: Host;
  readonly #options: Options<Job>;
  /** The waits that suspects' handlers have begun. Some of them may have ended. */
  #handlerWaits: ResultWait[] = [];
  #cancelCheck = (): void => undefined;

  constructor(host: Host, options: Options<Job>) {
    this.#host = host;
    this.#options = options;
  }

  /**
   * Returns true if a handler is known to be waiting for a job of the queue. A job that is claimed
   * now cannot run alone, because it may be the job that the handler needs.
   */
  hasWaitingHandler(): boolean {
    this.#handlerWaits = this.#handlerWaits.filter((wait) => pendingResultWaits().has(wait));
    return this.#handlerWaits.length > 0;
  }

  /** Wraps the handler of a suspect job, to notice when it waits for a job of its own queue. */
  observe(job: Job, handler: JobHandler): JobHandler {
    const { keys, suspectCrashes, dispatch } = this.#options;
    const onWait = (wait: ResultWait): void => {
      if (wait.queue !== keys.name) return;
      this.#handlerWaits.push(wait);
      dispatch({ kind: "awaits-job", job, isSuspectAwaited: wait.crashes >= suspectCrashes });
    };
    return (data, context) => observeResultWaits(() => handler(data, context), onWait);
  }

  /** Starts the periodic checks for a job that has begun to hold up the worker. */
  watch(job: Job): void {
    const host = this.#host;
    const { keys, state, dispatch, onHoldingUp } = this.#options;
    const startedAt = host.clock.now();
    const isIsolated = (): boolean => state.isolated === job && state.phase === "working";
    let hasWarned = false;
    const check = async (): Promise<void> => {
      if (isIsolated() && this.#mayBeDeadlocked(job))
        dispatch({ kind: "awaits-job", job, isSuspectAwaited: false });
      if (!isIsolated()) return;
      this.#cancelCheck = callAfter(host, checkIntervalMs, check);
      if (hasWarned) return;
      const ms = host.clock.now() - startedAt;
      // If the read fails, the next check repeats it.
      const jobs = (await countJobs(host.root, keys, {}).catch(() => null))?.waiting ?? 0;
      if (jobs === 0 || hasWarned || !isIsolated()) return;
      hasWarned = true;
      onHoldingUp(job, { jobs, ms });
    };
    this.stop();
    // With one slot, every job runs alone.
    if (state.concurrency > 1) this.#cancelCheck = callAfter(host, checkIntervalMs, check);
  }

  stop(): void {
    this.#cancelCheck();
  }

  /**
   * Returns true if the job is still waiting for other handlers, and one of them may be waiting for
   * a result. The async context of ordinary jobs is not tracked, so any wait counts that began
   * after one of those handlers did.
   */
  #mayBeDeadlocked(job: Job): boolean {
    const { keys, state } = this.#options;
    if (stateOf(state, job).kind !== "isolating") return false;
    let firstStart = Number.POSITIVE_INFINITY;
    for (const other of state.jobs.values())
      if (other.kind === "running") firstStart = Math.min(firstStart, other.startedAt);
    for (const { queue, since } of pendingResultWaits())
      if (queue === keys.name && since >= firstStart) return true;
    return false;
  }
}
