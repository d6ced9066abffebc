/**
 * How long jobs have waited. The key of a job has the real time of the store at which the job
 * became due, so the clock of its producer does not matter.
 */
import { positionOfRunning, timeOfStamp } from "../../../../store/operations/queue-keys.ts";
import { realTimeMin } from "../../../../store/operations/time.ts";
import type { Host } from "../../host.ts";
import type { QueueKeys } from "../jobs.ts";
import type { TakenJob } from "./taken-job.ts";

/** The jobs that start within this time share one request for the time of the store. */
const offsetAgeMsMax = 1000;

/** @internal */
export class WaitingTimes {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  /** Real time of the store minus the time of day of this machine; null if the request failed. */
  #offsetMs: Promise<number | null> = Promise.resolve(null);
  #readAt = Number.NEGATIVE_INFINITY;

  constructor(host: Host, keys: QueueKeys) {
    this.#host = host;
    this.#keys = keys;
  }

  /** Call it when the job starts. Does not reject. */
  async of({ original, record }: TakenJob): Promise<number> {
    const now = this.#host.unixMs();
    const due = timeOfStamp(positionOfRunning(this.#keys, original.key).stamp);
    // Below feature level 3, and in a full store, the key does not have that time.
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
