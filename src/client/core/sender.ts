/**
 * Sends the core's queued requests. For each one, it decides whether the request can leave now, and
 * for which node. A request may have to wait for a confirmed leader, a session, the node's feature
 * level or space on the stream. A write with predecessors (link.ts) is only sent right behind them.
 */

import { must } from "../../base/assert.ts";
import { addMs, distantPast, type Millis, minTime, noDeadline, noStore } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import { slowedWrites } from "../../machine/slowdown.ts";
import { entryLimits } from "../../protocol/entry.ts";
import type { RoundTrip } from "../../protocol/round-trip.ts";
import type { Attempt, Call, Link } from "../call.ts";
import { noLinks, predecessorsOf, requestOf } from "../link.ts";
import type { LeaderFinder, Node, Nodes, ReadTarget } from "../nodes.ts";
import { bodyOf, commandBytes, type PendingRequests, requiresLeader } from "../pending-requests.ts";
import type { NodeQuery } from "../request.ts";
import type { ClientSession } from "../session.ts";
import type { StoreTracker } from "../stores/known-store.ts";
import type { SplitCheck } from "../stores/split-check.ts";
import type { StoreChanges } from "../stores/store-changes.ts";
import { clientTiming } from "../timing.ts";
import type { ClientTransport } from "../transport.ts";
import type { BusyLeader } from "./busy-leader.ts";
import type { CoreClock } from "./core-clock.ts";
import type { InternalKind, InternalRequests } from "./internal-requests.ts";
import { checkLargeCommand, checkLevelMin, checkRequest, fallbackOf } from "./older-levels.ts";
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
  readonly retries: Pick<Retries, "responseTimeoutMs">;
  readonly results: Pick<Results, "reject">;
};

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
    const { requests, random, transport, storeChanges } = this.#options;
    this.resumeAt = noDeadline;
    const { queue } = requests;
    if (queue.length === 0) return;
    if (requests.isQueueUnsorted) queue.sort((a, b) => a.position - b.position);
    requests.isQueueUnsorted = false;
    // The jitter factor is between 1 and 1.25.
    const jitter = 1 + random.below(100) / 400;
    const batch = new SendBatch(transport, jitter, this.#isSmallNext);
    const blocked: Call[] = [];
    // #nextNode can append an internal request to `queue`. This loop then sends that request too.
    for (let at = 0; at < queue.length; at++) {
      const pending = queue[at]!;
      if (pending.state !== "queued" || storeChanges.rejectIfOutdated(pending)) continue;
      const { link } = pending;
      const after = link !== null && link.after.length > 0 ? predecessorsOf(link) : noLinks;
      const isHeldBack = blocked.length > 0 && batch.holdsBack(pending);
      if (isHeldBack || (after.length > 0 && !this.#canFollow(pending, after))) {
        blocked.push(pending);
        continue;
      }
      const node = this.#nextNode(pending, batch);
      if (node !== null) this.#send(node, pending, batch, after);
      else {
        blocked.push(pending);
        batch.onBlocked(pending);
      }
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

  /** Returns whether `time` has passed. If it has not, schedules a wake-up for that time. */
  hasPassed(time: Millis): boolean {
    if (time <= this.#options.clock.now) return true;
    this.resumeAt = minTime(this.resumeAt, time);
    return false;
  }

  /**
   * Returns whether a write can be sent behind its unanswered predecessors. Each of them must be in
   * flight in the same session, and must have been sent since the write's own last attempt.
   * Otherwise, the leader would only refuse the write as too early.
   */
  #canFollow(pending: Call, after: readonly Link[]): boolean {
    const { transport, leaderFinder, sessions, clock, statusWaits } = this.#options;
    // Until a channel is open, it is unknown whether the leader checks the order.
    const route = transport.routes.routeTo(leaderFinder.target);
    if (!route.keepsOrder && !route.features.isFirstRelease) return false;
    const session = pending.session ?? sessions.sessionFor(pending, clock.now);
    return after.every((link) => {
      const earlier = requestOf(link);
      const { state, lastAttempt, openAttempts } = earlier;
      if (state !== "sent" || lastAttempt === null || !openAttempts.includes(lastAttempt)) {
        // If the write times out, the reason is the same as for its predecessor.
        pending.wasBusy ||= earlier.wasBusy;
        return false;
      }
      if (earlier.session !== session || statusWaits.held.has(earlier)) return false;
      return lastAttempt.id > (pending.lastAttempt?.id ?? 0);
    });
  }

  /** Returns the node to send the request to now, or null if the request must wait. */
  #nextNode(pending: Call, batch: SendBatch): Node | null {
    const { splitCheck, clock, readTarget, leaderFinder } = this.#options;
    const { spec } = pending;
    if (spec.kind === "node-query") return spec.node;
    if (splitCheck.holds(pending, clock.now)) {
      this.resumeAt = minTime(this.resumeAt, splitCheck.resumeAt(clock.now));
      return null;
    }
    if (!requiresLeader(spec)) {
      const node = readTarget.pick(clock.now);
      // If no process is listening, "connection refused" arrives immediately. Without a delay, the
      // client would retry in a busy loop.
      const resumeAt = addMs(node.refusedAt, clientTiming.suspicionMsMin);
      return this.hasPassed(resumeAt) ? node : null;
    }
    if (!this.hasPassed(leaderFinder.resumeAt)) return null;
    if (pending.settings.levelMin !== undefined && !this.#hasLevelMin(pending)) return null;
    if (spec.kind === "command" && !this.#prepareCommand(pending, batch)) return null;
    return leaderFinder.target;
  }

  /**
   * Returns whether the cluster is known to have the request's `levelMin`. Otherwise the request is
   * rejected or waits for the leader's status, while a probe makes sure that the leader is found.
   */
  #hasLevelMin(pending: Call): boolean {
    const { leaderFinder, statusWaits, results, transport, clock, internal } = this.#options;
    const { target } = leaderFinder;
    const verdict = checkLevelMin(target, pending);
    if (verdict !== "ask-status") {
      statusWaits.forget(pending);
      if (verdict !== "send") results.reject(pending, verdict);
      return verdict === "send";
    }
    statusWaits.hold(pending);
    const askedAt = target.membersRequestedAt ?? distantPast;
    if (
      askedAt < pending.submittedAt ||
      this.hasPassed(addMs(askedAt, clientTiming.timeoutMsMin))
    ) {
      transport.refreshMembers(target, clock.now);
      internal.start("probe", pending.deadline);
    }
    return this.hasPassed(addMs(clock.now, clientTiming.timeoutMsMin));
  }

  /**
   * Assigns the command a request ID and a body when possible. Returns whether the command can be
   * sent to the leader now.
   *
   * The client only sends commands to a confirmed leader (`LeaderFinder.isConfirmed`). During an
   * outage a write therefore usually stays unsent, so the client can report the write as rejected
   * rather than unknown.
   */
  #prepareCommand(pending: Call, batch: SendBatch): boolean {
    const { storeChanges, clock, sessions, leaderFinder, rtt, internal, stores } = this.#options;
    const { nodes, random, transport } = this.#options;
    let session: ClientSession | null = null;
    if (pending.requestId === null) {
      if (pending.takesToken && !storeChanges.canTakeToken(pending, clock.now)) return false;
      session = sessions.sessionFor(pending, clock.now);
      const state = session?.state(clock.now) ?? "exhausted";
      if (state === "exhausted") return this.#waitForInternal("register", pending);
      if (state === "full") return false;
    }
    if (!leaderFinder.isConfirmed) return this.#waitForInternal("probe", pending);
    // If commits take seconds, a renewal has no time to wait for the spare session's registration as
    // well as for its own commit.
    if (sessions.mayNeedSpare(clock.now) && (rtt.meanMs ?? 0) >= clientTiming.timeoutMsMin)
      internal.start("register", pending.deadline);
    if (session !== null) {
      pending.session = session;
      pending.store = stores.current;
      pending.requestId = { session: session.id, sequence: session.nextSequence(clock.now) };
    }
    // A fallback keeps the request ID, so later writes still follow it, and only one form is applied.
    const fallback = pending.settings.fallbacks && fallbackOf(pending, nodes.levelMax);
    if (fallback) {
      pending.spec = { kind: "command", operation: fallback };
      pending.body = null;
    }
    pending.body ??= bodyOf(pending, random);
    const bytes = commandBytes(pending);
    if (session !== null && bytes > slowedWrites.smallBytesMax) session.markLarge();
    return !transport.isLarge(bytes) || this.#admitLargeCommand(pending, batch);
  }

  /**
   * Decides whether a large command (one that needs several datagrams) can be sent now. If so, the
   * method adds the command's size to the batch's total and returns true.
   */
  #admitLargeCommand(pending: Call, batch: SendBatch): boolean {
    const { leaderFinder, clock, busyLeader } = this.#options;
    const bytes = commandBytes(pending);
    if (bytes > entryLimits.firstLevelBytesMax && !this.#canLeaderDecode(pending)) return false;
    const { target } = leaderFinder;
    if (!batch.hasSpace(target, pending))
      // The send window is full. Poll for free space, because stream acknowledgements do not wake
      // the client.
      return this.hasPassed(addMs(clock.now, clientTiming.timeoutCheckMsMin));
    const isSlowed = target.slowdown !== null;
    if (!this.hasPassed(busyLeader.pace(pending, isSlowed, clock.now))) return false;
    batch.admit(pending);
    return true;
  }

  #canLeaderDecode(pending: Call): boolean {
    const { leaderFinder, results, transport, clock } = this.#options;
    const { target } = leaderFinder;
    const verdict = checkLargeCommand(target, pending);
    if (verdict === "send") return true;
    if (verdict !== "ask-status") {
      results.reject(pending, verdict);
      return false;
    }
    transport.requestMembers(target);
    return this.hasPassed(addMs(clock.now, clientTiming.timeoutMsMin));
  }

  /** Always returns false, which `#prepareCommand` passes on to mean "cannot send yet". */
  #waitForInternal(kind: InternalKind, { deadline }: Call): false {
    this.#options.internal.start(kind, deadline);
    return false;
  }

  #send(node: Node, pending: Call, batch: SendBatch, after: readonly Link[]): void {
    const { clock, results, random, retries, requests, nodes, leaderFinder } = this.#options;
    const { transport, stores, splitCheck, statusWaits } = this.#options;
    const { spec } = pending;
    const verdict = checkRequest(node, pending, clock.now);
    if (typeof verdict !== "string") return results.reject(pending, verdict);
    const body = spec.kind === "node-query" ? null : (pending.body ?? bodyOf(pending, random));
    this.counters.attempts++;
    if (pending.attemptCount > 0) this.counters.retries++;
    const timeoutMs = retries.responseTimeoutMs(pending) * batch.jitter;
    const bytes = commandBytes(pending);
    const sizeMs = (bytes / 1024) * clientTiming.timeoutMsPerKiB;
    requests.scheduleRetry(pending, addMs(clock.now, timeoutMs + sizeMs));
    nodes.onRequestSent(node, clock.now);
    const { epoch } = leaderFinder;
    const isLarge = transport.isLarge(bytes);
    const mayArriveTwice = isLarge && !transport.routes.routeTo(node).keepsOrder;
    const attempt = requests.addAttempt(pending, {
      node,
      sentAt: clock.now,
      epoch,
      store: stores.current,
      storeId: stores.current?.id ?? noStore,
      mayArriveTwice,
      hasPredecessors: after.length > 0,
    });
    if (spec.kind === "node-query") this.#sendNodeQuery(node, attempt, spec.query);
    if (body === null) return;
    splitCheck.beforeRequest(node);
    if (verdict === "ask-status") {
      statusWaits.hold(pending);
      return transport.requestMembers(node);
    }
    const onBehalfOf = verdict === "send-without-user" ? undefined : pending.onBehalfOf;
    const sequences = after.length > 0 ? this.#sequencesFor(node, after) : undefined;
    batch.add(attempt, { id: attempt.id, body, onBehalfOf, after: sequences }, isLarge);
  }

  /** An earlier release cannot decode the predecessors, so its writes only travel in order. */
  #sequencesFor(node: Node, after: readonly Link[]): readonly number[] | undefined {
    if (!this.#options.transport.routes.routeTo(node).features.checksOrder) return undefined;
    return after.map((link) => must(requestOf(link).requestId, "a predecessor was sent").sequence);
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
