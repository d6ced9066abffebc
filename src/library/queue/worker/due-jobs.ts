/**
 * Tracks when a worker should next ask for jobs, based on the reply to its last `take` step and on
 * a watch. The watch reports new jobs, pausing and resuming, and writes to the queue's `wake` key.
 * A write to that key means that a slot was freed or the queue's limits changed.
 */
import { clockAgeMsMax } from "../../../operations/queues/timed-steps.ts";
import { hasCode } from "../../errors.ts";
import { type Host, sleep } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { ChangeBatch } from "../../watch.ts";
import type { QueueKeys } from "../jobs.ts";
import type { JobReply } from "./job-source.ts";

/**
 * The number of changes after which a busy worker closes its watch. The count restarts whenever the
 * queue runs empty. A busy worker does not need the watch, because every reply from the store
 * already reports that more jobs are waiting.
 */
const watchedChangesMax = 200;

/**
 * @internal The maximum time that a worker sleeps while waiting for a job to become due. Local
 * timers do not follow adjustments to the cluster's clock, so the worker must check the queue again
 * periodically.
 */
export const waitMsMax = 2 * clockAgeMsMax;

/**
 * A reply that took this long may have waited in the socket while the process was frozen, so its
 * `nextMs` counts from when the request was sent. Doing that for every reply would make workers ask
 * slightly too early, and then again.
 */
const slowReplyMs = 1000;

type DueJobsOptions = {
  readonly keys: QueueKeys;
  readonly signal: AbortSignal;
  readonly onDue: () => void;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class DueJobs {
  /** The time, on the local clock, at which another job might be ready to start. */
  dueAt = 0;
  /** True if the last request has left jobs that can start, or this client has added one since. */
  expectsJobs = false;
  readonly #host: Host;
  readonly #options: DueJobsOptions;
  readonly #retries: Retries;
  /** The store revision of the last request for jobs (the `take` step). */
  #takenRevision = 0;
  /**
   * `job` is the revision of the latest new job that the watch has seen. `control` is the revision
   * of the latest change that it has seen to the `paused` or `wake` key.
   */
  readonly #seen = { job: 0, control: 0 };
  /** What kept jobs from starting at the last request for jobs. */
  #blockedBy: JobReply["blockedBy"];
  /**
   * True if `wake` was called since the last reply to a request for jobs. A request that was
   * already in flight may return outdated information, so the worker must send another request
   * instead of going to sleep.
   */
  #isWoken = false;
  #isWatching = false;
  #watchedChanges = 0;

  constructor(host: Host, options: DueJobsOptions) {
    this.#host = host;
    this.#options = options;
    this.#retries = new Retries(host.clock);
  }

  /** `requestMs` is the time from sending the request to reading its reply. */
  onTaken({ revision, entries, nextMs, blockedBy }: JobReply, requestMs = 0): void {
    const repliedAt = this.#host.clock.now() - (requestMs >= slowReplyMs ? requestMs : 0);
    const waitMs = nextMs === null ? Number.POSITIVE_INFINITY : Math.min(nextMs, waitMsMax);
    this.#takenRevision = revision;
    this.#blockedBy = blockedBy;
    // The leader can also send a `nextMs` of 0 without any jobs, just to ask for another request.
    this.expectsJobs = nextMs === 0 && (entries.length > 0 || blockedBy === "running");
    this.dueAt = this.#isWoken || this.#hasNews ? 0 : repliedAt + waitMs;
    this.#isWoken = false;
    if (nextMs === 0) return;
    this.#watchedChanges = 0;
    if (!this.#isWatching) void this.#watch(revision);
  }

  /**
   * Makes the worker request jobs even though no key has changed. This is needed in three cases:
   *
   * - The wall-clock time has jumped.
   * - The connection is back after a failed request.
   * - The worker can accept another suspect job, meaning a job that may have crashed earlier
   *   workers.
   */
  wake(): void {
    this.#isWoken = true;
    this.#wake();
  }

  /**
   * Called when this client has sent a new job (host/job-offers.ts). Returns false if the worker is
   * about to request jobs anyway, or if the job would probably have to wait.
   */
  onOffer(): boolean {
    if (this.#blockedBy !== undefined || !this.#isWatching) return false;
    if (this.dueAt <= this.#host.clock.now()) return false;
    this.expectsJobs = true;
    this.#wake();
    return true;
  }

  /** No job can start while a rate limit has been reached, so new jobs do not wake the worker. */
  get #isRateReached(): boolean {
    return this.#blockedBy === "rate";
  }

  /**
   * True if, since the last request for jobs, the watch has reported a change that might let a job
   * start.
   */
  get #hasNews(): boolean {
    const { job, control } = this.#seen;
    return Math.max(control, this.#isRateReached ? 0 : job) > this.#takenRevision;
  }

  async #watch(after: number): Promise<void> {
    const { keys, signal, onError } = this.#options;
    this.#isWatching = true;
    try {
      const options = { prefix: keys.anyWaiting, after, signal, atLeader: true };
      for await (const batch of this.#host.root.watch(options).batches()) {
        this.#retries.onSuccess();
        if (!this.#isRateReached) this.#watchedChanges += batch.changes.length;
        if (this.#watchedChanges > watchedChangesMax) break;
        this.#onChanges(batch);
      }
    } catch (error) {
      const delayMs = this.#retries.onFailure();
      if (!hasCode(error, "compacted") || this.#retries.isPersistent) {
        onError(error);
        const until = this.#host.whenReconnected(error, delayMs);
        await sleep(this.#host, delayMs, { signal, until });
      }
    }
    // The watch has ended. The worker starts a new one the next time a reply shows that the queue
    // has no more due jobs.
    this.#isWatching = false;
    this.#seen.job = 0;
    this.#seen.control = 0;
    this.#wake();
  }

  #onChanges({ revision, changes }: ChangeBatch): void {
    const { paused, wake } = this.#options.keys;
    for (const { type, key } of changes) {
      if (key === paused || key === wake) this.#seen.control = revision;
      else if (type === "put") this.#seen.job = revision;
    }
    if (this.#hasNews) this.#wake();
  }

  #wake(): void {
    this.dueAt = 0;
    this.#options.onDue();
  }
}
