/**
 * One client makes random calls on a few keys without awaiting them, while faults occur. The calls
 * must keep their order (I34), and none may wait forever. A call with the default timeout may only
 * fail during a failover, or if its session or its store has ended (L11). If the store keeps no
 * history, a read may also fail once its marker read has been lost, refused or retried.
 */
import { between, type Random, seededRandom } from "../../../../src/base/random.ts";
import { denialIn } from "../../../../src/client/request.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  storeLimits,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { prefixInterval } from "../../../../src/operations/rights.ts";
import { keysOf, wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { issueKey, seedBytes } from "../../../../src/protocol/named-keys.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { dropOneWay } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import { Violation } from "../checkers/invariants.ts";
import { type CheckedCall, describe, Executions, OrderChecker } from "./checker.ts";
import { drawHotKeyPlan, HotKeyScenario } from "./hot-key.ts";

const faultKinds = ["loss", "busy", "failover", "slow-disk", "timeouts", "ended-sessions"] as const;
export type OrderFault = (typeof faultKinds)[number];

const allKeys = ["app/a", "app/a/1", "app/b", "app/c/1", "app/c/2", "app/d"];
const faultyCalls = 150;
const calmCalls = 30;
const sessionsMax = 4;
const waitMs = 60_000;

export function drawOrderPlan(seed: number) {
  const random = seededRandom(seed + 2 ** 46);
  const faultChance = pick(random, [0, 1, 2, 2, 3]);
  return {
    seed,
    servers: pick(random, [1, 3, 3]),
    keyCount: pick(random, [1, 3, allKeys.length]),
    datagramBytesMax: pick(random, [1200, 1200, 60_000]),
    /** A small window of sequence numbers makes the client change its session after a timeout. */
    sessionWindow: pick(random, [16, storeLimits.sessionWindow]),
    pauseMsMax: pick(random, [0, 2, 30]),
    faults: faultKinds.filter(() => random.below(4) < faultChance) as readonly OrderFault[],
    /** A named key would not survive the replacement of its store. */
    trouble: pick(random, ["none", "none", "denied-writes", "replaced-store"] as const),
    historyChangesMax: pick(random, [0, storeLimits.historyChangesMax]),
  };
}

export type OrderPlan = ReturnType<typeof drawOrderPlan>;

export function checkOrder(seed: number): void {
  new OrderScenario(drawOrderPlan(seed)).run();
  new HotKeyScenario(drawHotKeyPlan(seed)).run();
}

const hasFailedUnexpectedly = ({ result, record }: CheckedCall): boolean =>
  result !== null &&
  result.kind !== "committed" &&
  denialIn(result) === null &&
  record?.timeoutMs === undefined;

const isOverwritten = ({ result }: CheckedCall): boolean =>
  result?.kind === "rejected" && result.reason.kind === "overwritten";

export class OrderScenario {
  readonly cluster: SimCluster;
  readonly #plan: OrderPlan;
  readonly #random: Random;
  readonly #executions: Executions;
  readonly #keys: readonly string[];
  /** The servers that are down or cut off, and the clients that are still evicting sessions. */
  readonly #disturbed = new Set<SimServer | SimClient>();
  #isCalm = true;

  constructor(plan: OrderPlan) {
    const { seed, servers, datagramBytesMax, sessionWindow, keyCount, historyChangesMax } = plan;
    this.#plan = plan;
    this.#random = seededRandom(seed + 2 ** 45);
    const limits = { ...storeLimits, sessionWindow, sessionsMax, historyChangesMax };
    this.cluster = new SimCluster({
      seed,
      servers,
      settings: { datagramBytesMax, storeLimits: limits },
    });
    this.#keys = allKeys.slice(0, keyCount);
    this.#executions = new Executions(this.cluster, this.#keys);
  }

  /** Returns the calls, so that a test can see what has happened. */
  run(): readonly CheckedCall[] {
    try {
      return this.#run();
    } catch (error) {
      if (error instanceof Violation) error.message += `\n  in ${JSON.stringify(this.#plan)}`;
      throw error;
    }
  }

  #run(): readonly CheckedCall[] {
    const { cluster } = this;
    const { faults, trouble } = this.#plan;
    this.#installFaults();
    cluster.start();
    const checker = new OrderChecker(cluster, this.#connect(), this.#executions);
    checker.call(putOperation("app/opens a session", Uint8Array.of()));
    this.#awaitCalls(checker);

    this.#isCalm = false;
    this.#makeCalls(checker, faultyCalls);
    cluster.clock.advance(between(this.#random, { min: 0, max: 300 }));
    this.#isCalm = true;
    this.#awaitCalls(checker);
    // The first writes may still find that their session or their store is gone.
    for (const key of this.#keys) {
      checker.call(putOperation(key, Uint8Array.of()), { timeoutMs: waitMs });
      this.#awaitCalls(checker);
    }

    const isSevere = (fault: OrderFault): boolean =>
      fault === "failover" || fault === "ended-sessions";
    const mayHaveFailed = faults.some(isSevere) || trouble === "replaced-store";
    const firstSafe = mayHaveFailed ? checker.calls.length : 0;
    this.#makeCalls(checker, calmCalls);
    this.#awaitCalls(checker);
    // A write that has escaped the order may still be on its way.
    cluster.clock.advance(1000);
    checker.check();
    // The leader also refuses a read that follows a denied write, because it comes too early.
    const losesReads =
      faults.includes("loss") || faults.includes("busy") || trouble === "denied-writes";
    // A slow sync can cause a retry, whose reply can overtake the first one.
    const wasRetried = ({ read }: CheckedCall): boolean =>
      faults.includes("slow-disk") && read.some((key) => this.#executions.rereadKeys.has(key));
    const mayBeOverwritten = (call: CheckedCall): boolean =>
      (losesReads || wasRetried(call)) && this.#plan.historyChangesMax === 0;
    for (const call of checker.calls.slice(firstSafe))
      if (hasFailedUnexpectedly(call) && !(mayBeOverwritten(call) && isOverwritten(call)))
        throw new Violation("L11", `${describe(call)} failed: ${JSON.stringify(call.result)}`);
    return checker.calls;
  }

  #has(fault: OrderFault): boolean {
    return !this.#isCalm && this.#plan.faults.includes(fault);
  }

  #happens(fault: OrderFault, oneIn: number): boolean {
    return this.#has(fault) && this.#random.below(oneIn) === 0;
  }

  #installFaults(): void {
    const random = this.#random;
    let last = { from: "", now: -1, delayMs: 0 };
    this.cluster.network.deliveryModel = {
      planDeliveries: ({ from, bytes }, now) => {
        if (from !== last.from || now !== last.now)
          last = { from, now, delayMs: between(random, { min: 1, max: 3 }) };
        if (this.#happens("loss", 25)) return [];
        const delayMs = this.#happens("loss", 50) ? random.below(500) : last.delayMs;
        return [{ bytes, delayMs, isDuplicate: false }];
      },
    };
    for (const server of this.cluster.servers.values()) {
      server.nextSyncMs = () => (this.#happens("slow-disk", 5) ? random.below(200) : 1);
      server.hooks.push({ beforeStep: () => this.#injectBusy(server) });
    }
  }

  #injectBusy({ replica }: SimServer): void {
    const admission = replica?.clientService.admission;
    if (admission === undefined || Object.hasOwn(admission, "passesThrottle")) return;
    const passesThrottle = admission.passesThrottle.bind(admission);
    admission.passesThrottle = (write, proposal) =>
      !this.#happens("busy", 20) && passesThrottle(write, proposal);
  }

  /** With denied writes, the client has a named key that may only write below `app/`. */
  #connect(): SimClient {
    if (this.#plan.trouble !== "denied-writes") return this.cluster.client();
    const seed = new Uint8Array(seedBytes);
    const { id, bytes, secret } = issueKey(wellKnownKeys.of("peer")[0]!, seed);
    const grants = [
      { ...prefixInterval("app/"), access: "readwrite", coversNames: false } as const,
    ];
    const key = { id, secret, createdAt: 0, expiresAt: null };
    const change = { kind: "create-key", name: "app", grants, key } as const;
    const request = this.cluster.client().submit({ kind: "access", change });
    this.cluster.runUntil(() => request.result !== null, waitMs);
    const keyInfo = { id, name: "app", child: null };
    return this.cluster.client(keysOf({ kind: "named", bytes, keyInfo }));
  }

  #makeCalls(checker: OrderChecker, count: number): void {
    const random = this.#random;
    const { clock } = this.cluster;
    const replacedAt = this.#isCalm || this.#plan.trouble !== "replaced-store" ? -1 : count / 2;
    let endWork = checker.startWork();
    for (let at = 0; at < count; at++) {
      const timeoutMs = this.#happens("timeouts", 4) ? 1 + random.below(40) ** 2 / 4 : undefined;
      const call = checker.call(this.#drawOperation(), { timeoutMs });
      if (this.#happens("timeouts", 12)) clock.after(random.below(20), () => checker.abort(call));
      if (random.below(20) === 0) {
        endWork();
        endWork = checker.startWork();
      }
      if (this.#happens("failover", 50)) this.#disturbLeader();
      if (this.#has("ended-sessions") && at % 50 === 25) this.#evictSessions();
      if (at === replacedAt) this.#replaceStore(checker);
      if (random.below(3) === 0) clock.advance(random.below(this.#plan.pauseMsMax + 1));
      // Some calls are the client's only one, and take a shorter path.
      if (random.below(40) === 0) this.cluster.runUntil(() => checker.openCount === 0, 300);
    }
    endWork();
  }

  #drawOperation(): Operation {
    const random = this.#random;
    const key = pick(random, this.#keys);
    const always = { kind: "and", operands: [] } as const;
    switch (random.below(13)) {
      case 0:
      case 1:
      case 2:
      case 3:
        return getOperation(key);
      case 4:
        return putOperation(key, this.#drawValue(), { condition: { kind: "absent" } });
      case 5: {
        const compare = { kind: "exists", keys: pick(random, [key, this.#drawRange()]) } as const;
        const success = [this.#drawWrite(), this.#drawWrite()];
        return { kind: "txn", compare, success, failure: [this.#drawWrite()] };
      }
      case 6: {
        const success = [key, pick(random, this.#keys)].map((one) => getOperation(one));
        const scan = { ...listAllKeys, prefix: "app/" };
        const gets = { kind: "txn", compare: always, success, failure: [] } as const;
        // No write can pass a transaction that has a `list` step.
        const unpassable = { ...gets, success: [...success, { ...scan, prefix: "app/c/" }] };
        return pick(random, [scan, gets, gets, unpassable]);
      }
      case 7: {
        const isDenied = this.#plan.trouble === "denied-writes";
        const other = putOperation(isDenied ? "forbidden" : "app/other", Uint8Array.of());
        return { kind: "txn", compare: always, success: [this.#drawWrite(), other], failure: [] };
      }
      case 8: {
        const expiry = { kind: "ttl", ttlMs: 30 * 24 * 3_600_000 } as const;
        return { kind: "update", key, value: null, condition: { kind: "always" }, expiry };
      }
      default:
        return this.#drawWrite();
    }
  }

  #drawWrite(): TxnOperation {
    const key = pick(this.#random, this.#keys);
    const kind = pick(this.#random, ["put", "put", "put", "incr", "delete", "range"] as const);
    if (kind === "put") return putOperation(key, this.#drawValue());
    if (kind === "incr") return { kind, key, by: 1 };
    return kind === "delete" ? { kind, key } : { kind: "delete-range", ...this.#drawRange() };
  }

  #drawRange() {
    const bounds = { prefix: "app/", from: "app/a/", to: "app/c/2" };
    const prefix = pick(this.#random, ["app/", "app/a", "app/c/"]);
    return pick(this.#random, [bounds, { prefix, from: "", to: "" }]);
  }

  /** The values consist of digits, so that the short ones can be incremented. */
  #drawValue(): Uint8Array {
    const bytes = pick(this.#random, [1, 1, 1, 1, 1, 500, 3000, 20_000]);
    return new Uint8Array(bytes).fill("1".charCodeAt(0));
  }

  #disturbLeader(): void {
    const { clock, network, servers } = this.cluster;
    const [leader] = this.cluster.leadersByTerm();
    if (leader === undefined || this.#disturbed.has(leader)) return;
    this.#disturbed.add(leader);
    const name = [this.cluster.addressName(leader.id)];
    const peers = [...servers.keys()].map((id) => this.cluster.addressName(id));
    const rules = [dropOneWay(name, peers), dropOneWay(peers, name)];
    const how = pick(this.#random, ["kill", "power-cut", "stop", "isolate"] as const);
    if (how === "kill") leader.kill();
    else if (how === "power-cut") leader.crash(this.#random);
    else if (how === "stop") leader.shutDown();
    else for (const rule of rules) network.rules.add(rule);
    const recover = (): void => {
      // A graceful stop can take longer than the outage was meant to.
      if (how === "stop" && leader.replica === stopping) return void clock.after(100, recover);
      for (const rule of rules) network.rules.delete(rule);
      if (!leader.isRunning) leader.start();
      this.#disturbed.delete(leader);
    };
    const stopping = leader.replica;
    clock.after(between(this.#random, { min: 100, max: 2000 }), recover);
  }

  /** Other clients register so many sessions that the store evicts the client's own. */
  #evictSessions(): void {
    for (let count = 0; count <= sessionsMax; count++) {
      const client = this.cluster.client();
      this.#disturbed.add(client);
      const onResult = (): void => {
        this.#disturbed.delete(client);
        this.cluster.clock.after(0, () => client.close());
      };
      client.submit({ kind: "noop" }, { timeoutMs: 300, onResult });
    }
  }

  /** Replaces the store while a write is on its way. */
  #replaceStore(checker: OrderChecker): void {
    checker.call(this.#drawWrite());
    this.cluster.clock.advance(1);
    this.#executions.store += 1;
    this.cluster.reinstall();
  }

  #awaitCalls(checker: OrderChecker): void {
    const isDone = (): boolean => checker.openCount === 0 && this.#disturbed.size === 0;
    if (this.cluster.runUntil(isDone, waitMs)) return;
    const open = checker.calls.find(({ record }) => record?.state !== "ended");
    const subject = open === undefined ? "the end of a piece of work" : describe(open);
    throw new Violation("L11", `${subject} is still waiting`);
  }
}
