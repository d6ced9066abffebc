/**
 * Decides how much estimated work (cost.ts) a client may have in flight.
 *
 * The window holds what the cluster completes within a *target time*, which is a few times the
 * latency of a small call that has no others ahead of it. Without a backlog, the estimates are taken
 * at their word. During a backlog, the size follows the measured rate of answers, round by round.
 *
 * A full window hides whether calls are slow because they wait for each other, or because the disks
 * or the network have become slow. If the rate drops, the window therefore drains, as in BBR, and an
 * empty request measures the latency again.
 */
import type { CallKind } from "../call.ts";

const sizing = {
  /** A write can wait for two syncs, and the third share lets the window grow. */
  latenciesPerTarget: 3,
  /** Covers batching, jitter and the client's own work. */
  slackMs: 100,
  /** However slow the cluster is, a call should not wait longer than this for the others. */
  queueMsMax: 1000,
  /** The minimum interval between drains, as a multiple of the target time. */
  targetsPerDrain: 20,
  /** The growth if a probe shows that the latency has held the calls back. */
  growthMax: 16,
  /** The measured size is forgotten this long after a backlog has ended. */
  memoryMs: 1000,
} as const;

/** While one large call is applied, a second can be replicated and a third sent. */
export const callsInFlightMin = 3;

/** What the cluster has answered in one round. `calls` counts only those of the busiest lane. */
type Round = { workUs: number; calls: number; elapsedMs: number };

const emptyRound = (): Round => ({ workUs: 0, calls: 0, elapsedMs: 0 });

type Phase =
  | { readonly kind: "open"; readonly since: number }
  /** A round lasts until `workUs` has been answered, or for the target time. */
  | { readonly kind: "measuring"; readonly since: number; readonly workUs: number }
  /** Nothing is sent until the window is empty, and then only the probe, which has a deadline. */
  | { readonly kind: "draining" | "probing"; readonly until: number };

/** The estimated microseconds that are answered per millisecond if the estimates are right. */
const nominalRate = 1000;

export class WindowSize {
  #sizeUs: number = nominalRate * sizing.slackMs;
  #phase: Phase = { kind: "open", since: Number.NEGATIVE_INFINITY };
  /** The lower of the last two samples, so that a single stall does not widen the window. */
  readonly #latenciesMs: Record<CallKind, number> = { read: 0, write: 0 };
  readonly #lastSamplesMs: Record<CallKind, number | null> = { read: null, write: null };
  #round = emptyRound();
  /** Answers come in batches, so a single round can catch many more or fewer than its share. */
  #previousRound = emptyRound();
  /** The highest rate since the last drain. */
  #peakRate = nominalRate;
  /** The last time that the size was taken from the estimates. */
  #idleAt = 0;
  #latencyBeforeDrainMs = 0;
  #drainedAt = Number.NEGATIVE_INFINITY;

  get sizeUs(): number {
    return this.#sizeUs;
  }

  /** When a drain gives up on the requests in flight, or null if calls may be sent. */
  get closedUntil(): number | null {
    return "until" in this.#phase ? this.#phase.until : null;
  }

  get #latencyMs(): number {
    return Math.max(this.#latenciesMs.read, this.#latenciesMs.write);
  }

  get #targetMs(): number {
    const { slackMs, latenciesPerTarget, queueMsMax } = sizing;
    return slackMs + Math.min(latenciesPerTarget * this.#latencyMs, this.#latencyMs + queueMsMax);
  }

  /** Records the latency of a small call that had almost nothing ahead of it. */
  onLatency(kind: CallKind, latencyMs: number): void {
    this.#latenciesMs[kind] = Math.min(latencyMs, this.#lastSamplesMs[kind] ?? latencyMs);
    this.#lastSamplesMs[kind] = latencyMs;
  }

