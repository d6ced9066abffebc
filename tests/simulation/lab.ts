/**
 * A simulated cluster with the interface that the MIT 6.5840 tests use. Servers 0 to n - 1 can be
 * disconnected, reconnected, crashed and restarted. A test submits commands to one server and reads
 * the applied entries. The servers run the full stack in simulated time, and each command is a
 * client datagram.
 *
 * After every step of every server, the lab checks that each term has at most one leader, and that
 * all servers apply the same entries in the same order, even across restarts.
 *
 * The course numbers its log entries from 1. Here each leader's first entry is a no-op, so the
 * tests use indexes relative to the current end of the log (`lastIndex`).
 */

import { spyOn } from "bun:test";
import { type Address, formatAddress } from "../../src/base/address.ts";
import { assert, must } from "../../src/base/assert.ts";
import { bytesEqual, encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { logIndex } from "../../src/base/ids.ts";
import type { NodeEventCode } from "../../src/base/node-event.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import { firstLevel } from "../../src/machine/feature-level.ts";
import { putOperation } from "../../src/operations/command.ts";
import { encodeCommand } from "../../src/operations/encoding.ts";
import { proposalRefusal } from "../../src/raft/raft.ts";
import type { RaftTiming } from "../../src/raft/state.ts";
import type { Entry } from "../../src/raft/types.ts";
import { FactKeeper } from "../../src/replica/fact-keeper.ts";
import type { SnapshotSettings } from "../../src/replica/snapshots/snapshot-file.ts";
import type { SimClient, SimRequest } from "../../src/simulator/client.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import type { SimServer } from "../../src/simulator/server.ts";
import { encodeRequestBatch } from "../support/harness/batches.ts";
import { fromClient } from "../support/harness/lone-replica.ts";
import { entriesEqual } from "../support/simulator/checkers/log-matching.ts";
import { Effort } from "./effort.ts";
import { Wiretap } from "./wiretap.ts";

export type LabOptions = {
  readonly servers: number;
  readonly seed?: number;
  readonly timing?: RaftTiming;
  readonly snapshots?: Partial<SnapshotSettings>;
};

/** The course's time limits. */
const waitLimits = { leaderTries: 10, agreeMs: 10_000, pollMs: 20 } as const;

/** The address that commands are sent from. Responses to it are ignored. */
const proposer: Address = { host: "127.0.0.1", port: 40_000 };

export type Started = { readonly index: number; readonly term: number };

export class Lab {
  readonly cluster: SimCluster;
  readonly random: Random;
  readonly tap: Wiretap;
  readonly count: number;
  readonly #leaders = new Map<number, number>();
  readonly #applied: Entry[] = [];
  readonly #appliedBy = new Map<number, number>();
  #commands = 0;

  constructor({ servers, seed = 1, timing, snapshots = {} }: LabOptions) {
    // The labs count entries and messages, so the cluster stays at the first feature level, which
    // adds no extra ones.
    const settings = {
      snapshots,
      supportedLevel: firstLevel,
      ...(timing === undefined ? {} : { timing }),
    };
    this.cluster = new SimCluster({ seed, servers, settings });
    this.random = seededRandom(seed * 31 + 7);
    this.count = servers;
    this.tap = new Wiretap(this.cluster.network, this.cluster.clock, this.random);
    for (const server of this.cluster.servers.values())
      server.hooks.push({ afterEffects: () => this.#check(server) });
    this.cluster.start();
  }

  get all(): readonly number[] {
    return Array.from({ length: this.count }, (_, at) => at);
  }

  server(at: number): SimServer {
    return this.cluster.server((at % this.count) + 1);
  }

  sleep(ms: number): void {
    this.cluster.clock.advance(ms);
  }

  // Network.

  address(at: number): string {
    return formatAddress({ host: "127.0.0.1", port: 7101 + (at % this.count) });
  }

  disconnect(...servers: readonly number[]): void {
    for (const at of servers) this.tap.off.add(this.address(at));
  }

  connect(...servers: readonly number[]): void {
    for (const at of servers) this.tap.off.delete(this.address(at));
  }

  isConnected(at: number): boolean {
    return !this.tap.off.has(this.address(at));
  }

  isUp(at: number): boolean {
    return this.server(at).replica !== null;
  }

  /** Partitions the network into two groups. A server that is in neither group can reach both. */
  partition(one: readonly string[], other: readonly string[]): void {
    this.tap.sides = new Map([
      ...one.map((end) => [end, 1] as const),
      ...other.map((end) => [end, 2] as const),
    ]);
  }

  /** Assigns each server to one of two groups at random. Clients can reach both groups. */
  partitionAtRandom(): void {
    const sides = this.all.map((at) => [this.address(at), this.random.below(2)] as const);
    this.tap.sides = new Map(sides);
  }

  heal(): void {
    this.tap.sides = new Map();
  }

  /** Creates a client and returns it with its network address. */
  client(): { readonly client: SimClient; readonly end: string } {
    const client = this.cluster.client();
    return { client, end: must(this.tap.opened.at(-1), "the client has opened its end") };
  }

  /**
   * Advances time until all requests have completed. Returns false if that takes longer than `ms`.
   */
  settle(asked: readonly SimRequest[], ms: number): boolean {
    const end = this.cluster.clock.now() + ms;
    while (asked.some(({ result }) => result === null)) {
      if (this.cluster.clock.now() >= end) return false;
      this.sleep(1);
    }
    return true;
  }

  // Servers.

  /**
   * Cuts a server's power. This is stricter than the course, where a crashed server's disk keeps
   * everything that was written.
   */
  crash(at: number): void {
    this.server(at).crash(this.random);
    this.#appliedBy.delete(this.server(at).id);
  }

  restart(at: number): void {
    this.server(at).start();
  }

  /**
   * Returns the leader of the newest term among the connected servers. Fails if there is none
   * within about five seconds.
   */
  checkOneLeader(): number {
    for (let tries = 0; tries < waitLimits.leaderTries; tries++) {
      this.sleep(450 + this.random.below(101));
      const leaders = this.connectedLeaders();
      const newest = Math.max(...leaders.map((at) => this.termOf(at)));
      const leading = leaders.filter((at) => this.termOf(at) === newest);
      assert(leading.length <= 1, `term ${newest} has one leader`);
      if (leading.length === 1) return must(leading[0], "there is one");
    }
    throw new Error("there is no leader");
  }

  connectedLeaders(): readonly number[] {
    return this.all.filter((at) => {
      const role = this.server(at).replica?.state.role.kind;
      return this.isConnected(at) && role === "leader";
    });
  }

  checkNoLeader(): void {
    assert(this.connectedLeaders().length === 0, "there is no leader without a quorum");
  }

  termOf(at: number): number {
    return must(this.server(at).replica, "the server is up").state.term;
  }

  /** Checks that all connected servers agree on the term, and returns it. */
  checkTerms(): number {
    const terms = new Set(
      this.all.filter((at) => this.isConnected(at)).map((at) => this.termOf(at)),
    );
    assert(terms.size === 1, `servers agree on the term: ${[...terms].join(", ")}`);
    return must([...terms][0], "there is a term");
  }

  /** Returns the number of entries in a server's log. */
  logLength(at: number): number {
    const replica = this.server(at).replica;
    return replica === null ? 0 : replica.state.log.lastIndex - replica.state.log.base.index;
  }

  /** Returns how many times the servers have logged this event since the test started. */
  eventCount(wanted: NodeEventCode): number {
    let sum = 0;
    for (const at of this.all) {
      sum += this.server(at).events.filter(({ code }) => code === wanted).length;
    }
    return sum;
  }

  lastIndex(at: number): number {
    return must(this.server(at).replica, "the server is up").state.log.lastIndex;
  }

  // Commands.

  /** Returns a unique command of at least `bytes` bytes. */
  command(bytes = 8): Uint8Array {
    this.#commands += 1;
    const value = new Uint8Array(bytes).fill(120);
    return encodeCommand({
      kind: "request",
      // No session has this ID, so the store rejects the command. To the log, it is still a normal
      // command.
      session: 1,
      sequence: this.#commands,
      acknowledged: 1,
      operation: putOperation(toBinaryString(encodeUtf8("k")), value),
    });
  }

  /** Submits a command to a server. Returns the index of its entry if it was accepted. */
  start(at: number, command: Uint8Array): Started | "not-leader" {
    const server = this.server(at);
    if (server.replica === null) return "not-leader";
    const { state } = server.replica;
    this.sleep(0);
    if (proposalRefusal(state) !== null) return "not-leader";
    const before = state.log.lastIndex;
    // A leader does not append a retry of a command that it is still waiting to commit.
    for (let index = state.commitIndex + 1; index <= before; index++) {
      const entry = state.log.entryAt(index);
      if (entry.term === state.term && entry.kind === "command" && bytesEqual(entry.body, command))
        return { index, term: entry.term };
    }
    const body = encodeRequestBatch([{ id: 1, body: { kind: "write", command } }]);
    // A new leader holds requests until it has set the store's time. The course tests plain Raft,
    // so make the leader append them immediately.
    using _prepared = spyOn(FactKeeper.prototype, "prepareRequests").mockReturnValue(true);
    server.push(fromClient("request-batch", body, { from: proposer }));
    this.sleep(0);
    const { last } = state.log;
    assert(last.index === before + 1, "a leader appends the submitted command");
    return { index: last.index, term: last.term };
  }

  /** Returns the number of servers that have applied this index since they last started. */
  appliedCount(index: number): number {
    return this.all.filter((at) => (this.server(at).replica?.applied ?? 0) >= index).length;
  }

  holds(index: number, command: Uint8Array): boolean {
    const entry = this.#applied[index];
    return entry?.kind === "command" && bytesEqual(entry.body, command);
  }

  /**
   * Submits the command to the leader until `expected` servers have applied it. Returns its index.
   */
  one(command: Uint8Array, expected: number, retry: boolean = true): number {
    return must(this.agree([command], expected, retry)[0], "one command, one index");
  }

  /** Like `one`, but submits several commands concurrently and returns their indexes. */
  agree(
    commands: readonly Uint8Array[],
    expected: number,
    retry: boolean = true,
  ): readonly number[] {
    const efforts = commands.map((command) => new Effort(this, { command, expected, retry }));
    for (let waited = 0; waited < waitLimits.agreeMs; waited += waitLimits.pollMs) {
      for (const effort of efforts) effort.work(waited);
      if (efforts.every(({ index }) => index !== null)) break;
      this.sleep(waitLimits.pollMs);
    }
    return efforts.map(({ index }) =>
      must(index, "the servers reach agreement within ten seconds"),
    );
  }

  /**
   * Waits until `expected` servers have applied the index, and fails after the course's time limit.
   */
  wait(index: number, expected: number): void {
    for (let waited = 0; waited < waitLimits.agreeMs; waited += waitLimits.pollMs) {
      if (this.appliedCount(index) >= expected) return;
      this.sleep(waitLimits.pollMs);
    }
    throw new Error(`only ${this.appliedCount(index)} of ${expected} servers applied ${index}`);
  }

  #check(server: SimServer): void {
    const { replica, id } = server;
    if (replica === null) return;
    const { state } = replica;
    if (state.role.kind === "leader") {
      const known = this.#leaders.get(state.term) ?? id;
      assert(known === id, `term ${state.term} has one leader, not n${known} and n${id}`);
      this.#leaders.set(state.term, id);
    }
    // Entries covered by a snapshot were applied on another server.
    const from = Math.max(this.#appliedBy.get(id) ?? 0, state.log.base.index);
    for (let index = from + 1; index <= replica.applied; index++) {
      const entry = state.log.entryAt(logIndex(index));
      const first = this.#applied[index] ?? entry;
      const isSame = first.term === entry.term && entriesEqual(first, entry);
      assert(isSame, `entry ${index} is the same on all servers`);
      // A server frees a command's body when it compacts its log.
      this.#applied[index] ??= structuredClone(entry);
    }
    this.#appliedBy.set(id, replica.applied);
  }
}
