/**
 * Notices when commits become slow during a burst, while the log's window (log-window.ts) is too
 * full to measure their latency directly.
 *
 * The latency is at most the time that an entry takes to commit, and at least the part of that time
 * in which the leader has nothing to apply. An estimate moves only to stay within those bounds.
 *
 * Overloaded followers also leave the leader idle, and then a wider window would only delay the
 * other clients. If there are any, the latency counts only as far as fsyncs explain it.
 *
 * The stretch is limited to 1.5 s of work, because more could cost the next client its lock.
 */

import { assert } from "../../base/assert.ts";
import { distantPast, type Millis } from "../../base/ids.ts";
import { slowSyncMs } from "../../storage/disk.ts";
import { workLimits } from "./limits.ts";

const alone = {
  /** A client is alone once no other has sent a request for this long. */
  afterMs: 5000,
  /** The estimate errs on the low side. */
  margin: 2,
  /** The next client to arrive has to wait for the whole window. */
  latencyMsMax: 500,
} as const;

/** The window is stretched only as far as the network can deliver its entries within this time. */
export const stretchedDeliveryMsMax = 250;

/** Any usable link delivers this much in that time. If it seems not to, its follower is just busy. */
const deliverableBytesMin = 32 << 10;

/** If the followers' disks stall once, the window must not fill with seconds of work. */
const followerSyncMsMax = 250;

assert(followerSyncMsMax > slowSyncMs, "the fsyncs of followers can count as slow");

/** What the leader has observed between proposing an entry and committing it. */
export type CommitSample = {
  /** The work and the bytes in the window when the entry was proposed. */
  readonly aheadUs: number;
  readonly aheadBytes: number;
  /** How long the leader has had nothing to apply. */
  idleMs: number;
  /** The longest time that messages have waited for delivery to a quorum. */
  deliveryMs: number;
  /** How long the entry is known to have been in a quorum's logs, waiting for their fsyncs. */
  syncingMs: number;
};

/** Returns the extra work that the network could deliver within `stretchedDeliveryMsMax`. */
function deliverableUsOf({ aheadUs, aheadBytes, deliveryMs }: CommitSample): number {
  const { windowUs } = workLimits;
  const deliveredUsPerMs = Math.max(aheadUs, windowUs) / deliveryMs;
  const usPerByte = aheadUs < windowUs / 2 ? 0 : aheadUs / Math.max(1, aheadBytes);
  const deliverableUs = Math.max(
    deliveredUsPerMs * stretchedDeliveryMsMax,
    usPerByte * deliverableBytesMin,
  );
  return Math.max(0, deliverableUs - windowUs);
}

export class WindowStretch {
  #latencyMs = 0;
  /** The part of `#latencyMs` that the fsyncs explain. */
  #diskMs = 0;
  #deliverableUs = 0;
  #ownSyncMs = 0;
  #followerSyncMs = 0;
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
    this.#ownSyncMs = durationMs;
    this.#diskMs = Math.min(this.#diskMs, Math.max(durationMs, this.#followerSyncMs));
  }

  /** Call it while the window is full. A client that is alone need not wait for a slow commit. */
  onWaiting(sample: CommitSample): void {
    if (Math.min(sample.idleMs, sample.syncingMs) <= slowSyncMs) return;
    this.#latencyMs = Math.max(this.#latencyMs, sample.idleMs);
    this.#deliverableUs = deliverableUsOf(sample);
  }

  onCommitted(totalMs: number, sample: CommitSample): void {
    const { idleMs, syncingMs } = sample;
    // An entry waits for the fsync that is in progress, and then for its own.
    this.#followerSyncMs = Math.min(syncingMs / 2, followerSyncMsMax);
    const syncMs = Math.max(this.#ownSyncMs, this.#followerSyncMs);
    // A single wait could be a stall, so the previous wait or a slow fsync must confirm it.
    const confirmedMs = syncMs > slowSyncMs ? syncMs : 0;
    const lowerBoundMs = Math.min(idleMs, Math.max(this.#previousIdleMs, confirmedMs));
    this.#previousIdleMs = idleMs;
    this.#latencyMs = Math.min(totalMs, Math.max(this.#latencyMs, lowerBoundMs));
    this.#diskMs = Math.min(totalMs, syncMs, Math.max(this.#diskMs, lowerBoundMs));
    this.#deliverableUs = deliverableUsOf(sample);
  }

  /** Returns the work that the window should hold beyond `workLimits.windowUs`. */
  extraUs(now: Millis): number {
    const isAlone = now - this.#otherRequestAt >= alone.afterMs;
    const aloneMs = isAlone ? Math.min(alone.margin * this.#latencyMs, alone.latencyMsMax) : 0;
    const wantedUs = workLimits.windowUsPerLatencyMs * Math.max(this.#diskMs, aloneMs);
    return Math.min(wantedUs, this.#deliverableUs);
  }
}
