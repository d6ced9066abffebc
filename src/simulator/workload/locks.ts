/**
 * Clients that compete for locks through the real LockClient. A holder uses the protected resource
 * from time to time, then releases the lock. A client may sleep while it holds the lock and
 * continue afterwards without checking the clock: fencing tokens must catch that.
 */

import { must } from "../../base/assert.ts";
import { bytesEqual, encodeUtf8 } from "../../base/bytes.ts";
import { addMs, type Millis, millis, noDeadline } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import { LockClient, type LockRequest } from "../../client/lock-client.ts";
import { nonceMax, queuePrefix } from "../../client/lock-queue.ts";
import type { RequestResult } from "../../client/request.ts";
import { Violation } from "../checkers/invariants.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { SimClient } from "../client.ts";
import type { Coverage } from "../coverage.ts";
import { exponential } from "../distributions.ts";
import { hasClockFaults } from "../plan.ts";
import type { StoreWorld } from "../store-world.ts";

const useIntervalMs = 20;

type LockUser = {
  readonly number: number;
  readonly owner: string;
  readonly resource: ProtectedResource;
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
  readonly #world: StoreWorld;
  readonly #random: Random;
  readonly #users: LockUser[] = [];
  #running = true;

  constructor(world: StoreWorld) {
    this.#world = world;
    this.#random = world.randomStream("contenders");
    const { locks, lockClients } = world.plan.leases;
    const resources = Array.from(
      { length: locks },
      (_, at) => new ProtectedResource(`lock-${at + 1}`, world),
    );
    for (let number = 1; number <= lockClients; number++)
      this.#addUser(number, resources[number % locks]!);
  }

  start(): void {
    for (const user of this.#users) this.#step(user);
  }

  /** Releases all locks; no client acquires one again. */
  finish(): void {
    this.#running = false;
    for (const user of this.#users) this.#giveUp(user);
  }

  clients(): readonly SimClient[] {
    return this.#users.map(({ client }) => client);
  }

  #addUser(number: number, resource: ProtectedResource): void {
    const owner = `lock client ${number}`;
    this.#users.push({
      number,
      owner,
      resource,
      client: this.#world.cluster.client(),
      lockClient: this.#createLockClient(resource, owner),
      queueRequest: null,
      token: null,
      hasWaited: false,
      releaseAt: millis(0),
      isAwake: true,
    });
  }

  #createLockClient({ lock }: ProtectedResource, owner: string): LockClient {
    return new LockClient({
      prefix: queuePrefix({ kind: "lock", name: lock }),
      nonce: this.#random.below(nonceMax),
      value: encodeUtf8(owner),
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
    const nextUseAt = user.token === null ? noDeadline : now + useIntervalMs;
    const wake = Math.min(lockClient.wakeAt(now), nextUseAt);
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
    const request = this.#world.oracle.onRequest({
      client: -user.number,
      operation,
      consistency,
      ageMsMax: null,
      startedAt: this.#world.now,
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
      user.resource.onAcquired(user.owner, state.token);
      if (user.hasWaited) world.coverage.add("locks-waited");
      world.recordEvent("holds", user.owner, user.resource.lock, `${state.token}`);
      user.releaseAt = addMs(world.now, exponential(this.#random, world.plan.leases.lockTtlMs));
    }
    if (state.kind !== "held" && user.token !== null) this.#endUse(user);
    if (state.kind !== "ended") return;
    if (state.reason === "lost") world.coverage.add("locks-lost");
    if (!this.#running) return;
    user.hasWaited = false;
    user.lockClient = this.#createLockClient(user.resource, user.owner);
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
      if (user.lockClient === lockClient && lockClient.state.kind === "waiting") this.#giveUp(user);
    });
  }

  /** The change at the revision of the token must be the queue entry of this client. */
  #checkToken({ owner, resource }: LockUser, token: number): void {
    const [entry] = this.#world.storeModel.changesIn("", { from: token, to: token });
    if (entry?.value != null && bytesEqual(entry.value, encodeUtf8(owner))) return;
    const what = `${owner} holds ${resource.lock} with ${token}`;
    throw new Violation("I27", `${what}, which is not its own queue entry`);
  }

  /** Releases the lock, or leaves its queue. */
  #giveUp(user: LockUser): void {
    user.lockClient.release(this.#world.now);
    this.#step(user);
  }

  #endUse(user: LockUser): void {
    const token = must(user.token, "a holder has a token");
    user.resource.onReleased(token);
    this.#world.recordEvent("releases", user.owner, user.resource.lock, `${token}`);
    user.token = null;
  }

  #sleep(user: LockUser, token: number): void {
    const world = this.#world;
    this.#endUse(user);
    user.isAwake = false;
    world.after(exponential(this.#random, 2 * world.plan.leases.lockTtlMs), () => {
      user.isAwake = true;
      user.resource.onWake(user.owner, token);
      this.#giveUp(user);
    });
  }

  /**
   * Called directly after a step, so the lock client has just checked that it still holds the lock.
   */
  #useLock(user: LockUser): void {
    if (user.token === null) return;
    user.resource.onUse(user.owner, user.token);
    if (this.#random.below(16) === 0) return this.#sleep(user, user.token);
    if (this.#world.now < user.releaseAt) return;
    this.#endUse(user);
    this.#giveUp(user);
  }
}

