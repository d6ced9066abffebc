/**
 * Checks every client response against the committed log, in linear time.
 *
 * The log defines the order of all operations, and the model (store-model.ts) computes the correct
 * reply to each. The oracle also checks that no operation takes effect before it was sent or after
 * it was answered. Together, these checks establish linearizability. All attempts with the same
 * request ID count as one request, which starts with the first attempt.
 */

import { assert, must, unreachable } from "../../../../src/base/assert.ts";
import { type Millis, noRevision } from "../../../../src/base/ids.ts";
import {
  formatRequestId,
  type ReadConsistency,
  type RequestId,
  type RequestResult,
} from "../../../../src/client/request.ts";
import type { Operation, Reply } from "../../../../src/operations/command.ts";
import { isReadOperation } from "../../../../src/operations/declarations.ts";
import { timeOfDay } from "../../../../src/store/time/clock.ts";
import type { Coverage } from "../coverage.ts";
import type { CommittedLog } from "./committed-log.ts";
import { type Invariant, Violation } from "./invariants.ts";
import type { StoreModel } from "./store-model.ts";
import { repliesEqual } from "./store-model.ts";

/** A client request, including its retries. */
export type RequestRecord = {
  readonly client: number;
  readonly operation: Operation;
  readonly consistency: ReadConsistency;
  /** The maximum age of a stale read, or null if there is no limit. */
  readonly ageMsMax: number | null;
  /** The named key that the request is sent for. */
  readonly onBehalfOf?: string | undefined;
  readonly startedAt: Millis;
  /** The cluster's commit index when the request started. */
  readonly committedAtStart: number;
  requestId: RequestId | null;
  completedAt: Millis | null;
  /** The request's outcome so far. `outcome-expired` means that it can no longer be determined. */
  outcome: "open" | "committed" | "rejected" | "unknown" | "outcome-expired";
  reply: Reply | null;
};

type Committed = Extract<RequestResult, { kind: "committed" }>;

export class Oracle {
  readonly requests: RequestRecord[] = [];
  readonly #coverage: Coverage;
  readonly #safety: CommittedLog;
  readonly #model: StoreModel;
  /** The most simulated time that can pass while a server's clock advances by one unit. */
  readonly #maxClockSlowdown: number;

  constructor({
    safety,
    model,
    maxClockSlowdown,
    coverage,
  }: {
    safety: CommittedLog;
    model: StoreModel;
    maxClockSlowdown: number;
    coverage: Coverage;
  }) {
    this.#model = model;
    this.#coverage = coverage;
    this.#safety = safety;
    this.#maxClockSlowdown = maxClockSlowdown;
  }

  onRequest(
    parts: Pick<
      RequestRecord,
      "client" | "operation" | "consistency" | "ageMsMax" | "onBehalfOf" | "startedAt"
    >,
  ): RequestRecord {
    const request: RequestRecord = {
      ...parts,
      committedAtStart: this.#safety.commitIndex,
      requestId: null,
      completedAt: null,
      outcome: "open",
      reply: null,
    };
    this.requests.push(request);
    return request;
  }

  /** Called when an attempt ends. If the outcome is unknown, the request may be retried. */
  onResult(request: RequestRecord, result: RequestResult, now: Millis): void {
    request.completedAt = now;
    if (result.kind === "node-response") return;
    // If an earlier attempt was rejected and replaced by a no-op, the front ends report the retry
    // as canceled. The request must then have no effect.
    const isCancelled =
      result.kind === "committed" &&
      result.reply.kind === "done" &&
      request.requestId !== null &&
      request.operation.kind !== "noop";
    if (isCancelled) {
      request.outcome = "rejected";
      return this.#coverage.add("rejected");
    }
    request.requestId = result.requestId;
    switch (result.kind) {
      case "committed":
        request.outcome = "committed";
        request.reply = result.reply;
        this.#coverage.add("committed");
        return this.#checkResult(request, result);
      case "rejected":
        request.outcome = "rejected";
        this.#coverage.add("rejected");
        if (result.reason.kind === "level-too-low") this.#coverage.add("level-too-low");
        return;
      case "unknown":
        request.outcome = result.reason === "deadline" ? "unknown" : "outcome-expired";
        this.#coverage.add(request.outcome);
        assert(result.reason !== "store-replaced", "a simulated run has one store");
        if (result.reason !== "deadline") this.#checkForgotten(request, result.reason);
        return;
      default:
        return unreachable(result);
    }
  }

