/** The jobs of a worker whose writes a full store has refused. They keep their leases, and commit when there is room, without running again. */
import { type Host, retryMs, sleep } from "../../host.ts";
import { unlessFull } from "../jobs.ts";

/** @internal */
export class FullStore {
  count = 0;
  readonly #host: Host;
  readonly #stopping: AbortSignal;
  /** Only the first in the line sends requests. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(host: Host, stopping: AbortSignal) {
    this.#host = host;
    this.#stopping = stopping;
  }

  /** Returns null if the worker is stopped first. */
  retry<Result>(commit: () => Promise<Result>): Promise<Result | null> {
    const signal = this.#stopping;
    const tryUntilAccepted = async (): Promise<Result | null> => {
      while (!signal.aborted) {
        const result = await unlessFull(commit());
        if (result !== null) return result;
        await sleep(this.#host, retryMs, { signal });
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
