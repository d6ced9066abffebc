/** Locks, semaphores and elections (client/locks/lock-holder.ts), as promises and abort signals. */

import { must } from "../base/assert.ts";
import type { Millis } from "../base/ids.ts";
import type { LockServices } from "../client/locks/lock-client.ts";
import {
  type HeldLock,
  LockHolder,
  type LockListener,
  type LockOutcome,
} from "../client/locks/lock-holder.ts";
import { formatLockName, type LockName, queuePrefix } from "../client/locks/lock-queue.ts";
import { formatNodeReports } from "../client/request.ts";
import type { Client, ClientMachine } from "../connection/client.ts";
import { LockRunner } from "../connection/lock-runner.ts";
import { deferred } from "../platform/deferred.ts";
import { addAbortListener } from "./abort.ts";
import { decodeKey } from "./entry.ts";
import {
  AbortError,
  type BoatError,
  closedError,
  LockLostError,
  rejectionError,
  replyError,
  TimeoutError,
} from "./errors.ts";
import { markAbsolute } from "./namespace.ts";
import type { TxnCondition } from "./transaction.ts";

/** What the holder of a lock gets. */
export type Held = {
  /** Aborted when the lock may be lost: stop the work, and pass the signal on to everything that can be cancelled. */
  readonly signal: AbortSignal;
  /**
   * The fencing token. It grows from holder to holder. If the protected resource rejects tokens lower than the highest one
   * it has seen, a holder that was paused for too long can do no harm.
   */
  readonly token: number;
  /** A condition for `txn` that is true while the cluster knows this holder: `txn({ if: [isHeld], do: … })` fences writes to this store. */
  readonly isHeld: TxnCondition;
};

/** Options of `lock`, `semaphore` and `elect`. */
export type LockOptions = {
  /** Time after which the cluster releases the lock if this process dies. Default: 10000. */
  readonly ttlMs?: number;
  /** Maximum time to wait for the lock. 0: only if it is free. Default: no limit. */
  readonly waitMs?: number;
  /** Ends the wait. Has no effect on a lock that is held. */
  readonly signal?: AbortSignal;
};

/** @internal */
export type LockRequest = LockOptions & {
  readonly client: Client;
  readonly services: LockServices;
  readonly machine: ClientMachine;
  readonly name: LockName;
  /** Number of holders at the same time. */
  readonly limit: number;
  readonly value: Uint8Array;
  /** Maximum time to wait for a response when entering and leaving the queue. */
  readonly timeoutMs: number;
  /** See `Calls.startTimeoutMs`. */
  readonly startTimeoutMs?: number;
  /** Aborted when the client is closed. */
  readonly closed: AbortSignal;
  /** Added to the error if no node answers. */
  readonly hint: string;
  /** Called when the lock has left its queue, or has given that up. */
  readonly onEnd: () => void;
};

const defaultTtlMs = 10_000;

/** A lock that is held until it is released, or until its signal is aborted. */
export class Lock implements Held {
  readonly #request: LockRequest;
  readonly #runner: LockRunner<LockHolder>;
  readonly #lost = new AbortController();
  readonly #acquired = deferred<Lock>();
  readonly #ended = deferred<boolean>();
  /** null: not acquired yet. */
  #held: HeldLock | null = null;
  #isReleasing = false;
  readonly #requestedAt: Millis;

