/** Asks the store to keep its history for a time, until it has agreed. That needs a leader, and feature level 2. */
import type { EtcdStore } from "../store.ts";

/** Every five minutes, Kubernetes compacts the revisions that are older than five minutes. */
export const keptHistoryMs = 10 * 60 * 1000;

const retryMs = { min: 100, max: 10_000 } as const;

export class HistoryKeeper {
  readonly #store: Pick<EtcdStore, "request">;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #isClosed = false;

  constructor(store: Pick<EtcdStore, "request">) {
    this.#store = store;
    this.#ask(retryMs.min);
  }

  /** The new store does not know of the request. */
  onStoreReplaced(): void {
    this.#ask(retryMs.min);
  }

  #ask(pauseMs: number): void {
    this.#store.request({ kind: "keep-history", durationMs: keptHistoryMs }).catch(() => {
      if (this.#isClosed) return;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#ask(Math.min(2 * pauseMs, retryMs.max)), pauseMs);
    });
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }
}
