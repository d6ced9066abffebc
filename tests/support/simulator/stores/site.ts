/**
 * Seven simulated machines, on which clusters are founded, grown, lost, restored and recovered. The
 * site knows which store each machine really holds, and the nodes and clients have to find out.
 */
import { must } from "../../../../src/base/assert.ts";
import { OperatorError } from "../../../../src/base/error.ts";
import { type NodeId, nodeId } from "../../../../src/base/ids.ts";
import type { ConfigurationChange } from "../../../../src/raft/configuration-change.ts";
import { emptyConfiguration } from "../../../../src/raft/membership.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../../../src/simulator/server.ts";
import {
  planRecoveredJournal,
  salvageForRecovery,
} from "../../../../src/storage/disaster-recovery.ts";
import { installRepairedJournal } from "../../../../src/storage/install-repaired.ts";
import { recoveryJumpEntries } from "../../../../src/store/recovery-jump.ts";
import { restoreStore, storeSections } from "../../../../src/store/snapshot-sections.ts";
import { Violation } from "../checkers/invariants.ts";

export type TrueStore = {
  readonly name: string;
  readonly cluster: number;
  /** `restoreIfEmpty` has filled a "refilled" store, and an operator a "restored" one. */
  kind: "original" | "accidental" | "refilled" | "restored" | "recovered" | "trial";
  /** The machines on which the store has had a member. */
  readonly machines: Set<NodeId>;
};

export const founderId = nodeId(1);
/** Machines that the original cluster never uses: one for a restored cluster, and one for a trial. */
export const spareId = nodeId(6);
export const trialId = nodeId(7);

export class Site {
  readonly cluster: SimCluster;
  readonly log: string[] = [];
  readonly #isEmbedded: boolean;
  readonly #stores = new Map<NodeId, TrueStore>();
  #storeCount = 0;

