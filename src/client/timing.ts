/** Timeouts and limits of the client. */
import { assert } from "../base/assert.ts";
import { storeLimits } from "../store/operations/command.ts";

export const clientTiming = {
  /** For this time after its status, a node of an old release is taken to still have that release. */
  oldReleaseMs: 1000,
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
  /** If a node stays busy, and its status is older than this, the client asks for it. */
  busyStatusMs: 500,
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
  /** If only nodes of another cluster or store respond for this time, the store counts as replaced. */
  replacedMs: 5_000,
  /** The same if that store is its successor. */
  succeededMs: 500,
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
  /**
   * Attempts at a node that responds to other requests but not to this one, before another node is
   * tried.
   */
  attemptsPerNode: 3,
} as const;

/** For `RoundTrip.timeoutMs`. Each attempt has its own id, so a late response is attributed to the right attempt. */
export const responseTimeoutBounds = {
  initial: clientTiming.initialTimeoutMs,
  min: clientTiming.timeoutMsMin,
  max: clientTiming.timeoutMsMax,
} as const;
