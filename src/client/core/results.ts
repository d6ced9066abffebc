/**
 * Completes requests as committed, rejected or unknown, and explains their timeouts. A write is
 * rejected only if none of its attempts can take effect any more.
 */

import type { Millis } from "../../base/ids.ts";
import type { Denial } from "../../operations/denial.ts";
import type { RequestOutcome } from "../../operations/messages.ts";
import type { Call } from "../call.ts";
import type { LeaderFinder, Nodes } from "../nodes.ts";
import {
  acknowledgeSequence,
  commandBytes,
  hasUnknownOutcome,
  isWrite,
  type PendingRequests,
  replaceWithNoop,
  requiresLeader,
} from "../pending-requests.ts";
import type { NodeReport, Rejection, RequestStage, UnknownReason } from "../request.ts";
import type { Stalls } from "../stalls.ts";
import type { SplitCheck } from "../stores/split-check.ts";
import type { ClientTransport } from "../transport.ts";
import type { BusyLeader } from "./busy-leader.ts";
import type { CoreClock } from "./core-clock.ts";
import type { InternalRequests } from "./internal-requests.ts";
import type { Retries } from "./retries.ts";
import type { Sessions } from "./sessions.ts";
import type { StatusWaits } from "./status-waits.ts";
import { timeoutReason } from "./timeout-reason.ts";

export type Replied = Extract<RequestOutcome, { kind: "replied" | "stale-read" }>;

type ResultsOptions = {
  readonly clock: Readonly<CoreClock>;
  readonly nodes: Nodes;
  readonly leaderFinder: LeaderFinder;
  readonly transport: ClientTransport;
  readonly requests: PendingRequests;
  readonly sessions: Pick<Sessions, "isBlocked" | "resolveUnknown">;
  readonly busyLeader: Pick<BusyLeader, "isBusy">;
  readonly internal: Pick<InternalRequests, "extend" | "pending">;
  readonly statusWaits: Pick<StatusWaits, "forget">;
  readonly splitCheck: Pick<SplitCheck, "split">;
  readonly stalls: Stalls;
  readonly retries: Pick<Retries, "isInTransfer" | "restart">;
  /** See `ClientCoreOptions`. */
  readonly isNodeReplaying: (() => boolean) | undefined;
};

export class Results {
  readonly #options: ResultsOptions;

  constructor(options: ResultsOptions) {
    this.#options = options;
  }

  completeWithReply(pending: Call, outcome: Replied): void {
    const { sessions, requests } = this.#options;
    acknowledgeSequence(pending);
    const { session, requestId, spec, pin } = pending;
    if (pin !== undefined) pin.store ??= pending.store ?? undefined;
    // If this request was a retry (`retryOf`) of a write from the client's own session, the outcome
    // of that write is now known, so the session window can advance past the write.
    if (session === null && requestId !== null) sessions.resolveUnknown(requestId);
    const { reply, index, term } = outcome;
    const committed = { kind: "committed", reply, index, term, requestId } as const;
    if (outcome.kind === "replied" || spec.kind !== "read" || spec.consistency !== "stale")
      return requests.complete(pending, committed);
    requests.complete(pending, { ...committed, ageMs: outcome.ageMs });
  }

  reject(pending: Call, reason: Rejection): void {
    const { statusWaits, requests } = this.#options;
    statusWaits.forget(pending);
    acknowledgeSequence(pending);
    const nodes = this.reports(pending.submittedAt);
    const { requestId } = pending;
    requests.complete(pending, { kind: "rejected", reason, requestId, nodes });
  }

  /**
   * Completes a write with an unknown outcome. If the write timed out, its sequence number is left
   * unacknowledged. The store then keeps the cached reply, so the caller can retry with the same
   * request ID.
   */
  completeUnknown(pending: Call, reason: UnknownReason, denial?: Denial): void {
    const { stalls, clock, splitCheck, requests } = this.#options;
    const { session, requestId } = pending;
    if (reason !== "deadline") acknowledgeSequence(pending);
    else if (session !== null && requestId !== null) session.markUnknown(requestId.sequence);
    const nodes = this.reports(pending.submittedAt);
    const blockedMs = stalls.blockedMsSince(pending.submittedAt, clock.now);
    const result = {
      kind: "unknown",
      reason,
      requestId,
      nodes,
      ...(blockedMs > 0 && { blockedMs }),
      ...(splitCheck.split !== null && { split: splitCheck.split }),
    } as const;
    requests.complete(pending, denial === undefined ? result : { ...result, denial });
  }

