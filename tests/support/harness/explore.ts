/**
 * Runs a Raft cluster through a random sequence of events: lost, duplicated and reordered messages,
 * timeouts, crashes with partially completed writes, partitions, slow disks, client requests and
 * membership changes.
 *
 * There is no expected output. Instead, the safety checker runs after every input, and the cluster
 * must converge at the end. The same seed always produces the same run.
 */
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import { between, seededRandom } from "../../../src/base/random.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import { memberIds } from "../../../src/raft/membership.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import type { ClusterOptions, Packet } from "./cluster.ts";
import { RaftCluster } from "./cluster.ts";
import { converge } from "./converge.ts";
import type { Server } from "./server.ts";

export type Exploration = { readonly seed: number; readonly steps: number };

/**
 * How often each event occurred in a run. Tests use the counts to check that the runs actually
 * exercised these events.
 */
export type ExplorationCounts = {
  elections: number;
  committed: number;
  truncations: number;
  crashes: number;
  duplicates: number;
  readsConfirmed: number;
  readsFailed: number;
  changesStarted: number;
  changesCommitted: number;
  changesRolledBack: number;
  leadersRemoved: number;
  compactions: number;
  installedKeepingLog: number;
  installedDiscardingLog: number;
};

type Run = {
  readonly cluster: RaftCluster;
  readonly random: Random;
  readonly counts: ExplorationCounts;
  /**
   * The relative frequency of each action. The weights are chosen at random for each run, so that
   * some runs are calm and others are chaotic.
   */
  readonly weights: readonly (readonly [Action, number])[];
  readIds: number;
};

type Action = (run: Run) => void;

export function explore(exploration: Exploration): ExplorationCounts {
  const random = seededRandom(exploration.seed);
  const cluster = new RaftCluster(options(exploration.seed, random));
  const counts = {
    elections: 0,
    committed: 0,
    truncations: 0,
    crashes: 0,
    duplicates: 0,
    readsConfirmed: 0,
    readsFailed: 0,
    changesStarted: 0,
    changesCommitted: 0,
    changesRolledBack: 0,
    leadersRemoved: 0,
    compactions: 0,
    installedKeepingLog: 0,
    installedDiscardingLog: 0,
  };
  const run: Run = { cluster, random, counts, weights: drawWeights(random), readIds: 0 };
  for (const id of cluster.servers.keys()) {
    cluster.diskModes.set(id, random.below(2) === 0 ? "by-hand" : "at-once");
  }
  for (let at = 0; at < exploration.steps; at++) drawAction(run)(run);
  for (const server of cluster.servers.values()) countTruncations(run, server);
  converge(cluster);
  counts.elections = cluster.safety.leaders.size;
  const { committed } = cluster.safety;
  counts.committed = committed.length;
  counts.installedKeepingLog = cluster.installed["keep-log"];
  counts.installedDiscardingLog = cluster.installed["discard-log"];
  counts.changesCommitted = committed.filter(({ kind }) => kind === "configuration").length;
  for (const { kind } of cluster.reads) {
    if (kind === "confirmed") counts.readsConfirmed += 1;
    else counts.readsFailed += 1;
  }
  return counts;
}

function options(seed: number, random: Random): ClusterOptions {
  const servers = between(random, { min: 2, max: 7 });
  return {
    servers,
    seed,
    preVote: random.below(3) !== 0,
    appendBytesMax: random.below(2) === 0 ? 1 : 150,
    configuration: drawConfiguration(random, servers),
  };
}

/**
 * Picks a random initial configuration. Usually all servers are voters, but sometimes there is a
 * learner, a joint configuration, or servers that are not members yet.
 */
function drawConfiguration(random: Random, servers: number): Configuration {
  const all = Array.from({ length: servers }, (_, at) => nodeId(at + 1));
  const kind = random.below(8);
  if (kind === 0) return { voters: all.slice(0, -1), outgoing: [], learners: all.slice(-1) };
  if (kind === 1) return { voters: all.slice(0, -1), outgoing: all.slice(-2), learners: [] };
  if (kind < 6) return { voters: all, outgoing: [], learners: [] };
  return { voters: all.slice(0, 1 + random.below(servers)), outgoing: [], learners: [] };
}

const drawWeights = (random: Random): Run["weights"] => [
  [deliverSome, 70],
  [deliverBatch, random.below(40)],
  [passTime, 15 + random.below(20)],
  [propose, 2 + random.below(12)],
  [syncOne, 30 + random.below(60)],
  [loseOne, random.below(25)],
  [duplicateOne, random.below(20)],
  [read, random.below(6)],
  [crashOne, random.below(4)],
  [restartOne, 4 + random.below(6)],
  [partitionSome, random.below(6)],
  [heal, 1 + random.below(5)],
  [transfer, random.below(2)],
  [changeMembers, random.below(3) === 0 ? 0 : random.below(14)],
  [stallDisk, random.below(2)],
  [compactOne, random.below(3) === 0 ? 0 : random.below(10)],
];

function drawAction(run: Run): Action {
  let total = 0;
  for (const [, weight] of run.weights) total += weight;
  let left = run.random.below(total);
  for (const [action, weight] of run.weights) {
    if (left < weight) return action;
    left -= weight;
  }
  return deliverSome;
}

function pick<T>(run: Run, from: readonly T[]): T | null {
  return from.length === 0 ? null : from[run.random.below(from.length)]!;
}

/**
 * Picks a deliverable packet, usually the oldest and sometimes a random one. Returns null if no
 * packet can be delivered.
 */
function pickPacket(run: Run): Packet | null {
  const { cluster, random } = run;
  const arriving = cluster.inFlight.filter((packet) => cluster.canDeliver(packet));
  return random.below(4) === 0 ? pick(run, arriving) : (arriving[0] ?? null);
}

