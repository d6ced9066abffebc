/**
 * Several instances read and write a few cache entries while faults occur, and no read may return an
 * outdated value (I35). The instances use the library, so most hits come from their memory. A plain
 * client stands for the command line and for earlier releases. It writes, and reads from followers.
 *
 * Messages and syncs are fast, so that even a change of the leader can fit into a read window.
 */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { revision as toRevision } from "../../../../src/base/ids.ts";
import { between, type Random, seededRandom } from "../../../../src/base/random.ts";
import { BoatError } from "../../../../src/library/errors.ts";
import { cachePrefixOf } from "../../../../src/operations/cache-keys.ts";
import { decodeTagHeader } from "../../../../src/operations/cache-tags.ts";
import { getOperation, type Operation, putOperation } from "../../../../src/operations/command.ts";
import { storeIdRange } from "../../../../src/operations/identity.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { dropOneWay } from "../../../../src/simulator/network.ts";
import { storeOf } from "../../../../src/simulator/server.ts";
import { Violation } from "../checkers/invariants.ts";
import { CacheHistory, type Span } from "./history.ts";
import { Instance } from "./instance.ts";

const faultKinds = [
  ...(["transfer", "kill", "isolate", "pause-node", "restore", "reinstall"] as const),
  ...(["pause-client", "suspend-client", "cut-client", "loss", "timeouts"] as const),
] as const;
type Fault = (typeof faultKinds)[number];

/** The fastest clock gains a little less on the slowest than `windowTiming` allows. */
const clockRates = [0.955, 0.955, 1, 1.045, 1.045];
const cacheNames = ["a", "b"];
const tagNames = ["x", "y"];
const writesPerInstance = 12;
const waitMs = 60_000;
const rowPrefix = "row/";

export function drawCachePlan(seed: number) {
  const random = seededRandom(seed + 2 ** 43);
  const faultChance = pick(random, [0, 1, 2, 3]);
  return {
    seed,
    servers: pick(random, [1, 3, 3, 3]),
    instances: pick(random, [2, 3, 4]),
    keyCount: pick(random, [1, 2, 4]),
    delayMsMax: pick(random, [0.1, 0.1, 0.5, 3]),
    /** The small quota has space for about three entries. */
    quotaBytes: pick(random, [1000, 1e6, 1e6]),
    faults: faultKinds.filter(() => random.below(4) < faultChance) as readonly Fault[],
    /** Whether transactions change an entry together with a row, which other calls observe. */
    hasRows: random.below(2) === 0,
    /** Whether most values have tags, and half of the writes invalidate one. */
    hasTags: random.below(2) === 0,
  };
}

export type CachePlan = ReturnType<typeof drawCachePlan>;

export const checkCaches = (seed: number): void => new CacheScenario(drawCachePlan(seed)).run();

const hasTags = (value: Uint8Array): boolean => decodeTagHeader(value) !== null;

/** `stored` is the entry's key in the store. */
type Key = { readonly cache: string; readonly key: string; readonly stored: string };

export class CacheScenario {
  readonly history = new CacheHistory();
  /** The number of `get` calls that have returned a value without any time passing. */
  localHits = 0;
  readonly #plan: CachePlan;
  readonly #random: Random;
  readonly #cluster: SimCluster;
  readonly #keys: readonly Key[];
  readonly #instances: Instance[] = [];
  /** The writes that each instance has begun, and its `clear` calls that have not ended. */
  readonly #ownWrites = new Map<Instance, { count: number; clears: number }>();
  /** The transactions that have begun, by the value that they write to their row. */
  readonly #rowWrites = new Map<string, { span: Span; key: Key; value: string | null }>();
  readonly #errors: unknown[] = [];
  #writerCount = 0;
  #isNodeDisturbed = false;
  #hasReplacedStore = false;

