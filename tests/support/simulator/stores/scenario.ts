/**
 * Simulates a cluster that grew from one node and then has a series of accidents (I33). After each
 * one, clients that list all addresses write a key, and the site reveals which store has it.
 */
import { must } from "../../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { nodeId } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { wouldTokenFall } from "../../../../src/client/request.ts";
import type { KnownStore } from "../../../../src/client/stores/known-store.ts";
import { type Operation, putOperation, storeLimits } from "../../../../src/operations/command.ts";
import { chooseSuccessor } from "../../../../src/operations/revision-jump.ts";
import { wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { SimClient, type SimRequest } from "../../../../src/simulator/client.ts";
import { type SimServer, storeOf } from "../../../../src/simulator/server.ts";
import { Violation } from "../checkers/invariants.ts";
import { founderId, Site, spareId, type TrueStore, trialId } from "./site.ts";

type Application = {
  readonly name: string;
  readonly client: SimClient;
  hasWarning: boolean;
  /** The store that last acknowledged a write, and what the client took that store for. */
  last: { readonly store: TrueStore; readonly known: KnownStore | null } | null;
  highestToken: number;
  /** The stores in which the application has taken a lock. */
  readonly lockedIn: Set<TrueStore>;
};

const accidentCount = 3;
/** Enough time for an election, and for the leader to reject a node. */
const settleMs = 3000;
/** Enough time for a running client's next check of its addresses to become due. */
const noticeMs = 10_000;

export class StoreScenario {
  readonly site: Site;
  readonly #random: Random;
  readonly #applications: Application[] = [];
  readonly #hasTrial: boolean;
  #machineCount = 0;
  #clientCount = 0;
  #keyCount = 0;
  #hasSuccessor = false;
  #recoveredFrom: TrueStore | undefined;

  constructor(seed: number) {
    this.site = new Site(seed);
    this.#random = this.site.cluster.random;
    this.#hasTrial = this.#chance(4);
  }

  run(): void {
    const { site } = this;
    const original = site.prepareFounder();
    site.start(this.#founder);
    this.#machineCount = 2 + this.#random.below(3);
    for (let id = 2; id <= this.#machineCount; id++) site.join(site.cluster.server(id), original);
    if (this.#chance(3)) this.#replaceFounder(original);
    this.#applications.push(this.#connect(), this.#connect());
    this.#probe();
    if (this.#hasTrial) this.#tryRestore(original);
    for (let count = 0; count < accidentCount; count++) {
      this.#causeAccident();
      site.cluster.clock.advance(settleMs);
      this.#probe();
      this.#interruptRecovered();
    }
    // A client's first write after a change of stores can fail, so it may not have locked there yet.
    this.#probe();
  }

  get #founder(): SimServer {
    return this.site.cluster.server(founderId);
  }

  #chance(oneIn: number): boolean {
    return this.#random.below(oneIn) === 0;
  }

  #shuffled<Item>(items: readonly Item[]): readonly Item[] {
    const remaining = [...items];
    return items.flatMap(() => remaining.splice(this.#random.below(remaining.length), 1));
  }

  #replaceFounder(store: TrueStore): void {
    const { site } = this;
    this.#machineCount += 1;
    site.join(site.cluster.server(this.#machineCount), store);
    site.note("n1 is replaced");
    site.change(store, { kind: "remove", id: founderId });
    site.cluster.clock.advance(1000);
    site.loseDisk(this.#founder);
  }

  /** Restores a copy on another machine, lets the original stall next to it, and removes the copy. */
  #tryRestore(original: TrueStore): void {
    const { site } = this;
    const server = site.cluster.server(trialId);
    const replica = must(site.servers(original)[0]?.replica, "the original is running");
    const trial = site.prepareTrial();
    site.start(server);
    this.#restore(trial, storeOf(replica).identity.id, server);
    site.cluster.clock.advance(noticeMs);
    this.#probe();
    site.note(`${original.name} stalls`);
    for (const member of site.servers(original)) member.pause();
    for (const application of this.#applications)
      if ((this.#write(application, 7000) ?? this.#write(application)) === trial)
        throw new Violation("I33", `${application.name} left the original for a trial`);
    for (const member of site.servers(original)) member.resume();
    site.loseDisk(server);
    site.cluster.clock.advance(settleMs);
  }

  /** Stops a recovered node for longer than any of a client's timeouts. */
  #interruptRecovered(): void {
    const { site } = this;
    const store = site.storeOn(founderId);
    const application = this.#applications.find(({ last }) => last?.store === store);
    if (store?.kind !== "recovered" || application === undefined || !this.#chance(3)) return;
    site.stop(this.#founder);
    const used = this.#write(application, 65_000) ?? this.#write(application);
    if (used !== undefined && used === this.#recoveredFrom)
      throw new Violation("I33", `${application.name} went back to the predecessor ${used.name}`);
    site.start(this.#founder);
    site.cluster.clock.advance(settleMs);
  }

  #causeAccident(): void {
    const kind = this.#random.below(6);
    if (kind <= 2) this.#loseFounder({ restores: kind === 2 });
    else if (kind === 3) this.#recover();
    else if (kind === 4) this.site.stop(this.#founder);
    else for (const server of this.site.servers()) this.site.stop(server);
    // Members come back in any order, and now and then one of them stays down.
    for (const server of this.#shuffled(this.site.servers())) {
      if (server.isRunning || this.#chance(8) || (kind === 4 && server === this.#founder)) continue;
      this.site.start(server);
      this.site.cluster.clock.advance(this.#random.below(3) * this.#random.below(700));
    }
  }

  /** The operator lets the founder bootstrap on an empty disk, often while the others are down. */
  #loseFounder({ restores }: { readonly restores: boolean }): void {
    const { site } = this;
    const others = site.servers().filter((server) => server !== this.#founder);
    const backedUp = site.servers().find(({ replica }) => replica !== null)?.replica;
    const parent = backedUp == null ? null : storeOf(backedUp).identity.id;
    if (!this.#chance(3)) for (const server of others) site.stop(server);
    const [second] = this.#chance(3) && others.length > 1 ? this.#shuffled(others) : [];
    for (const server of [this.#founder, ...(second ? [second] : [])]) site.loseDisk(server);
    const store = site.prepareFounder();
    site.start(this.#founder);
    if (restores && parent !== null) this.#restore(store, parent);
    if (second !== undefined) site.join(second, store);
    else if (restores && site.storeOn(spareId) === undefined && this.#chance(2))
      site.join(site.cluster.server(spareId), store);
    // Running applications may now see only the new store.
    if (this.#chance(2))
      for (const application of this.#applications) this.#write(application, 7000);
  }

  #restore(store: TrueStore, parent: number, server = this.#founder): void {
    const { clock } = this.site.cluster;
    const source = { random: this.#random, parent, unixMs: clock.unixMs(), knownRevision: 1000 };
    const isAutomatic = this.#chance(2);
    const mark = JSON.stringify({ isAutomatic });
    const steps: readonly Operation[] = [
      { kind: "restore-begin", mark, successor: chooseSuccessor(source) },
      { kind: "restore-end", mark },
    ];
    const client = this.#openClient([server.id], store.cluster);
    for (const step of steps) this.#await(client.submit(step, { timeoutMs: 2000 }));
    client.close();
    const { replica } = server;
    if (replica === null || storeOf(replica).identity.parent !== parent) return;
    const kind = isAutomatic ? "refilled" : "restored";
    this.site.note(`${store.name} is ${kind}`);
    if (store.kind !== "trial") store.kind = kind;
    this.#hasSuccessor = true;
  }

  #recover(): void {
    const { site } = this;
    const [source] = this.#shuffled(site.servers());
    for (const server of site.servers()) site.stop(server);
    this.#recoveredFrom = source && site.storeOn(source.id);
    site.recover(must(source, "some machine has a data folder"));
    site.start(this.#founder);
    this.#hasSuccessor = true;
    site.cluster.clock.advance(1000);
  }

  #openClient(ids: readonly number[], cluster: number): SimClient {
    const { clock, network, random } = this.site.cluster;
    this.#clientCount += 1;
    return new SimClient({
      ...{ clock, network, random, cluster, storeLimits },
      address: { host: "127.0.0.1", port: 30_000 + this.#clientCount },
      nodes: ids.map((id) => ({ id: null, address: this.site.cluster.addressOf(nodeId(id)) })),
      keys: wellKnownKeys,
      datagramBytesMax: 1200,
      mayFollow: () => true,
    });
  }

  #connect(): Application {
    const ids = Array.from({ length: this.#machineCount }, (_, at) => at + 1);
    const client = this.#openClient(this.#hasTrial ? [...ids, trialId] : ids, 0);
    const name = `client ${this.#clientCount}`;
    const fields = {
      hasWarning: false,
      last: null,
      highestToken: 0,
      lockedIn: new Set<TrueStore>(),
    };
    const application: Application = { name, client, ...fields };
    client.onOtherStore((text) => {
      this.site.note(`${name} warns: ${text}`);
      application.hasWarning = true;
    });
    return application;
  }

  #await(request: SimRequest): NonNullable<SimRequest["result"]> {
    while (request.result === null) this.site.cluster.clock.runNext();
    return request.result;
  }

  /** Writes a new key, and returns the store that has acknowledged it, if any. */
  #write(application: Application, timeoutMs = 1500, takesToken = false): TrueStore | undefined {
    const { client, name, last } = application;
    const key = `key/${this.#keyCount++}`;
    const put = putOperation(key, encodeUtf8("value"));
    const result = this.#await(client.submit(put, { timeoutMs, takesToken }));
    const store = result.kind === "committed" ? this.site.storeWith(key) : undefined;
    const failure = result.kind === "rejected" ? result.reason.kind : result.kind;
    this.site.note(`${name} ${takesToken ? "locks" : "writes"}: ${store?.name ?? failure}`);
    if (wouldTokenFall(result)) this.#checkRefusedLock(application);
    if (store === undefined || result.kind !== "committed") return undefined;
    if (last !== null && last.store !== store && last.known?.isReplaced !== true)
      throw new Violation("I33", `${name} went from ${last.store.name} to ${store.name} untold`);
    application.last = { store, known: client.store };
    if (takesToken && "revision" in result.reply) {
      if (result.reply.revision <= application.highestToken)
        throw new Violation("I33", `${name} got a token that is not higher than an earlier one`);
      application.highestToken = result.reply.revision;
      application.lockedIn.add(store);
    }
    return store;
  }

  #checkRefusedLock({ name, last, lockedIn }: Application): void {
    if (this.#hasSuccessor || last === null || lockedIn.size > 1) return;
    if (lockedIn.has(last.store))
      throw new Violation("I33", `${name} is back on ${last.store.name}, but cannot take a lock`);
  }

  #probe(): void {
    const { site } = this;
    for (const application of this.#applications)
      if (this.#write(application) !== undefined) this.#write(application, 1500, true);
    const fresh = [this.#connect(), this.#connect(), this.#connect()];
    const live = site.liveStores();
    const used = fresh.map((application) => this.#write(application));
    for (const { client } of fresh) client.close();
    if (site.liveStores().length !== live.length) return;
    const real = this.#realStore(live);
    for (const [at, { name, hasWarning }] of fresh.entries()) {
      const store = used[at];
      if (store === undefined || live.length < 2) continue;
      if (real !== null && store !== real)
        throw new Violation("I33", `${name} used ${store.name} instead of ${real.name}`);
      if (used.some((other) => other !== undefined && other !== store))
        throw new Violation("I33", `${name} used ${store.name}, but another new client did not`);
      if (!hasWarning)
        throw new Violation("I33", `${name} used one of two stores without a warning`);
    }
    const [one, other] = live;
    // A client that finds a third store, which has lost its quorum, may rightly wait for that one.
    const hasThird = site.servers().some(({ id }) => !live.includes(site.storeOn(id)!));
    const mustWork = real !== null && one?.cluster !== other?.cluster && !hasThird;
    if (mustWork && used.includes(undefined))
      throw new Violation("I33", `a new client could not use ${real.name}`);
  }

  /** Returns the store that clients must use if exactly two are live, or null if either will do. */
  #realStore(live: readonly TrueStore[]): TrueStore | null {
    if (live.some(({ kind }) => kind === "trial"))
      return live.find(({ kind }) => kind !== "trial") ?? null;
    const later = live.find((store) => store === this.site.storeOn(founderId));
    const earlier = live.find((store) => store !== later);
    if (live.length !== 2 || later === undefined || earlier === undefined) return null;
    if (later.kind === "recovered") return later;
    if (later.kind === "accidental") return earlier;
    if (later.kind === "refilled" && later.machines.size === 1) return earlier;
    const voters = this.site.leaderOf(earlier)?.replica?.state.membership.current.voters;
    return voters?.includes(founderId) === true ? later : null;
  }
}

/** Runs the scenario. A violation's message ends with what has happened up to it. */
export function checkStores(seed: number): void {
  const scenario = new StoreScenario(seed);
  try {
    scenario.run();
  } catch (error) {
    if (error instanceof Error) error.message += `\n    ${scenario.site.log.join("\n    ")}`;
    throw error;
  }
}
