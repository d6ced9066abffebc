/**
 * Supervises a command that runs under a lock (see client/locks/lock-holder.ts). This module starts
 * the command, forwards signals, and stops the command if the lock is lost. The module is
 * deterministic, because lock-process.ts supplies the time and performs all process operations.
 *
 * If the lock's lease cannot be renewed, the lock is considered lost after two thirds of the TTL.
 * The command receives SIGTERM at that point, and SIGKILL after five sixths of the TTL. Both
 * signals are sent before another client can acquire the lock (see client/locks/lease-renewer.ts).
 */
import { must } from "../../../base/assert.ts";
import { addMs, type Millis, minTime, noDeadline } from "../../../base/ids.ts";
import { leaseFractions } from "../../../client/locks/lease-renewer.ts";
import {
  type HeldLock,
  type LockConnection,
  LockHolder,
  type LockHolderOptions,
  type LockListener,
  type LockOutcome,
  type NotAcquired,
} from "../../../client/locks/lock-holder.ts";
import {
  type ForwardedSignal,
  type ProcessExit,
  terminationSignals,
} from "../../../platform/child-process.ts";
import { duplicateSignalMs } from "../../signals.ts";

type TerminationSignal = (typeof terminationSignals)[number];

const isTerminationSignal = (signal: ForwardedSignal): signal is TerminationSignal =>
  (terminationSignals as readonly string[]).includes(signal);

/** Returns the time between SIGTERM and SIGKILL for a lock with the given TTL. */
export const gracePeriodMs = (ttlMs: number): number =>
  Math.floor(ttlMs * (leaseFractions.stop - leaseFractions.valid));

/** The reason why the lock was released. */
type ReleaseCause =
  | { readonly kind: "ran"; readonly exit: ProcessExit }
  | { readonly kind: "not-started" }
  | { readonly kind: "interrupted"; readonly signal: TerminationSignal };

export type LockedCommandResult =
  | ReleaseCause
  | NotAcquired
  /** The lock was lost before the command exited. */
  | (Extract<LockOutcome, { kind: "lost" }> & {
      /**
       * True if the command was stopped because the lock was lost, false if it had already exited.
       */
      readonly wasStopped: boolean;
      readonly exit: ProcessExit;
    });

/** The side effects that a `LockedCommand` needs its caller to perform. */
export type LockedCommandEffects = LockConnection & {
  /** Starts the command. The caller must later call `onExit` or `onStartFailed`. */
  readonly start: (held: HeldLock) => void;
  readonly signal: (signal: ForwardedSignal | "SIGKILL" | "SIGCONT") => void;
  readonly onWaiting: LockListener["onWaiting"];
  /** Reports the final result. No other callback is called after this one. */
  readonly onEnd: (result: LockedCommandResult, isReleased: boolean) => void;
};

export class LockedCommand {
  readonly #holder: LockHolder;
  readonly #effects: LockedCommandEffects;
  readonly #graceMs: number;
  /**
   * Signals waiting to be forwarded to the command. They are sent only after `step` has checked
   * whether the lock is still held.
   */
  readonly #forwarded: (ForwardedSignal | "SIGCONT")[] = [];
  #killAt: Millis = noDeadline;
  #wasStopped = false;
  #cause: ReleaseCause | null = null;
  /** The time at which the lock's release started. */
  #releasedAt: Millis = noDeadline;

  constructor(options: LockHolderOptions, effects: LockedCommandEffects, now: Millis) {
    this.#effects = effects;
    this.#graceMs = gracePeriodMs(options.ttlMs);
    this.#holder = new LockHolder(
      options,
      {
        ...effects,
        onHeld: effects.start,
        onLost: (stopBy, now) => this.#stop(stopBy, now),
        onEnd: (outcome, isReleased) => effects.onEnd(this.#resultOf(outcome), isReleased),
      },
      now,
    );
  }

  /**
   * Performs any work that is due. Call this after every event, and at the time returned by
   * `wakeAt`.
   */
  step(now: Millis): void {
    this.#holder.step(now);
    if (this.#holder.phase === "ended") return;
    if (this.#holder.phase === "releasing") this.#releasedAt = minTime(this.#releasedAt, now);
    if (now >= this.#killAt) {
      this.#killAt = noDeadline;
      this.#effects.signal("SIGKILL");
    }
    // The lock may have been lost while this process was suspended. The command must then receive
    // SIGTERM or SIGKILL before a forwarded SIGCONT resumes it. Forwarded signals are therefore
    // sent last.
    for (const signal of this.#forwarded.splice(0)) this.#effects.signal(signal);
  }

  wakeAt(now: Millis): Millis {
    return minTime(this.#holder.wakeAt(now), this.#killAt);
  }

  onSignal(signal: ForwardedSignal, now: Millis): void {
    if (this.#isRunning()) {
      this.#forwarded.push(signal);
      return;
    }
    if (!isTerminationSignal(signal)) return;
    if (this.#holder.phase === "acquiring") this.#release({ kind: "interrupted", signal }, now);
    else if (now >= addMs(this.#releasedAt, duplicateSignalMs)) this.#holder.abandonRelease(now);
  }

  /**
   * Called when this process resumes after being suspended with SIGSTOP. The command is resumed
   * only after the lock has been checked.
   */
  onResumed(): void {
    if (this.#isRunning()) this.#forwarded.push("SIGCONT");
  }

  onStartFailed(now: Millis): void {
    this.#release({ kind: "not-started" }, now);
  }

  onExit(exit: ProcessExit, now: Millis): void {
    this.#killAt = noDeadline;
    this.#release({ kind: "ran", exit }, now);
  }

  #isRunning(): boolean {
    return this.#holder.phase === "held" || this.#holder.phase === "lost";
  }

  /**
   * Stops the command because the lock was lost. The command receives SIGTERM, followed by SIGKILL
   * at `stopBy` or after the grace period, whichever comes first. If `stopBy` has already passed,
   * the command receives only SIGKILL.
   *
   * The command gets the grace period even if the cluster has already expired or revoked the lease.
   * In that case, another client may acquire the lock while the command is still running.
   */
  #stop(stopBy: Millis, now: Millis): void {
    this.#wasStopped = true;
    this.#killAt = minTime(stopBy, addMs(now, this.#graceMs));
    if (now < this.#killAt) this.#effects.signal("SIGTERM");
  }

  #release(cause: ReleaseCause, now: Millis): void {
    this.#cause = cause;
    this.#holder.release(now);
  }

  #resultOf(outcome: LockOutcome): LockedCommandResult {
    if (outcome.kind !== "released" && outcome.kind !== "cancelled" && outcome.kind !== "lost")
      return outcome;
    const cause = must(this.#cause, "these outcomes follow a release");
    if (outcome.kind !== "lost" || cause.kind !== "ran") return cause;
    // Any processes that the command left behind are killed without a grace period.
    this.#effects.signal("SIGKILL");
    return { ...outcome, wasStopped: this.#wasStopped, exit: cause.exit };
  }
}
