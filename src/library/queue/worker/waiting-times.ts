/**
 * Measures how long jobs waited before they started. A job's key records its due time on the
 * store's clock, so the result does not depend on the producer's clock.
 */

import { realTimeMin } from "../../../operations/clock-operations.ts";
import { positionOfRunning, timeOfStamp } from "../../../operations/queues/queue-keys.ts";
import type { Host } from "../../host/host.ts";
import type { QueueKeys } from "../jobs.ts";
import type { TakenJob } from "./taken-job.ts";

/**
 * How long the clock offset is cached. Jobs that start within this time share one request for the
 * store's time.
 */
const offsetAgeMsMax = 1000;

/** @internal */
export class WaitingTimes {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  /**
   * The offset of the store's real-time clock from this machine's wall clock, or null if reading
   * the store's time failed.
   */
  #offsetMs: Promise<number | null> = Promise.resolve(null);
  #readAt = Number.NEGATIVE_INFINITY;

  constructor(host: Host, keys: QueueKeys) {
    this.#host = host;
    this.#keys = keys;
  }

  /**
   * Returns the milliseconds that a job has waited. Call this when the job starts. It never
   * rejects.
   */
  async of({ original, record }: TakenJob): Promise<number> {
    const now = this.#host.unixMs();
    const due = timeOfStamp(positionOfRunning(this.#keys, original.key).stamp);
    // For an old job, or in a full store, the due time in the job's key is not on the
    // store's real-time clock. Such a due time cannot be converted to wall-clock time, so fall back
    // to the time when the job was added.
    const offsetMs = due >= realTimeMin ? await this.#offsetAt(now) : null;
    const dueAt = offsetMs === null ? (record.addedAt ?? now) : due - offsetMs;
    return Math.max(0, Math.round(now - dueAt));
  }

  #offsetAt(now: number): Promise<number | null> {
    if (Math.abs(now - this.#readAt) > offsetAgeMsMax) {
      const { root, unixMs } = this.#host;
      this.#readAt = now;
      this.#offsetMs = root.readTime().then(
        ({ realTime }) => realTime - unixMs(),
        () => null,
      );
    }
    return this.#offsetMs;
  }
}
