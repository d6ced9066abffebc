/**
 * Handles the messages from the nodes. It matches each response to its attempt, and decides whether
 * the request is completed (results.ts) or sent again (retries.ts). Other messages are passed on to
 * the watches and to the checks of the store's identity (stores/).
 */

import { unreachable } from "../../base/assert.ts";
import { distantPast, type Millis } from "../../base/ids.ts";
import type { Denial } from "../../operations/denial.ts";
import type { ClientResponse, RequestOutcome } from "../../operations/messages.ts";
import type { ReceivedDatagram } from "../../protocol/datagram.ts";
import type { RoundTrip } from "../../protocol/round-trip.ts";
import { membersRequestId } from "../../protocol/status-messages.ts";
import { type Attempt, type Call, isInCore } from "../call.ts";
import type { LeaderFinder, Node, Nodes } from "../nodes.ts";
import {
  hasUnknownOutcome,
  isWrite,
  type PendingRequests,
  replaceWithNoop,
  requiresLeader,
} from "../pending-requests.ts";
import type { NodeResponse, Rejection } from "../request.ts";
import type { NodeStore, StoreTracker } from "../stores/known-store.ts";
import { type SplitCheck, splitCheckRequestId } from "../stores/split-check.ts";
import type { StoreChanges } from "../stores/store-changes.ts";
import { clientTiming } from "../timing.ts";
import { type ClientTransport, type ServerMessage, storeTagIn } from "../transport.ts";
import type { Watches } from "../watches/watches.ts";
import type { BusyLeader } from "./busy-leader.ts";
import type { CoreClock } from "./core-clock.ts";
import type { InternalRequests } from "./internal-requests.ts";
import { rejectionOf, unreadableStatus } from "./level-checks.ts";
import type { Replied, Results } from "./results.ts";
import type { Retries } from "./retries.ts";
import type { Sessions } from "./sessions.ts";
import type { StatusWaits } from "./status-waits.ts";

type ResponsesOptions = {
  readonly clock: Readonly<CoreClock>;
  readonly nodes: Nodes;
  readonly leaderFinder: LeaderFinder;
  readonly transport: Pick<ClientTransport, "receive" | "requestMembers">;
  readonly requests: PendingRequests;
  readonly rtt: RoundTrip;
  readonly sessions: Sessions;
  readonly busyLeader: Pick<BusyLeader, "onBusy">;
  readonly internal: InternalRequests;
  readonly statusWaits: StatusWaits;
  readonly stores: Pick<StoreTracker, "current" | "onDatagram" | "onSuccessorOf">;
  readonly storeChanges: StoreChanges;
  readonly splitCheck: SplitCheck;
  readonly watches: Pick<Watches, "onConnectionRefused" | "onMessage">;
  readonly retries: Retries;
  readonly results: Results;
};

export class Responses {
  /** The last time the leader sent a reply that required a quorum. */
  confirmedAt: Millis = distantPast;
  readonly #options: ResponsesOptions;

  constructor(options: ResponsesOptions) {
    this.#options = options;
  }

  receive(datagram: ReceivedDatagram): void {
    const { transport, clock, storeChanges, stores } = this.#options;
    const received = transport.receive(datagram, clock.now);
    if (received === null) return;
    const { node, message } = received;
    if (message.kind === "other-cluster") return this.#onOtherCluster(node, message);
    storeChanges.onOwnCluster();
    const store = stores.onDatagram(datagram.sender, storeTagIn(message));
    this.#onMessage(node, store, message);
  }