  onAnswered(workUs: number, isInBusiestLane: boolean, now: number): void {
    if (this.#phase.kind === "draining") this.#phase = this.#draining(now);
    if (this.#phase.kind !== "measuring") return;
    this.#round.workUs += workUs;
    if (isInBusiestLane) this.#round.calls += 1;
  }

  /** Call it whenever no call is waiting. */
  onIdle(now: number): void {
    if (this.#phase.kind !== "open") this.#phase = { kind: "open", since: now };
    if (now - this.#phase.since < sizing.memoryMs) return;
    this.#sizeUs = nominalRate * this.#targetMs;
    this.#idleAt = now;
    this.#peakRate = nominalRate;
    this.#round = emptyRound();
  }

  /** Call it if calls are still waiting after the window has been filled up to `usedUs`. */
  onFull(usedUs: number, now: number): void {
    if (this.#phase.kind !== "open") return;
    this.#phase = { kind: "measuring", since: now, workUs: usedUs };
    this.#previousRound = this.#round;
    this.#round = emptyRound();
  }

  /** Ends a round or a drain that is over. With "probe", send one and then call `onProbed`. */
  advance(usedUs: number, now: number): "probe" | null {
    if (this.#phase.kind === "measuring") this.#measure(this.#phase, now);
    const until = this.closedUntil;
    if (until === null) return null;
    if (now >= until) this.#reopen(now);
    if (this.#phase.kind !== "draining" || usedUs > 0) return null;
    this.#phase = { kind: "probing", until: Number.POSITIVE_INFINITY };
    return "probe";
  }

  /** `latencyMs` is null if the probe has failed. */
  onProbed(kind: CallKind, latencyMs: number | null, now: number): void {
    if (latencyMs !== null) {
      this.onLatency(kind, latencyMs);
      // The other kind is no slower, or has no calls at present.
      const other = kind === "read" ? "write" : "read";
      this.#latenciesMs[other] = Math.min(this.#latenciesMs[other], latencyMs);
    }
    if (this.#phase.kind !== "probing") return;
    // A much higher latency counts once a second probe has confirmed it.
    if (latencyMs !== null && latencyMs > this.#targetMs / 2 + this.#latencyMs / 2)
      this.#phase = this.#draining(now);
    else this.#reopen(now);
  }

  #measure({ since, workUs }: Extract<Phase, { kind: "measuring" }>, now: number): void {
    const round = this.#round;
    const targetMs = this.#targetMs;
    round.elapsedMs = Math.max(now - since, 1);
    const isOver = round.workUs >= workUs || round.elapsedMs >= targetMs;
    if (!isOver || round.calls < callsInFlightMin) return;
    const rate = this.#rate;
    this.#sizeUs = rate * targetMs;
    this.#latencyBeforeDrainMs = this.#latencyMs;
    this.#peakRate = Math.max(this.#peakRate, rate);
    this.#phase = this.#shouldDrain(rate, now) ? this.#draining(now) : { kind: "open", since: now };
  }

  /** A drain lasts while answers keep coming, so that a call without an answer cannot block it. */
  #draining(now: number): Phase {
    return { kind: "draining", until: now + this.#targetMs + sizing.queueMsMax };
  }

  #shouldDrain(rate: number, now: number): boolean {
    const intervalMs = sizing.targetsPerDrain * this.#targetMs;
    if (now - this.#drainedAt < intervalMs) return false;
    const isUnmeasured = this.#lastSamplesMs.read === null && this.#lastSamplesMs.write === null;
    const hasSlowed = rate < this.#peakRate / 2 && this.#round.elapsedMs > this.#targetMs;
    // A high latency would keep the window wide after its cause is gone.
    const isOutdated = this.#latencyMs > sizing.slackMs / 2 && now - this.#idleAt >= intervalMs;
    return isUnmeasured || hasSlowed || isOutdated;
  }

  /** The rate of answers in the last two rounds. */
  get #rate(): number {
    const last = this.#round;
    const previous = this.#previousRound;
    return (last.workUs + previous.workUs) / (last.elapsedMs + previous.elapsedMs);
  }

  #reopen(now: number): void {
    const { workUs, elapsedMs } = this.#round;
    // If the latency explains the last round, its rate says little about what the cluster can do.
    const hasQueued = elapsedMs > sizing.latenciesPerTarget * this.#latencyMs;
    const grownUs = Math.min(sizing.growthMax * workUs, nominalRate * this.#targetMs);
    const grows = !hasQueued && this.#latencyMs > 2 * this.#latencyBeforeDrainMs;
    this.#sizeUs = Math.max(this.#rate * this.#targetMs, grows ? grownUs : 0);
    this.#peakRate = this.#rate;
    this.#drainedAt = now;
    this.#phase = { kind: "open", since: now };
  }
}
