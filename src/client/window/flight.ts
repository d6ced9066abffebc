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
import { estimateWorkUs } from "./cost.ts";
import { type Lane, lanes } from "./lanes.ts";
import type { Line, Progress } from "./progress.ts";
import { type CallKind, callsInFlightMin, WindowSize } from "./window-size.ts";

export type OnResult = (result: RequestResult) => void;

export type FlightHost = {
  readonly now: Millis;
  submit(request: Request, onResult: OnResult): void;
  totalBlockedMs(now: Millis): number;
};

/**
 * Returns the *active time*, which stands still while the event loop is blocked. Latencies and rates
 * must both be measured in it. Otherwise, the window would shrink beside a busy event loop.
 */
export const activeTime = (host: FlightHost, now: Millis): number => now - host.totalBlockedMs(now);

/** The lane whose space a request takes, and the line whose progress it shows (progress.ts). */
export type Departure = { readonly lane: Lane; readonly line: Line };

type Load = { calls: number; workUs: number };

/** More writes would only wait in the client's session, where renewals need space too. */
const callsMax: Readonly<Record<CallKind, number>> = {
  write: storeLimits.sessionWindow - 24,
  read: 8192,
};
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
    small: { calls: 0, workUs: 0 },
    large: { calls: 0, workUs: 0 },
    "new-groups": { calls: 0, workUs: 0 },
    "old-groups": { calls: 0, workUs: 0 },
  };
  #usedUs = 0;
  /** The lane that had the most work in flight when the window was last full. */
  #busiest: Lane = "small";
  readonly #calls: Record<CallKind, number> = { read: 0, write: 0 };
  /** Whether a call is being timed. Two calls in flight would report the same stall twice. */
  readonly #isTiming: Record<CallKind, boolean> = { read: false, write: false };
  #isFull = false;

  constructor(host: FlightHost, progress: Progress, consistency: ReadConsistency) {
    this.#consistency = consistency;
    this.#progress = progress;
    this.#host = host;
  }

  /** See `WindowSize.closedUntil`. */
  get closedUntil(): number | null {
    return this.#size.closedUntil;
  }

  /** A drain can take seconds, so the other lanes stay open until the busiest one is empty. */
  #isOpenDuringDrain(lane: Lane): boolean {
    return lane !== this.#busiest && this.#loads[this.#busiest].calls > 0;
  }

  workUsIn(lane: Lane): number {
    return this.#loads[lane].workUs;
  }

  /** A lane can always use half of the window, even if a few large calls overfill it. */
  hasSpace(lane: Lane, kind: CallKind): boolean {
    if (this.closedUntil !== null && !this.#isOpenDuringDrain(lane)) return false;
    const { calls, workUs } = this.#loads[lane];
    if (calls < callsInFlightMin) return true;
    const { sizeUs } = this.#size;
    const hasFreeWork = this.#usedUs < sizeUs || workUs < sizeUs / 2;
    return hasFreeWork && this.#calls[kind] < callsMax[kind];
  }

  /** Updates the size before waiting calls are sent. `kind` is the slowest kind among them. */
  resize(kind: CallKind, now: Millis): void {
    const host = this.#host;
    const sentAt = activeTime(host, now);
    if (this.#size.advance(this.#usedUs, sentAt) !== "probe") return;
    const deadline = addMs(now, backlogLimits.defaultTimeoutMs);
    host.submit(
      { operation: probes[kind], consistency: this.#consistency, retryOf: null, deadline },
      (result) => {
        const endedAt = activeTime(host, host.now);
        // The probe is ahead of all waiting calls, so its time must not count against them.
        if (!isTimeout(result)) this.#progress.onAnswer(sentAt, endedAt);
        this.isQuick[kind] = false;
        this.#size.onProbed(kind, result.kind === "committed" ? endedAt - sentAt : null, endedAt);
      },
    );
  }

  /** Reports whether calls are waiting for space although all that fit have been sent. */
  setFull(isFull: boolean, now: Millis): void {
    this.#isFull = isFull;
    if (!isFull) return this.#size.onIdle(activeTime(this.#host, now));
    if (this.closedUntil !== null) return;
    for (const lane of lanes)
      if (this.workUsIn(lane) > this.workUsIn(this.#busiest)) this.#busiest = lane;
    this.#size.onFull(this.#usedUs, activeTime(this.#host, now));
  }

  /** Hands a request to the client, and counts it until its result arrives. */
  send(request: Request, { lane, line }: Departure, now: Millis, onResult: OnResult): void {
    const host = this.#host;
    const load = this.#loads[lane];
    const kind = kindOf(request.operation);
    const workUs = estimateWorkUs(request.operation);
    const sentAt = activeTime(host, now);
    load.calls += 1;
    load.workUs += workUs;
    this.#usedUs += workUs;
    this.#calls[kind] += 1;
    this.#progress.onSent(line, sentAt);
    // In a full window, even the first call shares its batch with many others.
    const isTimed = !this.#isFull && !this.#isTiming[kind] && this.#usedUs <= timedUsMax;
    if (isTimed) this.#isTiming[kind] = true;
    host.submit(request, (result) => {
      const endedAt = activeTime(host, host.now);
      load.calls -= 1;
      load.workUs -= workUs;
      this.#usedUs -= workUs;
      this.#calls[kind] -= 1;
      assert(load.calls > 0 || load.workUs === 0, "a request leaves the window once");
      this.#progress.onEnded(line);
      if (isTimed) this.#isTiming[kind] = false;
      if (isTimed && result.kind === "committed") this.#onLatency(kind, endedAt - sentAt);
      if (!isTimeout(result)) this.#onAnswer(lane, { workUs, sentAt }, endedAt);
      onResult(result);
    });
  }

  #onLatency(kind: CallKind, latencyMs: number): void {
    this.#size.onLatency(kind, latencyMs);
    this.isQuick[kind] = latencyMs <= quickMs;
  }

  #onAnswer(lane: Lane, { workUs, sentAt }: { workUs: number; sentAt: number }, now: number): void {
    this.#progress.onAnswer(sentAt, now);
    // The lanes that stay open must not prolong a drain that waits for an ignored call.
    if (this.closedUntil === null || !this.#isOpenDuringDrain(lane))
      this.#size.onAnswered(workUs, lane === this.#busiest, now);
  }
}
