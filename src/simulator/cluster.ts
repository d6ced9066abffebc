/**
 * A simulated cluster and its clients, running in one process in simulated time. The same seed
 * always produces the same run.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { addMs, type Millis, millis, type NodeId, nodeId, noIndex, noTerm } from "../base/ids.ts";
import { type Random, seededRandom } from "../base/random.ts";
import { storeLimits } from "../operations/command.ts";
import { type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import { emptyConfiguration, memberIds } from "../raft/membership.ts";
import { defaultRaftTiming } from "../raft/state.ts";
import type { EntryId } from "../raft/types.ts";
import { recordLocation } from "../storage/copy-detection.ts";
import { installRepairedJournal } from "../storage/install-repaired.ts";
import { SnapshotEncoder } from "../storage/snapshot.ts";
import { SimClient, type SimClientOptions } from "./client.ts";
import { SimClock } from "./clock.ts";
import { dropOneWay, SimNetwork } from "./network.ts";
import { SimServer, type SimServerSettings } from "./server.ts";

/**
 * The last log entry that already exists when the simulation starts. An index of 0 means that the
 * cluster is new.
 */
export type LogStart = EntryId & { readonly time: Millis };

export const newLog: LogStart = { index: noIndex, term: noTerm, time: millis(0) };

type SharedSettings = Omit<SimServerSettings, "id" | "configuration" | "addresses">;

export type SimClusterOptions = {
  readonly seed: number;
  /** Number of initial members. */
  readonly servers: number;
  /**
   * Number of extra servers, which start with an empty configuration and can be added to the
   * cluster later. Their IDs follow the members' IDs.
   */
  readonly spares?: number;
  /** The host used for all server and client addresses. Default: 127.0.0.1. */
  readonly host?: string;
  /** The last entry in the initial members' logs. By default, the logs are empty. */
  readonly start?: LogStart;
  readonly settings?: Partial<SharedSettings>;
};

const firstPort = 7101;
const firstClientPort = 20_000;

const defaultSettings: SharedSettings = {
  timing: defaultRaftTiming,
  preVote: true,
  // Old log entries are packed into compact blocks in memory. These values are small enough that
  // most simulated logs contain both packed and unpacked entries.
  packing: { entriesPerBlock: 4, recentCount: 3 },
  datagramBytesMax: 60_000,
  segmentBytesMax: 64 << 20,
  extensionBytes: 4096,
  syncMs: 1,
  cluster: 0xc1,
  keys: wellKnownKeys,
  storeLimits,
};

export class SimCluster {
  readonly clock = new SimClock();
  readonly random: Random;
  readonly network: SimNetwork;
  readonly servers: ReadonlyMap<NodeId, SimServer>;
  readonly clusterId: number;
  readonly #initialMembers: readonly NodeId[];
  readonly #host: string;
  readonly #settings: SharedSettings;
  #clientCount = 0;

