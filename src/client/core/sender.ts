/**
 * Sends the core's queued requests. For each one, it decides whether the request can leave now, and
 * for which node. A request may have to wait for a confirmed leader, a session, the node's feature
 * level or space on the stream. A write with predecessors (link.ts) is only sent right behind them.
 */

import { must, unreachable } from "../../base/assert.ts";
import { addMs, distantPast, type Millis, minTime, noDeadline, noStore } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import { slowedWrites } from "../../machine/slowdown.ts";
import type { RoundTrip } from "../../protocol/round-trip.ts";
import type { Attempt, Call, Link } from "../call.ts";
import { noLinks, predecessorsOf, requestOf } from "../link.ts";
import type { LeaderFinder, Node, Nodes, ReadTarget } from "../nodes.ts";
import { bodyOf, commandBytes, type PendingRequests, requiresLeader } from "../pending-requests.ts";
import type { NodeQuery, Rejection } from "../request.ts";
import type { ClientSession } from "../session.ts";
import type { StoreTracker } from "../stores/known-store.ts";
import type { SplitCheck } from "../stores/split-check.ts";
import type { StoreChanges } from "../stores/store-changes.ts";
import { clientTiming } from "../timing.ts";
import type { ClientTransport } from "../transport.ts";
import type { BusyLeader } from "./busy-leader.ts";
import type { CoreClock } from "./core-clock.ts";
import type { InternalKind, InternalRequests } from "./internal-requests.ts";
import { checkLevelMin, checkRead } from "./level-checks.ts";
import type { Results } from "./results.ts";
import type { Retries } from "./retries.ts";
import { SendBatch } from "./send-batch.ts";
import type { Sessions } from "./sessions.ts";
import type { StatusWaits } from "./status-waits.ts";

type SenderOptions = {
  readonly clock: Readonly<CoreClock>;
  readonly nodes: Nodes;
  readonly leaderFinder: LeaderFinder;
  readonly readTarget: ReadTarget;
  readonly transport: ClientTransport;
  readonly requests: PendingRequests;
  readonly rtt: RoundTrip;
  readonly random: Random;
  readonly sessions: Sessions;
  readonly busyLeader: BusyLeader;
  readonly internal: InternalRequests;
  readonly statusWaits: StatusWaits;
  readonly stores: Pick<StoreTracker, "current">;
  readonly storeChanges: Pick<StoreChanges, "canTakeToken" | "rejectIfOutdated">;
  readonly splitCheck: Pick<SplitCheck, "beforeRequest" | "holds" | "resumeAt">;
  readonly retries: Pick<Retries, "responseTimeoutMs" | "isStalled" | "onStalled">;
  readonly results: Pick<Results, "reject">;
};

/** Why a request cannot be sent now. `#onObstacle` acts on it. */
type Obstacle =
  | { readonly kind: "reject"; readonly rejection: Rejection }
  /** With `noDeadline`, the request waits for a response to another request. */
  | { readonly kind: "wait"; readonly until: Millis }
  /** The predecessor is not in flight. */
  | { readonly kind: "follow"; readonly earlier: Call }
  | { readonly kind: "needs-internal"; readonly request: InternalKind }
  /** The leader must first report the cluster's feature level. */
  | { readonly kind: "needs-level" }
  /** The send window of the leader's stream is full. */
  | { readonly kind: "needs-space" };

type Decision = { readonly kind: "send"; readonly node: Node } | Obstacle;

const waitForResponse: Obstacle = { kind: "wait", until: noDeadline };

export class Sender {
  /** The earliest time at which the backoff of a queued request ends. */
  resumeAt: Millis = noDeadline;
  /** Attempt and retry counts, for diagnosing slow requests. */
  readonly counters = { attempts: 0, retries: 0 };
  readonly #options: SenderOptions;
  /** The last attempt of a small write that has traveled on the stream (send-batch.ts). */
  #lastStreamed: Attempt | null = null;
  /** See `SendBatch.isSmallNext`. */
  #isSmallNext = false;

  constructor(options: SenderOptions) {
    this.#options = options;
  }

