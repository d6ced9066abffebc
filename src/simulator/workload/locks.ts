/**
 * Clients that compete for locks through the real LockClient. A holder uses the protected resource
 * from time to time, then releases the lock. A client may sleep while it holds the lock and
 * continue afterwards without checking the clock: fencing tokens must catch that.
 */
import { must } from "../../base/assert.ts";
import { bytesEqual, encodeUtf8 } from "../../base/bytes.ts";
import { addMs, type Millis } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import { LockClient, type LockRequest } from "../../client/lock-client.ts";
import { nonceMax, queuePrefix } from "../../client/lock-queue.ts";
import type { RequestResult } from "../../client/request.ts";
import { Violation } from "../checkers/invariants.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { SimClient } from "../client.ts";
import type { Coverage } from "../coverage.ts";
import { exponential } from "../distributions.ts";
import type { World } from "../world.ts";

type LockUser = {
  readonly number: number;
  readonly owner: string;
  readonly lock: string;
  readonly client: SimClient;
  /** The request that created its queue entry. */
  queueRequest: RequestRecord | null;
  lockClient: LockClient;
  /** The fencing token that the client uses. */
  token: number | null;
  hasWaited: boolean;
  /** The client releases the lock at this time, or earlier if it loses it. */
  releaseAt: Millis;
  isAwake: boolean;
};

export class LockWorkload {
  readonly #world: World;
  readonly #random: Random;
  readonly #users: LockUser[] = [];
  #running = true;

  constructor(world: World) {
    this.#world = world;
    this.#random = world.randomStream("contenders");
    const { locks, lockClients } = world.plan.leases;
    for (let number = 1; number <= lockClients; number++) {
      this.#addUser(number, `lock-${1 + (number % locks)}`);
    }
  }

  start(): void {
    for (const user of this.#users) this.#step(user);
  }

  /** Releases all locks; no client acquires one again. */
  finish(): void {
    this.#running = false;
    for (const user of this.#users) {
      user.lockClient.release(this.#world.now);
      this.#step(user);
    }
  }

  clients(): readonly SimClient[] {
    return this.#users.map(({ client }) => client);
  }

  #addUser(number: number, lock: string): void {
    const client = this.#world.cluster.client();
    const who = `lock client ${number}`;
    const lockClient = this.#createLockClient(lock, who);
    const user: LockUser = {
      number,
      owner: who,
      lock,
      client,
      lockClient,
      queueRequest: null,
      token: null,
      hasWaited: false,
      releaseAt: 0 as Millis,
      isAwake: true,
    };
    this.#users.push(user);
  }

  #createLockClient(lock: string, who: string): LockClient {
    return new LockClient({
      prefix: queuePrefix({ kind: "lock", name: lock }),
      nonce: this.#random.below(nonceMax),
      value: encodeUtf8(who),
      ttlMs: this.#world.plan.leases.lockTtlMs,
      shouldWait: this.#random.below(8) !== 0,
      now: this.#world.now,
    });
  }