  #checkForgotten(request: RequestRecord, reason: "session-expired" | "reply-deleted"): void {
    const id = must(request.requestId, "a request with this error has an id");
    if (this.#model.hadLostReply(id, reason)) return;
    throw violation("I18", request, `got the error "${reason}", which is not true`);
  }

  #checkResult(request: RequestRecord, result: Committed): void {
    const { operation, consistency } = request;
    const isRead = isReadOperation(operation);
    this.#countKind(result.reply);
    if (!isRead || consistency === "logged" || request.requestId !== null) {
      if (isRead) this.#coverage.add("reads-logged");
      return this.#checkLogged(request, result);
    }
    this.#coverage.add(consistency === "linearizable" ? "reads-confirmed" : `reads-${consistency}`);
    const { index } = result;
    this.#checkPosition(request, result);
    this.#checkStaleness(request, result);
    if (consistency !== "stale" && index < request.committedAtStart) {
      throw violation(
        "I19",
        request,
        `was answered as of entry ${index}, but ${request.committedAtStart} was committed before it started`,
      );
    }
    const correct = this.#model.read(operation, index);
    this.#checkReply(request, result, correct);
    if (!("revision" in operation)) return;
    if (operation.revision === noRevision) return this.#checkNotOverdue(request, correct, index);
    if (correct.kind === "revision-unavailable") this.#coverage.add("revisions-unavailable");
    const now = this.#model.read({ ...operation, revision: noRevision }, index);
    if (correct.kind !== now.kind || !repliesEqual(now, correct)) {
      this.#coverage.add("reads-at-earlier-revisions");
    }
  }

  /**
   * Checks that a read does not return a key whose TTL had already expired. The entries committed
   * before the read give a lower bound on the current time.
   */
  #checkNotOverdue(request: RequestRecord, reply: Reply, index: number): void {
    const known = this.#model.outcomeAt(Math.min(request.committedAtStart, index))?.at;
    if (known === undefined) return;
    const now = timeOfDay(this.#model.leases.clockAt(index), known.time);
    const items =
      reply.kind === "found"
        ? [reply]
        : reply.kind === "listed" || reply.kind === "jobs-listed"
          ? reply.items
          : [];
    if (items.some(({ expiresAt = Infinity }) => expiresAt <= now))
      throw violation(
        "I19",
        request,
        `was answered with a key whose TTL had passed at entry ${known.index}`,
      );
  }

  #countKind(reply: Reply): void {
    if (reply.kind === "listed") this.#coverage.add("lists");
    else if (reply.kind === "transacted") this.#coverage.add(`txn-${reply.branch}`);
    else this.#coverage.addIfKnown(reply.kind, 1);
  }

  /**
   * Checks that a read with a maximum or reported age reflects every commit older than that age.
   */
  #checkStaleness(request: RequestRecord, { index, ageMs }: Committed): void {
    if (request.ageMsMax !== null) this.#checkStalenessBound(request, index, request.ageMsMax);
    if (ageMs === undefined || ageMs === null) return;
    this.#coverage.add("reads-with-age");
    this.#checkStalenessBound(request, index, ageMs);
  }

  #checkStalenessBound(request: RequestRecord, index: number, ageMs: number): void {
    const moment = request.startedAt - ageMs * this.#maxClockSlowdown;
    const floor =
      this.requests.findLast(({ startedAt }) => startedAt <= moment)?.committedAtStart ?? 0;
    if (index >= floor) return;
    throw violation(
      "I19",
      request,
      `was answered as of entry ${index}, at most ${ageMs} ms old, and ${floor} was committed longer ago`,
    );
  }

  /**
   * Checks that a logged request is in the log at the index in its reply, with the same ID and kind
   * of operation, and that the reply is correct.
   */
  #checkLogged(request: RequestRecord, result: Committed): void {
    this.#checkPosition(request, result);
    const model = this.#model;
    const outcome = model.outcomeAt(result.index);
    const id = must(request.requestId, "a request in the log has an id");
    if (outcome === null || outcome.command.kind !== "request") {
      throw violation("I21", request, `was acknowledged at ${result.index}, but it is not there`);
    }
    const { command } = outcome;
    if (command.session !== id.session || command.sequence !== id.sequence) {
      throw violation("I21", request, `got the reply to ${formatRequestId(command)}`);
    }
    const effectIndex = model.effectIndexOf(id) ?? result.index;
    // A no-op may replace a retry, but only after the request itself has taken effect.
    const isShortened = command.operation.kind === "noop" && effectIndex < result.index;
    const sent = isShortened ? model.outcomeAt(effectIndex)?.command : command;
    assert(sent?.kind === "request", "an effect has a request");
    if (sent.operation.kind !== request.operation.kind) {
      throw violation("I21", request, `is in the log as a ${sent.operation.kind}`);
    }
    this.#checkReply(request, result, outcome.execute);
    if (effectIndex > request.committedAtStart) return;
    throw violation(
      "I18",
      request,
      `took effect at ${effectIndex}, but ${request.committedAtStart} was committed before it started`,
    );
  }

  #checkPosition(request: RequestRecord, { index, term, reply }: Committed): void {
    const known = this.#safety.termAt(index);
    // The encoding of these replies has no room for the term (operations/messages.ts).
    const lacksTerm =
      reply.kind === "store-full" && ["named-key", "rate-limits"].includes(reply.resource);
    if (lacksTerm ? known !== null : known === term) return;
    throw violation(
      "I21",
      request,
      `was answered from entry ${index} of term ${term}; what is committed there is of term ${known ?? "none"}`,
    );
  }

  #checkReply(request: RequestRecord, result: Committed, expected: Reply): void {
    const { reply } = result;
    const haveTimes = reply.kind === "jobs-listed" && expected.kind === "jobs-listed";
    if (repliesEqual(haveTimes ? { ...reply, now: expected.now } : reply, expected)) return;
    const what = `was answered ${formatReply(result.reply)}, expected ${formatReply(expected)}`;
    throw violation(isReadOperation(request.operation) ? "I19" : "I18", request, what);
  }

  /**
   * Checks at the end of a run that rejected requests had no effect, and that every request in the
   * log was sent by a client.
   */
  checkEnd(): void {
    const asked = new Map<string, RequestRecord>();
    for (const request of this.requests) {
      if (request.requestId === null) continue;
      const name = formatRequestId(request.requestId);
      const effect = this.#model.effectIndexOf(request.requestId);
      asked.set(name, request);
      if (request.outcome !== "rejected" || effect === null) continue;
      // A client cancels a rejected write by sending a no-op with the same ID.
      const { command } = must(this.#model.outcomeAt(effect), "an effect has a command");
      const isNoop = command.kind === "request" && command.operation.kind === "noop";
      if (isNoop && request.operation.kind !== "noop") continue;
      throw violation("I21", request, `was rejected, but took effect at ${effect}`);
    }
    if (this.requests.some(({ outcome }) => outcome === "open")) return;
    for (const [name, index] of this.#model.allEffects) {
      if (asked.has(name)) continue;
      throw new Violation("I19", `no client sent request ${name}, which is entry ${index}`);
    }
  }
}

/** Creates a violation whose message names the request and continues with `what`. */
function violation(invariant: Invariant, request: RequestRecord, what: string): Violation {
  const name = request.requestId === null ? "" : ` ${formatRequestId(request.requestId)}`;
  const asked = `${request.consistency} ${request.operation.kind}${name}`;
  return new Violation(invariant, `the ${asked} of client ${request.client} ${what}`);
}

function formatReply(reply: Reply): string {
  if (reply.kind === "found")
    return `found (revision ${reply.revision}, ${reply.value.length} bytes)`;
  if (reply.kind === "listed")
    return `listed (${reply.items.length} keys, ${reply.continueAfter === null ? "end" : "more"})`;
  return JSON.stringify(reply);
}
