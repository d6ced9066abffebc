/**
 * Decides when a request that has been sent is queued again: after its response timeout, after a
 * backoff, or once its node appears to be down. It never completes a request.
 *
 * While a request is in a stream's backlog, the client does not resend it. It suspects the node if
 * that stream acknowledges nothing for about half a second, or for longer on a link with a long
 * round trip. No timeout depends on the size of the request.
 */

import { exponentialBackoff } from "../../base/duration.ts";
import { addMs, type Millis, millis } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { RoundTrip } from "../../protocol/round-trip.ts";
import { largeBatchBytes } from "../../protocol/routes.ts";
import { type Route, smallBatchBytes } from "../../protocol/stream/status.ts";
import type { Attempt, Call } from "../call.ts";
import { isSuspect, type LeaderFinder, type Node, type Nodes, type ReadTarget } from "../nodes.ts";
import {
  acknowledgeSequence,
  commandBytes,
  isWrite,
  type PendingRequests,
  requiresLeader,
} from "../pending-requests.ts";
import { clientLimits, clientTiming, responseTimeoutBounds } from "../timing.ts";
import type { ClientTransport } from "../transport.ts";
import type { CoreClock } from "./core-clock.ts";

type RetriesOptions = {
  readonly clock: Readonly<CoreClock>;
  readonly nodes: Nodes;
  readonly leaderFinder: LeaderFinder;
  readonly readTarget: ReadTarget;
  readonly transport: ClientTransport;
  readonly requests: PendingRequests;
  readonly rtt: RoundTrip;
  readonly random: Random;
};

export class Retries {
  readonly #options: RetriesOptions;
  #hasCanceledWrites = false;

  constructor(options: RetriesOptions) {
    this.#options = options;
  }

  /** Returns how long to wait for the response to a request's next attempt. */
  responseTimeoutMs({ timeouts }: Call): number {
    const min = this.#options.rtt.timeoutMs(responseTimeoutBounds);
    return timeouts === 0
      ? min
      : exponentialBackoff({ min, max: clientTiming.retryMsMax }, timeouts);
  }