  /**
   * Handles a request whose reply can no longer be retrieved, for example because the session
   * expired or the cluster deleted the cached reply.
   *
   * A write may already have been applied by this or an earlier attempt, so its outcome is unknown.
   * A read that went through the log had no effect, so it is retried with a new request ID.
   */
  onReplyLost(pending: Call, reason: Exclude<UnknownReason, "deadline">): void {
    if (isWrite(pending.spec)) return this.completeUnknown(pending, reason);
    this.#options.retries.restart(pending);
  }

  /**
   * Completes a request without a response, because its deadline has passed or the caller canceled
   * it.
   */
  timeOut(pending: Call): void {
    const { spec } = pending;
    if (spec.kind === "register" || spec.kind === "probe")
      this.#options.internal.extend(pending, spec.kind);
    else if (isWrite(spec) && hasUnknownOutcome(pending)) this.completeUnknown(pending, "deadline");
    else this.reject(pending, this.#timeoutReason(pending));
  }

  /** See `ClientCore.cancelWrites`. */
  cancelWrite(pending: Call): void {
    const reason = this.#timeoutReason(pending);
    if (!hasUnknownOutcome(pending)) return this.reject(pending, reason);
    replaceWithNoop(pending, reason);
    // In its lane, the no-op would stay behind the upload that is in progress.
    pending.writeLane = undefined;
    if (pending.state === "sent") this.#options.requests.enqueue(pending);
  }

  reports(since?: Millis): readonly NodeReport[] {
    const { nodes, clock, isNodeReplaying } = this.#options;
    const reports = nodes.reports(clock.now, since);
    if (isNodeReplaying?.() !== true) return reports;
    return reports.map((report) => ({ ...report, reachability: { kind: "replaying" } }));
  }

  /**
   * Returns why a write that was submitted at `submittedAt` would time out now. This serves callers
   * that stop waiting before the deadline of their request.
   */
  explainTimeout(submittedAt: Millis): Rejection {
    const { splitCheck, leaderFinder, nodes, stalls, clock, busyLeader } = this.#options;
    const { split } = splitCheck;
    if (split !== null) return { kind: "split", split };
    const { target, isConfirmed } = leaderFinder;
    return timeoutReason({
      nodes: nodes.all,
      wasDenied: false,
      blockedMs: stalls.blockedMsSince(submittedAt, clock.now),
      confirmedLeader: isConfirmed ? target : null,
      needsLeader: true,
      stage: "sent",
      wasBusy: busyLeader.isBusy(clock.now),
      submittedAt,
      now: clock.now,
    });
  }

  #timeoutReason(pending: Call): Rejection {
    const { splitCheck, leaderFinder, internal, sessions, clock, transport } = this.#options;
    const { retries, nodes, stalls } = this.#options;
    const { spec, submittedAt, wasBusy, requestId, lastAttempt } = pending;
    const { split } = splitCheck;
    if (split !== null && spec.kind !== "node-query") return { kind: "split", split };
    const { target, isConfirmed } = leaderFinder;
    const stageOf = (): RequestStage => {
      if (spec.kind === "command" && requestId === null) {
        if ((internal.pending("register")?.attemptCount ?? 0) > 0) return "session";
        if (sessions.isBlocked(clock.now)) return "window";
      }
      const isLarge = transport.isLarge(commandBytes(pending));
      if (isLarge && transport.routes.pendingBytesTo(target) > 0) return "transfer";
      if (lastAttempt === null) return "unsent";
      return retries.isInTransfer(lastAttempt) ? "transfer" : "sent";
    };
    return timeoutReason({
      nodes: spec.kind === "node-query" ? [spec.node] : nodes.all,
      wasDenied: spec.kind === "read" && !requiresLeader(spec) && pending.pauses > 0 && !wasBusy,
      blockedMs: stalls.blockedMsSince(submittedAt, clock.now),
      confirmedLeader: isConfirmed ? target : null,
      needsLeader: spec.kind !== "read" || spec.consistency !== "stale" || spec.ageMsMax !== null,
      stage: stageOf(),
      wasBusy,
      submittedAt,
      now: clock.now,
    });
  }
}
