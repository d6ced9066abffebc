/**
 * A web application serves independent requests through one client, on a healthy cluster that keeps
 * no history. Each request awaits a read of a hot key, pauses, and awaits a write to that key. No call
 * may fail, calls on other keys must not wait, and the requests must keep up (L12).
 */
import { between, type Random, seededRandom } from "../../../../src/base/random.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  storeLimits,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { Violation } from "../checkers/invariants.ts";
import { describe, Executions, OrderChecker } from "./checker.ts";

const hotKey = "hot";
const pageKey = "page";
const requestCount = 80;
const waitMs = 600_000;

/** The longest time that a call may take, in round trips of a write. */
const roundTripsMax = { otherKey: 4, hotKey: 10 } as const;

const txnOf = (...success: TxnOperation[]): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

const reads = {
  get: () => getOperation(hotKey),
  "shared keys": () => txnOf(getOperation(pageKey), getOperation(hotKey)),
  "own key": (request: number) => txnOf(getOperation(`user/${request}`), getOperation(hotKey)),
  /** No write can pass this read, so its requests fall behind. They must still hold up no others. */
  list: () => txnOf({ ...listAllKeys, prefix: hotKey }),
} as const;

const expiry = { kind: "ttl", ttlMs: 24 * 3_600_000 } as const;

const writes = {
  put: (value: Uint8Array) => putOperation(hotKey, value),
  expire: (): Operation => ({
    kind: "update",
    key: hotKey,
    value: null,
    condition: { kind: "always" },
    expiry,
  }),
  txn: (value: Uint8Array) =>
    txnOf(putOperation(hotKey, value), { kind: "incr", key: "views", by: 1 }),
} as const;

const namesOf = <Table extends object>(table: Table) => Object.keys(table) as (keyof Table)[];

export function drawHotKeyPlan(seed: number) {
  const random = seededRandom(seed + 2 ** 44);
  return {
    seed,
    servers: pick(random, [1, 3]),
    delayMs: pick(random, [2, 10]),
    syncMs: pick(random, [1, 20]),
    read: pick(random, namesOf(reads)),
    write: pick(random, namesOf(writes)),
    valueBytes: pick(random, [10, 10, 10, 10_000, 10_000, 300_000]),
  };
}

export type HotKeyPlan = ReturnType<typeof drawHotKeyPlan>;

export class HotKeyScenario {
  readonly #plan: HotKeyPlan;
  readonly #random: Random;
  readonly #cluster: SimCluster;
  readonly #checker: OrderChecker;
  readonly #value: Uint8Array;
  /** The longest time that a write takes if it is alone. It can wait for two syncs. */
  readonly #roundTripMs: number;
  #problem: string | null = null;
  #finishedCount = 0;

  constructor(plan: HotKeyPlan) {
    const { seed, servers, delayMs, syncMs, valueBytes } = plan;
    this.#plan = plan;
    this.#random = seededRandom(seed + 2 ** 43);
    this.#value = new Uint8Array(valueBytes);
    this.#roundTripMs = (servers === 1 ? 2 : 4) * delayMs + 2 * syncMs;
    const limits = { ...storeLimits, historyChangesMax: 0 };
    const settings = { datagramBytesMax: 60_000, storeLimits: limits };
    const cluster = new SimCluster({ seed, servers, settings });
    this.#cluster = cluster;
    const executions = new Executions(cluster, [hotKey]);
    cluster.network.deliveryModel = {
      planDeliveries: ({ bytes }) => [{ bytes, delayMs, isDuplicate: false }],
    };
    for (const server of cluster.servers.values()) server.nextSyncMs = () => syncMs;
    cluster.start();
    this.#checker = new OrderChecker(cluster, cluster.client(), executions);
  }

  run(): void {
    const { clock } = this.#cluster;
    this.#warmUp();
    const meanGapMs = this.#roundTripMs / 4;
    for (let request = 0; request < requestCount; request++) {
      this.#serve(request);
      if (request % 8 === 0) this.#callOtherKey(`other/${request}`);
      clock.advance(between(this.#random, { min: 0, max: Math.ceil(2 * meanGapMs) }));
    }
    const isDone = (): boolean =>
      this.#finishedCount === requestCount && this.#checker.openCount === 0;
    if (!this.#cluster.runUntil(isDone, waitMs)) this.#problem ??= "a request is still waiting";
    if (this.#problem !== null)
      throw new Violation("L12", `${this.#problem}\n  in ${JSON.stringify(this.#plan)}`);
    this.#checker.check();
  }

  /** Lets the streams' congestion windows grow, and the client learn the leader's status. */
  #warmUp(): void {
    const checker = this.#checker;
    for (const key of [pageKey, hotKey, hotKey]) {
      checker.call(putOperation(key, this.#value));
      checker.call(getOperation(key));
      this.#cluster.runUntil(() => checker.openCount === 0, waitMs);
      this.#cluster.clock.advance(500);
    }
  }

  #serve(request: number): void {
    const { read, write } = this.#plan;
    const roundTrips = read === "list" ? Number.POSITIVE_INFINITY : roundTripsMax.hotKey;
    const finish = (): void =>
      this.#call(writes[write](this.#value), roundTrips, () => this.#finishedCount++);
    // Without a pause of varying length, the delayed requests would write in batches.
    const pauseMs = this.#random.below(4 * this.#roundTripMs);
    this.#call(reads[read](request), roundTrips, () => this.#cluster.clock.after(pauseMs, finish));
  }

  #callOtherKey(key: string): void {
    const { otherKey } = roundTripsMax;
    this.#call(putOperation(key, Uint8Array.of()), otherKey, () =>
      this.#call(getOperation(key), otherKey, () => undefined),
    );
  }

  #call(operation: Operation, roundTrips: number, onResult: () => unknown): void {
    const { clock } = this.#cluster;
    const startedAt = clock.now();
    const call = this.#checker.call(operation, {
      onResult: (result) => {
        const ms = clock.now() - startedAt;
        if (result.kind !== "committed")
          this.#problem ??= `${describe(call)} failed: ${JSON.stringify(result)}`;
        if (ms > roundTrips * this.#roundTripMs)
          this.#problem ??= `${describe(call)} took ${Math.round(ms)} ms`;
        onResult();
      },
    });
  }
}