  /** Sends every queued request that can be sent now. The rest stay in the queue. */
  sendQueued(): void {
    const { requests, random, transport, storeChanges, statusWaits } = this.#options;
    this.resumeAt = noDeadline;
    const { queue } = requests;
    if (queue.length === 0) return;
    if (requests.isQueueUnsorted) queue.sort((a, b) => a.position - b.position);
    requests.isQueueUnsorted = false;
    // The jitter factor is between 1 and 1.25.
    const jitter = 1 + random.below(100) / 400;
    const batch = new SendBatch(transport, jitter, this.#isSmallNext);
    const blocked: Call[] = [];
    // #onObstacle can append an internal request to `queue`. This loop then sends that request too.
    for (let at = 0; at < queue.length; at++) {
      const pending = queue[at]!;
      if (pending.state !== "queued" || storeChanges.rejectIfOutdated(pending)) continue;
      const { link } = pending;
      const after = link !== null && link.after.length > 0 ? predecessorsOf(link) : noLinks;
      const isHeldBack = blocked.length > 0 && batch.holdsBack(pending);
      const orderObstacle = isHeldBack ? waitForResponse : this.#checkPredecessors(pending, after);
      if (orderObstacle === null && pending.settings.levelMin !== undefined)
        statusWaits.forget(pending);
      const decision = orderObstacle ?? this.#prepare(pending, batch);
      if (decision.kind === "send") {
        this.#send(decision.node, pending, batch, after);
        continue;
      }
      this.#onObstacle(pending, decision);
      blocked.push(pending);
      if (orderObstacle === null) batch.onBlocked(pending);
    }
    requests.queue = blocked;
    this.#isSmallNext = batch.isSmallNext;
    this.#lastStreamed = batch.send(this.#lastStreamed);
  }

  /** Cancels the uploads to all nodes. */
  cancelTransfers(): void {
    const { nodes, transport } = this.#options;
    for (const node of nodes.all) transport.routes.cancel(node);
    this.#lastStreamed = null;
  }

  /** Asks for another turn at `time`, unless that time has passed. */
  wakeAt(time: Millis): void {
    if (time > this.#options.clock.now) this.resumeAt = minTime(this.resumeAt, time);
  }

  #onObstacle(pending: Call, obstacle: Obstacle): void {
    const { clock, results, internal, retries, leaderFinder } = this.#options;
    const { target } = leaderFinder;
    switch (obstacle.kind) {
      case "reject":
        return results.reject(pending, obstacle.rejection);
      case "wait":
        this.resumeAt = minTime(this.resumeAt, obstacle.until);
        return;
      case "follow":
        // If the write times out, the reason is the same as for its predecessor.
        pending.wasBusy ||= obstacle.earlier.wasBusy;
        return;
      case "needs-internal":
        return internal.start(obstacle.request, pending.deadline);
      case "needs-level":
        return this.#askForLevel(pending);
      case "needs-space":
        // The requests that fill the stream may have ended, and then none of them times out.
        if (retries.isStalled(target)) retries.onStalled(target);
        // Poll for free space, because stream acknowledgements do not wake the client.
        return this.wakeAt(addMs(clock.now, clientTiming.timeoutCheckMsMin));
      default:
        return unreachable(obstacle);
    }
  }

  /** Holds the request until a status arrives, while a probe makes sure that the leader is found. */
  #askForLevel(pending: Call): void {
    const { leaderFinder, statusWaits, transport, clock, internal } = this.#options;
    const { target } = leaderFinder;
    statusWaits.hold(pending);
    const askedAt = target.membersRequestedAt ?? distantPast;
    const dueAt = addMs(askedAt, clientTiming.timeoutMsMin);
    if (askedAt >= pending.submittedAt && clock.now < dueAt) return this.wakeAt(dueAt);
    transport.refreshMembers(target, clock.now);
    internal.start("probe", pending.deadline);
    this.wakeAt(addMs(clock.now, clientTiming.timeoutMsMin));
  }

