/**
 * One watch of a `Client`, as promises. Events are delivered when the caller asks for them. The receive window limits how
 * many arrive before that.
 */

import type { Clock } from "../base/clock.ts";
import { addMs, type Millis, millis, noStore, type Revision, type StoreId } from "../base/ids.ts";
import type { OwnDenial } from "../client/denial.ts";
import type { StorePin } from "../client/known-store.ts";
import type { NodeReport } from "../client/request.ts";
import { type Watch, type WatchEnded, watchWindowBytes } from "../client/watches/watch.ts";
import type { KeyVersion } from "../store/operations/command.ts";

/** Why a watch has nothing to report. */
export type WatchInterruption =
  | WatchEnded
  /** No node has served the watch for the requested time. `hasAnswered`: a node has accepted it before. */
  | {
      readonly kind: "silence";
      readonly nodes: readonly NodeReport[];
      readonly hasAnswered: boolean;
    }
  | { readonly kind: "closed" };

export type WatchUpdate =
  /** All changes before revision `next` since the last update: whole revisions. `events` may be empty. */
  | { readonly kind: "events"; readonly events: readonly KeyVersion[]; readonly next: Revision }
  | WatchInterruption;

/** What a stream needs of its client. */
export type StreamHost = {
  readonly clock: Clock;
  readonly drainEvents: () => readonly KeyVersion[];
  readonly report: () => readonly NodeReport[];
  readonly ownDenial: (denial: OwnDenial) => OwnDenial;
  readonly askForProgress: () => void;
  readonly onClose: () => void;
};

export class WatchStream {
  readonly #watch: Watch;
  readonly #host: StreamHost;
  /** `next` of the last update. */
  #deliveredNext: Revision;
  /** Each of these resolves its promise if it can. */
  readonly #waiting = new Set<() => void>();
  /** When a silence was last reported. */
  #reportedAt: Millis;
  #isClosed = false;

  constructor(watch: Watch, host: StreamHost) {
    this.#watch = watch;
    this.#host = host;
    this.#reportedAt = host.clock.now();
    this.#deliveredNext = watch.next;
  }

  /** The first revision whose changes the consumer has not taken. */
  get nextRevision(): Revision {
    return this.progressSince(this.#deliveredNext);
  }

  /** That of the watched store, once the watch has had an update. */
  get storeId(): StoreId {
    return this.#watch.store?.id ?? noStore;
  }

  /** For reads in the watched store. */
  get pin(): StorePin {
    return { store: this.#watch.store ?? undefined };
  }

  /** Whether a node that is up to date serves the watch. */
  get isConnected(): boolean {
    return !this.#isClosed && this.#watch.isConnected(this.#host.clock.now());
  }

  /** For a consumer that has handled the updates up to `next`: the first revision that may have further changes for it. */
  progressSince(next: Revision): Revision {
    const hasNothingNew = next === this.#deliveredNext && this.#watch.room === watchWindowBytes;
    return hasNothingNew ? this.#watch.next : next;
  }

  /** Asks the node for its revision now. Otherwise a watch without events learns it with its next keep-alive. */
  askForProgress(): void {
    this.#host.askForProgress();
  }

  /** Returns the next update as soon as there is one. */
  next(silentMs: number): Promise<WatchUpdate> {
    return this.#waitFor(silentMs, () => {
      const { next } = this.#watch;
      if (next === this.#deliveredNext) return null;
      this.#deliveredNext = next;
      return { kind: "events", events: this.#host.drainEvents(), next };
    });
  }

  /** Resolves when a node has accepted the watch. Takes no events. */
  accepted(silentMs: number): Promise<{ readonly kind: "accepted" } | WatchInterruption> {
    return this.#waitFor(silentMs, () => (this.#watch.isAccepted ? { kind: "accepted" } : null));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#host.onClose();
    this.onUpdate();
  }

  /** For the client: the watch has changed. */
  onUpdate(): void {
    for (const check of this.#waiting) check();
  }

  #waitFor<T>(silentMs: number, take: () => T | null): Promise<T | WatchInterruption> {
    return new Promise((resolve) => {
      let cancelTimer = (): void => undefined;
      const check = (): void => {
        cancelTimer();
        const result = take() ?? this.#interruption(silentMs);
        if (result !== null) {
          this.#waiting.delete(check);
          resolve(result);
        } else if (Number.isFinite(silentMs))
          cancelTimer = this.#host.clock.scheduleAt(this.#silentAt(silentMs), check);
      };
      this.#waiting.add(check);
      check();
    });
  }

  #interruption(silentMs: number): WatchInterruption | null {
    const { ended, isAccepted } = this.#watch;
    if (ended?.kind === "denied") return { ...ended, denial: this.#host.ownDenial(ended.denial) };
    if (ended !== null) return ended;
    if (this.#isClosed) return { kind: "closed" };
    const now = this.#host.clock.now();
    if (now < this.#silentAt(silentMs)) return null;
    this.#reportedAt = now;
    return { kind: "silence", nodes: this.#host.report(), hasAnswered: isAccepted };
  }

  /** A silence is reported again only after the same time has passed once more. */
  #silentAt(silentMs: number): Millis {
    return addMs(millis(Math.max(this.#watch.servedAt, this.#reportedAt)), silentMs);
  }
}
