/**
 * Supervises a command while a lock is held (client/locks/lock-holder.ts): starts it, forwards signals, and
 * stops it if the lock is lost. Deterministic: lock-process.ts passes in the time and the process.
 *
 * The holder stops relying on its lease at two thirds of the TTL. The command then gets SIGTERM, and at
 * five sixths of the TTL SIGKILL, before another client can hold the lock (client/locks/lease-renewer.ts).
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

/** Time between SIGTERM and SIGKILL. */
export const gracePeriodMs = (ttlMs: number): number =>
  Math.floor(ttlMs * (leaseFractions.stop - leaseFractions.valid));

/** Why the lock was released. */
type ReleaseCause =
  | { readonly kind: "ran"; readonly exit: ProcessExit }
  | { readonly kind: "not-started" }
  | { readonly kind: "interrupted"; readonly signal: TerminationSignal };

export type LockedCommandResult =
  | ReleaseCause
  | NotAcquired
  /** The lock was lost before the command ended. */
  | (Extract<LockOutcome, { kind: "lost" }> & {
      /** Whether the command was stopped because of that, or had already ended by itself. */
      readonly wasStopped: boolean;
      readonly exit: ProcessExit;
    });

/** What a locked command does. The caller performs it. */
export type LockedCommandEffects = LockConnection & {
  /** Starts the command. `onExit` or `onStartFailed` must be called later. */
  readonly start: (held: HeldLock) => void;
  readonly signal: (signal: ForwardedSignal | "SIGKILL" | "SIGCONT") => void;
  readonly onWaiting: LockListener["onWaiting"];
  /** The last call. */
  readonly onEnd: (result: LockedCommandResult, isReleased: boolean) => void;
};

export class LockedCommand {
  readonly #holder: LockHolder;
  readonly #effects: LockedCommandEffects;
  readonly #graceMs: number;
  /** Signals for the command that are sent after the lock was checked. */
  readonly #forwarded: (ForwardedSignal | "SIGCONT")[] = [];
  #killAt: Millis = noDeadline;
  #wasStopped = false;
  #cause: ReleaseCause | null = null;
  /** When the release of the lock began. */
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

  /** Does what is due. Call it after every event and at `wakeAt`. */
  step(now: Millis): void {
    this.#holder.step(now);
    if (this.#holder.phase === "ended") return;
    if (this.#holder.phase === "releasing") this.#releasedAt = minTime(this.#releasedAt, now);
    if (now >= this.#killAt) {
      this.#killAt = noDeadline;
      this.#effects.signal("SIGKILL");
    }
    // Stop signals go first: after a suspension, a command that has lost its lock must not continue
    // before it is stopped.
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
   * This process was suspended (SIGSTOP) and continues now. The command continues after the lock
   * has been checked.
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
   * If the lease was ended by the cluster, another client may already hold the lock. The command
   * still gets the grace period, but no more.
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
    // The remaining processes of the command get no grace period.
    this.#effects.signal("SIGKILL");
    return { ...outcome, wasStopped: this.#wasStopped, exit: cause.exit };
  }
}
