/**
 * Retries the commits of jobs whose writes were rejected because the store is full. These jobs keep
 * their leases and commit once there is space, without running their handlers again.
 */
import { type Host, sleep } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import { unlessFull } from "../jobs.ts";

/** The delay is short because jobs should finish soon after an operator has freed space. */
const delayMsMax = 4000;

/** @internal */
export class FullStore {
  count = 0;
  readonly #host: Host;
  readonly #stopping: AbortSignal;
  /**
   * Commits that are waiting for space form a promise chain, and this is its tail. They are retried
   * one at a time, so only the first commit in the chain sends requests.
   */
  #last: Promise<unknown> = Promise.resolve();

  constructor(host: Host, stopping: AbortSignal) {
    this.#host = host;
    this.#stopping = stopping;
  }

  /**
   * Retries `commit` until the store has space for it. Returns null if the worker is stopped first.
   */
  retry<Result>(commit: () => Promise<Result>): Promise<Result | null> {
    const signal = this.#stopping;
    const tryUntilAccepted = async (): Promise<Result | null> => {
      const retries = new Retries(this.#host.clock, delayMsMax);
      while (!signal.aborted) {
        const result = await unlessFull(commit());
        if (result !== null) return result;
        await sleep(this.#host, retries.onFailure(), { signal });
      }
      return null;
    };
    this.count += 1;
    const result = this.#last.then(tryUntilAccepted).finally(() => {
      this.count -= 1;
    });
    this.#last = result.catch(() => undefined);
    return result;
  }
}