  /** Retries a request whose response timed out or whose backoff has ended. */
  retry(pending: Call): void {
    const { requests, clock, leaderFinder, readTarget, transport } = this.#options;
    const { lastAttempt } = pending;
    if (lastAttempt === null || !pending.openAttempts.includes(lastAttempt))
      return requests.enqueue(pending);
    const { node, sentAt } = lastAttempt;
    if (this.isStalled(node)) {
      requests.enqueue(pending);
      return this.onStalled(node);
    }
    const isInTransfer = this.isInTransfer(lastAttempt);
    if (!isInTransfer && node.lastResponseAt < sentAt) transport.probePort(node, clock.now);
    const mayWait = !this.#hasCanceledWrites || pending.writeLane !== undefined;
    if (mayWait && (isInTransfer || this.#isTooEarlyToCopy(lastAttempt))) {
      const retryAt = addMs(clock.now, clientTiming.timeoutMsMin);
      return requests.scheduleRetry(pending, retryAt);
    }
    requests.enqueue(pending);
    if (this.#heardAt(node) < sentAt) return this.#onSilence(lastAttempt);
    // The node is alive, but has not responded to this request.
    pending.timeouts++;
    if (pending.timeouts % clientLimits.attemptsPerNode !== 0) return;
    if (requiresLeader(pending.spec)) leaderFinder.onTimeout(node, clock.now);
    else readTarget.leave(node, clock.now);
  }

  /** Returns true if a second copy of the request would probably only take up the link. */
  #isTooEarlyToCopy({ node, sentAt, pending }: Attempt): boolean {
    const { transport, clock } = this.#options;
    const { pendingSince, pendingBytes } = transport.routes.routeTo(node);
    // The stream itself resends what is lost, and `isStalled` notices if it gets nowhere.
    if (pendingSince <= sentAt) return pendingBytes > smallBatchBytes;
    // The node has the request. A slow commit is more likely than a lost response.
    const deliveredAt = Math.max(sentAt, pending.inTransferAt);
    const isExpensive = commandBytes(pending) > largeBatchBytes;
    return isExpensive && clock.now - deliveredAt < clientTiming.retryMsMax;
  }

  /**
   * Checks whether a node has gone silent, after a request to it has reached its deadline.
   *
   * The client normally detects a dead node when retrying a request. However, a request is never
   * retried if its deadline is shorter than the response timeout. Without this check, a client that
   * always uses such short deadlines would never detect a dead node.
   */
  onTimedOut(lastAttempt: Attempt): void {
    const { clock, rtt } = this.#options;
    const { node } = lastAttempt;
    if (node.waitingSince === null) return;
    const since = Math.max(node.waitingSince, this.#heardAt(node));
    if (clock.now - since >= rtt.timeoutMs(responseTimeoutBounds)) this.#onSilence(lastAttempt);
  }

  /** Returns when the node last sent a message, or acknowledged a part of the stream. */
  #heardAt(node: Node): number {
    const { acknowledgedAt } = this.#options.transport.routes.routeTo(node);
    return Math.max(node.lastResponseAt, acknowledgedAt);
  }

  /** Returns for how long a lost packet can interrupt a stream, which is two round trips. */
  #pauseMs({ timeoutMs }: Route): number {
    return 2 * Math.max(timeoutMs, this.#options.rtt.timeoutMs(responseTimeoutBounds));
  }

  /**
   * Returns true if the node has neither acknowledged anything on its stream nor sent a message for
   * longer than two losses in a row would explain. A slow link still acknowledges every packet, so
   * the time does not depend on the size of the requests.
   */
  isStalled(node: Node): boolean {
    const { transport, clock } = this.#options;
    const route = transport.routes.routeTo(node);
    const since = Math.max(route.unacknowledgedSince, node.lastResponseAt, route.receivedAt);
    return clock.now - since >= 2 * this.#pauseMs(route) + clientTiming.timeoutMsMin;
  }

  /** Suspects a node for which `isStalled` is true, and moves on to other nodes. */
  onStalled(node: Node): void {
    const { nodes, clock } = this.#options;
    // The other requests to this node find it stalled as well, but that is the same timeout.
    if (isSuspect(node, clock.now)) return this.abandonNode(node);
    nodes.markSuspect(node, clock.now);
    this.#onSilence({ node, sentAt: clock.now });
  }

  /**
   * Handles a node that has sent nothing since the given attempt. The client probes the node's
   * port. If the node appears to be down, the client moves on to other nodes.
   */
  #onSilence({ node, sentAt }: Pick<Attempt, "node" | "sentAt">): void {
    const { transport, clock, nodes } = this.#options;
    transport.probePort(node, clock.now);
    if (!nodes.onTimeout(node, sentAt, clock.now)) return;
    // A node of a different cluster may now be running at this address. Such a node would ignore
    // our regular requests, but would still answer the status request that `requestMembers` sends.
    transport.requestMembers(node);
    this.abandonNode(node);
  }

  /**
   * Returns true if the request or its response may still be in transit and the transfer is making
   * progress. A retry would then only add traffic.
   */
  isInTransfer({ id, node, sentAt, pending }: Attempt): boolean {
    const { clock, transport } = this.#options;
    const isRecent = (at: Millis, ms: number): boolean => at >= sentAt && clock.now - at < ms;
    const route = transport.routes.routeTo(node);
    const pauseMs = this.#pauseMs(route);
    if (route.pendingSince <= sentAt && isRecent(route.acknowledgedAt, pauseMs))
      pending.inTransferAt = clock.now;
    // Once the request has arrived, allow the node some time to respond.
    if (isRecent(pending.inTransferAt, pauseMs + clientTiming.timeoutMsMin)) return true;
    const isLarge = route.receivingBytes > smallBatchBytes;
    const answeredUpTo = isLarge ? node.lastLargeAttempt : node.lastStreamedAttempt;
    const mayBeQueued = id > answeredUpTo && route.mayBeReceiving("response-batch");
    return mayBeQueued && isRecent(route.receivedAt, pauseMs);
  }

  /** The client is about to close, so it now retries a lost datagram even during an upload. */
  onWritesCanceled(): void {
    this.#hasCanceledWrites = true;
  }

