/**
 * Paces a client's large writes while the leader is rejecting writes as "busy".
 *
 * Even a rejected attempt consumes network bandwidth and memory. The leader needs these resources
 * to process accepted writes and to help lagging followers catch up. Without pacing, retries would
 * use up most of the bandwidth and memory.
 */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { slowedWrites } from "../../machine/slowdown.ts";
import type { Call } from "../call.ts";
import { commandBytes } from "../pending-requests.ts";
import { clientTiming } from "../timing.ts";

/**
 * Maximum total size of the large writes in flight while the leader is busy. Even a node with the
 * minimum memory can accept this much.
 */
const inflightBytesMax = 2 << 20;

export class BusyLeader {
  #busyAt: Millis = distantPast;
  /**
   * The large writes that were sent while the leader was busy and may still be awaiting a response.
   */
  #inflight: Call[] = [];
  #slowedUntil: Millis = distantPast;

  onBusy(now: Millis): void {
    this.#busyAt = now;
  }

  isBusy(now: Millis): boolean {
    return now < addMs(this.#busyAt, clientTiming.retryMsMax);
  }

  /**
   * Decides whether a write may be sent yet. If so, the method counts the write toward the pacing
   * limits and returns `now`. Otherwise it returns the time at which the caller should check again.
   * `isSlowed` is true if the leader's status reports a write slowdown.
   */
  pace(pending: Call, isSlowed: boolean, now: Millis): Millis {
    const bytes = commandBytes(pending);
    this.#inflight = this.#inflight.filter(
      ({ state, openAttempts }) => state === "sent" && openAttempts.length > 0,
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
