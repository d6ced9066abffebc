/**
 * Random client requests. Each client has several slots; a slot waits, sends a request and waits
 * for its result. A request with an unknown outcome is retried with the same id.
 *
 * Each client also increments a counter in a key of its own by compare-and-set. If a step fails, an
 * earlier one was applied twice or lost. This check does not need the log.
 */
import { formatAddress } from "../../base/address.ts";
import { must } from "../../base/assert.ts";
import { encodeUtf8 } from "../../base/bytes.ts";
import { noRevision, type Revision, revision as toRevision } from "../../base/ids.ts";
import { between, type Random } from "../../base/random.ts";
import type { ReadConsistency, RequestResult } from "../../client/request.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  type PutCondition,
  putOperation,
} from "../../store/command.ts";
import { Violation } from "../checkers/invariants.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { SimClient, SimWatcher } from "../client.ts";
import { bernoulli, exponential, pick, pickWeighted } from "../distributions.ts";
import type { SimulationPlan } from "../plan.ts";
import type { World } from "../world.ts";
import { LockWorkload } from "./locks.ts";
import {
  drawIncr,
  drawLeaseOperation,
  drawTransaction,
  type GeneratorState,
  KnownLeases,
} from "./operations.ts";
import { WatchWorkload } from "./watches.ts";

type RequestSlot = {
  readonly owner: WorkloadClient;
  request: RequestRecord | null;
  readonly incrementsCounter: boolean;
};

type WorkloadClient = {
  readonly number: number;
  simClient: SimClient;
  readonly slots: RequestSlot[];
  /** The last acknowledged value of the client's counter. */
  counter: number;
  /** The next page of its last list, at the same revision. */
  page: DrawnRequest | null;
  /** The last known value and revision of each key. */
  readonly known: Map<string, { readonly value: Uint8Array; readonly revision: number }>;
};

type DrawnRequest = {
  readonly operation: Operation;
  readonly consistency: ReadConsistency;
  readonly ageMsMax?: number | null;
};

const counterKey = (client: WorkloadClient): string => `count-${client.number}`;
const counterValue = (count: number): Uint8Array => encodeUtf8(String(count));

function addSlot(owner: WorkloadClient, incrementsCounter: boolean): RequestSlot {
  const slot = { owner, request: null, incrementsCounter };
  owner.slots.push(slot);
  return slot;
}

export class Workload {
  readonly #world: World;
  readonly #plan: SimulationPlan;
  readonly #random: Random;
  readonly #clients: WorkloadClient[] = [];
  readonly watches: WatchWorkload;
  readonly #leases = new KnownLeases();
  readonly #locks: LockWorkload;
  #running = true;
  #valueCount = 0;
  /** Longer in the liveness phase. */
  #requestTimeoutMs: number;

  constructor(world: World) {
    this.#world = world;
    this.#plan = world.plan;
    this.#requestTimeoutMs = world.plan.requestTimeoutMs;
    this.#random = world.randomStream("workload");
    for (let number = 1; number <= this.#plan.clients; number++) this.#addClient(number);
    this.watches = new WatchWorkload(world);
    this.#locks = new LockWorkload(world);
  }

  start(): void {
    for (const client of this.#clients) for (const slot of client.slots) this.#think(slot);
    this.#locks.start();
  }

  /** Starts no new requests. Requests with an unknown outcome are retried until it is known. */
  finish(timeoutMs: number): void {
    this.#running = false;
    this.#requestTimeoutMs = timeoutMs;
    this.#locks.finish();
    for (const { slots } of this.#clients) {
      for (const slot of slots) if (slot.request?.outcome === "unknown") this.#retry(slot);
    }
  }

  /** Number of requests whose outcome is not known yet. */
  get unansweredCount(): number {
    let count = 0;
    for (const { slots } of this.#clients) {
      for (const { request } of slots) {
        if (request?.outcome === "open" || request?.outcome === "unknown") count += 1;
      }
    }
    return count;
  }

  addressNames(): readonly string[] {
    return this.#allClients().map(({ address }) => formatAddress(address));
  }

  /** Whether every client knows one of these nodes. */
  canReach(nodes: readonly string[]): boolean {
    return this.#allClients().every((client) =>
      client.nodes().some((address) => nodes.includes(formatAddress(address))),
    );
  }

  #allClients(): readonly (SimClient | SimWatcher)[] {
    const clients = this.#clients.map(({ simClient }) => simClient);
    return [...clients, ...this.watches.clients(), ...this.#locks.clients()];
  }

  /**
   * Restarts a client at another address. The new process retries the requests with unknown
   * outcomes.
   */
  restartClient(random: Random): void {
    if (random.below(3) === 0) this.watches.restartOne(random);
    const client = pick(random, this.#clients);
    const old = client.simClient;
    client.simClient = this.#world.cluster.client();
    old.close();
  }

  /** Sends one request per client, which must succeed. */
  requestFromAll(): readonly RequestRecord[] {
    return this.#clients.flatMap(({ slots }) => {
      const slot = must(slots[0], "a client has a slot");
      this.#incrementCounter(slot);
      return slot.request === null ? [] : [slot.request];
    });
  }

