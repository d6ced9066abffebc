/**
 * A deterministic cluster of Raft cores, with no message encoding, sockets or timers. The test
 * advances the clock and decides when each message arrives. The safety checker (safety-checker.ts)
 * runs after every input.
 */
import { assert, must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Millis, NodeId } from "../../../src/base/ids.ts";
import { addMs, logIndex, millis, nodeId, noIndex, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  applyConfigurationChanges,
  type ConfigurationChange,
  type InvalidChangeReason,
} from "../../../src/raft/configuration-change.ts";
import { emptyConfiguration, memberIds } from "../../../src/raft/membership.ts";
import {
  type MembershipChangeRefusal,
  membershipChangeRefusal,
} from "../../../src/raft/membership-change.ts";
import type { Message, SnapshotRequest } from "../../../src/raft/message.ts";
import type { RaftInput } from "../../../src/raft/raft.ts";
import { nextDeadline, step } from "../../../src/raft/raft.ts";
import { decideSnapshotInstall } from "../../../src/raft/snapshot.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { Configuration, Entry } from "../../../src/raft/types.ts";
import { RaftSafetyChecker } from "./safety-checker.ts";
import type { DiskMode, Snapshot } from "./server.ts";
import { Server } from "./server.ts";

/** The initial contents of a server's disk. `log` lists the term of each entry. */
export type InitialServer = {
  readonly id: number;
  readonly term?: number;
  readonly votedFor?: number;
  readonly log?: readonly number[];
};

export type ClusterOptions = {
  readonly servers: number | readonly InitialServer[];
  readonly seed?: number;
  readonly preVote?: boolean;
  readonly appendBytesMax?: number;
  /** The initial cluster configuration. By default, all servers are voters. */
  readonly configuration?: Configuration;
};

/** A message in flight. */
export type Packet = { readonly message: Message };

export type ReadOutcome = { readonly kind: "confirmed" | "failed"; readonly readId: number };

export class RaftCluster {
  now: Millis = millis(0);
  readonly servers = new Map<NodeId, Server>();
  readonly safety: RaftSafetyChecker;
  readonly diskModes = new Map<NodeId, DiskMode>();
  readonly reads: ReadOutcome[] = [];
  inFlight: Packet[] = [];
  /**
   * The network links that are down. For example, "1>2" drops messages from server 1 to server 2.
   */
  readonly cut = new Set<string>();
  /** Every snapshot taken so far, keyed by the `index:term` of its last entry. */
  readonly #snapshots = new Map<string, Snapshot>();
  readonly #snapshotsSent = new Map<string, Millis>();
  readonly installed = { "keep-log": 0, "discard-log": 0 };
  #commands = 0;

  constructor(options: ClusterOptions) {
    const { servers } = options;
    const starts =
      typeof servers === "number"
        ? Array.from({ length: servers }, (_, at) => ({ id: at + 1 }))
        : servers;
    const voters = starts.map(({ id }) => nodeId(id));
    const configuration = options.configuration ?? { voters, outgoing: [], learners: [] };
    const named = memberIds(configuration);
    for (const start of starts) this.servers.set(nodeId(start.id), build(start));
    this.safety = new RaftSafetyChecker(this.servers);
    for (const id of this.servers.keys()) this.restart(id);

    function build(start: InitialServer): Server {
      const me = nodeId(start.id);
      const votedFor = start.votedFor === undefined ? null : nodeId(start.votedFor);
      return new Server({
        settings: {
          me,
          timing: defaultRaftTiming,
          appendBytesMax: options.appendBytesMax ?? 10_000,
          // A test decides when each follower gets its messages.
          spareIntervalMs: 0,
          preVote: options.preVote ?? true,
        },
        // A server that is not an initial member starts with an empty configuration.
        configuration: named.includes(me) ? configuration : emptyConfiguration,
        random: seededRandom((options.seed ?? 1) * 1000 + me),
        disk: {
          hardState: { term: term(start.term ?? 0), votedFor },
          commitIndex: noIndex,
          snapshot: null,
          entries: (start.log ?? []).map((t, at) => initialEntry(at + 1, t)),
        },
      });
    }
  }

