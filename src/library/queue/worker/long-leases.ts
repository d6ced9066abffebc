/**
 * Remembers jobs whose lease expired because the worker's event loop was blocked. If the worker
 * claims such a job again, it uses a lease long enough to outlast the blocking. With the normal
 * lease, the job would keep expiring and moving between workers until it failed.
 */
import type { JobRecord } from "../jobs.ts";

const jobsMax = 1000;

/** Identifies a job by its ID and the time it was added, because IDs can be reused. */
const nameOf = ({ id, addedAt }: JobRecord): string => `${addedAt} ${id}`;

/** @internal */
export class LongLeases {
  readonly #ttlMs = new Map<string, number>();

  ttlMsOf(job: JobRecord): number | undefined {
    return this.#ttlMs.size === 0 ? undefined : this.#ttlMs.get(nameOf(job));
  }

  /**
   * Records that the job needs a longer lease next time. The event loop may have been blocked for
   * up to `ttlMs` longer than the measured `blockedMs`, so the new lease duration is based on the
   * sum of the two.
   */
  onBlocked(job: JobRecord, times: { readonly blockedMs: number; readonly ttlMs: number }): void {
    this.#ttlMs.set(nameOf(job), 2 * (times.blockedMs + times.ttlMs));
    if (this.#ttlMs.size > jobsMax) this.#ttlMs.delete(this.#ttlMs.keys().next().value!);
  }

  clear(): void {
    this.#ttlMs.clear();
  }
}
