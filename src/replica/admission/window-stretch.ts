/**
 * Notices when commits become slow during a burst, while the log's window (log-window.ts) is too
 * full to measure their latency directly.
 *
 * The latency is at most the time that an entry takes to commit, and at least the part of that time
 * in which the leader has nothing to apply. An estimate moves only to stay within those bounds.
 *
 * Overloaded followers also leave the leader idle, and then a wider window would only delay the
 * other clients. If there are any, the latency counts only as far as the leader's fsyncs explain it.
 */
import { distantPast, type Millis } from "../../base/ids.ts";
import { workLimits } from "./limits.ts";

const alone = {
  /** A client is alone once no other has sent a request for this long. */
  afterMs: 5000,
  /** The estimate errs on the low side. */
  margin: 2,
  /** The next client to arrive has to wait for the whole window. */
  latencyMsMax: 500,
} as const;

/** A wider window must not make the link look saturated (failover/saturation-monitor.ts). */
const deliveryMsMax = 250;

/** On a busy server, an fsync can seem to take this long even if the disk is fast. */
const quickSyncMsMax = 100;

/** What the leader has observed between proposing an entry and committing it. */
export type CommitSample = {
  /** The work in the window when the entry was proposed. */
  readonly aheadUs: number;
  /** How long the leader has had nothing to apply. */
  idleMs: number;
  /** The longest time that messages have waited for delivery to a quorum. */
  deliveryMs: number;
};

export class WindowStretch {
  #latencyMs = 0;
  /** The part of `#latencyMs` that the fsyncs explain. */
  #diskMs = 0;
  /** The extra work that the network could deliver within `deliveryMsMax`. */
  #deliverableUs = 0;
  #syncMs = 0;
  #previousIdleMs = 0;
  #lastClient: string | null = null;
  #lastRequestAt: Millis = distantPast;
  /** The time of the latest request that did not come from `#lastClient`. */
  #otherRequestAt: Millis = distantPast;

  onRequest(client: string, now: Millis): void {
    if (client !== this.#lastClient) this.#otherRequestAt = this.#lastRequestAt;
    this.#lastClient = client;
    this.#lastRequestAt = now;
  }

  /** `durationMs` is only an upper bound, because a busy server learns late that an fsync is done. */
  onSynced(durationMs: number): void {
    this.#syncMs = durationMs;
    this.#diskMs = Math.min(this.#diskMs, durationMs);
  }

  onCommitted(totalMs: number, { aheadUs, idleMs, deliveryMs }: CommitSample): void {
    // A single wait could be a stall, so the previous wait or a slow fsync must confirm it.
    const slowSyncMs = this.#syncMs > quickSyncMsMax ? this.#syncMs : 0;
    const lowerBoundMs = Math.min(idleMs, Math.max(this.#previousIdleMs, slowSyncMs));
    this.#previousIdleMs = idleMs;
    this.#latencyMs = Math.min(totalMs, Math.max(this.#latencyMs, lowerBoundMs));
    this.#diskMs = Math.min(totalMs, this.#syncMs, Math.max(this.#diskMs, lowerBoundMs));
    const { windowUs } = workLimits;
    const deliveredUsPerMs = Math.max(aheadUs, windowUs) / deliveryMs;
    this.#deliverableUs = Math.max(0, deliveredUsPerMs * deliveryMsMax - windowUs);
  }

  /** Returns the work that the window should hold beyond `workLimits.windowUs`. */
  extraUs(now: Millis): number {
    const isAlone = now - this.#otherRequestAt >= alone.afterMs;
    const aloneMs = isAlone ? Math.min(alone.margin * this.#latencyMs, alone.latencyMsMax) : 0;
    const wantedUs = workLimits.windowUsPerLatencyMs * Math.max(this.#diskMs, aloneMs);
    return Math.min(wantedUs, this.#deliverableUs);
  }
}
