/**
 * Checks that one greedy application harms no other (L10): the leader stays, a bystander keeps its
 * lock, and its small calls stay quick. The greedy calls must succeed too, and in order.
 *
 * Work takes time in this scenario. After each turn, a server pauses for as long as the turn's
 * changes and reads would have taken. That time is derived from the store, not from the estimates
 * under test. The servers are `slowness` times slower than real ones, which keeps the data small.
 */

import { must } from "../../../src/base/assert.ts";
import { emptyBytes } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import { clientLimits } from "../../../src/client/timing.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
} from "../../../src/operations/command.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";
import { Violation } from "./checkers/invariants.ts";
import { accessOf, holdLock } from "./lock-access.ts";
import { Executions, OrderChecker } from "./order/checker.ts";

const slowness = 50;
const changeMs = 0.01 * slowness;
/** Removing a key of a range is several times faster than writing it. */
const removalsPerChange = 3;
const lookupMs = 0.002 * slowness;
/** The greedy application makes this many calls at once, each of which takes about 40 ms. */
const calls = 72;
const changedKeys = 80;
const listedKeys = 400;
export const greedyWorkMs = calls * changedKeys * changeMs;
const greedyTimeoutMs = 60_000;

export const greedyLoads = ["transactions", "range-deletes", "lists", "stale-lists"] as const;

export function drawGreedyPlan(seed: number) {
  const random = seededRandom(seed + 2 ** 48);
  return {
    seed,
    load: pick(random, greedyLoads),
    servers: pick(random, [1, 3, 3]),
    connections: pick(random, [1, 4, 36]),
    delayMs: pick(random, [1, 1, 25]),
    /** The time that work really takes, as a multiple of the estimate. */
    misestimate: pick(random, [0.5, 1, 2]),
    /** Further multiplies the time on the followers. */
    followerSlowness: pick(random, [1, 1, 1.5]),
    /** Unless it is 0, every sync takes this long once the greedy calls have begun. */
    syncMs: pick(random, [0, 0, 50]),
    /** If true, the greedy calls go through the library's window, with its default timeout. */
    hasWindow: false,
  };
}

type GreedyPlan = ReturnType<typeof drawGreedyPlan>;

export function checkGreedyClient(seed: number): void {
  const plan = drawGreedyPlan(seed);
  new GreedyScenario(plan).run();
  // Many connections mostly wait for each other, which counts toward a default timeout.
  if (plan.connections < calls / 2) new GreedyScenario({ ...plan, hasWindow: true }).run();
}

const fill = (call: number, keys = changedKeys): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success: Array.from({ length: keys }, (_, at) => putOperation(`bulk/${call}/${at}`, emptyBytes)),
  failure: [],
});

export class GreedyScenario {
  readonly cluster: SimCluster;
  readonly #plan: GreedyPlan;
  /** The time at which each server ends its turn and sends that turn's datagrams, by address. */
  readonly #busyUntil = new Map<string, number>();
  readonly #windows = new Map<SimClient, OrderChecker>();
  #openCalls = 0;

