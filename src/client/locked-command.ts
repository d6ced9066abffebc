/**
 * Runs a command while a lock or an election is held: waits for the lock, starts the command,
 * forwards signals, stops the command if the lock is lost, and releases the lock. Deterministic and
 * without I/O: the caller passes in the time and the functions that send requests and start processes.
 *
 * The lock client stops relying on its lease at two thirds of the TTL. The command then gets
 * SIGTERM, and at five sixths of the TTL SIGKILL, before another client can hold the lock (see
 * lease-renewer.ts).
 */
import { assert, unreachable } from "../base/assert.ts";
import { addMs, type Millis, minTime, noDeadline } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { KeyVersion } from "../store/command.ts";
import { leaseFractions } from "./lease-renewer.ts";
import { LockClient, type LockRequest } from "./lock-client.ts";
import { nonceMax } from "./lock-queue.ts";
import type { RequestResult } from "./request.ts";

/** These signals cancel the wait for the lock. A running command gets all of `forwardedSignals`. */
const terminationSignals = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const;
export const forwardedSignals = [...terminationSignals, "SIGUSR1", "SIGUSR2"] as const;
type TerminationSignal = (typeof terminationSignals)[number];
export type ForwardedSignal = (typeof forwardedSignals)[number];

const isTerminationSignal = (signal: ForwardedSignal): signal is TerminationSignal =>
  (terminationSignals as readonly string[]).includes(signal);

/** Time between SIGTERM and SIGKILL. */
export const gracePeriodMs = (ttlMs: number): number =>
  Math.floor(ttlMs * (leaseFractions.stop - leaseFractions.valid));

/**
 * One Ctrl-C can arrive twice (from the terminal, and forwarded by a parent process such as npm),
 * or after it has already ended the command. A second Ctrl-C of the user comes later than this.
 */
export const duplicateSignalMs = 300;

/** How a process ended. Exactly one field is not null. */
export type ProcessExit = { readonly code: number | null; readonly signal: string | null };

export type LockedCommandResult =
  | { readonly kind: "ran"; readonly exit: ProcessExit }
  /**
   * The command was started and the lock was lost before the command ended: the lease could not be
   * renewed, or it expired or was revoked in the cluster.
   */
  | {
      readonly kind: "lost";
      readonly reason: "not-renewed" | "lease-ended";
      /** Whether the command was stopped because of that, or had already ended by itself. */
      readonly wasStopped: boolean;
      readonly exit: ProcessExit;
      /** The last failed request, if the last one failed. */
      readonly result: RequestResult | null;
    }
  /** In the following cases the command was not started. */
  | { readonly kind: "not-started" }
  | { readonly kind: "busy"; readonly predecessor: KeyVersion | null }
  | { readonly kind: "interrupted"; readonly signal: TerminationSignal }
  | { readonly kind: "unanswered" | "refused"; readonly result: RequestResult | null };

/** What a locked command does. The caller performs it. */
export type LockedCommandEffects = {
  readonly submit: (
    request: LockRequest,
    onResult: (result: RequestResult, now: Millis) => void,
  ) => void;
  /** Starts the command. `onExit` or `onStartFailed` must be called later. */
  readonly start: (held: { readonly token: number; readonly key: string }) => void;
  readonly signal: (signal: ForwardedSignal | "SIGKILL" | "SIGCONT") => void;
  /** Called once per queue entry. */
  readonly onWaiting: (predecessor: KeyVersion) => void;
  /**
   * The last call. `isReleased`: false if no node confirmed the release; the queue entry then expires
   * with its lease.
   */
  readonly onEnd: (result: LockedCommandResult, isReleased: boolean) => void;
};

type Phase =
  | { readonly kind: "acquiring"; readonly responseDeadline: Millis }
  | { readonly kind: "running" }
  | {
      readonly kind: "stopping";
      readonly reason: "not-renewed" | "lease-ended";
      readonly killAt: Millis;
    }
  | {
      readonly kind: "releasing";
      readonly result: LockedCommandResult;
      readonly startedAt: Millis;
      readonly deadline: Millis;
    }
  | { readonly kind: "ended" };

export type LockedCommandOptions = {
  /** Prefix of the keys in the queue (lock-queue.ts). */
  readonly prefix: string;
  /** Value of this client's key. */
  readonly value: Uint8Array;
  /** Number of holders at the same time. */
  readonly limit: number;
  readonly random: Random;
  readonly ttlMs: number;
  /** Maximum time to wait for the lock. 0: the lock client does not wait, so only the time for responses is limited. */
  readonly waitMs: number;
  /** Maximum time to wait for a response when entering and leaving the queue. */
  readonly requestTimeoutMs: number;
};