  /** Sends the requests of the lock client, applies its state and schedules the next step. */
  #step(user: LockUser): void {
    if (!user.isAwake) return;
    const { now } = this.#world;
    for (const lockRequest of user.lockClient.drainRequests(now))
      this.#sendRequest(user, lockRequest);
    this.#updateState(user);
    const { lockClient } = user;
    const wake = Math.min(lockClient.wakeAt(now), this.#nextUseAt(user));
    if (!Number.isFinite(wake)) return;
    this.#world.after(Math.max(1, wake - now), () => {
      if (user.lockClient !== lockClient) return;
      this.#step(user);
      this.#useLock(user);
    });
  }

  #sendRequest(user: LockUser, lockRequest: LockRequest): void {
    const world = this.#world;
    const { lockClient } = user;
    const { operation, consistency, retryOf, deadline } = lockRequest;
    const request = this.#requestFor(user, lockRequest);
    world.recordEvent("requests", user.owner, operation.kind);
    const timeoutMs = Math.max(1, Math.floor(deadline - world.now));
    const onResult = (result: RequestResult): void => {
      world.oracle.onResult(request, result, world.now);
      world.recordEvent("receives", user.owner, operation.kind, result.kind);
      if (lockClient !== user.lockClient) return;
      lockClient.onResult(lockRequest, result, world.now);
      this.#step(user);
    };
    user.client.submit(operation, { consistency, timeoutMs, retryOf, onResult });
  }

  /** A retry with the same request id is the same request. */
  #requestFor(user: LockUser, { operation, consistency, retryOf }: LockRequest): RequestRecord {
    if (retryOf !== null && user.queueRequest !== null) {
      user.queueRequest.outcome = "open";
      return user.queueRequest;
    }
    const startedAt = this.#world.now;
    const request = this.#world.oracle.onRequest({
      client: -user.number,
      operation,
      consistency,
      ageMsMax: null,
      startedAt,
    });
    if (operation.kind === "put") user.queueRequest = request;
    return request;
  }

  #updateState(user: LockUser): void {
    const world = this.#world;
    const { state } = user.lockClient;
    if (state.kind === "waiting" && state.predecessor !== null && !user.hasWaited) {
      user.hasWaited = true;
      if (this.#random.below(4) === 0) this.#leaveQueueLater(user);
    }
    if (state.kind === "held" && user.token === null) {
      user.token = state.token;
      this.#checkToken(user, state.token);
      world.locks.onAcquired(user.lock, { token: state.token, who: user.owner });
      if (user.hasWaited) world.coverage.add("locks-waited");
      world.recordEvent("holds", user.owner, user.lock, `${state.token}`);
      user.releaseAt = addMs(world.now, exponential(this.#random, world.plan.leases.lockTtlMs));
    }
    if (state.kind !== "held" && user.token !== null) this.#release(user);
    if (state.kind !== "ended") return;
    if (state.reason === "lost") world.coverage.add("locks-lost");
    if (!this.#running) return;
    user.hasWaited = false;
    user.lockClient = this.#createLockClient(user.lock, user.owner);
    const { lockClient } = user;
    world.after(exponential(this.#random, 300), () => {
      if (this.#running && user.lockClient === lockClient) this.#step(user);
    });
  }

  /** Some clients leave the queue before their turn. */
  #leaveQueueLater(user: LockUser): void {
    const world = this.#world;
    const { lockClient } = user;
    world.after(exponential(this.#random, world.plan.leases.lockTtlMs), () => {
      if (user.lockClient !== lockClient || lockClient.state.kind !== "waiting") return;
      lockClient.release(world.now);
      this.#step(user);
    });
  }

  /** The change at the revision of the token must be the queue entry of this client. */
  #checkToken({ owner: who, lock }: LockUser, token: number): void {
    const [entry] = this.#world.safety.model.changesIn("", { from: token, to: token });
    if (entry?.value != null && bytesEqual(entry.value, encodeUtf8(who))) return;
    throw new Violation(
      "I27",
      `${who} holds ${lock} with ${token}, which is not its own queue entry`,
    );
  }

  #release(user: LockUser): void {
    const token = must(user.token, "a holder has a token");
    this.#world.locks.onReleased(user.lock, token);
    this.#world.recordEvent("releases", user.owner, user.lock, `${token}`);
    user.token = null;
  }

  #sleep(user: LockUser, token: number): void {
    const world = this.#world;
    this.#release(user);
    user.isAwake = false;
    world.after(exponential(this.#random, 2 * world.plan.leases.lockTtlMs), () => {
      user.isAwake = true;
      world.locks.onWake(user.lock, { token, who: user.owner });
      user.lockClient.release(world.now);
      this.#step(user);
    });
  }

  #nextUseAt(user: LockUser): number {
    return user.token === null ? Number.POSITIVE_INFINITY : this.#world.now + 20;
  }

  /**
   * Called directly after a step, so the lock client has just checked that it still holds the lock.
   */
  #useLock(user: LockUser): void {
    if (user.token === null) return;
    this.#world.locks.onUse(user.lock, { token: user.token, who: user.owner });
    if (this.#random.below(16) === 0) return this.#sleep(user, user.token);
    if (this.#world.now < user.releaseAt) return;
    // End the use of the resource before releasing the lock.
    this.#release(user);
    user.lockClient.release(this.#world.now);
    this.#step(user);
  }
}

type ProtectedResource = {
  highestToken: number;
  lastUser: string;
  /** Owners that rely on the lock, by token. */
  readonly holders: Map<number, string>;
};

/**
 * Checks locks from the view of the protected resource, which rejects every token below the highest
 * one it has seen. While all clocks are exact, a client that relies on a lock is never rejected,
 * and no two clients rely on it at once (I27). With clock faults, only the order of the tokens is
 * guaranteed.
 */
export class LockChecker {
  readonly #coverage: Coverage;
  /** False if any clock runs fast or slow, or jumps. */
  readonly #clocksAreExact: boolean;
  readonly #resources = new Map<string, ProtectedResource>();

  constructor(clocksAreExact: boolean, coverage: Coverage) {
    this.#clocksAreExact = clocksAreExact;
    this.#coverage = coverage;
  }

  /** From now on, `owner` relies on the lock. */
  onAcquired(lock: string, { token, who }: { token: number; who: string }): void {
    const resource = this.#resourceOf(lock);
    const other = resource.holders.get(token);
    if (other !== undefined)
      throw lockViolation(lock, `${who} and ${other} have the same token,${token}`);
    if (this.#clocksAreExact) {
      for (const [held, holder] of resource.holders) {
        throw lockViolation(lock, `${who} holds it with ${token}, and ${holder} relies on ${held}`);
      }
      if (token < resource.highestToken) {
        throw lockViolation(
          lock,
          `${who} holds it with ${token}, after ${resource.highestToken} was presented`,
        );
      }
    }
    resource.holders.set(token, who);
    this.#coverage.add("locks-held");
    if (resource.highestToken > 0 && resource.lastUser !== who) {
      this.#coverage.add("locks-handed-over");
    }
  }

  onUse(lock: string, { token, who }: { token: number; who: string }): void {
    const resource = this.#resourceOf(lock);
    if (token < resource.highestToken) {
      this.#coverage.add("locks-fenced");
      if (!this.#clocksAreExact) return;
      throw lockViolation(
        lock,
        `${who} relies on ${token}, but is rejected: ${resource.highestToken} was presented before`,
      );
    }
    if (token === resource.highestToken && resource.lastUser !== who) {
      throw lockViolation(lock, `${who} presents the token of ${resource.lastUser}, ${token}`);
    }
    resource.highestToken = token;
    resource.lastUser = who;
  }

  /** A holder continues after it slept; it may have lost the lock since. */
  onWake(lock: string, { token, who }: { token: number; who: string }): void {
    const resource = this.#resourceOf(lock);
    if (token < resource.highestToken) this.#coverage.add("locks-fenced");
    else this.onUse(lock, { token, who });
  }

  onReleased(lock: string, token: number): void {
    this.#resourceOf(lock).holders.delete(token);
  }

  #resourceOf(lock: string): ProtectedResource {
    const known = this.#resources.get(lock);
    if (known !== undefined) return known;
    const fresh: ProtectedResource = { highestToken: 0, lastUser: "", holders: new Map() };
    this.#resources.set(lock, fresh);
    return fresh;
  }
}

const lockViolation = (lock: string, what: string): Violation =>
  new Violation("I27", `${lock}: ${what}`);