  constructor(plan: CachePlan) {
    const { seed, servers, keyCount } = plan;
    this.#plan = plan;
    this.#random = seededRandom(seed + 2 ** 42);
    const timing = { heartbeatMs: 10, electionMsMin: 50, electionMsMax: 100 };
    this.#cluster = new SimCluster({ seed, servers, settings: { timing, syncMs: 0.1 } });
    this.#keys = cacheNames.flatMap((cache) =>
      Array.from({ length: keyCount }, (_, at) => ({
        cache,
        key: `${at}`,
        stored: cachePrefixOf(cache) + at,
      })),
    );
  }

  run(): void {
    const { emitWarning } = process;
    process.emitWarning = () => undefined;
    try {
      this.#run();
    } catch (error) {
      if (error instanceof Violation) error.message += `\n  in ${JSON.stringify(this.#plan)}`;
      throw error;
    } finally {
      for (const instance of this.#instances) instance.step(() => instance.boat.close());
      process.emitWarning = emitWarning;
    }
  }

  #run(): void {
    const cluster = this.#cluster;
    this.#startCluster();
    for (let at = 1; at <= this.#plan.instances; at++) this.#startInstance(`10.0.0.${at}`);
    const plain = cluster.client();
    this.#usePlainClient(plain, "read");
    this.#usePlainClient(plain, "write");
    this.#injectFaults(plain);
    const hasEnded = cluster.runUntil(() => this.#isDone || this.#errors.length > 0, waitMs);
    if (this.#errors.length > 0) throw this.#errors[0];
    this.history.check();
    if (!hasEnded) throw new Violation("L11", "a write to a cache is still waiting");
  }

  get #isDone(): boolean {
    return this.#writerCount === 0;
  }

  #upTo(ms: number): number {
    return (ms * (1 + this.#random.below(1000))) / 1000;
  }

  #happens(fault: Fault, oneIn: number): boolean {
    return this.#plan.faults.includes(fault) && this.#random.below(oneIn) === 0;
  }

  #startCluster(): void {
    const cluster = this.#cluster;
    const { delayMsMax, quotaBytes } = this.#plan;
    cluster.network.deliveryModel = {
      planDeliveries: ({ bytes }) => {
        if (this.#happens("loss", 200)) return [];
        const delayMs = this.#upTo(this.#happens("loss", 30) ? 20 : delayMsMax);
        return [{ bytes, delayMs, isDuplicate: false }];
      },
    };
    for (const server of cluster.servers.values()) {
      server.capacity = { memoryBytes: quotaBytes, diskBytes: quotaBytes, historyBytes: 1e6 };
      server.localClock.setRate(pick(this.#random, clockRates));
    }
    cluster.start();
    cluster.runUntil(() => cluster.leaders().length > 0, waitMs);
  }

  #startInstance(host: string): void {
    const random = this.#random;
    const instance = new Instance(this.#cluster, {
      host,
      random,
      clockRate: pick(random, clockRates),
      cacheMemoryBytes: pick(random, [0, 1250, 1e6, 1e6, 1e6, 1e6]),
    });
    this.#instances.push(instance);
    this.#ownWrites.set(instance, { count: 0, clears: 0 });
    const spawn = (task: () => Promise<unknown>): void =>
      instance.step(() => void this.#tolerate(task()));
    const pauseMsMax = pick(random, [1, 3, 15]);
    const keepReading = async (): Promise<void> => {
      while (!this.#isDone) {
        const keys = Array.from({ length: pick(random, [1, 1, 3]) }, () =>
          pick(random, this.#keys),
        );
        await Promise.all(keys.map((key) => this.#tolerate(this.#read(instance, key))));
        await instance.sleep(this.#upTo(pauseMsMax));
      }
    };
    this.#writerCount += 1;
    spawn(keepReading);
    // A slow load holds up the first loop, so another one only calls `get`.
    spawn(async () => {
      while (!this.#isDone) {
        await this.#tolerate(this.#get(instance, pick(random, this.#keys)));
        await instance.sleep(this.#upTo(2 * pauseMsMax));
      }
    });
    spawn(async () => {
      for (let count = 0; count < writesPerInstance; count++) {
        await instance.sleep(this.#upTo(20));
        const key = pick(random, this.#keys);
        const hasRow = this.#plan.hasRows && random.below(3) === 0;
        const isInvalidation = this.#plan.hasTags && random.below(2) === 0;
        const write = () =>
          hasRow ? this.#writeWithRow(instance, key) : this.#write(instance, key);
        const written = this.#tolerate(isInvalidation ? this.#invalidate(instance, key) : write());
        if (random.below(3) === 0) await this.#tolerate(this.#read(instance, key));
        await written;
        this.#readEverywhere(key);
      }
      this.#writerCount -= 1;
    });
    if (random.below(3) === 0) spawn(() => this.#watch(instance));
    if (this.#plan.hasRows) spawn(() => this.#observeRows(instance));
  }

  async #observeRows(instance: Instance): Promise<void> {
    const { boat } = instance;
    const how = pick(this.#random, ["watch", "watch at the leader", "read", "stale read"] as const);
    if (how.startsWith("watch")) {
      for await (const change of boat.watch({ prefix: rowPrefix, atLeader: how !== "watch" }))
        if (change.type === "put") this.#onRowSeen(change.text());
      return;
    }
    const readRows = async (): Promise<void> => {
      const rows = await boat.list({ prefix: rowPrefix }, { linearizable: how === "read" });
      for (const row of rows) this.#onRowSeen(row.text());
    };
    while (!this.#isDone) {
      await this.#tolerate(readRows());
      await instance.sleep(this.#upTo(3));
    }
  }

  /** Once any client has seen a row, the entry that changed with it counts as written. */
  #onRowSeen(row: string): void {
    const write = this.#rowWrites.get(row);
    if (write === undefined) return;
    this.#rowWrites.delete(row);
    this.history.onWritten({ ...write.span, client: "seen" }, [write.key.stored], write.value);
    this.#readEverywhere(write.key);
  }

  async #writeWithRow(instance: Instance, key: Key): Promise<void> {
    const { boat } = instance;
    this.#ownWrites.get(instance)!.count += 1;
    const row = this.history.newValue();
    const value = this.#random.below(2) === 0 ? row : null;
    this.#rowWrites.set(row, { span: this.history.begin("row"), key, value });
    const step = value === null ? { delete: key.stored } : { put: key.stored, value };
    await boat.txn({ do: [{ put: rowPrefix + key.key, value: row }, step] });
    this.#onRowSeen(row);
  }

  #drawTags(value: string): readonly string[] {
    if (!this.#plan.hasTags) return [];
    const tags = tagNames.filter(() => this.#random.below(3) > 0);
    this.history.tags.set(value, tags);
    return tags;
  }

  async #invalidate(instance: Instance, { cache }: Key): Promise<void> {
    const tag = pick(this.#random, tagNames);
    const span = this.history.begin(instance.name);
    this.#ownWrites.get(instance)!.count += 1;
    await instance.boat.cache(cache).invalidate(tag, this.#limits(instance));
    this.history.onInvalidated(span, this.#storedKeysOf(cache), tag);
  }

  /** Calls can fail during faults. Any other exception is a bug. */
  async #tolerate(call: Promise<unknown>): Promise<void> {
    await call.catch((error: unknown) => error instanceof BoatError || this.#errors.push(error));
  }

  /** An outdated hit is most likely right after a write has resolved. */
  #readEverywhere(key: Key): void {
    for (const instance of this.#instances)
      this.#cluster.clock.defer(() =>
        instance.step(() => void this.#tolerate(this.#get(instance, key))),
      );
  }

  async #read(instance: Instance, key: Key): Promise<void> {
    if (this.#random.below(3) > 0) return await this.#get(instance, key);
    const span = this.history.begin(instance.name);
    const tags: string[] = [];
    const load = async (): Promise<number> => {
      const value = this.history.beginLoad();
      await instance.sleep(this.#upTo(pick(this.#random, [1, 40])));
      tags.push(...this.#drawTags(value));
      return Number(value);
    };
    const options = { ttlMs: pick(this.#random, [100, 60_000]), tags, ...this.#limits(instance) };
    const value = await instance.boat.cache(key.cache).getOrLoad(key.key, load, options);
    this.history.onRead(span, key.stored, { value: `${value}` });
  }

  async #get(instance: Instance, { cache, key, stored }: Key): Promise<void> {
    const span = this.history.begin(instance.name);
    const own = this.#ownWrites.get(instance)!;
    const before = { ...own, now: this.#cluster.clock.now() };
    const entry = await instance.boat.cache(cache).get(key, this.#limits(instance));
    if (entry !== null && this.#cluster.clock.now() === before.now) this.localHits += 1;
    // A client's own `clear`, or a later write that passes the read, can hide a current value.
    if (entry === null && (before.clears > 0 || own.count > before.count)) return;
    this.history.onRead(span, stored, {
      value: entry?.text() ?? null,
      revision: entry?.revision ?? 0,
    });
  }

  #limits(instance: Instance): { timeoutMs?: number; signal?: AbortSignal } {
    if (this.#happens("timeouts", 8)) return { timeoutMs: this.#upTo(8) };
    if (!this.#happens("timeouts", 8)) return {};
    const controller = new AbortController();
    void instance.sleep(this.#upTo(3)).then(() => controller.abort());
    return { signal: controller.signal };
  }

  async #write(instance: Instance, { cache: name, key, stored }: Key): Promise<void> {
    const { boat } = instance;
    const kind = pick(this.#random, [
      "put",
      "put",
      "put",
      "put",
      "txn",
      "unfit",
      "delete",
      "delete",
      "clear",
    ] as const);
    const [cache, limits, own] = [
      boat.cache(name),
      this.#limits(instance),
      this.#ownWrites.get(instance)!,
    ];
    const value = this.history.newValue();
    const span = this.history.begin(instance.name);
    const expiry = this.#random.below(3) === 0 ? { ttlMs: 100 } : {};
    const writes = {
      put: () => cache.put(key, value, { ...expiry, tags: this.#drawTags(value), ...limits }),
      txn: () => boat.txn({ do: [{ put: stored, value }] }, limits),
      // The small store refuses this value, and deletes the old one.
      unfit: () => cache.put(key, value.padEnd(1000), limits),
      delete: () => cache.delete(key, limits),
      clear: () => cache.clear(limits),
    };
    own.count += 1;
    if (kind === "clear") own.clears += 1;
    try {
      await writes[kind]();
    } catch (error) {
      const mayBeApplied =
        error instanceof BoatError && error.applied === "unknown" && kind !== "clear";
      if (!mayBeApplied || !(await error.settle()).applied) throw error;
      // The client's reads did not wait for the write, so it counts like another client's.
      return this.history.onWritten({ ...span, client: "settled" }, [stored], value);
    } finally {
      if (kind === "clear") own.clears -= 1;
    }
    const keys = kind === "clear" ? this.#storedKeysOf(name) : [stored];
    this.history.onWritten(span, keys, kind === "delete" || kind === "clear" ? null : value);
  }

  #storedKeysOf(name: string): readonly string[] {
    return this.#keys.filter(({ cache }) => cache === name).map(({ stored }) => stored);
  }

  /** Reads each entry as soon as its change is reported, as the watcher of unstorage can. */
  async #watch(instance: Instance): Promise<void> {
    const name = cacheNames[0]!;
    const span = this.history.begin(instance.name);
    for await (const change of instance.boat.cache(name).entries().watch({ atLeader: true })) {
      const key = this.#keys.find((one) => one.cache === name && one.key === change.key);
      // A watch also reports the tag keys, and shows the header of an entry with tags.
      if (key === undefined || (change.type === "put" && hasTags(change.bytes))) continue;
      const value = change.type === "put" ? change.text() : null;
      this.history.onRead(span, key.stored, { value, revision: change.revision, isEvent: true });
      void this.#tolerate(this.#get(instance, key));
    }
  }

  /** Sends one request after another, until the instances have finished. */
  #usePlainClient(client: SimClient, role: "read" | "write"): void {
    if (this.#isDone) return;
    const key = pick(this.#random, this.#keys);
    const value = this.history.newValue();
    const span = this.history.begin(`plain ${role}`);
    const prefix = cachePrefixOf(key.cache);
    const operation =
      role === "read"
        ? getOperation(key.stored)
        : pick<Operation>(this.#random, [
            putOperation(key.stored, encodeUtf8(value)),
            { kind: "delete", key: key.stored },
            { kind: "delete-range", prefix, from: "", to: "" },
          ]);
    client.submit(operation, {
      consistency: pick(this.#random, ["linearizable", "anywhere"] as const),
      onResult: (result) => {
        const pauseMs = this.#upTo(role === "read" ? 4 : 50);
        this.#cluster.clock.after(pauseMs, () => this.#usePlainClient(client, role));
        if (result.kind !== "committed") return;
        const { reply } = result;
        if (role === "write") {
          const keys =
            operation.kind === "delete-range" ? this.#storedKeysOf(key.cache) : [key.stored];
          this.history.onWritten(span, keys, operation.kind === "put" ? value : null);
        } else if (reply.kind === "found") {
          if (hasTags(reply.value)) return;
          const text = new TextDecoder().decode(reply.value);
          this.history.onRead(span, key.stored, { value: text, revision: reply.revision });
        } else this.history.onRead(span, key.stored, { value: null, revision: 0 });
        if (role === "write") this.#readEverywhere(key);
      },
    });
  }

  #injectFaults(plain: SimClient): void {
    if (this.#isDone || this.#plan.faults.length === 0) return;
    this.#cluster.clock.after(this.#upTo(40), () => {
      this.#inject(pick(this.#random, this.#plan.faults), plain);
      this.#injectFaults(plain);
    });
  }

  #inject(fault: Fault, plain: SimClient): void {
    const instance = pick(this.#random, this.#instances);
    const [leader] = this.#cluster.leadersByTerm();
    switch (fault) {
      case "pause-client":
        return instance.stop("pause", this.#upTo(40));
      case "suspend-client":
        return instance.stop("suspend", this.#upTo(40));
      case "cut-client":
        return this.#cut(`${instance.name}:1`, this.#upTo(40));
      case "transfer":
        return leader?.push({ kind: "transfer-leadership", target: null });
      case "kill":
      case "isolate":
      case "pause-node":
        return this.#disturbNode(fault);
      case "restore":
      case "reinstall":
        return this.#replaceStore(fault, plain);
      default:
    }
  }

  #cut(address: string, ms: number): void {
    const { clock, network, servers } = this.#cluster;
    const nodes = [...servers.keys()].map((id) => this.#cluster.addressName(id));
    for (const rule of [dropOneWay([address], nodes), dropOneWay(nodes, [address])]) {
      network.rules.add(rule);
      clock.after(ms, () => network.rules.delete(rule));
    }
  }

  /** Disturbs the leader, and then leaves the clients time to recover. */
  #disturbNode(how: "kill" | "isolate" | "pause-node"): void {
    const { clock } = this.#cluster;
    const [leader] = this.#cluster.leadersByTerm();
    if (leader === undefined || this.#isNodeDisturbed) return;
    const ms = this.#upTo(pick(this.#random, [5, 200]));
    this.#isNodeDisturbed = true;
    if (how === "kill") leader.kill();
    else if (how === "isolate") this.#cut(this.#cluster.addressName(leader.id), ms);
    else leader.pause();
    clock.after(ms, () => {
      if (leader.isPaused) leader.resume();
      if (!leader.isRunning) leader.start();
    });
    clock.after(ms + 300, () => {
      this.#isNodeDisturbed = false;
    });
  }

  /** A store that has only cache entries counts as empty, so a restore deletes them. */
  #replaceStore(how: "restore" | "reinstall", client: SimClient): void {
    const replica = this.#cluster.leadersByTerm()[0]?.replica;
    if (replica == null || this.#hasReplacedStore || this.#isNodeDisturbed) return;
    this.#hasReplacedStore = true;
    if (how === "reinstall") {
      this.history.onReinstall();
      // Hits can come from the old store until the last window has ended.
      this.#cluster.clock.after(10.5, () => this.history.onReinstall());
      return this.#cluster.reinstall();
    }
    const parent = storeOf(replica).identity.id;
    const id = storeIdRange.min + between(this.#random, { min: 1, max: 2 ** 30 });
    const successor = { id, parent, revision: toRevision(1e6) };
    const span = this.history.begin("restore");
    const end = (): void =>
      void client.submit(
        { kind: "restore-end", mark: "mark" },
        { onResult: ({ kind }) => kind === "committed" || end() },
      );
    client.submit(
      { kind: "restore-begin", mark: "mark", successor },
      {
        onResult: (result) => {
          end();
          if (result.kind !== "committed" || result.reply.kind !== "identity") return;
          this.history.onWritten(
            span,
            this.#keys.map(({ stored }) => stored),
            null,
          );
          for (const key of this.#keys) this.#readEverywhere(key);
        },
      },
    );
  }
}