  /** @internal */
  constructor(request: LockRequest) {
    const { client, machine, name, limit, value, timeoutMs: requestTimeoutMs } = request;
    const prefix = queuePrefix(name);
    const { ttlMs = defaultTtlMs } = request;
    const waitMs = Math.max(0, request.waitMs ?? Number.POSITIVE_INFINITY);
    this.#request = request;
    this.#requestedAt = client.clock.now();
    const options = {
      prefix,
      value,
      limit,
      ttlMs,
      waitMs,
      requestTimeoutMs,
      firstTimeoutMs: request.startTimeoutMs,
      random: machine.random(),
    };
    const listener: LockListener = {
      onWaiting: () => undefined,
      onHeld: (held) => this.#onAcquired(held),
      onLost: () => this.#onLost(),
      onEnd: (outcome) => this.#onEnd(outcome),
    };
    this.#runner = new LockRunner(
      request.services,
      (connection) => new LockHolder(options, { ...connection, ...listener }, client.clock.now()),
    );
  }

  /** @internal Resolves when the lock is held. */
  acquire(): Promise<Lock> {
    const { signal, closed, machine } = this.#request;
    addAbortListener(signal, this.#onAborted);
    addAbortListener(closed, this.#onClosed);
    this.#runner.step();
    return machine.wait(this.#acquired.promise);
  }

  /** The fencing token. */
  get token(): number {
    return must(this.#held, "the lock was acquired").token;
  }

  /** A condition for `txn` that is true while the cluster knows this holder. */
  get isHeld(): TxnCondition {
    const { key, token } = must(this.#held, "the lock was acquired");
    return markAbsolute({ key: decodeKey(key), revision: token });
  }

  /** Aborted when the lock may be lost. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /**
   * Resolves when the next client can have the lock. If no node answers, it resolves at the timeout of the client, and the lock is free
   * at the end of its TTL.
   */
  async release(): Promise<void> {
    await this.end();
  }

  /** @internal Releases the lock. Returns whether it was held until now. */
  end(): Promise<boolean> {
    if (!this.#isReleasing) {
      this.#isReleasing = true;
      this.#runner.holder.release(this.#request.client.clock.now());
      this.#runner.step();
    }
    return this.#request.machine.wait(this.#ended.promise);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** @internal The client is disposed of: ends the wait, or asks the holder to stop. A lock that is held is still renewed. */
  abort(): void {
    if (this.#held === null) return this.#cancel(closedError());
    if (this.#isReleasing) return;
    const text = `the ${formatLockName(this.#request.name)} is given up, because its client is disposed of`;
    this.#lost.abort(new LockLostError(text, { code: "lock-lost", applied: "unknown" }));
  }

  #onAcquired(held: HeldLock): void {
    this.#held = held;
    this.#request.signal?.removeEventListener("abort", this.#onAborted);
    this.#acquired.resolve(this);
  }

  #onLost(): void {
    this.#lost.abort(lockLostError(this.#request.name));
  }

  #onEnd(result: LockOutcome): void {
    this.#request.signal?.removeEventListener("abort", this.#onAborted);
    this.#request.closed.removeEventListener("abort", this.#onClosed);
    this.#runner.stop();
    this.#request.onEnd();
    this.#ended.resolve(result.kind === "released");
    if (result.kind === "lost") this.#onLost();
    if (this.#held === null)
      this.#acquired.reject(notAcquiredError(this.#request, result, this.#requestedAt));
  }

  /** Ends the wait. The queue entry is deleted in the background. */
  #cancel(error: BoatError): void {
    this.#acquired.reject(error);
    this.#runner.holder.release(this.#request.client.clock.now());
    this.#runner.step();
  }

  readonly #onAborted = (): void => {
    const { name, signal } = this.#request;
    this.#cancel(
      new AbortError(`waiting for the ${formatLockName(name)} was aborted`, {
        code: "aborted",
        applied: "no",
        cause: signal?.reason,
      }),
    );
  };

  readonly #onClosed = (): void => {
    this.#request.signal?.removeEventListener("abort", this.#onAborted);
    this.#runner.holder.stop();
    this.#runner.stop();
    this.#onLost();
    this.#ended.resolve(false);
    this.#acquired.reject(closedError(this.#request.closed));
  };
}

/** @internal */
export const lockLostError = (name: LockName): LockLostError =>
  new LockLostError(`the ${formatLockName(name)} is lost`, {
    code: "lock-lost",
    applied: "unknown",
  });

function notAcquiredError(
  { name, client, hint }: LockRequest,
  result: LockOutcome,
  requestedAt: Millis,
): BoatError {
  const failed = "result" in result ? result.result : null;
  if (failed?.kind === "committed") return replyError(failed.reply);
  if (failed?.kind === "rejected") return rejectionError(failed, hint);
  if (result.kind === "busy") {
    const holders = name.kind === "semaphore" ? "other clients hold" : "another client holds";
    return new TimeoutError(`${holders} the ${formatLockName(name)}`, details);
  }
  const nodes = client.report();
  const blockedMs = client.blockedMsSince(requestedAt);
  if (blockedMs > 0) {
    const reason = { kind: "no-answer", stage: "sent", leader: null, blockedMs } as const;
    return new TimeoutError(rejectionError({ reason, nodes }).message, details);
  }
  if (!nodes.some(({ reachability }) => reachability.kind === "answered"))
    return rejectionError({ reason: { kind: "unreachable" }, nodes }, hint);
  return new TimeoutError(
    `no response to the request for the ${formatLockName(name)}: ${formatNodeReports(nodes)}`,
    details,
  );
}

const details = { code: "not-acquired", applied: "no" } as const;
