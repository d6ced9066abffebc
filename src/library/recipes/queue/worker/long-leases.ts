/**
 * The jobs during which the event loop of a worker was blocked beyond their lease. If such a job
 * comes back, the worker gives it a lease that outlasts the block. Otherwise the workers would take
 * it from each other until it is failed.
 */
import type { JobRecord } from "../jobs.ts";

const jobsMax = 1000;

/** An id can be used again for another job. */
const nameOf = ({ id, addedAt }: JobRecord): string => `${addedAt} ${id}`;

/** @internal */
export class LongLeases {
  readonly #ttlMs = new Map<string, number>();

  ttlMsOf(job: JobRecord): number | undefined {
    return this.#ttlMs.size === 0 ? undefined : this.#ttlMs.get(nameOf(job));
  }

  /** The block can have begun up to `ttlMs` earlier than `blockedMs` says. */
  onBlocked(job: JobRecord, times: { readonly blockedMs: number; readonly ttlMs: number }): void {
    this.#ttlMs.set(nameOf(job), 2 * (times.blockedMs + times.ttlMs));
    if (this.#ttlMs.size > jobsMax) this.#ttlMs.delete(this.#ttlMs.keys().next().value!);
  }

  clear(): void {
    this.#ttlMs.clear();
  }
}