  constructor(options: SimClusterOptions) {
    const { seed, servers, spares = 0, host = "127.0.0.1", start = newLog } = options;
    this.#host = host;
    this.random = seededRandom(seed);
    this.network = new SimNetwork(this.clock);
    this.#settings = { ...defaultSettings, ...options.settings };
    this.clusterId = this.#settings.cluster;
    const ids = Array.from({ length: servers + spares }, (_, at) => nodeId(at + 1));
    const members = ids.slice(0, servers);
    this.#initialMembers = members;
    const configuration = { voters: members, outgoing: [], learners: [] };
    const { clock, network, random } = this;
    const createServer = (id: NodeId): SimServer => {
      const known = members.includes(id) ? { configuration, ids: members } : { ids: [id] };
      const addresses = new Map(known.ids.map((one) => [one, this.addressOf(one)]));
      const own = { id, addresses, configuration: known.configuration ?? emptyConfiguration };
      return new SimServer({ settings: { ...this.#settings, ...own }, clock, network, random });
    };
    this.servers = new Map(ids.map((id) => [id, createServer(id)]));
    if (start.index > 0) for (const id of members) this.#writeInitialLog(id, start);
  }

  /**
   * Sets up a server's disk as if it had been running for years, with a snapshot of an empty store
   * at a high log index, term and cluster time.
   */
  #writeInitialLog(node: NodeId, { index, term, time }: LogStart): void {
    const cluster = this.clusterId;
    const configuration = { voters: this.#initialMembers, outgoing: [], learners: [] };
    const header = { last: { index, term }, time, configuration, cluster };
    const encoder = new SnapshotEncoder(header);
    encoder.end();
    const bytes = [encoder.drain().slice()];
    installRepairedJournal(this.server(node).disk, {
      // New servers pick random incarnations up to 2^32, so an incarnation above 2^33 cannot
      // collide with theirs.
      identity: { node, cluster, incarnation: 2 ** 33 + node },
      configuration,
      segment: 0,
      openCount: 0,
      peers: new Map(),
      entries: [],
      hardState: { term, votedFor: null },
      commitIndex: index,
      base: header.last,
      damagedSnapshots: [],
      snapshot: { id: encoder.id(), bytes },
    });
    if (this.#settings.hasLocationFile === true) recordLocation(this.server(node).disk, node);
  }

  start(): void {
    for (const server of this.servers.values()) server.start();
  }

  /**
   * Wipes and restarts every server, simulating a fresh installation with the same addresses and
   * cluster ID.
   */
  reinstall(): void {
    for (const server of this.servers.values()) {
      if (server.isRunning) server.kill();
      server.isPaused = false;
      server.disk.wipe();
    }
    this.start();
  }

  server(id: number): SimServer {
    return must(this.servers.get(nodeId(id)), `n${id} is in the cluster`);
  }

  addressOf(id: NodeId): Address {
    return { host: this.#host, port: firstPort + id - 1 };
  }

  /** Returns a server's address in the string form used by network rules. */
  addressName(id: number): string {
    return formatAddress(this.addressOf(nodeId(id)));
  }

  /**
   * Returns the servers that currently believe they are the leader. There can be several, in
   * different terms.
   */
  leaders(): readonly SimServer[] {
    return [...this.servers.values()].filter(
      (server) => server.replica?.state.role.kind === "leader",
    );
  }

  /** Like `leaders`, but sorted with the highest term first. */
  leadersByTerm(): readonly SimServer[] {
    const termOf = ({ replica }: SimServer): number => replica?.state.term ?? 0;
    return this.leaders().toSorted((a, b) => termOf(b) - termOf(a));
  }

  /**
   * Advances the clock until `done` returns true. Returns false if that does not happen within
   * `ms`.
   */
  runUntil(done: () => boolean, ms: number): boolean {
    const end: Millis = addMs(this.clock.now(), ms);
    while (this.clock.now() < end) {
      if (done()) return true;
      this.clock.advance(1);
    }
    return done();
  }

  /** Blocks all links between the two groups, in both directions. */
  partition(one: readonly number[], other: readonly number[]): void {
    const names = (ids: readonly number[]) => ids.map((id) => this.addressName(id));
    this.network.rules.add(dropOneWay(names(one), names(other)));
    this.network.rules.add(dropOneWay(names(other), names(one)));
  }

  /**
   * Creates a client. If `keys` is given, the client uses them instead of the cluster's secret, and
   * never simulates an older release.
   */
  client(keys?: RoleKeys): SimClient {
    const options = this.#newClientOptions();
    return new SimClient(keys === undefined ? options : { ...options, keys });
  }

  /**
   * Returns the nodes that a new client is configured with: both the initial members and the
   * current members. The initial members alone are not enough, because all of them may have left
   * the cluster by the time the client starts.
   */
  #knownMembers(): ReadonlySet<NodeId> {
    const ids = new Set(this.#initialMembers);
    for (const { replica } of this.servers.values()) {
      if (replica === null) continue;
      for (const id of memberIds(replica.state.membership.current)) ids.add(id);
    }
    return ids;
  }

  /**
   * Returns the options for a new client. If members are added later, the client discovers them
   * automatically.
   */
  #newClientOptions(): SimClientOptions {
    const address = { host: this.#host, port: firstClientPort + this.#clientCount };
    this.#clientCount += 1;
    const nodes = [...this.#knownMembers()].map((id) => ({ id, address: this.addressOf(id) }));
    const { clock, network, random } = this;
    const { cluster, keys, datagramBytesMax, storeLimits } = this.#settings;
    return {
      clock,
      network,
      random,
      address,
      nodes,
      cluster,
      keys,
      datagramBytesMax,
      storeLimits,
    };
  }
}