  /** Every client reads every key that was ever written. */
  readAll(keys: readonly string[]): readonly RequestRecord[] {
    return this.#clients.flatMap((client) =>
      keys.map((key) => {
        const slot = addSlot(client, false);
        const operation = getOperation(key);
        return this.#startRequest(slot, { operation, consistency: "linearizable" });
      }),
    );
  }

  #addClient(number: number): void {
    const simClient = this.#world.cluster.client();
    const client: WorkloadClient = {
      number,
      simClient,
      slots: [],
      counter: 0,
      page: null,
      known: new Map(),
    };
    for (let at = 0; at < this.#plan.requestsInFlight; at++) addSlot(client, at === 0);
    this.#clients.push(client);
  }

  #think(slot: RequestSlot): void {
    this.#world.after(exponential(this.#random, this.#plan.thinkTimeMsMean), () => {
      if (!this.#running || slot.request?.outcome === "open") return;
      if (slot.request?.outcome === "unknown") return this.#retry(slot);
      if (slot.incrementsCounter && this.#random.below(3) === 0)
        return this.#incrementCounter(slot);
      this.#startRequest(slot, this.#drawRequest(slot.owner));
    });
  }

  /** Sends the next increment of the client's own counter. */
  #incrementCounter(slot: RequestSlot): void {
    const { owner } = slot;
    const key = counterKey(owner);
    const nextValue = counterValue(owner.counter + 1);
    const expected = counterValue(owner.counter);
    const operation: Operation =
      owner.counter === 0
        ? putOperation(key, nextValue, { condition: { kind: "absent" } })
        : { kind: "cas", key, expected, value: nextValue };
    this.#startRequest(slot, { operation, consistency: "linearizable" });
  }

  #startRequest(
    slot: RequestSlot,
    { operation, consistency, ageMsMax = null }: DrawnRequest,
  ): RequestRecord {
    const { number } = slot.owner;
    const parts = { client: number, operation, consistency, ageMsMax, startedAt: this.#world.now };
    const request = this.#world.oracle.onRequest(parts);
    slot.request = request;
    this.#world.recordEvent("requests", `c${number}`, operation.kind, consistency);
    this.#submit(slot, request);
    return request;
  }

  #retry(slot: RequestSlot): void {
    const request = must(slot.request, "a retry has a request");
    this.#world.recordEvent("retries", `c${slot.owner.number}`, request.operation.kind);
    request.outcome = "open";
    this.#submit(slot, request);
  }

  #submit(slot: RequestSlot, request: RequestRecord): void {
    slot.owner.simClient.submit(request.operation, {
      consistency: request.consistency,
      ageMsMax: request.ageMsMax ?? undefined,
      retryOf: request.requestId,
      timeoutMs: this.#requestTimeoutMs,
      onResult: (result) => this.#onResult(slot, request, result),
    });
  }

  #onResult(slot: RequestSlot, request: RequestRecord, result: RequestResult): void {
    const client = slot.owner;
    this.#world.oracle.onResult(request, result, this.#world.now);
    this.#world.recordEvent("receives", `c${client.number}`, request.operation.kind, result.kind);
    this.#recordResult(client, request);
    if (result.kind === "committed") this.#rememberNextPage(client, request);
    if (this.#running) this.#think(slot);
    else if (request.outcome === "unknown") this.#retry(slot);
  }

  #recordResult(client: WorkloadClient, request: RequestRecord): void {
    const { operation, outcome, reply } = request;
    if (outcome === "outcome-expired") this.#syncCounterWithLog(client, request);
    if (outcome !== "committed" || reply === null) return;
    this.#leases.recordReply(reply);
    if (operation.kind === "get" && reply.kind === "found") {
      client.known.set(operation.key, { value: reply.value, revision: reply.revision });
    }
    if (operation.kind === "txn" && reply.kind === "transacted") {
      for (const [at, answer] of reply.replies.entries()) {
        const step = (reply.branch === "then" ? operation.success : operation.failure)[at];
        if (step?.kind === "get" && answer.kind === "found") client.known.set(step.key, answer);
      }
    }
    if (operation.kind !== "put" && operation.kind !== "cas") return;
    const { key, value } = operation;
    if (reply.kind === "written") client.known.set(key, { value, revision: reply.revision });
    if (key !== counterKey(client)) return;
    if (reply.kind !== "written") {
      const what = `step ${client.counter + 1} of client ${client.number}'s counter`;
      throw new Violation(
        "I18",
        `${what} was rejected, so an earlier step was applied twice or lost`,
      );
    }
    client.counter += 1;
  }

  #drawRequest(client: WorkloadClient): DrawnRequest {
    const { leases } = this.#plan;
    if (leases.percent > 0 && this.#random.below(100) < leases.percent) return this.#drawLease();
    const mix = Object.entries(this.#plan.mix) as [keyof SimulationPlan["mix"], number][];
    const kind = pickWeighted(this.#random, mix);
    const key = `key-${this.#random.below(this.#plan.keys)}`;
    const write = (operation: Operation) => ({ operation, consistency: "linearizable" }) as const;
    switch (kind) {
      case "put":
        return write(
          putOperation(key, this.#value(), { condition: this.#drawCondition(client, key) }),
        );
      case "cas": {
        const expected = client.known.get(key)?.value ?? encodeUtf8("?");
        return write({ kind, key, expected, value: this.#value() });
      }
      case "delete":
        return write({ kind, key });
      case "noop":
        if (this.#random.below(3) > 0) return write({ kind });
        return write({ kind: "compact", revision: this.#drawRevision() });
      case "incr":
        return write(drawIncr(this.#generatorState(client)));
      case "txn":
        return write(drawTransaction(this.#generatorState(client)));
      case "get":
        return { operation: this.#drawGet(key), consistency: "linearizable" };
      case "stale": {
        const stale = { operation: this.#drawGet(key), consistency: kind } as const;
        if (this.#random.below(2) === 0) return stale;
        return { ...stale, ageMsMax: this.#random.below(2 * this.#plan.timing.electionMsMax) };
      }
      case "logged":
      case "anywhere":
        return { operation: this.#drawGet(key), consistency: kind };
      case "list": {
        if (client.page !== null && this.#random.below(3) > 0) return client.page;
        const consistencies = ["linearizable", "anywhere", "stale", "logged"] as const;
        return { operation: this.#drawList(), consistency: pick(this.#random, consistencies) };
      }
    }
  }

  /** Most reads show the current revision. */
  #drawGet(key: string): Operation {
    const drawn = this.#random.below(12);
    if (drawn === 0) return getOperation(key, this.#drawRevision());
    if (drawn > 1) return getOperation(key);
    const before = this.#random.below(2) === 0 ? noRevision : this.#drawRevision();
    return { kind: "history", key, before, limit: 1 + this.#random.below(5) };
  }

  /** Mostly one of the last revisions; it can be in the future for the node that answers. */
  #drawRevision(): Revision {
    const { revision } = this.#world.safety.model;
    return toRevision(Math.max(1, revision + 1 - this.#random.below(20)));
  }

  /**
   * The session has expired, so the client cannot learn whether its increment was applied; take the
   * answer from the committed log.
   */
  #syncCounterWithLog(client: WorkloadClient, { operation, requestId }: RequestRecord): void {
    if (!("key" in operation) || operation.key !== counterKey(client)) return;
    const { model } = this.#world.safety;
    const taken = requestId === null ? null : model.effectIndexOf(requestId);
    if (taken !== null && model.outcomeAt(taken)?.execute.kind === "written") client.counter += 1;
  }

  #drawLease(): DrawnRequest {
    const operation = drawLeaseOperation({
      random: this.#random,
      plan: this.#plan.leases,
      known: this.#leases,
      value: () => this.#value(),
    });
    const isList = operation.kind === "leases";
    const kinds = ["linearizable", "stale", "logged"] as const;
    return { operation, consistency: isList ? pick(this.#random, kinds) : "linearizable" };
  }

  #generatorState({ known }: WorkloadClient): GeneratorState {
    return {
      random: this.#random,
      keys: this.#plan.keys,
      known: (key) => known.get(key) ?? null,
      value: () => this.#value(),
      leases: this.#leases,
    };
  }

  #drawCondition(client: WorkloadClient, key: string): PutCondition {
    const drawn = this.#random.below(6);
    if (drawn === 0) return { kind: "absent" };
    const revision = toRevision(client.known.get(key)?.revision ?? 0);
    return drawn === 1 ? { kind: "revision", revision } : { kind: "always" };
  }

  /** The next page is read at the revision of the first one. */
  #rememberNextPage(client: WorkloadClient, request: RequestRecord): void {
    const { operation, consistency, reply } = request;
    if (operation.kind !== "list") return;
    client.page = null;
    if (reply?.kind !== "listed" || reply.continueAfter === null) return;
    const { revision, continueAfter: after } = reply;
    client.page = { operation: { ...operation, after, revision }, consistency };
  }

  #drawList(): Operation {
    const random = this.#random;
    const after = random.below(2) === 0 ? "" : `key-${random.below(4)}`;
    return {
      ...listAllKeys,
      prefix: random.below(2) === 0 ? "" : "key-",
      from: random.below(4) === 0 ? "key-1" : "",
      to: random.below(4) === 0 ? `key-${2 + random.below(4)}` : "",
      after,
      limit: between(random, { min: 1, max: 6 }),
      includeValues: random.below(2) !== 0,
    };
  }

  /** Every value is unique. */
  #value(): Uint8Array {
    this.#valueCount += 1;
    const name = encodeUtf8(`value ${this.#valueCount}`);
    const { largeValueFraction, largeValueBytesMax } = this.#plan;
    const isLarge = bernoulli(this.#random, largeValueFraction);
    const length = isLarge ? this.#random.below(largeValueBytesMax) : this.#random.below(40);
    const value = new Uint8Array(Math.max(length, name.length));
    value.fill(this.#random.below(256));
    value.set(name);
    return value;
  }
}