  /**
   * Checks that a write can be sent behind its unanswered predecessors. Each of them must be in
   * flight in the same session, and must have been sent since the write's own last attempt.
   * Otherwise, the leader would only refuse the write as too early.
   */
  #checkPredecessors(pending: Call, after: readonly Link[]): Obstacle | null {
    if (after.length === 0) return null;
    const { sessions, clock, statusWaits } = this.#options;
    const session = pending.session ?? sessions.sessionFor(pending, clock.now);
    for (const link of after) {
      const earlier = requestOf(link);
      const { state, lastAttempt, openAttempts } = earlier;
      if (state !== "sent" || lastAttempt === null || !openAttempts.includes(lastAttempt))
        return { kind: "follow", earlier };
      if (earlier.session !== session || statusWaits.held.has(earlier)) return waitForResponse;
      if (lastAttempt.id <= (pending.lastAttempt?.id ?? 0)) return waitForResponse;
    }
    return null;
  }

  /** Gets the request ready as far as possible, and decides whether it can be sent now. */
  #prepare(pending: Call, batch: SendBatch): Decision {
    const { splitCheck, clock, readTarget, leaderFinder } = this.#options;
    const { spec } = pending;
    if (spec.kind === "node-query") return { kind: "send", node: spec.node };
    if (splitCheck.holds(pending, clock.now))
      return { kind: "wait", until: splitCheck.resumeAt(clock.now) };
    if (!requiresLeader(spec)) {
      const node = readTarget.pick(clock.now);
      // If no process is listening, "connection refused" arrives immediately. Without a delay, the
      // client would retry in a busy loop.
      const resumeAt = addMs(node.refusedAt, clientTiming.suspicionMsMin);
      return this.#checkTime(resumeAt) ?? { kind: "send", node };
    }
    const obstacle =
      this.#checkTime(leaderFinder.resumeAt) ??
      this.#checkLevelMin(pending) ??
      (spec.kind === "command" ? this.#prepareCommand(pending, batch) : null);
    return obstacle ?? { kind: "send", node: leaderFinder.target };
  }

  #checkTime(until: Millis): Obstacle | null {
    return until <= this.#options.clock.now ? null : { kind: "wait", until };
  }

  /** Checks that the cluster is known to have the request's `levelMin`. */
  #checkLevelMin(pending: Call): Obstacle | null {
    if (pending.settings.levelMin === undefined) return null;
    const verdict = checkLevelMin(this.#options.leaderFinder.target, pending);
    if (verdict === "ask-status") return { kind: "needs-level" };
    return verdict === "send" ? null : { kind: "reject", rejection: verdict };
  }

  /**
   * Assigns the command a request ID and a body when possible. Returns null if the command can be
   * sent to the leader now.
   *
   * The client only sends commands to a confirmed leader (`LeaderFinder.isConfirmed`). During an
   * outage a write therefore usually stays unsent, so the client can report the write as rejected
   * rather than unknown.
   */
  #prepareCommand(pending: Call, batch: SendBatch): Obstacle | null {
    const { storeChanges, clock, sessions, leaderFinder, rtt, internal, stores } = this.#options;
    const { random, transport } = this.#options;
    let session: ClientSession | null = null;
    if (pending.requestId === null) {
      if (pending.takesToken && !storeChanges.canTakeToken(pending, clock.now))
        return waitForResponse;
      session = sessions.sessionFor(pending, clock.now);
      const state = session?.state(clock.now) ?? "exhausted";
      if (state === "exhausted") return { kind: "needs-internal", request: "register" };
      if (state === "full") return waitForResponse;
    }
    if (!leaderFinder.isConfirmed) return { kind: "needs-internal", request: "probe" };
    // If commits take seconds, a renewal has no time to wait for the spare session's registration as
    // well as for its own commit.
    if (sessions.mayNeedSpare(clock.now) && (rtt.meanMs ?? 0) >= clientTiming.timeoutMsMin)
      internal.start("register", pending.deadline);
    if (session !== null) {
      pending.session = session;
      pending.store = stores.current;
      pending.requestId = { session: session.id, sequence: session.nextSequence(clock.now) };
    }
    pending.body ??= bodyOf(pending, random);
    const bytes = commandBytes(pending);
    if (session !== null && bytes > slowedWrites.smallBytesMax) session.markLarge();
    return transport.isLarge(bytes) ? this.#admitLargeCommand(pending, batch) : null;
  }

  /** Adds a command that needs several datagrams to the batch's total, if it can be sent now. */
  #admitLargeCommand(pending: Call, batch: SendBatch): Obstacle | null {
    const { leaderFinder, clock, busyLeader } = this.#options;
    const { target } = leaderFinder;
    if (!batch.hasSpace(target, pending)) return { kind: "needs-space" };
    const isSlowed = target.slowdown !== null;
    const obstacle = this.#checkTime(busyLeader.pace(pending, isSlowed, clock.now));
    if (obstacle === null) batch.admit(pending);
    return obstacle;
  }

  #send(node: Node, pending: Call, batch: SendBatch, after: readonly Link[]): void {
    const { clock, results, random, retries, requests, nodes, leaderFinder } = this.#options;
    const { transport, stores, splitCheck, statusWaits } = this.#options;
    const { spec } = pending;
    const verdict = checkRead(node, pending);
    if (typeof verdict !== "string") return results.reject(pending, verdict);
    const body = spec.kind === "node-query" ? null : (pending.body ?? bodyOf(pending, random));
    this.counters.attempts++;
    if (pending.attemptCount > 0) this.counters.retries++;
    const timeoutMs = retries.responseTimeoutMs(pending) * batch.jitter;
    const bytes = commandBytes(pending);
    requests.scheduleRetry(pending, addMs(clock.now, timeoutMs));
    nodes.onRequestSent(node, clock.now);
    const { epoch } = leaderFinder;
    const isLarge = transport.isLarge(bytes);
    const attempt = requests.addAttempt(pending, {
      node,
      sentAt: clock.now,
      epoch,
      store: stores.current,
      storeId: stores.current?.id ?? noStore,
      hasPredecessors: after.length > 0,
    });
    if (spec.kind === "node-query") this.#sendNodeQuery(node, attempt, spec.query);
    if (body === null) return;
    splitCheck.beforeRequest(node);
    if (verdict === "ask-status") {
      statusWaits.hold(pending);
      return transport.requestMembers(node);
    }
    const { onBehalfOf } = pending;
    const sequences = after.length > 0 ? after.map(sequenceOf) : undefined;
    batch.add(attempt, { id: attempt.id, body, onBehalfOf, after: sequences }, isLarge);
  }

  #sendNodeQuery(
    node: Node,
    { id, pending }: Pick<Attempt, "id" | "pending">,
    query: NodeQuery,
  ): void {
    const { transport, statusWaits, clock } = this.#options;
    if (query.kind !== "status" || query.isShort !== true)
      return transport.sendNodeQuery(node, id, query);
    statusWaits.addQuery(pending);
    transport.refreshMembers(node, clock.now);
  }
}

const sequenceOf = (link: Link): number =>
  must(requestOf(link).requestId, "a predecessor was sent").sequence;