function deliverSome(run: Run): void {
  for (let count = between(run.random, { min: 1, max: 6 }); count > 0; count--) {
    const packet = pickPacket(run);
    if (packet !== null) run.cluster.deliver(packet);
  }
}

/**
 * Delivers all of one server's pending packets as a single batch, as if the server had been paused.
 */
function deliverBatch(run: Run): void {
  const { cluster } = run;
  const packet = pickPacket(run);
  if (packet === null) return;
  const { to } = packet.message;
  cluster.deliverBatch(
    cluster.inFlight.filter((other) => other.message.to === to && cluster.canDeliver(other)),
  );
}

function duplicateOne(run: Run): void {
  const packet = pickPacket(run);
  if (packet === null) return;
  run.counts.duplicates += 1;
  run.cluster.deliver(packet, "another-follows");
}

function loseOne(run: Run): void {
  const packet = pick(run, run.cluster.inFlight);
  if (packet !== null) run.cluster.drop(packet);
}

const liveServers = (run: Run): Server[] =>
  [...run.cluster.servers.values()].filter((server) => server.state !== null);

function passTime(run: Run): void {
  const { cluster, random } = run;
  // Occasionally skip far enough ahead for timeouts to expire.
  cluster.wait(random.below(15) === 0 ? between(random, { min: 300, max: 1300 }) : 60);
  for (const server of liveServers(run)) if (random.below(3) > 0) cluster.tick(server.id);
}

/**
 * Picks any server that believes it is the leader, because real clients can also send requests to a
 * deposed leader.
 */
const anyLeader = (run: Run): Server | null =>
  pick(
    run,
    liveServers(run).filter((server) => server.live.role.kind === "leader"),
  );

function propose(run: Run): void {
  const leader = anyLeader(run);
  if (leader !== null) run.cluster.propose(leader.id);
}

/** Starts a read on a random server. A follower requests a read index from its leader. */
function read(run: Run): void {
  const server = pick(run, liveServers(run));
  if (server === null) return;
  run.readIds += 1;
  run.cluster.input(server.id, { kind: "read", readId: run.readIds });
}

function syncOne(run: Run): void {
  const server = pick(
    run,
    liveServers(run).filter(({ pendingWrites }) => pendingWrites > 0),
  );
  if (server !== null) run.cluster.sync(server.id);
}

function countTruncations(run: Run, server: Server): void {
  run.counts.changesRolledBack += server.state?.membership.rollbackCount ?? 0;
  run.counts.truncations += server.state?.log.truncationCount ?? 0;
}

function crashOne(run: Run): void {
  const server = pick(run, liveServers(run));
  if (server === null) return;
  countTruncations(run, server);
  run.counts.crashes += 1;
  run.cluster.crash(server.id, run.random.below(server.pendingWrites + 1));
}

function restartOne(run: Run): void {
  const { cluster } = run;
  const server = pick(
    run,
    [...cluster.servers.values()].filter(({ state }) => state === null),
  );
  if (server !== null) cluster.restart(server.id);
}

/** Splits the cluster into two groups, or cuts individual links in one direction. */
function partitionSome(run: Run): void {
  const { cluster, random } = run;
  const ids = [...cluster.servers.keys()];
  if (random.below(3) > 0) {
    const side = ids.filter(() => random.below(2) === 0);
    return cluster.partition([side, ids.filter((id) => !side.includes(id))]);
  }
  for (const from of ids) {
    for (const to of ids) if (random.below(3) === 0) cluster.cut.add(`${from}>${to}`);
  }
}

function heal(run: Run): void {
  run.cluster.cut.clear();
}

function transfer(run: Run): void {
  const leader = anyLeader(run);
  const target = pick(run, [...run.cluster.servers.keys()]);
  if (leader === null || target === null) return;
  run.cluster.input(leader.id, { kind: "transfer-leadership", target });
}

/** Requests one to three random membership changes, which may be invalid. */
function changeMembers(run: Run): void {
  const { cluster, random, counts } = run;
  const leader = anyLeader(run);
  if (leader === null) return;
  const { current } = leader.live.membership;
  const changes: ConfigurationChange[] = [];
  for (let count = between(random, { min: 1, max: 3 }); count > 0; count--) {
    const learner = pick(run, current.learners);
    const id = pick(run, [...cluster.servers.keys()]) ?? leader.id;
    const member = { id, address: null, incarnation: null };
    if (learner !== null && random.below(2) === 0) changes.push({ kind: "promote", id: learner });
    else if (!memberIds(current).includes(id)) changes.push({ kind: "add", member });
    else changes.push({ kind: "remove", id: random.below(3) === 0 ? leader.id : id });
  }
  if (cluster.change(leader.id, changes) !== "started") return;
  counts.changesStarted += 1;
  if (changes.some((change) => change.kind === "remove" && change.id === leader.id)) {
    counts.leadersRemoved += 1;
  }
}

/** Compacts a random server's log up to a random entry that is both committed and durable. */
function compactOne(run: Run): void {
  const { cluster, random, counts } = run;
  const server = pick(run, liveServers(run));
  if (server === null) return;
  const { log, commitIndex } = server.live;
  const to = log.base.index + 1 + random.below(Math.max(1, commitIndex - log.base.index));
  if (to > commitIndex || server.durableTermAt(to) !== log.termAt(logIndex(to))) return;
  // A server that has installed a snapshot and kept its log cannot take an older snapshot.
  if (to <= (server.disk.snapshot?.last.index ?? 0)) return;
  counts.compactions += 1;
  cluster.compact(server.id, to);
}

function stallDisk(run: Run): void {
  const leader = anyLeader(run);
  if (leader !== null) run.cluster.input(leader.id, { kind: "disk-stalled" });
}