  #onOtherCluster(node: Node, message: Extract<ServerMessage, { kind: "other-cluster" }>): void {
    const { stores, splitCheck, clock, storeChanges } = this.#options;
    const { original } = message;
    stores.onSuccessorOf(message.parent);
    if (original.kind === "node-response" && original.id === splitCheckRequestId) {
      if (original.response.kind === "status")
        splitCheck.onStatus(node, original.response, clock.now);
      return;
    }
    if (
      original.kind === "responses" &&
      original.responses.some(({ outcome }) => isUnknownKey(outcome))
    )
      splitCheck.onUnknownKey(node, undefined, clock.now);
    splitCheck.onOtherCluster(node, clock.now);
    storeChanges.onOtherCluster(message, clock.now);
  }

  #onMessage(node: Node, store: NodeStore, message: ServerMessage): void {
    const { clock, storeChanges } = this.#options;
    switch (message.kind) {
      case "responses":
        for (let at = 0; at < message.responses.length; at++)
          this.#onResponse(node, store, message.responses[at]!);
        return;
      case "node-response":
        return this.#onNodeResponse(node, store, message);
      case "watch-events":
      case "watch-part":
      case "watch-end":
        return storeChanges.onWatchMessage(node, store, message, clock.now);
      case "stop-notice":
        return this.#onStopNotice(node, message);
      case "other-cluster":
      case "dropped":
        return;
      default:
        return unreachable(message);
    }
  }

  #onStopNotice(node: Node, notice: Extract<ServerMessage, { kind: "stop-notice" }>): void {
    const { nodes, clock, leaderFinder, watches, retries } = this.#options;
    const leader = nodes.addFromHint(notice, clock.now);
    nodes.markSuspect(node, clock.now);
    if (leader !== null && leader !== node) leaderFinder.onNextLeader(node, leader);
    watches.onConnectionRefused(node, clock.now);
    retries.abandonNode(node);
    retries.resendTo(node);
  }

  #onNodeResponse(
    node: Node,
    store: NodeStore,
    message: Extract<ServerMessage, { kind: "node-response" }>,
  ): void {
    const { statusWaits, splitCheck, clock, storeChanges, watches } = this.#options;
    const { id, response, status } = message;
    if (id === membersRequestId) statusWaits.onShortStatus(node, response);
    else if (id === splitCheckRequestId && response.kind === "status")
      splitCheck.onStatus(node, response, clock.now);
    else this.#completeQuery(id, response);
    if (status === null) return this.#onUnreadableStatus(node);
    statusWaits.requeueHeld();
    if (status !== undefined) splitCheck.onMemberList(node, status, clock.now);
    if (status !== undefined) storeChanges.onStatus(node, store, status, clock.now);
    watches.onMessage(node, message, clock.now);
  }

  #completeQuery(attemptId: number, response: NodeResponse): void {
    const { requests } = this.#options;
    const pending = requests.finishAttempt(attemptId)?.pending;
    if (pending?.spec.kind !== "node-query" || pending.spec.query.kind !== response.kind) return;
    requests.complete(pending, { kind: "node-response", response });
  }

  /**
   * Handles a node status that cannot be parsed, by rejecting the requests that were waiting for
   * that status. To send those requests, the client would have to guess the node's feature level.
   */
  #onUnreadableStatus(node: Node): void {
    const { statusWaits, results } = this.#options;
    for (const pending of statusWaits.held) {
      // Do not reject a write on its second or later attempt, because an earlier attempt may have
      // been applied. Such a write keeps retrying until its deadline.
      const hasNoEffect = !isWrite(pending.spec) || pending.attemptCount === 1;
      if (pending.state === "sent" && pending.lastAttempt?.node === node && hasNoEffect)
        results.reject(pending, unreadableStatus);
    }
  }

  #onResponse(node: Node, store: NodeStore, { id, outcome }: ClientResponse): void {
    const { splitCheck, clock, statusWaits, results, requests, retries, rtt } = this.#options;
    if (id === membersRequestId && outcome.kind === "denied") {
      if (isUnknownKey(outcome) && splitCheck.onUnknownKey(node, undefined, clock.now)) return;
      for (const pending of [...statusWaits.held, ...statusWaits.queriesTo(node)])
        if (isInCore(pending)) results.reject(pending, outcome);
      return;
    }
    const attempt = requests.finishAttempt(id);
    if (outcome.kind === "denied" && isUnknownKey(outcome)) {
      const pending = attempt?.pending;
      const isRetried = splitCheck.onUnknownKey(node, pending, clock.now);
      // A write that may have been applied needs the usual handling.
      if (isRetried && pending?.state === "sent" && pending.requestId === null)
        return retries.retryLater(pending);
    }
    if (attempt === null) return;
    if (outcome.kind === "replied" || outcome.kind === "stale-read") {
      rtt.addSample(clock.now - attempt.sentAt);
      const { pending } = attempt;
      const isHeld = pending.spec.kind === "read" && splitCheck.holds(pending, clock.now);
      if (isHeld) return pending.state === "sent" ? requests.enqueue(pending) : undefined;
      const verdict = this.#options.storeChanges.onReply(attempt, store, outcome.reply, clock.now);
      if (verdict === "counts") return this.#onReply(attempt, outcome);
      if (verdict === "ask-another-node" && pending.state === "sent")
        retries.tryAnotherNode(node, pending);
    } else this.#onFailedAttempt(node, attempt, outcome);
  }

  #onReply(attempt: Attempt, outcome: Replied): void {
    const { leaderFinder, clock, internal, sessions, storeChanges, results } = this.#options;
    const { pending, node, epoch } = attempt;
    const { spec } = pending;
    // Any node can serve a stale read, so the response to a stale read does not prove that its
    // sender is the leader.
    if (outcome.kind === "replied" && (spec.kind !== "read" || spec.consistency !== "stale")) {
      leaderFinder.onConfirmed(epoch);
      this.confirmedAt = clock.now;
      if (spec.kind === "command" || spec.kind === "register") {
        node.reportedRole = { kind: "leads" };
        node.leaderReportedAt = clock.now;
      }
    }
    const probe = internal.pending("probe");
    if (probe !== null && (probe === pending || leaderFinder.isConfirmed))
      internal.complete(probe, "probe");
    switch (spec.kind) {
      case "register":
        if (outcome.reply.kind === "denied") return this.#onRefused(pending, outcome.reply, true);
        if (outcome.reply.kind !== "registered") return;
        sessions.add(outcome.reply.session, clock.now);
        return internal.complete(pending, "register");
      case "command":
        return this.#onCommandReply(attempt, outcome);
      case "read":
        if (outcome.reply.kind === "denied") return results.reject(pending, outcome.reply);
        if (storeChanges.rejectIfOutdated(pending)) return;
        pending.store = this.#options.stores.current;
        return results.completeWithReply(pending, outcome);
      case "probe":
      case "node-query":
        return;
      default:
        return unreachable(spec);
    }
  }

  #onCommandReply(attempt: Attempt, outcome: Replied): void {
    const { sessions, storeChanges, retries, results } = this.#options;
    const { pending, requestId } = attempt;
    const { reply } = outcome;
    sessions.onReply(reply, requestId);
    // Ignore the reply if the request was assigned a new request ID after this attempt was sent.
    if (requestId !== pending.requestId) return;
    if (reply.kind === "session-unknown" && storeChanges.onSessionUnknown(attempt)) return;
    if (reply.kind === "session-unknown" && isUnappliedMarker(attempt)) retries.restart(pending);
    else if (reply.kind === "session-unknown") results.onReplyLost(pending, "session-expired");
    else if (reply.kind === "already-acknowledged") results.onReplyLost(pending, "reply-deleted");
    else if (reply.kind === "window-exceeded") {
      // The sequence number is beyond the session window, which can only happen with `retryOf`. The
      // window advances as the client that owns the session acknowledges replies, so keep retrying.
      if (pending.state === "sent") retries.retryLater(pending);
    } else if (reply.kind === "denied") {
      // A denial caused by insufficient rights is final, because the store caches it in the session
      // like any other reply.
      const { kind } = reply.denial;
      if (kind !== "unknown" && kind !== "session") results.reject(pending, reply);
      else this.#onDenied(pending, reply.denial, pending.lastAttempt === attempt);
    } else if (reply.kind === "done" && pending.refusal !== null) {
      // The no-op from `replaceWithNoop` was applied. This proves that the write never took effect.
      results.reject(pending, pending.refusal);
    } else results.completeWithReply(pending, outcome);
  }

  #onFailedAttempt(node: Node, attempt: Attempt, outcome: Exclude<RequestOutcome, Replied>): void {
    const { retries, requests, busyLeader, clock, transport, nodes } = this.#options;
    const { pending, epoch } = attempt;
    // Only a response to the most recent attempt triggers a retry.
    const isLastAttempt = pending.lastAttempt === attempt && pending.state === "sent";
    const isForLeader = requiresLeader(pending.spec);
    switch (outcome.kind) {
      case "not-leader":
        if (isLastAttempt && !isForLeader) {
          // A joining node may be the only node that the client knows.
          nodes.addFromHint(outcome, clock.now);
          return retries.tryAnotherNode(node, pending);
        }
        if (isLastAttempt) requests.enqueue(pending);
        return this.#onNotLeader(node, epoch, outcome);
      case "busy":
        node.reportedRole = { kind: "busy" };
        pending.wasBusy = true;
        busyLeader.onBusy(clock.now);
        // Fetch the node's status to learn why the node is busy. The cause can be a restore, a
        // write slowdown or an overload.
        if (pending.pauses >= 2 && clock.now - node.statusAt > clientTiming.busyStatusMs)
          transport.requestMembers(node);
        if (isLastAttempt && !isForLeader) return retries.tryAnotherNode(node, pending);
        if (isLastAttempt) retries.retryLater(pending);
        if (isLastAttempt && node.isRestoring) retries.skipLateRetry(pending);
        return;
      case "replaced":
      case "too-early":
        if (isLastAttempt) requests.enqueue(pending);
        return;
      case "refused":
        // The node may have restarted with a release that cannot decode the predecessors.
        if (outcome.reason === "malformed" && attempt.hasPredecessors)
          return isLastAttempt ? requests.enqueue(pending) : undefined;
        return this.#onRefused(pending, rejectionOf(pending.spec, outcome.reason), isLastAttempt);
      case "denied":
        return this.#onDenied(pending, outcome.denial, isLastAttempt);
      default:
        return unreachable(outcome);
    }
  }

  #onNotLeader(
    node: Node,
    epoch: number,
    outcome: Extract<RequestOutcome, { kind: "not-leader" }>,
  ): void {
    const { leaderFinder, nodes, clock, transport, retries } = this.#options;
    const { leader } = outcome;
    node.leaderReportedAt = clock.now;
    if (leader !== null) node.reportedRole = { kind: "follows", leader };
    else if (node.reportedRole?.kind !== "replaying")
      node.reportedRole = { kind: "knows-no-leader" };
    const previous = leaderFinder.epoch;
    const knownCount = nodes.all.length;
    const hint = nodes.addFromHint(outcome, clock.now);
    // The response names a leader that the client did not know, so the membership may have changed.
    // Fetch the member list now, in case the nodes that the client does know are about to leave the
    // cluster.
    if (hint !== null && nodes.all.length > knownCount) transport.requestMembers(hint);
    leaderFinder.onRedirect(epoch, hint, clock.now);
    if (leaderFinder.epoch !== previous) retries.requeueLarge(node);
  }

  /**
   * Handles a permission denial. The denied attempt had no effect. However, the store checks
   * permissions before looking for a cached reply, so an earlier attempt of the same write may
   * still have been applied.
   */
  #onDenied(pending: Call, denial: Denial, isLastAttempt: boolean): void {
    const { sessions, retries, results } = this.#options;
    const isForOtherKey = denial.kind === "session" && pending.session !== null;
    // The session was registered with a different credential, so the key file must have changed in
    // the meantime. Stop using that session.
    if (isForOtherKey) sessions.remove(pending.session);
    const mayBeApplied = isWrite(pending.spec) && hasUnknownOutcome(pending);
    if (isForOtherKey && !mayBeApplied) return retries.restart(pending);
    const mayAskForReply =
      denial.kind === "keys" || denial.kind === "lease" || denial.kind === "role";
    if (mayAskForReply || !mayBeApplied)
      this.#onRefused(pending, { kind: "denied", denial }, isLastAttempt);
    else if (isLastAttempt) results.completeUnknown(pending, "session-expired", denial);
  }

  #onRefused(pending: Call, rejection: Rejection, isLastAttempt: boolean): void {
    const { requests, results, internal, retries } = this.#options;
    const { spec } = pending;
    switch (spec.kind) {
      case "register":
        // Registration failed, so reject the writes that are waiting for the session as well.
        for (const other of requests.queue) {
          const needsSession = other.state === "queued" && other.spec.kind === "command";
          if (needsSession && other.requestId === null) results.reject(other, rejection);
        }
        return internal.complete(pending, "register");
      case "probe":
        if (pending.state === "sent") retries.retryLater(pending);
        return;
      case "command":
        if (!isWrite(spec) || !hasUnknownOutcome(pending)) results.reject(pending, rejection);
        else if (isLastAttempt) this.#cancelRefused(pending, rejection);
        return;
      case "read":
      case "node-query":
        return results.reject(pending, rejection);
      default:
        return unreachable(spec);
    }
  }

  /**
   * Determines the outcome of a write that a node has rejected. The rejection alone is
   * inconclusive, because an earlier attempt may have been accepted by another node, such as a
   * leader that runs a newer release.
   *
   * The client sends a no-op with the same request ID. If the write was applied, the store returns
   * the write's cached reply. Otherwise the no-op uses up the ID, so the write can never be
   * applied.
   */
  #cancelRefused(pending: Call, refusal: Rejection): void {
    replaceWithNoop(pending, refusal);
    this.#options.retries.retryLater(pending);
  }
}

/** The reads that depend on a marker need not fail just because the session has expired. */
const isUnappliedMarker = ({ pending }: Attempt): boolean =>
  pending.link?.isMarker === true && !hasUnknownOutcome(pending);

const isUnknownKey = (outcome: RequestOutcome): boolean =>
  outcome.kind === "denied" && outcome.denial.kind === "unknown";
