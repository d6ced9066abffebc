/**
 * A safety net for a worker's watches. An idle worker normally sleeps until a watch reports a
 * change. If that watch silently stopped working, the worker would sleep forever. The worker
 * therefore also reads the queue once a minute while it is idle.
 */
import { parseQueueKey, type QueueKeyKind } from "../../../operations/queues/queue-keys.ts";
import type { Host } from "../../host/host.ts";
import type { QueueKeys } from "../jobs.ts";
import type { JobReply } from "./job-source.ts";

const intervalMs = 60_000;
/** Enough for the few keys that even an empty queue has in the range that is read. */
const listedKeysMax = 16;

type IdleCheckOptions = {
  readonly keys: QueueKeys;
  readonly signal: AbortSignal;
  /** Called if jobs may be ready to start. */
  readonly onWaiting: () => void;
  /** Called if jobs may be running. Their leases must be checked, in case their worker has died. */
  readonly onRunning: () => void;
  /** Called if the queue has schedules. */
  readonly onSchedules: () => void;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class IdleCheck {
  /** The time of the next check, on the local clock. */
  dueAt = 0;
  readonly #host: Host;
  readonly #options: IdleCheckOptions;
  #isPaused = false;
  #hasFailed = false;

  constructor(host: Host, options: IdleCheckOptions) {
    this.#host = host;
    this.#options = options;
  }

  onTaken({ blockedBy }: JobReply): void {
    this.dueAt = this.#host.clock.now() + intervalMs;
    this.#isPaused = blockedBy === "pause";
    this.#hasFailed = false;
  }

  /** Runs the check if it is due. The returned promise never rejects. */
  async runIfDue(): Promise<void> {
    const now = this.#host.clock.now();
    const { signal, onError } = this.#options;
    if (now < this.dueAt || signal.aborted) return;
    this.dueAt = now + intervalMs;
    try {
      await this.#read();
      this.#hasFailed = false;
    } catch (error) {
      // A single failure is not worth reporting, because it may just be a change of leader.
      if (this.#hasFailed && !signal.aborted) onError(error);
      this.#hasFailed = true;
    }
  }

  async #read(): Promise<void> {
    const { keys, signal, onWaiting, onRunning, onSchedules } = this.#options;
    const timeoutMs = Math.min(this.#host.timeoutMs, intervalMs / 2);
    const root = this.#host.root.within({ isBackground: true, isUrgent: true, signal, timeoutMs });
    if (this.#isPaused && (await root.get(keys.paused)) !== null) return;
    // In reverse order, this range lists the waiting jobs, the schedules' triggers, and then the
    // running jobs.
    const page = await root.list(
      { prefix: keys.all, from: keys.anyRunning, to: keys.wake },
      { limit: listedKeysMax, keysOnly: true, reverse: true },
    );
    const found = new Set(page.map(({ key }) => parseQueueKey(key)?.kind));
    const has = (...kinds: QueueKeyKind[]): boolean => kinds.some((kind) => found.has(kind));
    if (has("waiting", "ranked", "grouped")) onWaiting();
    if (page.hasMore || has("trigger", "groupedTrigger")) onSchedules();
    if (page.hasMore || has("running", "groupedRunning")) onRunning();
  }
}
