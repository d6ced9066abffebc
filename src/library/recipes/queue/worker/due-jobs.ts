/** Tells a worker when its queue has a job that is due: from the result of its last request, and then from a watch. */
import { clockAgeMsMax } from "../../../../store/operations/timed-command.ts";
import { BoatError } from "../../../errors.ts";
import { type Host, retryMs, sleep } from "../../host.ts";
import type { QueueKeys } from "../jobs.ts";

/** After so many changes without an empty queue, the worker needs no watch: each request tells it that more jobs wait. */
const watchedChangesMax = 200;

/** @internal A timer does not follow the clock of the cluster when that is set. So a worker that waits for a time looks again after this one. */
export const waitMsMax = 2 * clockAgeMsMax;

type DueJobsOptions = {
  readonly keys: QueueKeys;
  readonly signal: AbortSignal;
  readonly onDue: () => void;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class DueJobs {
  /** When the next job is due, by the local clock. */
  dueAt = 0;
  readonly #host: Host;
  readonly #options: DueJobsOptions;
  /** The revision of the last request, and that of the last job that the watch has reported. */
  #takenRevision = 0;
  #addedRevision = 0;
  /** The next reply can be from before a jump of the time of day. */
  #hasJumped = false;
  #isWatching = false;
  #watchedChanges = 0;

  constructor(host: Host, options: DueJobsOptions) {
    this.#host = host;
    this.#options = options;
  }

  /** At this revision, the next job was due after `nextMs`; null: there was none. */
  onTaken(revision: number, nextMs: number | null): void {
    const waitMs = nextMs === null ? Number.POSITIVE_INFINITY : Math.min(nextMs, waitMsMax);
    this.#takenRevision = revision;
    const isOutdated = this.#hasJumped || this.#addedRevision > revision;
    this.#hasJumped = false;
    this.dueAt = isOutdated ? 0 : this.#host.clock.now() + waitMs;
    if (nextMs === 0) return;
    this.#watchedChanges = 0;
    if (!this.#isWatching) void this.#watch(revision);
  }

  async #watch(after: number): Promise<void> {
    const { keys, signal, onError } = this.#options;
    this.#isWatching = true;
    try {
      for await (const { revision, changes } of this.#host.root
        .watch({ prefix: keys.anyWaiting, after, signal, atLeader: true })
        .batches()) {
        this.#watchedChanges += changes.length;
        if (this.#watchedChanges > watchedChangesMax) break;
        if (
          revision > this.#takenRevision &&
          changes.some(({ type, key }) => type === "put" || key === keys.paused)
        )
          this.#wake(revision);
      }
    } catch (error) {
      if (!(error instanceof BoatError && error.code === "compacted")) {
        onError(error);
        await sleep(this.#host, retryMs, { signal });
      }
    }
    // The next request that leaves no job begins another watch.
    this.#isWatching = false;
    this.#wake(0);
  }

  /** The time of day has jumped. */
  wake(): void {
    this.#hasJumped = true;
    this.#wake(this.#addedRevision);
  }

  #wake(revision: number): void {
    this.#addedRevision = revision;
    this.dueAt = 0;
    this.#options.onDue();
  }
}
