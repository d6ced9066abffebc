/**
 * Simulated clients that send random requests. Each client has several slots, and each slot
 * repeatedly pauses, sends a request and waits for the result. A request with an unknown outcome is
 * retried with the same ID.
 *
 * Each client also uses compare-and-set to increment a counter in its own key. If an increment
 * fails, an earlier one must have been lost or applied twice. This check does not depend on the
 * log.
 */

import { formatAddress } from "../../../../src/base/address.ts";
import { must } from "../../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import type { RequestResult } from "../../../../src/client/request.ts";
import { getOperation, type Operation, putOperation } from "../../../../src/operations/command.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { exponential } from "../chance.ts";
import { Violation } from "../checkers/invariants.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import { TimerChecker } from "../checkers/timers.ts";
import type { SimulationPlan } from "../plan.ts";
import type { StoreWorld } from "../store-world.ts";
import type { HealedCluster, SimulatedClients } from "./clients.ts";
import { LockWorkload } from "./locks.ts";
import { type ClientKnowledge, type DrawnRequest, RequestGenerator } from "./request-generator.ts";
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
  readonly knowledge: ClientKnowledge;
};

const counterKey = (client: WorkloadClient): string => `count-${client.number}`;
const counterValue = (count: number): Uint8Array => encodeUtf8(String(count));

function addSlot(owner: WorkloadClient, incrementsCounter: boolean): RequestSlot {
  const slot = { owner, request: null, incrementsCounter };
  owner.slots.push(slot);
  return slot;
}

export class Workload implements SimulatedClients {
  readonly #world: StoreWorld;
  readonly #plan: SimulationPlan;
  readonly #random: Random;
  readonly #clients: WorkloadClient[] = [];
  readonly watches: WatchWorkload;
  readonly #generator: RequestGenerator;
  readonly #locks: LockWorkload;
  #running = true;
  /** The timeout for each request. It is raised in the liveness phase. */
  #requestTimeoutMs: number;

  constructor(world: StoreWorld) {
    this.#world = world;
    this.#plan = world.plan;
    this.#requestTimeoutMs = world.plan.requestTimeoutMs;
    this.#random = world.randomStream("workload");
    this.#generator = new RequestGenerator(world, this.#random);
    for (let number = 1; number <= this.#plan.clients; number++) this.#addClient(number);
    this.watches = new WatchWorkload(world);
    this.#locks = new LockWorkload(world);
  }

  start(): void {
    for (const client of this.#clients) for (const slot of client.slots) this.#think(slot);
    this.#locks.start();
  }

  finish(timeoutMs: number): void {
    this.#running = false;
    this.#requestTimeoutMs = timeoutMs;
    this.#locks.finish();
    for (const { slots } of this.#clients) {
      for (const slot of slots) if (slot.request?.outcome === "unknown") this.#retry(slot);
    }
  }

  get unansweredCount(): number {
    const requests = this.#clients.flatMap(({ slots }) =>
      slots.flatMap(({ request }) => request ?? []),
    );
    return requests.filter(({ outcome }) => outcome === "open" || outcome === "unknown").length;
  }

  addressNames(): readonly string[] {
    return this.#allClients().map(({ address }) => formatAddress(address));
  }

  canReach(nodes: readonly string[]): boolean {
    return this.#allClients().every((client) =>
      client.nodes().some((address) => nodes.includes(formatAddress(address))),
    );
  }

  #allClients(): readonly SimClient[] {
    const clients = this.#clients.map(({ simClient }) => simClient);
    return [...clients, ...this.watches.clients(), ...this.#locks.clients()];
  }

