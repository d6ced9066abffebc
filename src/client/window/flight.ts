/** Counts the requests that a window has in flight, and decides whether there is space for more. */
import { assert } from "../../base/assert.ts";
import { addMs, type Millis } from "../../base/ids.ts";
import {
  type Operation,
  readRevisionOperation,
  storeLimits,
} from "../../store/operations/command.ts";
import { isReadOperation } from "../../store/operations/declarations.ts";
import type { ReadConsistency, Rejection, Request, RequestResult } from "../request.ts";
import { backlogLimits } from "./call.ts";
import { estimateWorkUs } from "./footprint.ts";
import type { Progress } from "./progress.ts";
import { type CallKind, callsInFlightMin, WindowSize } from "./window-size.ts";

export type OnResult = (result: RequestResult) => void;

export type FlightHost = {
  readonly now: Millis;
  submit(request: Request, onResult: OnResult): void;
  totalBlockedMs(now: Millis): number;
};

/** Returns the *active time*, which stands still while the event loop is blocked. */
export const activeTime = (host: FlightHost, now: Millis): number => now - host.totalBlockedMs(now);

/**
 * The "early" lane is for reads that hold up a write, and limits only their number. The "heavy" lane
 * is for heavy writes (passing.ts) that pass reads. These two lanes take no space from the others.
 */
export type Lane = "in-order" | "overtaking" | "early" | "heavy";

type Load = { calls: number; workUs: number };

/** More writes would only wait in the client's session, where renewals need space too. */
const callsMax: Readonly<Record<CallKind, number>> = {
  write: storeLimits.sessionWindow - 24,
  read: 8192,
};
/** Overtaking calls may exceed `callsMax` by this many, so that they need not wait for an answer. */
const reservedCalls = 16;
/** A call shows the latency if it has at most this much work, together with the calls ahead. */
const timedUsMax = 500;

/** Up to this latency, the size of the window hardly depends on it. */
export const quickMs = 15;

const probes: Readonly<Record<CallKind, Operation>> = {
  read: readRevisionOperation,
  write: { kind: "noop" },
};

export const kindOf = (operation: Operation | null): CallKind =>
  operation !== null && isReadOperation(operation) ? "read" : "write";

const timeoutReasons: readonly Rejection["kind"][] = [
  "unreachable",
  "no-leader",
  "split",
  "busy",
  "no-answer",
];

export const isTimeout = (result: RequestResult): boolean =>
  (result.kind === "unknown" && result.reason === "deadline") ||
  (result.kind === "rejected" && timeoutReasons.includes(result.reason.kind));