  constructor(plan: GreedyPlan) {
    const { seed, servers, delayMs } = plan;
    this.#plan = plan;
    this.cluster = new SimCluster({
      seed,
      servers,
      settings: { workScale: slowness },
    });
    this.cluster.network.deliveryModel = {
      planDeliveries: ({ from, bytes }, now) => {
        const busyMs = Math.max(0, (this.#busyUntil.get(from) ?? 0) - now);
        return [{ bytes, delayMs: busyMs + delayMs, isDuplicate: false }];
      },
    };
  }

  /** Returns the time that the greedy calls have taken. */
  run(): number {
    const { cluster } = this;
    const { load, connections, delayMs, syncMs, misestimate, followerSlowness } = this.#plan;
    const executions = this.#plan.hasWindow ? new Executions(cluster, []) : null;
    cluster.start();
    const bystander = cluster.client();
    const greedy = Array.from({ length: connections }, () => cluster.client());
    if (executions !== null)
      for (const client of greedy)
        this.#windows.set(client, new OrderChecker(cluster, client, executions));
    const fills = load === "range-deletes" ? calls : listedKeys / changedKeys;
    const keys = load === "range-deletes" ? removalsPerChange * changedKeys : changedKeys;
    for (let call = 0; call < fills; call++) this.#call(bystander, fill(call, keys));
    for (const client of greedy) this.#call(client, putOperation("opens a session", emptyBytes));
    this.#awaitCalls();
    // A small call may wait for a few greedy calls, and for those that are being committed.
    const quickMs =
      (400 + 20 * delayMs + 10 * syncMs) * Math.max(1, misestimate * followerSlowness);
    this.#holdLock(bystander, "bystander", 5000);
    // A renewal has a third of the TTL, and the greedy client may first register a session for it.
    const greedyTtlMs = Math.max(5000, 3 * 2 * quickMs);
    // With only a few writes on its connection, a renewal may have to wait behind them.
    if (calls / connections > clientLimits.burstWritesMin)
      this.#holdLock(greedy[0]!, "greedy", greedyTtlMs);
    for (const server of cluster.servers.values()) this.#letWorkTakeTime(server);
    const { state } = must(cluster.leaders()[0]?.replica, "the cluster has a leader");
    const { term } = state;

    const startedAt = cluster.clock.now();
    let endedAt = startedAt;
    let greedyCalls = calls;
    const revisions = new Map<SimClient, number[]>(greedy.map((client) => [client, []]));
    for (let call = 0; call < calls; call++) {
      const client = greedy[call % connections]!;
      this.#call(client, this.#greedyOperation(call), greedyTimeoutMs, (reply) => {
        greedyCalls -= 1;
        endedAt = cluster.clock.now();
        if (reply.kind === "range-deleted")
          revisions.get(client)![Math.floor(call / connections)] = reply.revision;
      });
    }
    while (greedyCalls > 0) {
      this.#call(bystander, putOperation("mine", emptyBytes), quickMs);
      this.#call(bystander, getOperation("mine"), quickMs);
      cluster.clock.advance(100);
      if (state.role.kind !== "leader" || state.term !== term) this.#fail("the leader was lost");
    }
    this.#awaitCalls();
    for (const window of this.#windows.values()) window.check();
    for (const own of revisions.values())
      if (own.some((revision, at) => revision < (own[at - 1] ?? 0)))
        this.#fail("a client's writes were reordered");
    return endedAt - startedAt;
  }

  #greedyOperation(call: number): Operation {
    const { load } = this.#plan;
    if (load === "transactions") return fill(call);
    if (load === "range-deletes")
      return { kind: "delete-range", prefix: `bulk/${call}/`, from: "", to: "" };
    // The limits differ, because identical reads would share one query.
    return { ...listAllKeys, prefix: "bulk/", limit: listedKeys + call };
  }

  #letWorkTakeTime(server: SimServer): void {
    const { misestimate, followerSlowness, syncMs } = this.#plan;
    if (syncMs > 0) server.nextSyncMs = () => syncMs;
    const replica = must(server.replica, "the server is running");
    const { keys } = storeOf(replica);
    let changes = keys.changesEnd;
    let { size } = keys;
    let lookups = 0;
    const peek = keys.peek.bind(keys);
    keys.peek = (key) => {
      lookups += 1;
      return peek(key);
    };
    const afterStep = (): void => {
      const isLeader = replica.state.role.kind === "leader";
      const removed = Math.max(0, size - keys.size);
      const changed = keys.changesEnd - changes - removed + removed / removalsPerChange;
      const nominalMs = Math.max(changed * changeMs, lookups * lookupMs);
      const workMs = Math.floor(nominalMs * misestimate * (isLeader ? 1 : followerSlowness));
      if (workMs === 0) return;
      changes = keys.changesEnd;
      size = keys.size;
      lookups = 0;
      this.#busyUntil.set(this.cluster.addressName(server.id), this.cluster.clock.now() + workMs);
      server.pause();
      this.cluster.clock.after(workMs, () => server.resume());
    };
    server.hooks.push({ afterStep });
  }

  #holdLock(client: SimClient, name: string, ttlMs: number): void {
    const { clock, random } = this.cluster;
    this.#openCalls += 1;
    holdLock(
      accessOf(client, clock),
      { prefix: queuePrefix({ kind: "lock", name }), value: emptyBytes, ttlMs, random },
      {
        onHeld: () => void this.#openCalls--,
        onLost: () => this.#fail(`the lock "${name}" was lost`),
      },
    );
    this.#awaitCalls();
  }

  #call(
    client: SimClient,
    operation: Operation,
    timeoutMs = greedyTimeoutMs,
    onReply?: (reply: Reply) => void,
  ): void {
    this.#openCalls += 1;
    const isStale = operation.kind === "list" && this.#plan.load === "stale-lists";
    const consistency = isStale ? "stale" : "linearizable";
    const window = this.#windows.get(client);
    const onResult = (result: RequestResult): void => {
      this.#openCalls -= 1;
      if (result.kind !== "committed")
        this.#fail(
          `a ${operation.kind} did not succeed within ${window ? "its timeout" : `${timeoutMs} ms`}`,
        );
      onReply?.(result.reply);
    };
    if (window === undefined) client.submit(operation, { timeoutMs, consistency, onResult });
    else window.call(operation, { consistency, onResult });
  }

  #awaitCalls(): void {
    if (!this.cluster.runUntil(() => this.#openCalls === 0, greedyTimeoutMs))
      this.#fail("a call has no result");
  }

  #fail(problem: string): never {
    const at = Math.floor(this.cluster.clock.now());
    throw new Violation("L10", `${problem}\n  at ${at} ms of ${JSON.stringify(this.#plan)}`);
  }
}
