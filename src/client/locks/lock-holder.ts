/**
 * Holds a lock for a caller: waits for it within a time limit, enters the queue again if its entry is
 * lost while waiting, reports the loss of the lock, and releases it. Deterministic and without I/O.
 *
 * What runs under the lock is the caller's concern: a function in the library, a process on the command line.
 */
import { unreachable } from "../../base/assert.ts";
import { addMs, type Millis, minTime, noDeadline } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { KeyVersion } from "../../store/operations/command.ts";
import type { RequestResult } from "../request.ts";
import { LockClient, type LockServices, type LockState } from "./lock-client.ts";
import { nonceMax } from "./lock-queue.ts";

/** The queue entry of a holder. Its revision is the fencing token. */
export type HeldLock = { readonly token: number; readonly key: string };

/** The lease could not be renewed in time, or the queue entry is gone: its lease has ended, or another writer has deleted or replaced it. */
export type LossReason = "not-renewed" | "lease-ended";

/** In a `result`: the last request, if it failed. */
export type LockOutcome =
  /** The lock was held until `release`. */
  | { readonly kind: "released" }
  | { readonly kind: "lost"; readonly reason: LossReason; readonly result: RequestResult | null }
  /** `release` ended the wait. */
  | { readonly kind: "cancelled" }
  | NotAcquired;

export type NotAcquired =
  | { readonly kind: "busy"; readonly predecessor: KeyVersion | null }
  | { readonly kind: "unanswered" | "refused"; readonly result: RequestResult | null };

/** How a holder reaches the cluster. */
export type LockConnection = {
  readonly services: LockServices;
  /** Called when something has arrived from the cluster. Call `step` then. */
  readonly onInput: () => void;
};

export type LockListener = {
  /** Called once per queue entry. */
  readonly onWaiting: (predecessor: KeyVersion) => void;
  readonly onHeld: (held: HeldLock) => void;
  /** The work under the lock must have stopped by `stopBy`. `release` must still be called. */
  readonly onLost: (stopBy: Millis, now: Millis) => void;
  /**
   * The last call. `isReleased`: false if no node confirmed the release; the queue entry then expires
   * with its lease.
   */
  readonly onEnd: (outcome: LockOutcome, isReleased: boolean) => void;
};

export type LockHolderOptions = {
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
  /** The same for the first response, if the client may wait for the lock. */
  readonly firstTimeoutMs?: number | undefined;
};

type Phase =
  | { readonly kind: "acquiring"; readonly responseDeadline: Millis }
  | { readonly kind: "held" }
  | { readonly kind: "lost"; readonly reason: LossReason }
  | { readonly kind: "releasing"; readonly outcome: LockOutcome; readonly deadline: Millis }
  | { readonly kind: "ended" };

export class LockHolder {
  readonly #options: LockHolderOptions;
  readonly #effects: LockConnection & LockListener;
  readonly #waitUntil: Millis;
  #lockClient: LockClient;
  #phase: Phase;
  #reportedWaiting: LockClient | null = null;
  /** Whether a response has shown another client before this one in the queue. */
  #hasSeenPredecessor = false;
  /** A waiting entry was lost. Its replacement also waits out an outage or a restore. */
  #isRequeued = false;
  /** The last request, if it failed. */
  #lastFailure: RequestResult | null = null;

  constructor(options: LockHolderOptions, effects: LockConnection & LockListener, now: Millis) {
    this.#options = options;
    this.#effects = effects;
    this.#waitUntil = options.waitMs === 0 ? noDeadline : addMs(now, options.waitMs);
    this.#lockClient = this.#createLockClient();
    const firstMs = options.waitMs > 0 ? options.firstTimeoutMs : undefined;
    const responseDeadline = addMs(now, firstMs ?? options.requestTimeoutMs);
    this.#phase = { kind: "acquiring", responseDeadline };
  }

  get phase(): Phase["kind"] {
    return this.#phase.kind;
  }

