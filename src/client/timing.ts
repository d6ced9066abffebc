/** Timeouts and limits of the client. */
import { assert } from "../base/assert.ts";
import { storeLimits } from "../store/command.ts";

export const clientTiming = {
  /** Interval at which the host names of nodes are resolved again. */
  namesMs: 500,
  /** Response timeout before any round trip has been measured. */
  initialTimeoutMs: 150,
  /** Bounds of the response timeout that is computed from measured round trips. */
  timeoutMsMin: 100,
  timeoutMsMax: 1_000,
  /** The response timeout doubles with each of `PendingRequest.timeouts`, up to this. */
  retryMsMax: 1_000,
  /** Added to the response timeout per KiB of the request. */
  timeoutMsPerKiB: 2,
  /** While chunks of a large message keep arriving, the request is not retried, up to this time. */
  chunksMsMax: 10_000,
  /** A node that did not respond gets no requests for this time. Doubles up to the maximum. */
  suspicionMsMin: 100,
  suspicionMsMax: 400,
  /** Pause between two nodes while no leader is known. Doubles up to the maximum. */
  backoffMsMin: 20,
  backoffMsMax: 80,
  /** Pause before a request is sent again to a busy node. Doubles up to the maximum. */
  busyMsMin: 10,
  busyMsMax: 250,
  /** The kernel reports an ICMP error (port unreachable) within this time of the send, or not at all. */
  icmpErrorMsMax: 100,
  /**
   * If the kernel reports an ICMP error without an address, the requests to all nodes that can have
   * caused it are retried after this time.
   */
  icmpRetryMs: 20,
  /** Minimum time between two checks for timeouts. */
  timeoutCheckMsMin: 5,
  /** A node that has not responded for this time is reported as silent. */
  silentMs: 100,
  /** Each node that responds is asked for the members of the cluster at this interval. */
  membersMs: 1_000,
  /**
   * A session that has been idle for this time is not used for new writes: the cluster may have
   * expired it.
   */
  sessionIdleMsMax: storeLimits.sessionIdleMs / 2,
} as const;

assert(
  clientTiming.sessionIdleMsMax < storeLimits.sessionIdleMs,
  "the client stops using an idle session before the cluster expires it",
);

export const clientLimits = {
  /** Maximum number of known nodes: the configured ones, and members named by other nodes. */
  nodesMax: 64,
  /**
   * Attempts of one request whose response is still accepted. The outcome of older attempts stays
   * unknown.
   */
  openAttemptsMax: 16,
  /** Large requests in flight to one node. Further large requests wait. */
  transfersMax: 4,
  /** Maximum size of a batch of large requests. */
  largeBatchBytes: 1 << 18,
  /**
   * Attempts at a node that responds to other requests but not to this one, before another node is
   * tried.
   */
  attemptsPerNode: 3,
} as const;

/** Returns `min` doubled `times` times, but at most `max`. */
export const exponentialBackoff = (range: { min: number; max: number }, times: number): number =>
  Math.min(range.max, range.min * 2 ** Math.min(times, 30));

/** Timeouts of a watch. */
export const watchTiming = {
  /** Interval at which the request is repeated until the node responds for the first time. */
  retryMs: 100,
  /** If the node has not responded for the first time by then, the watch switches nodes. */
  firstResponseMs: 350,
  /** Interval of keep-alive requests while there are no events. */
  keepAliveMs: 500,
  /** A node that has been silent for this time is replaced by another one. */
  silentMs: 1_500,
  /**
   * A node whose data is older than `upToDateMs` is lagging. After `laggingMs` the watch switches
   * nodes.
   */
  upToDateMs: 1_500,
  laggingMs: 2_000,
  /**
   * After this time without events the watch switches nodes: a node with a stopped clock, for
   * example, cannot detect that it is stuck.
   */
  idleMs: 10_000,
  /** If only nodes with another store respond for this time, the watch ends. */
  replacedMs: 5_000,
} as const;

export const watchClientLimits = {
  /** Receive window: bytes of events that have arrived and that the caller has not read. */
  windowBytes: 1 << 20,
} as const;

/**
 * Response timeout from measured round trips: mean plus four times the deviation, as in TCP (RFC
 * 6298). Each attempt has its own id, so a late response is attributed to the right attempt.
 */
export class RttEstimator {
  #meanMs = -1;
  #deviationMs = 0;

  addSample(ms: number): void {
    if (this.#meanMs < 0) {
      this.#meanMs = ms;
      this.#deviationMs = ms / 2;
      return;
    }
    this.#deviationMs += (Math.abs(ms - this.#meanMs) - this.#deviationMs) / 4;
    this.#meanMs += (ms - this.#meanMs) / 8;
  }

  /** Response timeout of a first attempt. */
  timeoutMs(): number {
    if (this.#meanMs < 0) return clientTiming.initialTimeoutMs;
    const ms = this.#meanMs + 4 * this.#deviationMs;
    return Math.min(clientTiming.timeoutMsMax, Math.max(clientTiming.timeoutMsMin, ms));
  }
}
