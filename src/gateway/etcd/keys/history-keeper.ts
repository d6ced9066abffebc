/**
 * Asks the store to retain its history for `keptHistoryMs`, and retries until that succeeds. The
 * request needs a leader.
 */
import { etcdError } from "../errors.ts";
import type { EtcdStore } from "../store.ts";

/**
 * How long the store should retain history. Ten minutes is enough for Kubernetes, which runs a
 * compaction every five minutes and keeps the last five minutes of revisions.
 */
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

  /**
   * Asks the new store to retain history after the cluster's store has been replaced. The new store
   * does not inherit the history setting from the old store.
   */
  onStoreReplaced(): void {
    this.#ask(retryMs.min);
  }

  #ask(pauseMs: number): void {
    this.#store.request({ kind: "keep-history", durationMs: keptHistoryMs }).catch((error) => {
      if (this.#isClosed) return;
      clearTimeout(this.#timer);
      // Without a leader, the request itself has waited. The next one succeeds once there is one.
      const ms = error?.message === etcdError("noLeader").message ? retryMs.min : pauseMs;
      this.#timer = setTimeout(() => this.#ask(Math.min(2 * pauseMs, retryMs.max)), ms);
    });
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }
}
