/**
 * A partition that strands the first leader with entries that it cannot commit. Afterward, that
 * server must roll back a membership change, or replace its conflicting log with a snapshot.
 *
 * Each of these states takes several events in a row, which random faults nearly always interrupt.
 * The partition therefore comes first, on reliable links. It counts toward the run's steps.
 */
import { formatAddress } from "../../../../src/base/address.ts";
import { must } from "../../../../src/base/assert.ts";
import type { Term } from "../../../../src/base/ids.ts";
import type { RaftState } from "../../../../src/raft/state.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import type { DropRule } from "../../../../src/simulator/network.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { SimulationPlan } from "../plan.ts";
import type { StoreWorld } from "../store-world.ts";
import type { SimulatedClients } from "../workload/clients.ts";
import type { MembershipChanger } from "../workload/membership.ts";
import type { DiskFaultInjector } from "./disk-faults.ts";
import { isolateGroup } from "./network-faults.ts";

/** How far the stranded log reaches beyond the writes that make the next leader compact. */
const extraWrites = 30;

type Parts = {
  readonly world: StoreWorld;
  readonly workload: SimulatedClients;
  readonly membership: MembershipChanger;
  readonly disks: DiskFaultInjector;
};

/** A sequence of faults. It yields the conditions that it waits for. */
export type FaultScript = Generator<() => boolean, void>;

export function* strandLeader(parts: Parts): FaultScript {
  const { world, workload, disks } = parts;
  const { plan, delivery } = world;
  const changesMembers = plan.faultRates.membership > 0;
  // Some runs keep all their steps for random membership changes.
  if (changesMembers ? plan.seed % 3 === 0 : !compactsSoon(plan)) return;
  const { rules } = world.cluster.network;
  const servers = world.addressNames(world.servers);
  const clients = workload.addressNames();
  delivery.fullyReliableEnds = new Set(servers);
  // The workload would use up the run's steps, and make the next leader's log the longer one.
  rules.add(isolateGroup(clients, [...clients, ...servers]));
  try {
    yield () => (world.newestLeader()?.commitIndex ?? 0) > plan.start.index;
    const leader = must(world.newestLeader(), "a leader has committed");
    const { term, settings } = leader;
    world.recordEvent("stranded-leader", `n${settings.me}`);
    yield* changesMembers ? strandChange(parts, leader) : strandWrites(parts, leader);
    yield () => (world.cluster.server(settings.me).replica?.state.log.lastTerm ?? 0) > term;
  } finally {
    // No other fault has begun yet, so all rules are from this script.
    rules.clear();
    delivery.fullyReliableEnds = new Set();
    disks.hasSpareSpace = true;
  }
}

/**
 * Returns true if a burst of small writes makes a server compact its log. With a cost rule, only the
 * log's size does that. If requests seem very expensive, a stranded leader accepts too few of them.
 */
function compactsSoon({ snapshots, workScale }: SimulationPlan): boolean {
  const { everyEntries = Infinity, keptBytesMax = Infinity, costRule } = snapshots;
  return everyEntries <= 80 && (costRule === null || keptBytesMax <= 300) && workScale <= 300;
}

/**
 * Cuts the leader off in the step in which it appends a configuration. If it were cut off earlier,
 * its probe of the voters would fail, and it would refuse the change.
 */
function* strandChange({ world, membership }: Parts, leader: RaftState): FaultScript {
  const { rules } = world.cluster.network;
  const { term, settings } = leader;
  const { configurationIndex } = leader.membership;
  const name = world.cluster.addressName(settings.me);
  const isCut = isolateGroup([name], world.addressNames(world.servers));
  const partition: DropRule = (link, kind) =>
    leader.membership.configurationIndex > configurationIndex && isCut(link, kind);
  rules.add(partition);
  membership.requestRemoval(leader, world.randomStream("stranded-leader"));
  yield () => leaderAfter(world, term) !== null;
  membership.giveUp();
  rules.delete(partition);
}

/** Gives the leader a long uncommitted log, whose start the next leader then compacts. */
function* strandWrites({ world, disks }: Parts, leader: RaftState): FaultScript {
  const { cluster, keys, plan } = world;
  const { rules } = cluster.network;
  const { term, settings } = leader;
  const { everyEntries = 0, keptEntriesMax = 0 } = plan.snapshots;
  const writes = everyEntries + keptEntriesMax;
  const server = cluster.server(settings.me);
  const [strandedClient, nextClient] = [cluster.client(keys), cluster.client(keys)];
  try {
    // The first write registers the client's session.
    const first = submitNoop(world, strandedClient);
    yield () => first.outcome !== "open";
    const lastShared = leader.log.lastIndex;
    const minority = [cluster.addressName(server.id), formatAddress(strandedClient.address)];
    const partition = isolateGroup(minority, [...minority, ...world.addressNames(world.servers)]);
    rules.add(partition);
    for (let count = 0; count < writes + extraWrites; count++) submitNoop(world, strandedClient);
    yield () => leaderAfter(world, term) !== null;

    // Without a restart, the next leader's stream would deliver its first append after the healing.
    world.kill(server);
    strandedClient.close();
    for (let count = 0; count < writes; count++) submitNoop(world, nextClient);
    yield () => (leaderAfter(world, term)?.log.base.index ?? 0) > lastShared;

    // With spare disk space, the next leader would send the compacted entries from its journal.
    disks.hasSpareSpace = false;
    rules.delete(partition);
  } finally {
    strandedClient.close();
    nextClient.close();
    if (!server.isRunning) disks.start(server);
  }
}

/** Submits a write that the oracle checks. Its client has the number 0, and never retries it. */
function submitNoop(world: StoreWorld, client: SimClient): RequestRecord {
  const { oracle } = world;
  const request = oracle.onRequest({
    client: 0,
    operation: { kind: "noop" },
    consistency: "linearizable",
    ageMsMax: null,
    startedAt: world.now,
  });
  client.submit(request.operation, {
    onResult: (result) => oracle.onResult(request, result, world.now),
  });
  return request;
}

function leaderAfter(world: StoreWorld, term: Term): RaftState | null {
  const leader = world.newestLeader();
  return leader !== null && leader.term > term ? leader : null;
}