export class LockedCommand {
  readonly #options: LockedCommandOptions;
  readonly #effects: LockedCommandEffects;
  readonly #waitUntil: Millis;
  #lockClient: LockClient;
  #phase: Phase;
  /** Signals for the command that are sent after the lock was checked. */
  readonly #forwarded: (ForwardedSignal | "SIGCONT")[] = [];
  #reportedWaiting: LockClient | null = null;
  #isKilled = false;
  /** Whether a response has shown another client before this one in the queue. */
  #hasSeenPredecessor = false;
  /** The last request, if it failed. */
  #lastFailure: RequestResult | null = null;

  constructor(options: LockedCommandOptions, effects: LockedCommandEffects, now: Millis) {
    this.#options = options;
    this.#effects = effects;
    this.#waitUntil = options.waitMs === 0 ? noDeadline : addMs(now, options.waitMs);
    this.#lockClient = this.#createLockClient(now);
    this.#phase = { kind: "acquiring", responseDeadline: addMs(now, options.requestTimeoutMs) };
  }

  /** Does what is due. Call it after every event and at `wakeAt`. */
  step(now: Millis): void {
    if (this.#phase.kind === "ended") return;
    this.#submitRequests(now);
    this.#advance(now);
    if (this.#hasEnded()) return;
    this.#submitRequests(now);
    // Stop signals go first: after a suspension, a command that has lost its lock must not continue
    // before it is stopped.
    for (const signal of this.#forwarded.splice(0)) this.#effects.signal(signal);
  }

  wakeAt(now: Millis): Millis {
    const lockWakeAt = this.#lockClient.wakeAt(now);
    switch (this.#phase.kind) {
      case "acquiring": {
        const responseDeadline = this.#needsResponse() ? this.#phase.responseDeadline : noDeadline;
        return minTime(lockWakeAt, minTime(this.#waitUntil, responseDeadline));
      }
      case "running":
        return lockWakeAt;
      case "stopping":
        return this.#isKilled ? noDeadline : this.#phase.killAt;
      case "releasing":
        if (this.#lockClient.state.kind === "ended") return now;
        return minTime(lockWakeAt, this.#phase.deadline);
      case "ended":
        return noDeadline;
      default:
        return unreachable(this.#phase);
    }
  }

  onSignal(signal: ForwardedSignal, now: Millis): void {
    switch (this.#phase.kind) {
      case "acquiring":
        if (isTerminationSignal(signal)) this.#release({ kind: "interrupted", signal }, now);
        return;
      case "running":
      case "stopping":
        this.#forwarded.push(signal);
        return;
      case "releasing": {
        const isNewSignal = now >= addMs(this.#phase.startedAt, duplicateSignalMs);
        if (isNewSignal && isTerminationSignal(signal))
          this.#phase = { ...this.#phase, deadline: now };
        return;
      }
      case "ended":
        return;
      default:
        return unreachable(this.#phase);
    }
  }

  /**
   * This process was suspended (SIGSTOP) and continues now. The command continues after the lock
   * has been checked.
   */
  onResumed(): void {
    if (this.#phase.kind === "running" || this.#phase.kind === "stopping") {
      this.#forwarded.push("SIGCONT");
    }
  }

  onStartFailed(now: Millis): void {
    assert(this.#phase.kind === "running", "the start was requested");
    this.#release({ kind: "not-started" }, now);
  }

  onExit(exit: ProcessExit, now: Millis): void {
    const phase = this.#phase;
    if (phase.kind === "stopping") {
      this.#onLockLost(phase.reason, true, exit);
    } else if (now >= this.#lockClient.validUntil) {
      // For example, both processes were suspended for a long time, and the command continued
      // first.
      this.#onLockLost("not-renewed", false, exit);
    } else if (this.#lockClient.state.kind === "ended") {
      this.#onLockLost("lease-ended", false, exit);
    } else {
      assert(phase.kind === "running", "only a started command can end");
      this.#release({ kind: "ran", exit }, now);
    }
  }

  /** Each lock client has a new queue entry. If the entry is lost before the lock is acquired, another client takes its place. */
  #createLockClient(now: Millis): LockClient {
    const { prefix, value, limit, ttlMs, waitMs, random } = this.#options;
    const nonce = random.below(nonceMax);
    return new LockClient({ prefix, nonce, value, ttlMs, limit, now, shouldWait: waitMs > 0 });
  }

  #hasEnded(): boolean {
    return this.#phase.kind === "ended";
  }

  #submitRequests(now: Millis): void {
    const client = this.#lockClient;
    for (const request of client.drainRequests(now)) {
      this.#effects.submit(request, (result, now) => {
        if (client !== this.#lockClient) return;
        this.#lastFailure = result.kind === "committed" ? null : result;
        client.onResult(request, result, now);
      });
    }
  }

  #advance(now: Millis): void {
    switch (this.#phase.kind) {
      case "acquiring":
        return this.#acquire(now, this.#phase.responseDeadline);
      case "running":
        if (this.#lockClient.state.kind === "ended") this.#stop(now);
        return;
      case "stopping":
        if (now < this.#phase.killAt || this.#isKilled) return;
        this.#isKilled = true;
        this.#effects.signal("SIGKILL");
        return;
      case "releasing": {
        const hasEnded = this.#lockClient.state.kind === "ended";
        if (hasEnded || now >= this.#phase.deadline) this.#finish(this.#phase.result);
        return;
      }
      case "ended":
        return;
      default:
        return unreachable(this.#phase);
    }
  }

  /** Whether the next response must arrive in time. A client that may wait for the lock also waits for the cluster. */
  #needsResponse(): boolean {
    const { kind } = this.#lockClient.state;
    return kind === "enqueuing" || (kind === "waiting" && this.#options.waitMs === 0);
  }

  #acquire(now: Millis, responseDeadline: Millis): void {
    const { state } = this.#lockClient;
    const isBehind =
      state.kind === "waiting" ? state.predecessor !== null : state.kind === "releasing";
    if (isBehind) this.#hasSeenPredecessor = true;
    if (state.kind === "held") return this.#start(state.token);
    if (state.kind === "ended") return this.#onLockEnded(state, now);
    if (this.#needsResponse() && now >= responseDeadline) {
      return this.#finish({ kind: "unanswered", result: this.#lastFailure });
    }
    // The lock client leaves the queue by itself if it should not wait.
    if (state.kind === "releasing") return this.#release({ kind: "busy", predecessor: null }, now);
    if (now >= this.#waitUntil) {
      const predecessor = state.kind === "waiting" ? state.predecessor : null;
      return this.#release({ kind: "busy", predecessor }, now);
    }
    if (state.kind !== "waiting" || state.predecessor === null) return;
    if (this.#reportedWaiting === this.#lockClient) return;
    this.#reportedWaiting = this.#lockClient;
    this.#effects.onWaiting(state.predecessor);
  }

  #onLockEnded(state: Extract<LockClient["state"], { kind: "ended" }>, now: Millis): void {
    switch (state.reason) {
      case "lost":
        this.#hasSeenPredecessor = false;
        this.#lockClient = this.#createLockClient(now);
        this.#phase = {
          kind: "acquiring",
          responseDeadline: addMs(now, this.#options.requestTimeoutMs),
        };
        return;
      case "busy":
      case "released":
        return this.#finish({ kind: "busy", predecessor: null });
      case "refused":
        return this.#finish({ kind: "refused", result: state.result });
      default:
        return unreachable(state.reason);
    }
  }

  #start(token: number): void {
    this.#phase = { kind: "running" };
    this.#effects.start({ token, key: this.#lockClient.key });
  }

  /**
   * If the lease was ended by the cluster, another client may already hold the lock. The command
   * still gets the grace period, but no more.
   */
  #stop(now: Millis): void {
    const { validUntil, stopBy } = this.#lockClient;
    const reason = now < validUntil ? "lease-ended" : "not-renewed";
    const graceMs = gracePeriodMs(this.#options.ttlMs);
    const killAt = minTime(stopBy, addMs(now, graceMs));
    this.#phase = { kind: "stopping", reason, killAt };
    if (now < killAt) this.#effects.signal("SIGTERM");
    else this.#advance(now);
  }

  #release(result: LockedCommandResult, now: Millis): void {
    this.#lockClient.release(now);
    const deadline = addMs(now, this.#options.requestTimeoutMs);
    this.#phase = { kind: "releasing", result, startedAt: now, deadline };
  }

  /** Kills the remaining processes of the command without a grace period. */
  #onLockLost(reason: "not-renewed" | "lease-ended", wasStopped: boolean, exit: ProcessExit): void {
    this.#effects.signal("SIGKILL");
    const result: LockedCommandResult = {
      kind: "lost",
      reason,
      wasStopped,
      exit,
      result: this.#lastFailure,
    };
    this.#phase = { kind: "releasing", result, startedAt: noDeadline, deadline: 0 as Millis };
  }

  #finish(result: LockedCommandResult): void {
    const isReleased = this.#lockClient.state.kind === "ended";
    this.#phase = { kind: "ended" };
    // It is unknown whether another client holds the lock.
    const isUnanswered = result.kind === "busy" && !this.#hasSeenPredecessor;
    const known = isUnanswered
      ? ({ kind: "unanswered", result: this.#lastFailure } as const)
      : result;
    this.#effects.onEnd(known, isReleased);
  }
}