export class Flight {
  /** Whether the last latency that was measured was at most `quickMs`. */
  readonly isQuick: Record<CallKind, boolean> = { read: false, write: false };
  readonly #host: FlightHost;
  readonly #progress: Progress;
  readonly #consistency: ReadConsistency;
  readonly #size = new WindowSize();
  readonly #loads: Readonly<Record<Lane, Load>> = {
    "in-order": { calls: 0, workUs: 0 },
    overtaking: { calls: 0, workUs: 0 },
    early: { calls: 0, workUs: 0 },
    heavy: { calls: 0, workUs: 0 },
  };
  readonly #calls: Record<CallKind, number> = { read: 0, write: 0 };
  readonly #overtakingCalls: Record<CallKind, number> = { read: 0, write: 0 };
  /** Whether a call is being timed. Two calls in flight would report the same stall twice. */
  readonly #isTiming: Record<CallKind, boolean> = { read: false, write: false };
  #hasBacklog = false;

  constructor(host: FlightHost, progress: Progress, consistency: ReadConsistency) {
    this.#consistency = consistency;
    this.#progress = progress;
    this.#host = host;
  }

  get #usedUs(): number {
    return this.#loads["in-order"].workUs + this.#loads.overtaking.workUs;
  }

  get hasEarlyReads(): boolean {
    return this.#loads.early.calls > 0;
  }

  get hasReadsInOrder(): boolean {
    return this.#calls.read > this.#overtakingCalls.read + this.#loads.early.calls;
  }

  get hasCallsInOrder(): boolean {
    return this.#loads["in-order"].calls > 0;
  }

  /** See `WindowSize.closedUntil`. */
  get closedUntil(): number | null {
    return this.#size.closedUntil;
  }

  /** Overtaking calls always have half of the window, even if a few large calls overfill it. */
  hasSpace(lane: Lane, kind: CallKind): boolean {
    if (lane === "in-order" && this.closedUntil !== null) return false;
    const { sizeUs } = this.#size;
    const freeCalls = callsMax[kind] - this.#calls[kind];
    if (lane === "early") return freeCalls > 0;
    if (lane === "heavy") return freeCalls > 0 && this.#loads.heavy.workUs < sizeUs / 2;
    if (lane === "in-order")
      return (
        this.#loads["in-order"].calls < callsInFlightMin || (this.#usedUs < sizeUs && freeCalls > 0)
      );
    const hasFreeCall =
      this.#overtakingCalls[kind] < callsMax[kind] / 2 && freeCalls > -reservedCalls;
    return hasFreeCall && this.#loads.overtaking.workUs < sizeUs / 2;
  }

  /** Updates the size before waiting calls are sent. `kind` is the slowest kind among them. */
  resize(kind: CallKind, now: Millis): void {
    const host = this.#host;
    const sentAt = activeTime(host, now);
    const wasOpen = this.closedUntil === null;
    const step = this.#size.advance(this.#usedUs, sentAt);
    // A drain makes the line wait for all calls in flight.
    if (wasOpen && this.closedUntil !== null) this.#progress.aheadUntil = sentAt;
    if (step !== "probe") return;
    const deadline = addMs(now, backlogLimits.defaultTimeoutMs);
    const stopTiming = this.#startTiming(now);
    host.submit(
      { operation: probes[kind], consistency: this.#consistency, retryOf: null, deadline },
      (result) => {
        const endedAt = activeTime(host, host.now);
        // The probe is ahead of all waiting calls, so its time must not count against them.
        if (!isTimeout(result)) this.#progress.onAnswer({ sentAt, wasFirst: true }, endedAt);
        this.isQuick[kind] = false;
        this.#size.onProbed(kind, stopTiming(result), endedAt);
      },
    );
  }

  /** Reports whether calls are waiting although all that fit have been sent. */
  setBacklog(hasBacklog: boolean, now: Millis): void {
    this.#hasBacklog = hasBacklog;
    if (hasBacklog) this.#size.onFull(this.#usedUs, activeTime(this.#host, now));
    else this.#size.onIdle(activeTime(this.#host, now));
  }

  /** Hands a request to the client, and counts it until its result arrives. */
  send(request: Request, lane: Lane, onResult: OnResult): void {
    const load = this.#loads[lane];
    const kind = kindOf(request.operation);
    const workUs = estimateWorkUs(request.operation);
    load.calls += 1;
    load.workUs += workUs;
    this.#calls[kind] += 1;
    if (lane === "overtaking") this.#overtakingCalls[kind] += 1;
    // During a backlog, even the first call shares its batch with many others.
    const isTimed = !this.#hasBacklog && !this.#isTiming[kind] && this.#usedUs <= timedUsMax;
    const stopTiming = isTimed ? this.#startTiming(this.#host.now) : null;
    if (isTimed) this.#isTiming[kind] = true;
    this.#host.submit(request, (result) => {
      load.calls -= 1;
      load.workUs -= workUs;
      this.#calls[kind] -= 1;
      if (lane === "overtaking") this.#overtakingCalls[kind] -= 1;
      assert(load.calls > 0 || load.workUs === 0, "a request leaves the window once");
      if (isTimed) this.#isTiming[kind] = false;
      const latencyMs = stopTiming?.(result) ?? null;
      if (latencyMs !== null) {
        this.#size.onLatency(kind, latencyMs);
        this.isQuick[kind] = latencyMs <= quickMs;
      }
      // Calls that keep overtaking must not prolong a drain that waits for an ignored call.
      const isBesideDrain =
        lane !== "in-order" && this.closedUntil !== null && this.hasCallsInOrder;
      if (!isTimeout(result) && !isBesideDrain)
        this.#size.onAnswered(workUs, lane === "in-order", activeTime(this.#host, this.#host.now));
      onResult(result);
    });
  }

  /** The returned function gives a request's latency, or null if it says nothing of the cluster. */
  #startTiming(sentAt: Millis): (result: RequestResult) => number | null {
    const host = this.#host;
    const blockedMs = host.totalBlockedMs(sentAt);
    return ({ kind }) =>
      kind === "committed" && host.totalBlockedMs(host.now) === blockedMs
        ? host.now - sentAt
        : null;
  }
}
