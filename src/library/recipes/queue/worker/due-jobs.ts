/**
 * Tracks when a worker should next ask for jobs, based on the reply to its last `take` and on a
 * watch. The watch reports new jobs, pause changes, and the queue's `wake` key, which is written
 * when a slot is freed or the limits change.
 */
import { clockAgeMsMax } from "../../../../store/operations/timed-command.ts";
import { hasCode } from "../../../errors.ts";
import type { ChangeBatch } from "../../../watch.ts";
import { type Host, retryMs, sleep } from "../../host.ts";
import type { QueueKeys } from "../jobs.ts";
import type { JobReply } from "./job-source.ts";

/**
 * The watch is closed after this many changes during which the queue never ran empty. A busy worker
 * does not need it, because every reply already says that more jobs are waiting.
 */
const watchedChangesMax = 200;

/**
 * @internal The longest that a worker waits for a due time before it checks again. This is needed
 * because local timers do not follow adjustments to the cluster's clock.
 */
export const waitMsMax = 2 * clockAgeMsMax;

type DueJobsOptions = {
  readonly keys: QueueKeys;
  readonly signal: AbortSignal;
  readonly onDue: () => void;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class DueJobs {
  /** The local clock time at which the next job may be able to start. */
  dueAt = 0;
  readonly #host: Host;
  readonly #options: DueJobsOptions;
  /** The store revision of the last `take`. */
  #takenRevision = 0;
  /**
   * The latest revisions at which the watch saw a new job (`job`), and a change to the pause or
   * `wake` key (`control`).
   */
  readonly #seen = { job: 0, control: 0 };
  /**
   * True while a rate limit's window is full. New jobs cannot start then, so they do not wake the
   * worker.
   */
  #isRateReached = false;
  /**
   * True if `wake` was called since the last reply. The next reply may predate that call, so it
   * must not put the worker to sleep.
   */
  #isWoken = false;
  #isWatching = false;
  #watchedChanges = 0;

  constructor(host: Host, options: DueJobsOptions) {
    this.#host = host;
    this.#options = options;
  }

  onTaken({ revision, nextMs, blockedBy }: JobReply): void {
    const waitMs = nextMs === null ? Number.POSITIVE_INFINITY : Math.min(nextMs, waitMsMax);
    this.#takenRevision = revision;
    this.#isRateReached = blockedBy === "rate";
    this.dueAt = this.#isWoken || this.#hasNews ? 0 : this.#host.clock.now() + waitMs;
    this.#isWoken = false;
    if (nextMs === 0) return;
    this.#watchedChanges = 0;
    if (!this.#isWatching) void this.#watch(revision);
  }

  /**
   * Makes the worker ask for jobs even though no key has changed. This is needed when wall-clock
   * time jumps, or when the worker can accept a suspect job again.
   */
  wake(): void {
    this.#isWoken = true;
    this.#wake();
  }

  /** True if the watch has seen a change since the last `take` that might let a job start. */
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
        if (!this.#isRateReached) this.#watchedChanges += batch.changes.length;
        if (this.#watchedChanges > watchedChangesMax) break;
        this.#onChanges(batch);
      }
    } catch (error) {
      if (!hasCode(error, "compacted")) {
        onError(error);
        await sleep(this.#host, retryMs, { signal });
      }
    }
    // A new watch is started by the next `take` that leaves no due jobs behind.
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
