/** Tracks a client's locks and leases, and releases them gracefully when the client is disposed. */

import { describeValue } from "../base/describe-value.ts";
import type { Millis } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { LockServices } from "../client/locks/lock-client.ts";
import { formatLockName, queuePrefix } from "../client/locks/lock-queue.ts";
import { undoGrant, withdraw } from "../client/locks/withdrawal.ts";
import type { StorePin } from "../client/stores/known-store.ts";
import { holderOf } from "../connection/client.ts";
import { lockServicesOf } from "../connection/lock-runner.ts";
import { type LeaseId, noLease, storeLimits } from "../operations/command.ts";
import { type LockName, waiterKey } from "../operations/lock-keys.ts";
import {
  argumentError,
  checkArgument,
  checkOptions,
  checkTtl,
  checkValue,
  fieldError,
  missingError,
  tooLongError,
} from "./arguments.ts";
import { withStack, withStackOfCall } from "./call-stack.ts";
import { type CallOptions, type Calls, callOptions } from "./calls.ts";
import { encodeValue, isLongerThan } from "./entry.ts";
import { BoatError, closedError, replyError } from "./errors.ts";
import { lastStepDelayMsMax, lastStepMs, type ReleaseLimits } from "./host/disposal.ts";
import { sleep } from "./host/host.ts";
import { Lease } from "./lease.ts";
import { type Held, Lock, type LockOptions, lockLostError } from "./lock.ts";
import { NestedLocks } from "./nested-locks.ts";
import { isTraced, traced } from "./tracing.ts";
import { warn } from "./warnings.ts";

type Work<T> = (held: Held) => T | Promise<T>;

/**
 * The trailing arguments of `lock`, `semaphore` and `elect`: the options and the callback, in
 * either order.
 */
export type HoldArguments<T> = readonly (LockOptions | Work<T> | undefined)[];

/** @internal */
export type LeaseSettings = {
  readonly isUrgent?: true;
  /**
   * Set for a lease that protects no work. It is then renewed until the store reports it as expired,
   * even after renewals have failed for a whole TTL.
   */
  readonly lastsUntilExpired?: boolean;
};

type Grant = {
  readonly lastsUntilExpired: boolean;
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** When the request was sent. */
  readonly startedAt: Millis;
  readonly deadline: number;
  readonly pin: StorePin;
};

const lockOptions: readonly (keyof LockOptions)[] = ["ttlMs", "waitMs", "signal"];

/**
 * How long `dispose` waits by default for earlier writes, and for aborted lock callbacks to return.
 * If the client's timeout is longer, the callbacks get that timeout instead.
 */
const windDownMs = 10_000;

/** A warning about locks that were not released names at most this many. */
const namedLocksMax = 20;

/** @internal */
export class Holdings {
  readonly #calls: Calls;
  /** Shared by all locks, because a new generator fetches a whole pool of random bytes. */
  readonly #random: Random;
  /** The name of this process. Reading the host name is a system call. */
  readonly #holder: string;
  readonly #services: LockServices;
  /** Every lock that is currently held or being waited for. */
  readonly #locks = new Set<Lock>();
  /** The callbacks that are currently running, keyed by the lock that they run under. */
  readonly #works = new Map<Lock, Promise<unknown>>();
  readonly #leases = new Set<Lease>();
  /** Lease requests that are still in flight. */
  readonly #grants = new Set<Promise<unknown>>();
  readonly #nested: NestedLocks;
  #isDisposing = false;
  #hasWarned = false;
  #releases: Promise<unknown> | null = null;