  constructor(seed: number, { isEmbedded }: { readonly isEmbedded?: boolean } = {}) {
    this.cluster = new SimCluster({
      seed,
      servers: 1,
      spares: 6,
      settings: { datagramBytesMax: 1200, idles: true },
    });
    const { random, network } = this.cluster;
    this.#isEmbedded = isEmbedded ?? random.below(2) === 0;
    network.reportsClosedPorts = random.below(2) === 0;
    network.deliveryModel = {
      planDeliveries: (sent) => [{ ...sent, delayMs: 1, isDuplicate: false }],
    };
    this.note(`the founder is ${this.#isEmbedded ? "embedded" : "standalone"}`);
    for (const server of this.cluster.servers.values())
      server.hooks.push({ afterStep: () => this.#checkRejection(server) });
  }

  note(text: string): void {
    this.log.push(`${Math.round(this.cluster.clock.now())} ms: ${text}`);
  }

  #checkRejection({ id, replica }: SimServer): void {
    if (replica?.rejectedBy == null) return;
    const { kind, machines, name } = must(this.#stores.get(id), "a running server has a store");
    if ((kind === "accidental" || kind === "refilled") && machines.size === 1) return;
    throw new Violation("I33", `n${id} was rejected, although it holds the ${kind} ${name}`);
  }

  storeOn(id: NodeId): TrueStore | undefined {
    return this.#stores.get(id);
  }

  /** Returns the servers that have a data folder, or those that hold `store`. */
  servers(store?: TrueStore): readonly SimServer[] {
    const held = [...this.#stores].filter(([, one]) => store === undefined || one === store);
    return held.map(([id]) => this.cluster.server(id));
  }

  /** Returns the store's leader, if a majority of its voters is running. */
  leaderOf(store: TrueStore): SimServer | undefined {
    const running = this.servers(store).filter(({ isRunning }) => isRunning);
    return running.find(({ replica }) => {
      if (replica?.state.role.kind !== "leader") return false;
      const { voters } = replica.state.membership.current;
      return 2 * running.filter(({ id }) => voters.includes(id)).length > voters.length;
    });
  }

  liveStores(): readonly TrueStore[] {
    return [...new Set(this.#stores.values())].filter((store) => this.leaderOf(store));
  }

  /** Returns the store that has the key. */
  storeWith(key: string): TrueStore | undefined {
    const server = this.servers().find(
      ({ replica }) => replica !== null && storeOf(replica).keys.get(key) != null,
    );
    return server && this.#stores.get(server.id);
  }

  stop(server: SimServer): void {
    if (!server.isRunning) return;
    this.note(`n${server.id} stops`);
    server.kill();
  }

  start(server: SimServer): void {
    if (server.isRunning) return;
    this.note(`n${server.id} starts`);
    try {
      server.start();
    } catch (error) {
      if (!(error instanceof OperatorError && error.details.code === "node-rejected")) throw error;
    }
  }

  loseDisk(server: SimServer): void {
    this.stop(server);
    this.note(`n${server.id} loses its disk`);
    server.disk.wipe();
    this.#stores.delete(server.id);
  }

  /** Prepares the founder's empty folder. It creates a store at its next start. */
  prepareFounder(): TrueStore {
    const kind = this.#storeCount === 0 ? "original" : "accidental";
    // A standalone node derives its cluster ID from its address, and an embedded one generates it.
    return this.#addStore(kind, this.#isEmbedded ? this.#randomId() : this.cluster.clusterId);
  }

  /** Prepares an empty folder for a trial restore, on a separate machine. */
  prepareTrial(): TrueStore {
    return this.#addStore("trial", this.#randomId(), trialId);
  }

  #randomId(): number {
    return 1000 + this.cluster.random.below(2 ** 32);
  }

  #addStore(kind: TrueStore["kind"], cluster: number, id = founderId): TrueStore {
    this.#storeCount += 1;
    const store = {
      name: `store ${this.#storeCount}`,
      kind,
      cluster,
      machines: new Set([id]),
    };
    const configuration = { ...emptyConfiguration, voters: [id] };
    this.cluster.server(id).changeCluster({ cluster, configuration });
    this.#stores.set(id, store);
    this.note(`n${id} gets the ${kind} ${store.name}`);
    return store;
  }

  /** Starts the server on its empty folder, and adds it to the store. Gives up without a leader. */
  join(server: SimServer, store: TrueStore): void {
    const { id } = server;
    server.changeCluster({ cluster: store.cluster, configuration: emptyConfiguration });
    this.note(`n${id} joins ${store.name}`);
    this.#stores.set(id, store);
    const { incarnation } = must(server.start(), "an empty folder needs no repair").identity;
    const member = { id, address: this.cluster.addressOf(id), incarnation };
    if (!this.change(store, { kind: "add", member })) return this.loseDisk(server);
    store.machines.add(id);
    this.change(store, { kind: "promote", id });
  }

  change(store: TrueStore, change: ConfigurationChange): boolean {
    return this.cluster.runUntil(() => {
      const replica = this.leaderOf(store)?.replica;
      if (replica == null) return false;
      const expectedVersion = replica.state.membership.configurationIndex;
      const command = { kind: "change", changes: [change], expectedVersion } as const;
      return replica.adminHandler.handle(this.cluster.clock.now(), command).kind === "done";
    }, 3000);
  }

  /** Does what `cluster recover --size 1` does, and puts the result on the founder's machine. */
  recover(source: SimServer): void {
    const { random, clock } = this.cluster;
    const result = salvageForRecovery(source.disk, source.id, restoreStore);
    if (result.kind !== "salvaged") return;
    const founder = this.cluster.server(founderId);
    const cluster = this.#randomId();
    const configuration = { ...emptyConfiguration, voters: [founderId] };
    const plan = planRecoveredJournal(result.salvage, { cluster, configuration }, storeSections);
    const snapshotRevision = result.salvage.snapshot?.content.keys.revision ?? 1;
    const unixMs = clock.unixMs();
    const jump = recoveryJumpEntries(plan.entries, { snapshotRevision, unixMs, random });
    this.note(`the log of n${source.id} is recovered`);
    founder.disk.wipe();
    const identity = { node: founderId, cluster, incarnation: this.#randomId() };
    installRepairedJournal(founder.disk, {
      ...plan,
      entries: [...plan.entries, ...jump],
      identity,
    });
    this.#addStore("recovered", cluster);
  }
}
