/**
 * Simulated clients that compete for locks using the real `LockClient`, and are woken by watches. A
 * lock holder periodically uses the protected resource and then releases the lock. A holder may
 * also fall asleep and later continue without checking the clock, which fencing tokens must catch.
 */

import { must } from "../../../../src/base/assert.ts";
import { bytesEqual, encodeUtf8 } from "../../../../src/base/bytes.ts";
import { addMs, type Millis, millis, noDeadline } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  createLockServices,
  LockClient,
  type LockServices,
} from "../../../../src/client/locks/lock-client.ts";
import { queuePrefix } from "../../../../src/client/locks/lock-queue.ts";
import type { ClusterAccess } from "../../../../src/client/locks/queue-follower.ts";
import type { Request, RequestResult } from "../../../../src/client/request.ts";
import { nonceMax } from "../../../../src/operations/lock-keys.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { exponential } from "../chance.ts";
import { Violation } from "../checkers/invariants.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { Coverage } from "../coverage.ts";
import { accessOf } from "../lock-access.ts";
import { hasClockFaults } from "../plan.ts";
import type { StoreWorld } from "../store-world.ts";

const useIntervalMs = 20;

type LockUser = {
  readonly number: number;
  readonly owner: string;
  readonly resource: ProtectedResource;
  readonly client: SimClient;
  readonly services: LockServices;
  /** The request that created the client's entry in the lock's queue. */
  queueRequest: RequestRecord | null;
  lockClient: LockClient;
  /** The client's fencing token, or null if it is not using the lock. */
  token: number | null;
  hasWaited: boolean;
  /** The time at which the client will release the lock, unless it loses the lock first. */
  releaseAt: Millis;
  isAwake: boolean;
  /**
   * Callbacks for the results, events and timers that were held back while the client was asleep.
   */
  readonly delayed: (() => void)[];
  cancelTimer: () => void;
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

  /** Releases all locks and stops the clients from acquiring them again. */
  finish(): void {
    this.#running = false;
    for (const user of this.#users) this.#giveUp(user);
  }

  clients(): readonly SimClient[] {
    return this.#users.map(({ client }) => client);
  }

  #addUser(number: number, resource: ProtectedResource): void {
    const owner = `lock client ${number}`;
    const client = this.#world.cluster.client();
    const services = createLockServices(this.#accessFor(client, () => user));
    const user: LockUser = {
      number,
      owner,
      resource,
      client,
      services,
      lockClient: this.#createLockClient({ resource, owner, services }, () => user),
      queueRequest: null,
      token: null,
      hasWaited: false,
      releaseAt: millis(0),
      isAwake: true,
      delayed: [],
      cancelTimer: () => {},
    };
    this.#users.push(user);
  }

  #createLockClient(
    { resource, owner, services }: Pick<LockUser, "resource" | "owner" | "services">,
    userOf: () => LockUser,
  ): LockClient {
    return new LockClient({
      prefix: queuePrefix({ kind: "lock", name: resource.lock }),
      nonce: this.#random.below(nonceMax),
      value: encodeUtf8(owner),
      ttlMs: this.#world.plan.leases.lockTtlMs,
      shouldWait: this.#random.below(8) !== 0,
      services,
      onChange: () => this.#step(userOf()),
    });
  }

  /**
   * Wraps a client's cluster access so that the oracle sees every request, and so that a sleeping
   * user receives no timers, results or events until it wakes up.
   */
  #accessFor(client: SimClient, userOf: () => LockUser): ClusterAccess {
    const world = this.#world;
    const { clock, submit, watch } = accessOf(client, world.cluster.clock);
    const whenAwake = (callback: () => void): void => {
      if (userOf().isAwake) callback();
      else userOf().delayed.push(callback);
    };
    /**
     * Starts a source of callbacks and returns a function that cancels it, including any callbacks
     * that are being held back.
     */
    const cancellable = (start: (run: typeof whenAwake) => () => void): (() => void) => {
      let isCancelled = false;
      const cancel = start((callback) => whenAwake(() => isCancelled || callback()));
      return () => {
        isCancelled = true;
        cancel();
      };
    };
    return {
      clock: {
        now: clock.now,
        defer: (callback) => clock.defer(() => whenAwake(callback)),
        scheduleAt: (time, callback) =>
          cancellable((run) => clock.scheduleAt(time, () => run(callback))),
      },
      submit: (request, onResult) => {
        const user = userOf();
        const record = this.#requestFor(user, request);
        world.recordEvent("requests", user.owner, request.operation.kind);
        submit(request, (result: RequestResult) => {
          world.oracle.onResult(record, result, world.now);
          world.recordEvent("receives", user.owner, request.operation.kind, result.kind);
          whenAwake(() => onResult(result));
        });
      },
      watch: (options, { onEvents, onEnded }) =>
        cancellable((run) =>
          watch(options, {
            onEvents: (events) => run(() => onEvents(events)),
            onEnded: () => run(onEnded),
          }),
        ),
    };
  }

  /**
   * Sends the lock client's pending requests, reacts to its current state and schedules the next
   * step.
   */
  #step(user: LockUser): void {
    if (!user.isAwake) return;
    const { now, cluster } = this.#world;
    for (const request of user.lockClient.drainRequests(now)) this.#sendRequest(user, request);
    const { lockClient } = user;
    this.#updateState(user);
    user.cancelTimer();
    const nextUseAt = user.token === null ? noDeadline : now + useIntervalMs;
    const wake = Math.max(now + 1, Math.min(lockClient.wakeAt, nextUseAt));
    user.cancelTimer = cluster.clock.scheduleAt(millis(wake), () => {
      this.#step(user);
      this.#useLock(user);
    });
  }

  #sendRequest(user: LockUser, request: Request): void {
    const { lockClient, services } = user;
    services.access.submit(request, (result) => {
      lockClient.onResult(request, result, this.#world.now);
      if (lockClient === user.lockClient) this.#step(user);
    });
  }

  /** Returns the oracle's record for a request. A retry reuses the original request's record. */
  #requestFor(user: LockUser, { operation, consistency, retryOf }: Request): RequestRecord {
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
    user.lockClient = this.#createLockClient(user, () => user);
    const { lockClient } = user;
    world.after(exponential(this.#random, 300), () => {
      if (this.#running && user.lockClient === lockClient) this.#step(user);
    });
  }

  /** Makes the client give up after a random delay if it is still waiting for the lock. */
  #leaveQueueLater(user: LockUser): void {
    const world = this.#world;
    const { lockClient } = user;
    world.after(exponential(this.#random, world.plan.leases.lockTtlMs), () => {
      if (user.lockClient === lockClient && lockClient.state.kind === "waiting") this.#giveUp(user);
    });
  }

  /**
   * Checks that the fencing token is the revision at which this client's queue entry was written.
   */
  #checkToken({ owner, resource }: LockUser, token: number): void {
    const [entry] = this.#world.storeModel.changesIn("", { from: token, to: token });
    if (entry?.value != null && bytesEqual(entry.value, encodeUtf8(owner))) return;
    const what = `${owner} holds ${resource.lock} with ${token}`;
    throw new Violation("I27", `${what}, which is not its own queue entry`);
  }

  /** Releases the lock, or leaves the queue if the client is still waiting. */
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
      for (const callback of user.delayed.splice(0)) callback();
    });
  }

  /**
   * Uses the protected resource, and then may fall asleep or release the lock. This runs right
   * after `#step`, so the lock client has just verified that it still holds the lock.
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
 * Checks a lock from the viewpoint of the resource that it protects. The resource rejects any
 * fencing token lower than the highest one it has seen.
 *
 * As long as all clocks are accurate, a client that believes it holds the lock is never rejected,
 * and no two clients believe this at the same time (I27). With clock faults, only the order of the
 * tokens is guaranteed.
 */
class ProtectedResource {
  readonly lock: string;
  readonly #coverage: Coverage;
  readonly #clocksAreExact: boolean;
  /** The clients that believe they hold the lock, keyed by fencing token. */
  readonly #holders = new Map<number, string>();
  #highestToken = 0;
  #lastUser = "";

  constructor(lock: string, { plan, coverage }: StoreWorld) {
    this.lock = lock;
    this.#clocksAreExact = !hasClockFaults(plan);
    this.#coverage = coverage;
  }

  /** Called when `owner` starts to rely on holding the lock. */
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

  /**
   * Called when a holder wakes up and uses the resource. It may have lost the lock while asleep.
   */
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
