/** The client's timeouts and limits. */
import { assert } from "../base/assert.ts";
import { storeLimits } from "../operations/command.ts";

export const clientTiming = {
  /** Interval between repeated lookups of the nodes' host names. */
  namesMs: 500,
  /** Response timeout before any round trip has been measured. */
  initialTimeoutMs: 150,
  /**
   * Lower and upper bounds for the response timeout, which is computed from measured round-trip
   * times.
   */
  timeoutMsMin: 100,
  timeoutMsMax: 1_000,
  /**
   * Upper limit for a request's response timeout. The timeout doubles each time
   * `Call.timeouts` is incremented.
   */
  retryMsMax: 1_000,
  /**
   * How long the client avoids a node that did not respond. The time doubles up to
   * `suspicionMsMax`.
   */
  suspicionMsMin: 100,
  suspicionMsMax: 400,
  /**
   * Delay before trying the next node while no leader is known. It doubles up to `backoffMsMax`.
   */
  backoffMsMin: 20,
  backoffMsMax: 80,
  /** Delay before resending a request to a busy node. It doubles up to `busyMsMax`. */
  busyMsMin: 10,
  busyMsMax: 250,
  /**
   * While a node keeps answering "busy", the client refreshes its copy of the node's status at this
   * interval.
   */
  busyStatusMs: 500,
  /**
   * Maximum time between sending a datagram and the kernel reporting an ICMP "port unreachable"
   * error for it.
   */
  icmpErrorMsMax: 100,
  /**
   * Retry delay after an ICMP error that does not say which address failed. The delay applies to
   * all pending requests to nodes that could have caused the error.
   */
  icmpRetryMs: 20,
  /** Minimum interval between checks for timeouts. */
  timeoutCheckMsMin: 5,
  /** A node that has not responded for this long is reported as silent. */
  silentMs: 100,
  /** If a node is not asked for this long, the client no longer knows that it is still silent. */
  unaskedMs: 5_000,
  /**
   * If the client hears only from nodes of a different cluster or store for this long, it concludes
   * that its store has been replaced.
   */
  replacedMs: 5_000,
  /**
   * A shorter wait that is used instead of `replacedMs` if the new store was restored or recovered
   * from the client's current store.
   */
  succeededMs: 500,
  /** Like `replacedMs`, for a store that a verdict has spoken against. It outlasts a restart. */
  wrongStoreMs: 60_000,
  /** Interval at which each responding node is asked for the cluster's member list. */
  membersMs: 1_000,
  /**
   * How long the client keeps an address that has dropped out of the member lists. It spans several
   * lists, because different nodes can list a member under different addresses.
   */
  formerMs: 3_000,
  /**
   * A session that has been idle for this long is not used for new writes, because the cluster may
   * have expired it.
   */
  sessionIdleMsMax: storeLimits.sessionIdleMs / 2,
} as const;

assert(
  clientTiming.sessionIdleMsMax < storeLimits.sessionIdleMs,
  "the client stops using an idle session before the cluster expires it",
);

export const clientLimits = {
  /** The number of reads that a window (window/flight.ts) may have in flight. */
  readsInFlightMax: 8192,
  /**
   * Maximum number of known nodes, counting both configured nodes and members learned from other
   * nodes.
   */
  nodesMax: 64,
  /**
   * The client accepts responses only to this many of a request's most recent attempts. The outcome
   * of any older attempt stays unknown.
   */
  openAttemptsMax: 16,
  /**
   * After this many unanswered attempts, the client sends the request to another node, even if the
   * current node is responding to other requests.
   */
  attemptsPerNode: 3,
  /** With this many writes in flight, the client sends its renewals in a separate session. */
  burstWritesMin: 4,
} as const;

/**
 * The bounds passed to `RoundTrip.timeoutMs`, which derives the response timeout from measured
 * round-trip times. Each attempt has its own ID, so the client matches a late response to the right
 * attempt. Retries therefore do not distort the measurements.
 */
export const responseTimeoutBounds = {
  initial: clientTiming.initialTimeoutMs,
  min: clientTiming.timeoutMsMin,
  max: clientTiming.timeoutMsMax,
} as const;