  /**
   * Restarts a random client at a new address. The new process retries any requests whose outcome
   * is unknown.
   */
  restartClient(random: Random): void {
    if (random.below(3) === 0) this.watches.restartOne(random);
    const client = pick(random, this.#clients);
    const old = client.simClient;
    client.simClient = this.#world.cluster.client();
    old.close();
  }

  requestFromAll(): () => string | null {
    const { keys } = this.#world.storeModel;
    const writes = this.#clients.map(({ slots }) =>
      this.#incrementCounter(must(slots[0], "a client has a slot")),
    );
    const requests = [...writes, ...this.#readAll(keys)];
    return () => {
      // An expired session also counts as an answer. The oracle verifies that it really expired.
      const failed = requests.find(
        ({ outcome }) => outcome !== "committed" && outcome !== "outcome-expired",
      );
      return failed === undefined ? null : `client ${failed.client} got "${failed.outcome}"`;
    };
  }

  progressProblem(): string | null {
    return this.watches.progressProblem();
  }

  checkEnd(): void {
    this.#world.oracle.checkEnd();
  }

  checkTimers(heal: () => HealedCluster): void {
    if (!this.#plan.checksTimers) return;
    const healed = heal();
    // The model cannot follow the check, so the clients that are compared with it must not either.
    const { delivery, model } = this.#world;
    for (const { address } of this.#allClients()) delivery.disconnectedPorts.add(address.port);
    model.stop();
    new TimerChecker(this.#world, healed).run();
  }

  /** Makes every client read every key that was ever written. */
  #readAll(keys: readonly string[]): readonly RequestRecord[] {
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
    const knowledge = { values: new Map(), nextPage: null };
    const client: WorkloadClient = { number, simClient, slots: [], counter: 0, knowledge };
    for (let at = 0; at < this.#plan.requestsInFlight; at++) addSlot(client, at === 0);
    this.#clients.push(client);
  }

  #think(slot: RequestSlot): void {
    this.#world.after(exponential(this.#random, this.#plan.thinkTimeMsMean), () => {
      if (!this.#running || slot.request?.outcome === "open") return;
      if (slot.request?.outcome === "unknown") return this.#retry(slot);
      if (slot.incrementsCounter && this.#random.below(3) === 0) this.#incrementCounter(slot);
      else this.#startRequest(slot, this.#generator.draw(slot.owner.knowledge));
    });
  }

  /** Sends the next increment of the client's own counter. */
  #incrementCounter(slot: RequestSlot): RequestRecord {
    const { owner } = slot;
    const key = counterKey(owner);
    const nextValue = counterValue(owner.counter + 1);
    const expected = counterValue(owner.counter);
    const operation: Operation =
      owner.counter === 0
        ? putOperation(key, nextValue, { condition: { kind: "absent" } })
        : { kind: "cas", key, expected, value: nextValue };
    return this.#startRequest(slot, { operation, consistency: "linearizable" });
  }

  #startRequest(
    slot: RequestSlot,
    { operation, consistency, ageMsMax = null, onBehalfOf }: DrawnRequest,
  ): RequestRecord {
    const { number } = slot.owner;
    const parts = { client: number, operation, consistency, ageMsMax, startedAt: this.#world.now };
    const request = this.#world.oracle.onRequest({ ...parts, onBehalfOf });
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
      onBehalfOf: request.onBehalfOf,
      retryOf: request.requestId,
      timeoutMs: this.#requestTimeoutMs,
      onResult: (result) => this.#onResult(slot, request, result),
    });
  }

  #onResult(slot: RequestSlot, request: RequestRecord, result: RequestResult): void {
    const client = slot.owner;
    this.#world.oracle.onResult(request, result, this.#world.now);
    this.#world.recordEvent("receives", `c${client.number}`, request.operation.kind, result.kind);
    this.#generator.learn(client.knowledge, request);
    this.#updateCounter(client, request);
    if (this.#running) this.#think(slot);
    else if (request.outcome === "unknown") this.#retry(slot);
  }

  #updateCounter(client: WorkloadClient, request: RequestRecord): void {
    const { operation, outcome, reply, requestId } = request;
    if (operation.kind !== "put" && operation.kind !== "cas") return;
    if (operation.key !== counterKey(client)) return;
    if (outcome === "outcome-expired") {
      // The client cannot find out whether its increment was applied, so we look it up in the
      // committed log.
      const model = this.#world.storeModel;
      const index = requestId === null ? null : model.effectIndexOf(requestId);
      if (index !== null && model.outcomeAt(index)?.execute.kind === "written") client.counter += 1;
    }
    if (reply === null || reply.kind === "store-full") return;
    if (reply.kind !== "written") {
      const what = `step ${client.counter + 1} of client ${client.number}'s counter was rejected`;
      throw new Violation("I18", `${what}, so an earlier step was applied twice or lost`);
    }
    client.counter += 1;
  }
}
