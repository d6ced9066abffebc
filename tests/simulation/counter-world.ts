/**
 * Runs the counter (harness/counter.ts) in the simulator under all faults, with a reference model
 * and clients that check their replies.
 */
import { formatAddress } from "../../src/base/address.ts";
import type { Random } from "../../src/base/random.ts";
import { packBatch } from "../../src/protocol/batch.ts";
import type { Entry } from "../../src/raft/types.ts";
import { openSocket } from "../../src/simulator/client.ts";
import { pick } from "../../src/simulator/distributions.ts";
import { type Counter, codec, command, counterDefinition } from "../support/harness/counter.ts";
import { Violation } from "../support/simulator/checkers/invariants.ts";
import { drawPlan } from "../support/simulator/plan.ts";
import { runPhases } from "../support/simulator/run.ts";
import type { SimulatedClients } from "../support/simulator/workload/clients.ts";
import { World } from "../support/simulator/world.ts";

/** The reference model. It applies each request once, at the request's first log entry. */
class CounterModel {
  readonly #counts = [{ index: 0, count: 0 }];
  /** The count after each request, by request ID. */
  readonly results = new Map<string, number>();

  onCommitted(entry: Entry): void {
    const added = entry.kind === "command" ? command.decode(entry.body) : null;
    if (added?.kind !== "add" || this.results.has(`${added.session}-${added.sequence}`)) return;
    const count = this.countAt(entry.index) + added.by;
    this.#counts.push({ index: entry.index, count });
    this.results.set(`${added.session}-${added.sequence}`, count);
  }

  countAt(last: number): number {
    return this.#counts.findLast(({ index }) => index <= last)!.count;
  }

  differenceOf({ count }: Counter, index: number): string | null {
    return count === this.countAt(index)
      ? null
      : `counts ${count} instead of ${this.countAt(index)}`;
  }
}

type CounterWorld = World<CounterModel>;

/**
 * A client that sends one request at a time, and retries it on random servers until one replies.
 */
class CounterClient {
  readonly address;
  isRunning = true;
  request: { body: object; committedAtStart: number; firstId: number } | null = null;
  readonly #world: CounterWorld;
  readonly #random: Random;
  readonly #socket;
  #session = 0;
  #sequence = 0;
  #lastId = 0;

  constructor(world: CounterWorld, number: number) {
    this.#world = world;
    this.#random = world.randomStream(`counter ${number}`);
    this.address = { host: "10.0.0.1", port: 20_000 + number };
    const { clock, network } = world.cluster;
    this.#socket = openSocket(
      { clock, network, keys: world.keys },
      this.address,
      ({ kind, body }) => {
        if (kind === "response-batch")
          for (const response of codec.decodeResponses(body)!) this.#onResponse(response);
      },
    );
  }

  startRequest(isRead = this.#random.below(3) === 0): void {
    const sequence = this.#sequence + 1;
    const add = {
      kind: "add",
      session: this.#session,
      sequence,
      acknowledged: sequence,
      by: 1 + this.#random.below(9),
    } as const;
    const write = {
      kind: "write",
      command: command.encode(this.#session === 0 ? { kind: "register" } : add),
    };
    const body = isRead
      ? { kind: "bounded-staleness-read", operation: "count", ageMsMax: 0 }
      : write;
    this.request = {
      body,
      committedAtStart: this.#world.safety.commitIndex,
      firstId: this.#lastId + 1,
    };
    this.#send(this.request);
  }

  #send(request: NonNullable<CounterClient["request"]>): void {
    if (request !== this.request) return;
    const { cluster, servers, plan } = this.#world;
    const leaders = cluster.leaders();
    const { id } = pick(
      this.#random,
      leaders.length > 0 && this.#random.below(3) > 0 ? leaders : servers,
    );
    const [body] = packBatch(
      [{ id: ++this.#lastId, body: request.body }],
      codec.writeRequest,
      1000,
    );
    this.#socket.send([{ to: cluster.addressOf(id), receiver: 0, kind: "request-batch", body }]);
    this.#world.after(3 * plan.timing.heartbeatMs, () => this.#send(request));
  }

  #onResponse({ id, outcome }): void {
    const { request } = this;
    if (request === null || id < request.firstId || outcome.reply === undefined) return;
    const { model, coverage } = this.#world;
    const { index, reply } = outcome;
    const expectValue = (expected: number | undefined): void => {
      if (reply.value !== expected)
        throw new Violation(
          "I18",
          `got ${JSON.stringify(reply)} at entry ${index} instead of ${expected}`,
        );
    };
    if (outcome.kind === "stale-read") {
      if (index < request.committedAtStart)
        throw new Violation("I19", `read entry ${index} after ${request.committedAtStart}`);
      expectValue(model.countAt(index));
    } else if (this.#session === 0) this.#session = reply.value;
    else expectValue(model.results.get(`${this.#session}-${++this.#sequence}`));
    coverage.add("committed");
    this.request = null;
    this.#world.after(1 + this.#random.below(20), () => {
      if (this.isRunning && this.request === null) this.startRequest();
    });
  }
}

function counterClients(world: CounterWorld): SimulatedClients {
  const clients = Array.from(
    { length: world.plan.clients },
    (_, at) => new CounterClient(world, at),
  );
  return {
    start: () => {
      for (const client of clients) client.startRequest();
    },
    finish: () => {
      for (const client of clients) client.isRunning = false;
    },
    get unansweredCount() {
      return clients.filter(({ request }) => request !== null).length;
    },
    addressNames: () => clients.map(({ address }) => formatAddress(address)),
    requestFromAll() {
      for (const client of clients) client.startRequest(false);
      return () => null;
    },
    // These clients know every server, keep no state other than their session, and never give up on
    // a request.
    canReach: () => true,
    restartClient: () => {},
    progressProblem: () => null,
    checkEnd: () => {},
  };
}

export function runCounter(seed: number, definition = counterDefinition) {
  const world = new World(drawPlan(seed), { definition, createModel: () => new CounterModel() });
  return { ...runPhases(world, counterClients(world)), coverage: world.coverage };
}
