/** Counts the requests that a window has in flight, and decides whether there is space for more. */
import { assert, must } from "../../base/assert.ts";
import { addMs, type Millis } from "../../base/ids.ts";
import { type Operation, readRevisionOperation, storeLimits } from "../../operations/command.ts";
import {
  type Call,
  type CallKind,
  createCall,
  type Lane,
  lanes,
  type OnCompleted,
} from "../call.ts";
import type { ReadConsistency, Rejection, RequestResult } from "../request.ts";
import { clientLimits } from "../timing.ts";
import { backlogLimits } from "./backlog.ts";
import { estimateWorkUs } from "./cost.ts";
import type { Progress } from "./progress.ts";
import { callsInFlightMin, WindowSize } from "./window-size.ts";

export type FlightHost = {
  readonly now: Millis;
  send(call: Call, onCompleted: OnCompleted, now?: Millis): void;
  totalBlockedMs(now: Millis): number;
};

/**
 * Returns the *active time*, which stands still while the event loop is blocked. Latencies and rates
 * must both be measured in it. Otherwise, the window would shrink beside a busy event loop.
 */
export const activeTime = (host: FlightHost, now: Millis): number => now - host.totalBlockedMs(now);

type Load = { calls: number; workUs: number };

/** More writes would only wait in the client's session, where renewals need space too. */
const callsMax: Readonly<Record<CallKind, number>> = {
  write: storeLimits.sessionWindow - 24,
  read: clientLimits.readsInFlightMax,
};
/** A call shows the latency if it has at most this much work, together with the calls ahead. */
const timedUsMax = 500;

const probes: Readonly<Record<CallKind, Operation>> = {
  read: readRevisionOperation,
  write: { kind: "noop" },
};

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
  /** The call that is being timed. Two calls in flight would report the same stall twice. */
  readonly #timed: Record<CallKind, Call | null> = { read: null, write: null };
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

  /** See `setFull`. */
  get isFull(): boolean {
    return this.#isFull;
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
    host.send(createCall(probes[kind], deadline, { consistency: this.#consistency }), (result) => {
      const endedAt = activeTime(host, host.now);
      // The probe is ahead of all waiting calls, so its time must not count against them.
      if (!isTimeout(result)) this.#progress.onAnswer(sentAt, endedAt);
      this.#size.onProbed(kind, result.kind === "committed" ? endedAt - sentAt : null, endedAt);
    });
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

  /** Hands a call to the client, and counts it in a lane. `onCompleted` must call `remove`. */
  send(call: Call, lane: Lane, now: Millis, onCompleted: OnCompleted): void {
    const { kind } = call;
    const load = this.#loads[lane];
    call.flightLane = lane;
    call.workUs = estimateWorkUs(call.operation);
    call.admittedAt = activeTime(this.#host, now);
    load.calls += 1;
    load.workUs += call.workUs;
    this.#usedUs += call.workUs;
    this.#calls[kind] += 1;
    this.#progress.onSent(call.line, call.admittedAt);
    // In a full window, even the first call shares its batch with many others.
    if (!this.#isFull && this.#usedUs <= timedUsMax) this.#timed[kind] ??= call;
    this.#host.send(call, onCompleted, now);
  }

  /** Frees the space of a call that has its result. */
  remove(call: Call, result: RequestResult): void {
    const { kind, workUs, admittedAt } = call;
    const lane = must(call.flightLane, "a call leaves the window once");
    const load = this.#loads[lane];
    const now = activeTime(this.#host, this.#host.now);
    call.flightLane = null;
    load.calls -= 1;
    load.workUs -= workUs;
    this.#usedUs -= workUs;
    this.#calls[kind] -= 1;
    assert(load.calls > 0 || load.workUs === 0, "an empty lane has no work");
    this.#progress.onEnded(call.line);
    if (this.#timed[kind] === call) {
      this.#timed[kind] = null;
      if (result.kind === "committed") this.#size.onLatency(kind, now - admittedAt);
    }
    if (isTimeout(result)) return;
    this.#progress.onAnswer(admittedAt, now);
    // The lanes that stay open must not prolong a drain that waits for an ignored call.
    if (this.closedUntil === null || !this.#isOpenDuringDrain(lane))
      this.#size.onAnswered(workUs, lane === this.#busiest, now);
  }
}