/**
 * Checks a lock from the view of the resource that it protects, which rejects every token below the highest
 * one it has seen. While all clocks are exact, a client that relies on a lock is never rejected,
 * and no two clients rely on it at once (I27). With clock faults, only the order of the tokens is
 * guaranteed.
 */
class ProtectedResource {
  readonly lock: string;
  readonly #coverage: Coverage;
  readonly #clocksAreExact: boolean;
  /** Owners that rely on the lock, by token. */
  readonly #holders = new Map<number, string>();
  #highestToken = 0;
  #lastUser = "";

  constructor(lock: string, { plan, coverage }: StoreWorld) {
    this.lock = lock;
    this.#clocksAreExact = !hasClockFaults(plan);
    this.#coverage = coverage;
  }

  /** From now on, `owner` relies on the lock. */
  onAcquired(owner: string, token: number): void {
    const other = this.#holders.get(token);
    if (other !== undefined) this.#fail(`${owner} and ${other} have the same token, ${token}`);
    if (this.#clocksAreExact) {
      const what = `${owner} holds it with ${token}`;
      for (const [held, holder] of this.#holders)
        this.#fail(`${what}, and ${holder} relies on ${held}`);
      if (token < this.#highestToken)
        this.#fail(`${what}, after ${this.#highestToken} was presented`);
    }
    this.#holders.set(token, owner);
    this.#coverage.add("locks-held");
    if (this.#highestToken > 0 && this.#lastUser !== owner) this.#coverage.add("locks-handed-over");
  }

  onUse(owner: string, token: number): void {
    const highest = this.#highestToken;
    if (token < highest) {
      this.#coverage.add("locks-fenced");
      if (!this.#clocksAreExact) return;
      this.#fail(`${owner} relies on ${token}, but is rejected: ${highest} was presented before`);
    }
    if (token === highest && this.#lastUser !== owner)
      this.#fail(`${owner} presents the token of ${this.#lastUser}, ${token}`);
    this.#highestToken = token;
    this.#lastUser = owner;
  }

  /** A holder continues after it slept; it may have lost the lock since. */
  onWake(owner: string, token: number): void {
    if (token < this.#highestToken) this.#coverage.add("locks-fenced");
    else this.onUse(owner, token);
  }

  onReleased(token: number): void {
    this.#holders.delete(token);
  }

  #fail(what: string): never {
    throw new Violation("I27", `${this.lock}: ${what}`);
  }
}