  server(id: number): Server {
    return must(this.servers.get(nodeId(id)), `n${id} is in the cluster`);
  }

  input(id: number, input: RaftInput): void {
    this.inputs(id, [input]);
  }

  /** Passes a batch of inputs to a server and executes its effects. */
  inputs(id: number, batch: readonly RaftInput[]): void {
    const server = this.server(id);
    assert(server.state !== null, `n${id} is up`);
    for (const input of batch) this.#stepOnce(server, input);
    this.#stepOnce(server, { kind: "flush" });
    if (batch.some(({ kind }) => kind === "tick"))
      assert(nextDeadline(server.live) > this.now, "after a tick, no earlier deadline remains");
    this.#handleEffects(server);
    while (this.diskModes.get(server.id) !== "by-hand" && server.pendingWrites > 0) this.sync(id);
  }

  #stepOnce(server: Server, input: RaftInput): void {
    if (input.kind === "read") this.safety.onRead(input.readId);
    step(server.live, this.now, input);
    this.safety.afterStep(server, input);
  }

  #handleEffects(server: Server): void {
    const { free, effects } = server.drainEffects();
    for (const { readId, index } of effects.readsReady) {
      this.safety.onConfirmed(readId, index);
      this.reads.push({ kind: "confirmed", readId });
    }
    for (const readId of effects.readsFailed) this.reads.push({ kind: "failed", readId });
    for (const message of free) this.#send(server, message);
    for (const to of effects.needsSnapshot) this.#sendSnapshot(server, to);
    this.#sendSnapshotsAgain(server);
    for (const message of effects.snapshotMessages) {
      if (message.kind === "snapshot-request") this.#installSnapshot(server, message);
    }
  }

  /** Sends the whole snapshot in one message. In production, replica/ splits it into chunks. */
  #sendSnapshot(server: Server, to: NodeId): void {
    const { last } = must(server.disk.snapshot, "a server with a compacted log has a snapshot");
    const snapshot = { last, bytes: 1, checksum: 0 };
    const ends = { from: server.id, to, term: server.live.term };
    this.#snapshotsSent.set(`${server.id}/${to}`, this.now);
    const chunk = new Uint8Array(1);
    this.#send(server, { kind: "snapshot-request", ...ends, snapshot, offset: 0, chunk });
  }

  #sendSnapshotsAgain(server: Server): void {
    const { role } = server.live;
    if (role.kind !== "leader") return;
    for (const [to, { mode }] of role.followers) {
      const sentAt = this.#snapshotsSent.get(`${server.id}/${to}`) ?? millis(0);
      const isDue = this.now >= addMs(sentAt, 2 * defaultRaftTiming.heartbeatMs);
      if (mode === "snapshot" && isDue) this.#sendSnapshot(server, to);
    }
  }

  #installSnapshot(server: Server, { snapshot }: SnapshotRequest): void {
    const { index, term: lastTerm } = snapshot.last;
    const received = must(
      this.#snapshots.get(`${index}:${lastTerm}`),
      "the received snapshot exists",
    );
    const decision = decideSnapshotInstall(server.live, received);
    if (decision === "ignore") return;
    this.installed[decision] += 1;
    server.install(received, decision);
    this.#stepOnce(server, { kind: "install-snapshot", metadata: received });
    this.#stepOnce(server, { kind: "flush" });
    this.#handleEffects(server);
  }

  /** Makes the server take a snapshot and compact its log up to index `to`. */
  compact(id: number, to: number): void {
    const server = this.server(id);
    const snapshot = server.compact(logIndex(to));
    const { index, term: lastTerm } = snapshot.last;
    this.#snapshots.set(`${index}:${lastTerm}`, snapshot);
    this.input(id, { kind: "compact-log", compactIndex: index });
  }

  #send(server: Server, message: Message): void {
    this.safety.onSend(message, server);
    if (!this.#isCut(message)) this.inFlight.push({ message });
  }

  #isCut(m: Message): boolean {
    return this.cut.has(`${m.from}>${m.to}`);
  }

  /** Completes the oldest pending write of a server. */
  sync(id: number): void {
    const server = this.server(id);
    const { last, freed } = server.completeWrite();
    for (const message of freed) this.#send(server, message);
    this.#stepOnce(server, { kind: "durable", last });
    this.#stepOnce(server, { kind: "flush" });
    this.#handleEffects(server);
  }

  canDeliver(packet: Packet): boolean {
    const { message } = packet;
    return this.servers.get(message.to)?.state != null && !this.#isCut(message);
  }

  /** Delivers a packet. If `copy` is "another-follows", a duplicate stays in flight. */
  deliver(packet: Packet, copy: "only" | "another-follows" = "only"): void {
    const at = this.inFlight.indexOf(packet);
    assert(at >= 0, "the packet is in flight");
    assert(this.canDeliver(packet), "the receiver is up and the link works");
    if (copy === "only") this.inFlight.splice(at, 1);
    this.input(packet.message.to, { kind: "message", message: packet.message });
  }

  /** Delivers several packets to one server as a single batch of inputs. */
  deliverBatch(packets: readonly Packet[]): void {
    const [first] = packets;
    if (first === undefined) return;
    for (const packet of packets) {
      assert(packet.message.to === first.message.to, "all packets have the same receiver");
      assert(this.canDeliver(packet), "the receiver is up and the link works");
      this.drop(packet);
    }
    const batch = packets.map(({ message }) => ({ kind: "message", message }) as const);
    this.inputs(first.message.to, batch);
  }

  drop(packet: Packet): void {
    this.inFlight.splice(this.inFlight.indexOf(packet), 1);
  }

  propose(id: number): void {
    this.#commands += 1;
    this.input(id, { kind: "propose", commands: [encodeUtf8(`command ${this.#commands}`)] });
  }

  /**
   * Starts a membership change and returns "started", or returns the reason why it did not start.
   */
  change(
    id: number,
    changes: readonly ConfigurationChange[],
  ): MembershipChangeRefusal | InvalidChangeReason | "noop" | "started" {
    const { live } = this.server(id);
    const notReady = membershipChangeRefusal(live, null);
    if (notReady !== null) return notReady;
    const result = applyConfigurationChanges(live.membership.current, changes);
    if (result.kind === "noop") return "noop";
    if (result.kind === "invalid") return result.reason;
    const refusal = membershipChangeRefusal(live, result.target);
    if (refusal !== null) return refusal;
    this.input(id, { kind: "change-membership", target: result.target, leaving: [] });
    return "started";
  }

  crash(id: number, survivingWrites = 0): void {
    this.server(id).crash(survivingWrites);
  }

  restart(id: number): void {
    const server = this.server(id);
    server.restart();
    this.safety.onStarted(server);
    this.input(id, { kind: "start" });
  }

  /** Advances the clock. A server does not see the new time until its next input. */
  wait(ms: number): void {
    this.now = addMs(this.now, ms);
  }

  tick(id: number): void {
    this.input(id, { kind: "tick" });
  }

  partition(groups: readonly (readonly number[])[]): void {
    this.cut.clear();
    const groupOf = (id: number): number => groups.findIndex((group) => group.includes(id));
    for (const from of this.servers.keys()) {
      for (const to of this.servers.keys()) {
        if (groupOf(from) !== groupOf(to)) this.cut.add(`${from}>${to}`);
      }
    }
  }

  leader(): NodeId | null {
    let best: Server | null = null;
    for (const server of this.servers.values()) {
      if (server.state?.role.kind !== "leader") continue;
      if (best === null || server.live.term > best.live.term) best = server;
    }
    return best?.id ?? null;
  }
}

/**
 * Creates an entry for a server's initial log. The content depends only on the index and term, so
 * that the initial logs satisfy the Log Matching property.
 */
export const initialEntry = (index: number, t: number): Entry => ({
  index: logIndex(index),
  term: term(t),
  time: millis(0),
  kind: "command",
  body: encodeUtf8(`old ${index}:${t}`),
});
