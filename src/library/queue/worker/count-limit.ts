/**
 * Enforces a worker's `keepFailedCount` or `keepCompletedCount` in rounds, each of which counts the
 * jobs and discards the oldest ones. The worker polls, because jobs also come from other workers,
 * `failedWith` and imports. In a fast queue, its own jobs start the next round early.
 */
import type { CallOptions } from "../../calls.ts";
import { Alarm } from "../../host/alarm.ts";
import { type Host, sleep } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { atOneRevision } from "../../reads.ts";
import type { QueueKeys } from "../jobs.ts";
import { untilAnswered } from "./completions.ts";

const intervalMs = 2000;
/** A round starts early once the worker has kept this many jobs. */
const roundJobsMin = 50;
/** The worker claims no jobs while this many of the jobs that it has kept are waiting for a round. */
const uncheckedJobsMax = 100;

/** @internal */
export type LimitedQueue = {
  readonly root: KeyCalls;
  readonly keys: QueueKeys;
  readonly limits: CallOptions;
  readonly jobsMax: number;
};

/** @internal After "unfinished", the next round starts at once. */
export type RoundOutcome = "done" | "unfinished";

/** @internal */
export type DiscardExcess = (queue: LimitedQueue) => Promise<RoundOutcome>;

type CountLimitOptions = {
  readonly jobsMax: number;
  readonly discardExcess: DiscardExcess;
  readonly signal: AbortSignal;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class CountLimit {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: CountLimitOptions;
  readonly #alarm: Alarm;
  /** The running round, if there is one. */
  #round: Promise<RoundOutcome> | null = null;
  /** The number of jobs that this worker has kept since the start of the last round that ended. */
  #uncheckedJobs = 0;

  constructor(host: Host, keys: QueueKeys, options: CountLimitOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
  }

  onJobKept(): void {
    if (++this.#uncheckedJobs >= roundJobsMin) this.#alarm.ring();
  }

  /**
   * If the worker completes jobs faster than the rounds discard them, returns a promise for the end
   * of the running round. Rounds that fail do not hold up the worker between their retries.
   */
  whenCaughtUp(): Promise<unknown> | null {
    if (this.#round === null || this.#uncheckedJobs < uncheckedJobsMax) return null;
    return this.#round.catch(() => undefined);
  }

  /** Runs until the signal is aborted. */
  async run(): Promise<void> {
    const host = this.#host;
    const { jobsMax, discardExcess, signal, onError } = this.#options;
    if (jobsMax === Number.POSITIVE_INFINITY) return;
    const retries = new Retries(host.clock);
    const limits = { signal };
    while (!signal.aborted) {
      const checkedJobs = this.#uncheckedJobs;
      try {
        const root = host.root.within({ ...untilAnswered, pin: {} });
        const queue = { root, keys: this.#keys, limits, jobsMax };
        this.#round = atOneRevision({}, () => discardExcess(queue));
        const outcome = await this.#round;
        retries.onSuccess();
        this.#round = null;
        this.#uncheckedJobs -= checkedJobs;
        if (outcome === "done" && this.#uncheckedJobs < roundJobsMin && !signal.aborted)
          await this.#alarm.wait(host.clock.now() + intervalMs);
      } catch (error) {
        this.#round = null;
        if (signal.aborted) return;
        onError(error);
        await sleep(host, intervalMs + retries.onFailure(), { signal });
      }
    }
  }
}
