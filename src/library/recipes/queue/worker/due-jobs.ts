/**
 * Tells a worker when a job of its queue may start: from the reply to its last request, and then
 * from a watch. The watch sees new jobs, the pause, and the key `wake`, which is written when a
 * place is freed or the limits change.
 */
import { clockAgeMsMax } from "../../../../store/operations/timed-command.ts";
import { hasCode } from "../../../errors.ts";
import type { ChangeBatch } from "../../../watch.ts";
import { type Host, retryMs, sleep } from "../../host.ts";
import type { QueueKeys } from "../jobs.ts";
import type { JobReply } from "./job-source.ts";

/**
 * After so many changes without an empty queue, the worker needs no watch: each request tells it
 * that more jobs wait.
 */
const watchedChangesMax = 200;

/**
 * @internal A timer does not follow the clock of the cluster when that is set. So a worker that
 * waits for a time looks again after this one.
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
  /** When the next job may start, by the local clock. */
  dueAt = 0;
  readonly #host: Host;
  readonly #options: DueJobsOptions;
  /** The revision of the last request. */
  #takenRevision = 0;
  /** The last revisions in which the watch has seen a new job, and a pause or the key `wake`. */
  readonly #seen = { job: 0, control: 0 };
  /** While the window of a rate is full, a new job cannot start either. */
  #isRateReached = false;
  /** The next reply can be from before the last call of `wake`. */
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

  /** A job may start although no key has changed: the time of day has jumped, or the worker can take a suspect again. */
  wake(): void {
    this.#isWoken = true;
    this.#wake();
  }

  /** Whether a change after the last request may let a job start. */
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
    // The next request that leaves no job begins another watch.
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
