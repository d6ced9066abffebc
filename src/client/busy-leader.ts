/**
 * Paces the large writes of a client while the leader refuses writes. A refused attempt has used the network and the memory
 * that the accepted writes need, or a follower that catches up. Without pacing, the retries would take most of both.
 */
import { addMs, distantPast, type Millis } from "../base/ids.ts";
import { slowedWrites } from "../machine/slowdown.ts";
import { commandBytes, type PendingRequest } from "./pending-requests.ts";
import { clientTiming } from "./timing.ts";

/** A node with the least memory has room for this much. */
const inflightBytesMax = 2 << 20;

export class BusyLeader {
  #busyAt: Millis = distantPast;
  /** The large writes that were sent while the leader was busy. */
  #inflight: PendingRequest[] = [];
  #slowedUntil: Millis = distantPast;

  onBusy(now: Millis): void {
    this.#busyAt = now;
  }

  isBusy(now: Millis): boolean {
    return now < addMs(this.#busyAt, clientTiming.retryMsMax);
  }

  /** Returns `now` if the write may be sent, and counts it. Otherwise returns when to ask again. `isSlowed`: by the leader's status. */
  pace(pending: PendingRequest, isSlowed: boolean, now: Millis): Millis {
    const bytes = commandBytes(pending);
    this.#inflight = this.#inflight.filter(
      ({ state, openAttempts }) => state === "waiting" && openAttempts.length > 0,
    );
    if (bytes <= slowedWrites.smallBytesMax || !(isSlowed || this.isBusy(now))) return now;
    const inflightBytes = this.#inflight.reduce((sum, one) => sum + commandBytes(one), 0);
    const slowedUntil = isSlowed ? this.#slowedUntil : now;
    if (now < slowedUntil || inflightBytes >= inflightBytesMax) {
      pending.wasBusy = true;
      return now < slowedUntil ? slowedUntil : addMs(now, clientTiming.timeoutCheckMsMin);
    }
    this.#inflight.push(pending);
    if (isSlowed) this.#slowedUntil = addMs(now, bytes / slowedWrites.bytesPerMs[0]);
    return now;
  }
}
