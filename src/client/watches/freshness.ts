/**
 * Decides whether the batches that a subscription reads describe the present.
 *
 * A batch does not say when it was sent, so the client normally dates it by when it was read. That
 * is wrong after a freeze, because the process then finds old batches in its socket. The
 * subscription therefore sends a status request with a new ID, and ignores the evidence of all
 * batches until the response arrives. It still delivers their events.
 *
 *     following ──freeze──▶ frozen ──status response──▶ interrupted ──up-to-date batch──▶ following
 *         └───────────────────────────silence────────────────▲
 */
import { distantPast, type Millis, noRevision, type Revision } from "../../base/ids.ts";
import { watchTiming } from "./watch.ts";

type State =
  | { readonly kind: "following"; readonly catchUpTo: number }
  | { readonly kind: "frozen"; readonly requestId: number; askedAt: Millis }
  /**
   * `revision` is the node's revision according to its status. The node's stream can still hold old
   * batches, which report a lower revision.
   */
  | { readonly kind: "interrupted"; readonly revision: Revision };

const interrupted: State = { kind: "interrupted", revision: noRevision };

export class Freshness {
  /** See `Progress.connectedAt`. */
  connectedAt: Millis = distantPast;
  #state: State;
  #ranAt: Millis;
  /** When the subscription last noticed that a freeze or a silence had ended. */
  #resumedAt: Millis = distantPast;
  readonly #createdAt: Millis;
  readonly #newRequestId: () => number;

  constructor(
    options: { readonly catchUpTo: number; readonly newRequestId: () => number },
    now: Millis,
  ) {
    const { catchUpTo } = options;
    this.#state = Number.isFinite(catchUpTo) ? { kind: "following", catchUpTo } : interrupted;
    this.#newRequestId = options.newRequestId;
    this.#createdAt = now;
    this.#ranAt = now;
  }

  /** See `Progress.catchUpTo`. */
  get catchUpTo(): number {
    return this.#state.kind === "following" ? this.#state.catchUpTo : Number.POSITIVE_INFINITY;
  }

  /**
   * Must be called whenever the subscription runs. Its keep-alives make it run much more often than
   * every `silentMs`, so a gap of that length means that the process was frozen or blocked.
   */
  onRun(now: Millis): void {
    if (now - this.#ranAt >= watchTiming.silentMs) {
      this.#state = { kind: "frozen", requestId: this.#newRequestId(), askedAt: distantPast };
      this.#resumedAt = now;
    }
    if (now > this.#ranAt) this.#ranAt = now;
  }

  /**
   * Returns true if the subscription should not wait for its next keep-alive to ask again. A node
   * that has dropped the subscription needs a moment to find out whether it is up to date.
   */
  isResuming(now: Millis): boolean {
    return this.#state.kind !== "following" && now - this.#resumedAt < watchTiming.silentMs;
  }

  /** Returns the ID of the status request that must be sent now, or null if none is due. */
  takeRequest(now: Millis): number | null {
    const state = this.#state;
    if (state.kind !== "frozen" || now - state.askedAt < watchTiming.retryMs) return null;
    state.askedAt = now;
    return state.requestId;
  }

  /** Handles a status from the subscription's node. Returns true if it was the awaited response. */
  onStatus(id: number, revision: Revision): boolean {
    if (this.#state.kind !== "frozen" || id !== this.#state.requestId) return false;
    this.#state = { kind: "interrupted", revision };
    return true;
  }

  /** Forgets the previous node's revision, because that node may have belonged to another store. */
  onNodeChanged(): void {
    if (this.#state.kind === "interrupted") this.#state = interrupted;
  }

  /**
   * Records that the node is serving the subscription. `current` is the node's revision, or null
   * unless the node has reported that it is up to date.
   */
  onServed(current: Revision | null, now: Millis): void {
    this.onRun(now);
    if (this.#state.kind === "frozen") return;
    const silentMs = now - Math.max(this.connectedAt, this.#createdAt);
    if (this.#state.kind === "following" && silentMs >= watchTiming.silentMs) {
      this.#state = interrupted;
      this.#resumedAt = now;
    }
    if (this.#state.kind === "interrupted" && current !== null)
      this.#state = { kind: "following", catchUpTo: Math.max(current, this.#state.revision) };
    this.connectedAt = now;
  }
}