  /** Call this after every event and at `wakeAt`. */
  step(now: Millis): void {
    if (this.#phase.kind === "ended") return;
    this.#submitRequests(now);
    this.#advance(now);
    if (this.phase !== "ended") this.#submitRequests(now);
  }

  wakeAt(now: Millis): Millis {
    const lockWakeAt = this.#lockClient.wakeAt;
    switch (this.#phase.kind) {
      case "acquiring": {
        const responseDeadline = this.#needsResponse() ? this.#phase.responseDeadline : noDeadline;
        return minTime(lockWakeAt, minTime(this.#waitUntil, responseDeadline));
      }
      case "held":
        return lockWakeAt;
      case "releasing":
        if (this.#lockClient.state.kind === "ended") return now;
        return minTime(lockWakeAt, this.#phase.deadline);
      case "lost":
      case "ended":
        return noDeadline;
      default:
        return unreachable(this.#phase);
    }
  }

  /** Releases the lock, or ends the wait for it. */
  release(now: Millis): void {
    const phase = this.#phase;
    if (phase.kind === "acquiring") return this.#leaveQueue({ kind: "cancelled" }, now);
    if (phase.kind !== "held" && phase.kind !== "lost") return;
    // The lock can be lost before a step has noticed it, for example after a long pause of this process.
    const reason = phase.kind === "lost" ? phase.reason : this.#lossReason(now);
    if (reason === null) return this.#leaveQueue({ kind: "released" }, now);
    const outcome = { kind: "lost", reason, result: this.#lockClient.renewalFailure } as const;
    this.#phase = { kind: "releasing", outcome, deadline: now };
  }

  /** Ends without waiting any longer for the confirmation of the release. */
  abandonRelease(now: Millis): void {
    if (this.#phase.kind === "releasing") this.#phase = { ...this.#phase, deadline: now };
  }

  /** Ends at once, without a request and without a call of the listener. The queue entry expires with its lease. */
  stop(): void {
    this.#lockClient.abandon();
    this.#phase = { kind: "ended" };
  }

  /** Each lock client has a new queue entry. If the entry is lost before the lock is acquired, another client takes its place. */
  #createLockClient(): LockClient {
    const { prefix, value, limit, ttlMs, waitMs, random } = this.#options;
    const nonce = random.below(nonceMax);
    const { services, onInput: onChange } = this.#effects;
    const shouldWait = waitMs > 0;
    const awaitsRestore = this.#isRequeued;
    return new LockClient({
      prefix,
      nonce,
      value,
      ttlMs,
      limit,
      shouldWait,
      awaitsRestore,
      services,
      onChange,
    });
  }

  #submitRequests(now: Millis): void {
    const client = this.#lockClient;
    const { services, onInput } = this.#effects;
    const { submit, clock } = services.access;
    for (const request of client.drainRequests(now)) {
      submit(request, (result) => {
        this.#lastFailure = result.kind === "committed" ? null : result;
        client.onResult(request, result, clock.now());
        onInput();
      });
      if (request.takesToken === true && request.retryOf === null)
        services.queues.readAhead(this.#options.prefix, this.#options.limit);
    }
  }

  #advance(now: Millis): void {
    switch (this.#phase.kind) {
      case "acquiring":
        return this.#acquire(now, this.#phase.responseDeadline);
      case "held": {
        const reason = this.#lossReason(now);
        if (reason === null) return;
        this.#phase = { kind: "lost", reason };
        return this.#effects.onLost(this.#lockClient.stopBy, now);
      }
      case "releasing": {
        const hasEnded = this.#lockClient.state.kind === "ended";
        // After a short hold, only the release shows the loss.
        if (this.#phase.outcome.kind === "released" && this.#lockClient.wasGone)
          return this.#finish({ kind: "lost", reason: "lease-ended", result: null });
        if (hasEnded || now >= this.#phase.deadline) this.#finish(this.#phase.outcome);
        return;
      }
      case "lost":
      case "ended":
        return;
      default:
        return unreachable(this.#phase);
    }
  }

  /** null: the lock is still held. */
  #lossReason(now: Millis): LossReason | null {
    if (now >= this.#lockClient.validUntil) return "not-renewed";
    return this.#lockClient.state.kind === "ended" ? "lease-ended" : null;
  }

  /** Whether the next response must arrive in time. A client that may wait for the lock also waits for the cluster. */
  #needsResponse(): boolean {
    const { kind } = this.#lockClient.state;
    if (kind === "enqueuing") return !this.#isRequeued;
    return kind === "waiting" && this.#options.waitMs === 0;
  }

  #acquire(now: Millis, responseDeadline: Millis): void {
    const { state, key } = this.#lockClient;
    const isBehind =
      state.kind === "waiting" ? state.predecessor !== null : state.kind === "releasing";
    if (isBehind) this.#hasSeenPredecessor = true;
    if (state.kind === "held") {
      this.#phase = { kind: "held" };
      return this.#effects.onHeld({ token: state.token, key });
    }
    if (state.kind === "ended") return this.#onLockEnded(state, now);
    if (this.#needsResponse() && now >= responseDeadline) {
      return this.#finish({ kind: "unanswered", result: this.#lastFailure });
    }
    // The lock client leaves the queue by itself if it should not wait.
    if (state.kind === "releasing")
      return this.#leaveQueue({ kind: "busy", predecessor: null }, now);
    if (now >= this.#waitUntil) {
      const predecessor = state.kind === "waiting" ? state.predecessor : null;
      return this.#leaveQueue({ kind: "busy", predecessor }, now);
    }
    if (state.kind !== "waiting" || state.predecessor === null) return;
    if (this.#reportedWaiting === this.#lockClient) return;
    this.#reportedWaiting = this.#lockClient;
    this.#effects.onWaiting(state.predecessor);
  }

  #onLockEnded(state: Extract<LockState, { kind: "ended" }>, now: Millis): void {
    switch (state.reason) {
      case "lost":
        this.#isRequeued ||= this.#hasSeenPredecessor && this.#options.waitMs > 0;
        this.#hasSeenPredecessor = false;
        this.#lockClient = this.#createLockClient();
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

  #leaveQueue(outcome: LockOutcome, now: Millis): void {
    this.#lockClient.release(now);
    const deadline = addMs(now, this.#options.requestTimeoutMs);
    this.#phase = { kind: "releasing", outcome, deadline };
  }

  #finish(outcome: LockOutcome): void {
    const isReleased = this.#lockClient.state.kind === "ended";
    this.stop();
    // It is unknown whether another client holds the lock.
    const isUnanswered = outcome.kind === "busy" && !this.#hasSeenPredecessor;
    const known = isUnanswered
      ? ({ kind: "unanswered", result: this.#lastFailure } as const)
      : outcome;
    this.#effects.onEnd(known, isReleased);
  }
}