  /**
   * Retries the request after a random backoff, so that clients that were rejected together do not
   * retry together.
   */
  retryLater(pending: Call): void {
    const { random, requests, clock } = this.#options;
    const range = { min: clientTiming.busyMsMin, max: clientTiming.busyMsMax };
    const delayMs = exponentialBackoff(range, pending.pauses);
    pending.pauses++;
    const randomMs = delayMs / 2 + random.below(Math.ceil(delayMs));
    requests.scheduleRetry(pending, addMs(clock.now, randomMs));
  }

  /**
   * Retries a read on another node after a delay. The client calls this method when `node` cannot
   * serve the read because the node has no leader or is overloaded.
   */
  tryAnotherNode(node: Node, pending: Call): void {
    const { readTarget, clock } = this.#options;
    readTarget.leave(node, clock.now);
    this.retryLater(pending);
  }

  /**
   * Cancels a write's retry if its response might miss the deadline. The write then fails as not
   * applied, with the restore as the reason, instead of ending with an unknown outcome.
   */
  skipLateRetry(pending: Call): void {
    const { rtt, requests } = this.#options;
    const responseAt = addMs(pending.retryAt, rtt.timeoutMs(responseTimeoutBounds));
    if (isWrite(pending.spec) && responseAt > pending.deadline)
      requests.scheduleRetry(pending, pending.deadline);
  }

  /**
   * Starts the request over with a new request ID. The caller must be sure that no earlier attempt
   * has been applied or could still be applied.
   */
  restart(pending: Call): void {
    acknowledgeSequence(pending);
    pending.session = null;
    pending.requestId = null;
    pending.body = null;
    if (pending.state === "sent") this.#options.requests.enqueue(pending);
  }

  /**
   * Stops using a node that appears to be down. Requests that are waiting for the node's response
   * are requeued, so that the client can send them to other nodes.
   */
  abandonNode(node: Node): void {
    const { transport, leaderFinder, clock, readTarget, requests } = this.#options;
    transport.routes.cancel(node);
    leaderFinder.onTimeout(node, clock.now);
    readTarget.leave(node, clock.now);
    for (const pending of requests.active) {
      if (pending.state !== "sent" || pending.spec.kind === "node-query") continue;
      const { lastAttempt } = pending;
      if (lastAttempt?.node !== node || lastAttempt.sentAt <= node.lastResponseAt) continue;
      if (pending.openAttempts.includes(lastAttempt)) requests.enqueue(pending);
    }
  }

  /**
   * Requeues the requests that were sent to `node`. Call this method when the node is not going to
   * answer. The attempts already sent may have taken effect, so they remain in `openAttempts`.
   */
  resendTo(node: Node): void {
    const { requests, clock } = this.#options;
    for (const pending of requests.active) {
      const { state, lastAttempt, openAttempts } = pending;
      if (state !== "sent" || lastAttempt?.node !== node) continue;
      // Do not requeue a query addressed to this specific node while the node appears to be down.
      // No other node can answer the query, and an immediate retry would only be refused again.
      if (pending.spec.kind === "node-query" && isSuspect(node, clock.now)) continue;
      if (openAttempts.includes(lastAttempt)) requests.enqueue(pending);
    }
  }

  /** Shortens the response timeout of the requests to a node that may be down. */
  retrySoon(node: Node): void {
    const { clock, requests } = this.#options;
    const retryAt = millis(clock.now + clientTiming.icmpRetryMs);
    for (const pending of requests.active) {
      if (pending.state !== "sent" || pending.lastAttempt?.node !== node) continue;
      if (pending.retryAt > retryAt) requests.scheduleRetry(pending, retryAt);
    }
  }

  /**
   * Cancels the large transfers to a node that turned out not to be the leader, and requeues their
   * requests.
   */
  requeueLarge(node: Node): void {
    const { transport, requests } = this.#options;
    if (transport.routes.pendingBytesTo(node) === 0) return;
    transport.routes.cancel(node);
    for (const pending of requests.active) {
      if (pending.state !== "sent" || pending.lastAttempt?.node !== node) continue;
      if (transport.isLarge(commandBytes(pending))) requests.enqueue(pending);
    }
  }
}