  constructor(calls: Calls) {
    this.#calls = calls;
    this.#random = calls.machine.random();
    this.#holder = holderOf(calls.machine);
    const { client, connection } = calls;
    this.#nested = new NestedLocks(client.clock);
    this.#services = lockServicesOf({
      ...connection,
      submit: calls.window.submitAtOnce,
      clock: client.clock,
      watch: (options) => client.watch(options),
    });
  }

  lock<T>(name: string, rest: HoldArguments<T>): Promise<T | Lock> {
    return this.#hold({ kind: "lock", name, limit: 1, candidate: "" }, rest);
  }

  semaphore<T>(name: string, limit: number, rest: HoldArguments<T>): Promise<T | Lock> {
    return this.#hold({ kind: "semaphore", name, limit, candidate: "" }, rest);
  }

  elect<T>(name: string, candidate: string, rest: HoldArguments<T>): Promise<T> {
    return this.#hold({ kind: "elect", name, limit: 1, candidate }, rest) as Promise<T>;
  }

  async lease(
    options: CallOptions & { readonly ttlMs: number },
    settings: LeaseSettings = {},
  ): Promise<Lease> {
    checkOptions(options, ["ttlMs", ...callOptions], "lease");
    const ttl = { call: "lease", name: "ttlMs" };
    const ttlMs = checkTtl(options.ttlMs, ttl);
    if (ttlMs === undefined) throw missingError(ttl, "ttl-out-of-range");
    if (this.#isDisposing) throw closedError();
    const grant = this.#grant({ ...options, ttlMs }, settings);
    this.#grants.add(grant);
    try {
      const lease = await grant;
      if (this.#isDisposing) throw closedError();
      return lease;
    } finally {
      this.#grants.delete(grant);
    }
  }

  /**
   * Aborts the callbacks that are running under this client's locks, and waits for them and for the
   * earlier writes. Then releases all locks and leases. This method never throws, because a lock or
   * lease that cannot be released expires after its TTL. It warns about such locks.
   */
  async releaseAll(limits?: ReleaseLimits): Promise<void> {
    const { client, closed, timeoutMs, window, runningCalls } = this.#calls;
    const sendsUntil = client.now + (limits?.workMs ?? windDownMs);
    this.#isDisposing = true;
    const locks = [...this.#locks];
    for (const lock of locks) lock.abort();
    // Wait for the aborted callbacks to return before releasing anything. A callback that is still
    // running may depend on the client's leases, or on other locks that the application acquired
    // directly. A write that takes several requests still needs its reads, which fail below. The
    // callbacks can start further writes of that kind.
    const callbacks = [...this.#works.values(), ...this.#grants];
    if (callbacks.length > 0 || !runningCalls.isEmpty)
      await this.#waitFor(
        Promise.allSettled(callbacks).then(() => runningCalls.settled()),
        limits?.workMs ?? Math.max(windDownMs, timeoutMs),
      );
    const hasCalls = window.hasBacklog || window.hasWrites(null);
    if (hasCalls) await this.#waitForWrites(sendsUntil - client.now);
    const hasWrites = window.hasWrites(null) || locks.some((lock) => lock.hasOpenWrites);
    if (hasCalls) this.#calls.discardWaiting("all");
    if (closed.aborted) return;
    const leases = [...this.#leases];
    this.#releases ??= this.#release();
    const taken = (): Lock[] => locks.filter((lock) => lock.isTaken);
    const isDelayed = (): boolean => hasWrites && taken().length > 0;
    await this.#waitForReleases(this.#releases, limits, isDelayed());
    if (isDelayed()) await this.#releaseBehindWrites(taken(), leases, limits);
    this.#warnAbout(taken());
  }

  /** Gives the earlier writes `ms` to complete. The reads that have not been sent fail at once. */
  #waitForWrites(ms: number): Promise<unknown> {
    const calls = this.#calls;
    calls.discardWaiting("reads");
    return this.#waitFor(
      new Promise<void>((resolve) => calls.window.afterWrites(null, resolve)),
      ms,
    );
  }

  /** If writes delay a release, the wait ends early enough to leave time for canceling them. */
  #waitForReleases(
    releases: Promise<unknown>,
    limits: ReleaseLimits | undefined,
    isDelayed: boolean,
  ): Promise<unknown> {
    if (limits === undefined) return releases;
    const { releaseMs, timeoutAt } = limits;
    const leftMs = timeoutAt + lastStepDelayMsMax - this.#calls.client.now;
    return this.#waitFor(releases, isDelayed ? Math.min(releaseMs, leftMs) : releaseMs);
  }

  /**
   * Cancels the writes that hold up the locks, which are then released as usual. A callback that
   * awaits such a write gets an error, so it can return and release its lock too.
   */
  #releaseBehindWrites(
    locks: readonly Lock[],
    leases: readonly Lease[],
    limits?: ReleaseLimits,
  ): Promise<unknown> {
    const { client, timeoutMs } = this.#calls;
    this.#calls.cancelWrites();
    // The revocation of a lease is a write too, so it may just have been canceled.
    const ends = [...leases.map((lease) => lease.revoke()), ...locks.map((lock) => lock.finished)];
    const leftMs = (limits?.timeoutAt ?? Number.POSITIVE_INFINITY) - client.now;
    const waitMs = Math.max(Math.min(leftMs, timeoutMs, windDownMs), lastStepMs);
    return this.#waitFor(Promise.allSettled(ends), waitMs);
  }

  #warnAbout(locks: readonly Lock[]): void {
    if (locks.length === 0 || this.#hasWarned) return;
    this.#hasWarned = true;
    const names = [...new Set(locks.map(({ name }) => `the ${formatLockName(name)}`))];
    const more = names.length > namedLocksMax ? ` and ${names.length - namedLocksMax} more` : "";
    warn(
      "lock-not-released",
      `\`dispose\` could not release ${names.slice(0, namedLocksMax).join(", ")}${more} in time, so other clients may have to wait for the TTL`,
      "A release needs the lock's callback to return, and the cluster to respond. To wait longer, pass a longer `timeoutMs` to `dispose`.",
    );
  }

  async #hold<T>(
    wanted: LockName & { limit: number; candidate: string },
    rest: HoldArguments<T>,
  ): Promise<T | Lock> {
    const { limit, candidate } = wanted;
    const name: LockName = { kind: wanted.kind, name: wanted.name };
    const { options, work } = parseHoldArguments(rest, name.kind);
    checkLockName(name, name.kind);
    if (!Number.isSafeInteger(limit) || limit < 1) {
      const rule = `an integer of at least 1, not ${describeValue(limit)}`;
      throw fieldError({ call: name.kind, name: "limit" }, rule, "invalid-limit");
    }
    checkValue(
      candidate,
      typeof candidate !== "function",
      "`candidate` must be a string",
      name.kind,
    );
    const holder = name.kind === "elect" ? candidate : this.#holder;
    const value = encodeValue(holder, { call: "elect", name: "candidate" });
    this.#calls.checkCall(options);
    if (this.#isDisposing) throw closedError();
    const acquire = (): Promise<Lock> => {
      const lock: Lock = new Lock({
        ...options,
        client: this.#calls.client,
        services: this.#services,
        machine: this.#calls.machine,
        random: this.#random,
        name,
        limit,
        value,
        timeoutMs: this.#calls.timeoutMs,
        timeout: this.#calls.timeout,
        window: this.#calls.window,
        startTimeoutMs: this.#calls.startTimeoutMs(),
        closed: this.#calls.closed,
        hint: this.#calls.hint,
        clusterFlags: this.#calls.clusterFlags,
        onEnd: () => this.#locks.delete(lock),
      });
      this.#locks.add(lock);
      const acquiring = lock.acquire();
      this.#nested.observe(name, limit, acquiring);
      return acquiring;
    };
    let lock: Lock;
    try {
      lock = await (isTraced() ? traced(name.kind, name.name, acquire) : acquire());
    } catch (error) {
      throw withStackOfCall(error);
    }
    if (this.#isDisposing) throw closedError();
    if (work === undefined) return lock;
    // Start `work` in a later microtask. It may call `dispose`, and its promise must be registered
    // in `#works` by then.
    const running = Promise.resolve().then(() => this.#nested.run(name, () => work(lock)));
    this.#works.set(lock, running);
    let wasHeld = false;
    let result: T;
    try {
      result = await running;
    } finally {
      this.#works.delete(lock);
      wasHeld = await lock.end();
    }
    if (!wasHeld) throw lockLostError(name);
    return result;
  }

  async #grant(
    { ttlMs, ...options }: CallOptions & { readonly ttlMs: number },
    { lastsUntilExpired = false, ...how }: LeaseSettings,
  ): Promise<Lease> {
    const { client } = this.#calls;
    const calledAt = client.now;
    let startedAt = calledAt;
    const onSend = (): void => {
      startedAt = client.now;
    };
    const grant = { kind: "lease-grant", ttlMs, lease: noLease } as const;
    const pin: StorePin = {};
    const { reply } = await withStack(
      this.#calls.send(grant, options, { ...how, pin, undo: undoGrant, onSend }),
    );
    if (reply.kind !== "lease-granted") throw replyError(reply);
    const { lease: id } = reply;
    const isDefault = options.timeoutMs === undefined && this.#calls.timeout === "default";
    const countsFrom = isDefault ? startedAt + client.blockedMsSince(startedAt) : calledAt;
    const deadline = countsFrom + (options.timeoutMs ?? this.#calls.timeoutMs);
    try {
      return await this.#keepAlive(
        { id, ttlMs, startedAt, deadline, pin, lastsUntilExpired },
        options,
      );
    } catch (error) {
      withdraw(this.#services.access, { operation: { kind: "lease-revoke", lease: id }, pin });
      throw error;
    }
  }

  /** Starts renewing a lease that has just been granted. */
  async #keepAlive(
    { id, ttlMs, startedAt, deadline, pin, lastsUntilExpired }: Grant,
    options: CallOptions,
  ): Promise<Lease> {
    const { client, closed } = this.#calls;
    let requestedAt = startedAt;
    // The client counts a lease's TTL from the time the request was sent. After a slow reply, the
    // new lease may therefore be about to expire. Keep renewing the lease until a round trip takes
    // less than half the TTL.
    while (client.now - requestedAt > ttlMs / 2) {
      const waitedMs = client.now - requestedAt;
      const timeoutMs = deadline - client.now;
      if (timeoutMs <= 0) throw slowGrantError(ttlMs, waitedMs);
      requestedAt = client.now;
      const renewal = { kind: "lease-keep-alive", lease: id } as const;
      const renewed = await withStack(
        this.#calls.send(renewal, { ...options, timeoutMs }, { pin, isUrgent: true }),
      );
      if (renewed.reply.kind !== "lease-renewed") throw slowGrantError(ttlMs, waitedMs);
    }
    const revoke = async (onSend: () => void): Promise<unknown> =>
      pin.store?.isReplaced === true
        ? null
        : withStack(this.#calls.send({ kind: "lease-revoke", lease: id }, {}, { onSend }));
    const onEnd = (ended: Lease): void => void this.#leases.delete(ended);
    const services = this.#services;
    const lease = new Lease({
      services,
      id,
      ttlMs,
      requestedAt,
      lastsUntilExpired,
      revoke,
      closed,
      onEnd,
    });
    if (lease.signal.aborted) throw slowGrantError(ttlMs, client.now - requestedAt);
    this.#leases.add(lease);
    return lease;
  }

  /**
   * Releases all locks and revokes all leases. However, a lock whose callback is still running is
   * not released. Such a lock expires after its TTL, just as if the process had crashed.
   */
  #release(): Promise<unknown> {
    const locks = [...this.#locks].filter((lock) => !this.#works.has(lock));
    return Promise.allSettled([
      ...locks.map((lock) => lock.release()),
      ...[...this.#leases].map((lease) => lease.abortAndRevoke()),
    ]);
  }

  #waitFor(until: Promise<unknown>, ms: number): Promise<unknown> {
    const { client, machine, closed } = this.#calls;
    return machine.wait(sleep({ clock: client.clock, closed }, ms, { until }));
  }
}

/** Creates the error for a lease that took too long to grant. */
const slowGrantError = (ttlMs: number, waitedMs: number): BoatError =>
  new BoatError(
    `lease: the cluster took ${Math.round(waitedMs)} ms to answer, which is too long for a lease of ${ttlMs} ms; try again, or use a longer \`ttlMs\``,
    { code: "lease-lost", applied: "no" },
  );

function parseHoldArguments<T>(
  rest: HoldArguments<T>,
  call: string,
): { readonly options: LockOptions; readonly work: Work<T> | undefined } {
  const [work, ...moreWork] = rest.filter((one) => typeof one === "function");
  const [options = {}, ...more] = rest.filter(
    (one): one is LockOptions => one !== undefined && typeof one !== "function",
  );
  if (moreWork.length > 0)
    throw argumentError(
      `\`work\` must be a single function; received ${moreWork.length + 1} functions`,
      call,
    );
  if (more.length > 0)
    throw argumentError(
      `\`work\` must be a function and \`options\` a single object; received ${[options, ...more].map(describeValue).join(" and ")}`,
      call,
    );
  // Catch the mistake `lock(name, work())`. A promise has no own fields, so it would otherwise be
  // accepted as the options.
  const isPromise = typeof (options as Partial<Promise<T>> | null)?.then === "function";
  checkArgument(!isPromise, "`work` must be a function, not the promise that it returns", call);
  checkOptions(options, lockOptions, call);
  const ttlMs = checkTtl(options.ttlMs, { call, name: "ttlMs" });
  return { options: ttlMs === undefined ? options : { ...options, ttlMs }, work };
}

function checkLockName(lock: LockName, call: string): void {
  checkLockNameLength(lock, call);
  checkNameType(lock.name, call);
  if (lock.name === "") throw argumentError("`name` is empty", call, "name-empty");
}

/** @internal */
export function checkLockNameLength({ kind, name }: LockName, call: string): void {
  const bytesMax = storeLimits.keyBytesMax - waiterKey(queuePrefix({ kind, name: "" }), 0).length;
  if (isLongerThan(name, bytesMax))
    throw tooLongError({ call, name: "name" }, `at most ${bytesMax} bytes long`, name);
}

/** @internal */
export function checkNameType(name: string, call: string): void {
  const isValid = typeof name === "string" && name.isWellFormed();
  checkValue(name, isValid, "`name` must be a string without lone surrogates", call);
}
