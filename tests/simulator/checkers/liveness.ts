/**
 * Liveness phase: heals a random majority (servers, links, disks, clocks) and leaves all other
 * faults in place. The majority must elect one leader, answer every request and agree on log and
 * store within the time limits, and then stay idle.
 */

import { must } from "../../../src/base/assert.ts";
import { addMs } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import { clientLimits, clientTiming } from "../../../src/client/timing.ts";
import { watchTiming } from "../../../src/client/watches/watch.ts";
import { memberIds } from "../../../src/raft/membership.ts";
import { majority } from "../../../src/raft/quorum.ts";
import { replicationLimits } from "../../../src/raft/state.ts";
import { fetchTiming } from "../../../src/replica/repair/server.ts";
import type { SimClock } from "../../../src/simulator/clock.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { dropOneWay } from "../../../src/simulator/network.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { snapshotNames } from "../../../src/storage/file-names.ts";
import { sample } from "../chance.ts";
import type { FaultInjector } from "../faults/injector.ts";
import { frozenClockRate } from "../plan.ts";
import type { SimulatedClients } from "../workload/clients.ts";
import type { World } from "../world.ts";
import { type Invariant, Violation } from "./invariants.ts";

/** Time limits, in election timeouts (upper end of their range). */
const timeLimits = {
  /** Until one leader has committed an entry of its term; includes split votes. */
  leaderTimeouts: 40,
  /**
   * Until every request is answered. `responseMs` is added because clients wait before they retry.
   */
  responseTimeouts: 40,
  responseMs: 20_000,
  /** How often a watcher may try all servers and wait for those that are no longer members. */
  watchRounds: 2,
  agreementTimeouts: 20,
  /** A sync that stalled before the healing may still depose its leader. */
  stallTimeouts: 6,
  idleTimeouts: 5,
  /** How long wiped servers without a quorum may try to form a new cluster. */
  foundingTimeouts: 40,
} as const;

/**
 * Reasons why a run is exempt from the liveness check. A run with outsiders is exempt only until a
 * time limit passes: then they are cut off.
 */
export type LivenessExemption =
  /**
   * A server outside the healed majority can send to it and does not use pre-vote: its higher terms
   * depose every leader, or it collects votes without receiving them. Pre-vote prevents this
   * (dissertation 9.6), but is off in this run.
   */
  | "outsider-without-pre-vote"
  /**
   * A server outside the healed majority has unreliable links to it: it may be elected, lose its
   * leadership again, or lead badly.
   */
  | "outsider-may-lead"
  /**
   * The remaining servers have no quorum: most servers were wiped, or a voter was lost during a
   * membership change that needs it.
   */
  | "voters-lost"
  /**
   * The only nodes that a client knows have left the cluster and were lost, before it has learned
   * the addresses of the new members. It needs another address from its user.
   */
  | "client-without-nodes";

type OutsiderLinks = "cut-off" | "deaf" | "mute" | "as-they-are";

export class LivenessChecker {
  readonly exemptions: LivenessExemption[] = [];
  readonly #world: World;
  readonly #faults: FaultInjector;
  readonly #workload: SimulatedClients;
  readonly #electionTimeoutMs: number;
  #core: readonly SimServer[] = [];
  #healedAt = 0;

  constructor(world: World, faults: FaultInjector, workload: SimulatedClients) {
    this.#world = world;
    this.#faults = faults;
    this.#workload = workload;
    this.#electionTimeoutMs = world.plan.timing.electionMsMax;
  }

  run(): void {
    this.#heal(this.#world.randomStream("liveness"));
    this.#workload.finish(this.#responseMs() / 2);
    if (this.exemptions.includes("client-without-nodes")) return this.#workload.checkEnd();
    if (this.exemptions.includes("voters-lost")) this.#runWithoutQuorum();
    else {
      this.#waitForProgress();
      for (const server of this.#coreMembers()) this.#checkStore(server);
      this.#world.coverage.add("converged");
      if (this.exemptions.length === 0) this.#checkIdle();
    }
    this.#workload.checkEnd();
  }

  /** Wiped servers must not start a second history; World.checkWiped verifies that. */
  #runWithoutQuorum(): void {
    const world = this.#world;
    for (const server of world.servers) {
      const isDown = server.replica === null && world.downReasons.get(server.id) === "wiped";
      if (isDown) world.startWiped(server);
    }
    world.cluster.clock.advance(timeLimits.foundingTimeouts * this.#electionTimeoutMs);
  }

  #waitForProgress(): void {
    const answersMs = timeLimits.responseTimeouts * this.#electionTimeoutMs + this.#responseMs();
    const agreementMs = timeLimits.agreementTimeouts * this.#electionTimeoutMs;
    this.#waitFor("L1", this.#leaderMs(), () => this.#syncProblem() ?? this.#leaderProblem());
    this.#waitFor("L2", answersMs, () => this.#responseProblem());
    this.#requestFromAll(answersMs);
    const watchedMs =
      answersMs + timeLimits.watchRounds * this.#world.servers.length * watchTiming.laggingMs;
    this.#waitFor("L5", watchedMs, () => this.#workload.progressProblem());
    const agreement = () => this.#agreementProblem();
    this.#waitFor("L3", agreementMs, agreement);
    this.#waitFor("L2", answersMs, () => this.#readIndexProblem());
    // Clients that hold locks go on writing while the members request their read indexes, so the
    // servers must agree again.
    this.#waitFor("L3", agreementMs, agreement);
  }

  /** A sync that started before the healing can still fail, and stop its server. */
  #syncProblem(): string | null {
    const server = this.#core.find(({ disk }) =>
      [...disk.pendingSyncs.values()].some(({ fails }) => fails),
    );
    return server === undefined ? null : `a failing sync of n${server.id} has not ended`;
  }

  #leaderMs(): number {
    return timeLimits.leaderTimeouts * this.#electionTimeoutMs;
  }

  #requestFromAll(answersMs: number): void {
    const findFailure = this.#workload.requestFromAll();
    this.#waitFor("L2", answersMs, () => this.#responseProblem());
    const failure = findFailure();
    if (failure === null) return;
    this.#cutOffOutsiders("L2", failure);
    this.#requestFromAll(answersMs);
  }

  /**
   * A client asks one node at a time. It cannot know that a server has left an address, so each
   * address change can cost two response timeouts: a node that has answered before is suspected
   * after the second one. After the faults, the measured round trips can have raised the timeout to
   * its maximum, and only a response lowers it. So no fixed limit can hold for any number of
   * changes.
   */
  #responseMs(): number {
    const changes = Math.min(this.#world.coverage.get("address-changes"), clientLimits.nodesMax);
    const timeoutMs = 1.25 * clientTiming.timeoutMsMax; // With the largest random factor.
    // A request has half of this time.
    return timeLimits.responseMs + 2 * (2 * changes * timeoutMs);
  }

  #heal(random: Random): void {
    const world = this.#world;
    this.#faults.stop();
    this.#healedAt = world.now;
    const candidates = world.servers.filter(
      (server) =>
        !world.isLostPermanently(server.id) && !this.#faults.disks.isCorruptedPermanently(server),
    );
    // A server with unconfirmed peers waits for them, so all servers must be healed.
    const areConfirmed = world.haveAllPeersConfirmed();
    const { servers, spares } = world.plan;
    const minCoreSize = spares === 0 ? majority(servers) : 1;
    const minSize = areConfirmed ? Math.min(minCoreSize, candidates.length) : candidates.length;
    this.#core = this.#chooseCore(candidates, minSize, random);
    if (!this.#hasQuorum(candidates)) this.exemptions.push("voters-lost");
    // A corrupted store hash stays until its process ends. As leader, that server would stop all
    // others.
    for (const server of world.servers)
      if (world.safety.corruptedStores.has(server.id)) world.kill(server);
    for (const server of this.#core) this.#healServer(server);
    this.#unfreezeClocks();
    const names = world.addressNames(this.#core);
    const clients = this.#workload.addressNames();
    const reachable = world.addressNames(candidates);
    if (!this.#workload.canReach(reachable)) this.exemptions.push("client-without-nodes");
    world.delivery.reliableEnds = new Set([...names, ...clients]);
    // A server outside the core may lead, so the links between clients and all servers are made
    // reliable.
    world.delivery.fullyReliableEnds = new Set(clients);
    this.#dropInFlightDatagrams();
    this.#isolateOthers(random);
    world.recordEvent("healed", ...this.#core.map(({ id }) => `n${id}`));
  }

  /**
   * Also outside the core: a server that waits for a peer with a stopped clock would wait forever.
   */
  #unfreezeClocks(): void {
    for (const server of this.#world.servers) {
      if (server.localClock.rate === frozenClockRate) server.changeClock((time) => time.setRate(1));
    }
  }

  /** Draws a random core that has a majority in every configuration that may become effective. */
  #chooseCore(
    candidates: readonly SimServer[],
    minSize: number,
    random: Random,
  ): readonly SimServer[] {
    for (let tries = 0; tries < 10; tries++) {
      const count = minSize + random.below(candidates.length - minSize + 1);
      const core = sample(random, candidates, count);
      if (this.#hasQuorum(core)) return core;
    }
    return candidates;
  }

  /** Whether these servers have a majority in every configuration that any log contains. */
  #hasQuorum(core: readonly SimServer[]): boolean {
    const { safety, servers: all } = this.#world;
    const ids = new Set(core.map(({ id }) => id));
    const first = { voters: this.#world.initialMembers, outgoing: [], learners: [] };
    const present = all.filter(({ id }) => !this.#world.isLostPermanently(id));
    const states = present.flatMap(({ id }) => safety.stateOf(id) ?? []);
    for (const { voters, outgoing } of safety.members.possibleConfigurations(first, states)) {
      for (const group of [voters, outgoing]) {
        const count = group.filter((one) => ids.has(one)).length;
        if (group.length > 0 && count < majority(group.length)) return false;
      }
    }
    return true;
  }

  /** The healed servers that are members in the configuration of the newest leader. */
  #coreMembers(): readonly SimServer[] {
    const current = this.#world.newestLeader()?.membership.current ?? null;
    return current === null
      ? []
      : this.#core.filter(
          ({ id }) => memberIds(current).includes(id) || this.#world.plan.spares === 0,
        );
  }

  /**
   * Drops datagrams that involve other servers or would arrive late: they could disturb the healed
   * core.
   */
  #dropInFlightDatagrams(): void {
    const { cluster, delivery } = this.#world;
    const end = addMs(cluster.clock.now(), this.#electionTimeoutMs);
    const { reliableEnds } = delivery;
    cluster.network.dropInFlight(
      ({ from, to }, due) => !(reliableEnds.has(from) && reliableEnds.has(to) && due <= end),
    );
  }

  #restoreAddress({ id }: SimServer): void {
    const boundAddress = this.#world.cluster.addressOf(id);
    this.#world.cluster.network.changeAddress(boundAddress, boundAddress);
  }

  #healServer(server: SimServer): void {
    this.#restoreAddress(server);
    server.inboxMax = Number.POSITIVE_INFINITY;
    server.resume();
    server.changeClock((time) => time.setRate(1));
    this.#faults.disks.restoreDisk(server);
    this.#restart(server);
  }

  /** A sync that failed before the healing may still stop a server afterwards. */
  #restart(server: SimServer): void {
    if (server.replica !== null) return;
    const { disks } = this.#faults;
    // If the disk was corrupted, the first start fails and restores it, and the second one
    // succeeds.
    if (disks.start(server) === "runs" || disks.start(server) === "runs") return;
    throw new Violation("L1", `n${server.id} does not start on a healed disk`);
  }

  /** The links between the other servers and the core stay broken in a random way. */
  #isolateOthers(random: Random): void {
    const { plan } = this.#world;
    const choices: readonly OutsiderLinks[] = ["cut-off", "deaf", "mute", "as-they-are"];
    const how = pick(random, choices);
    const outside = this.#outsiders();
    for (const server of outside) this.#restoreAddress(server);
    this.#blockOutsiders(how);
    if (outside.every(({ replica }) => replica === null)) return;
    const isHeard = how === "deaf" || how === "as-they-are";
    if (isHeard && !plan.preVote) {
      this.exemptions.push("outsider-without-pre-vote");
    } else if (how === "as-they-are") this.exemptions.push("outsider-may-lead");
  }

  #outsiders(): readonly SimServer[] {
    return this.#world.servers.filter((server) => !this.#core.includes(server));
  }

  #blockOutsiders(how: OutsiderLinks): void {
    const { rules } = this.#world.cluster.network;
    const core = this.#world.addressNames(this.#core);
    const ends = this.#world.addressNames(this.#outsiders());
    rules.clear();
    if (how === "cut-off" || how === "deaf") rules.add(dropOneWay(core, ends));
    if (how === "cut-off" || how === "mute") rules.add(dropOneWay(ends, core));
  }

  /** Advances the time until `missing` returns null. */
  #waitFor(invariant: Invariant, ms: number, missing: () => string | null): void {
    const { clock } = this.#world.cluster;
    let end = addMs(clock.now(), ms);
    const stepMs = Math.max(1, Math.floor(this.#electionTimeoutMs / 20));
    for (;;) {
      for (const server of this.#core) this.#restart(server);
      const problem = missing();
      if (problem === null) return;
      if (clock.now() >= end) {
        this.#cutOffOutsiders(invariant, `${problem} after ${ms} ms`);
        end = addMs(clock.now(), ms);
      }
      clock.advance(stepMs);
    }
  }

  /**
   * If servers outside the core can be the reason for the problem, cuts them off. The core must
   * then elect a leader and do everything that they have prevented.
   */
  #cutOffOutsiders(invariant: Invariant, problem: string): void {
    if (!this.#outsidersDisturb()) throw new Violation(invariant, problem);
    this.exemptions.length = 0;
    this.#blockOutsiders("cut-off");
    this.#dropInFlightDatagrams();
    this.#world.recordEvent("cut-off", ...this.#outsiders().map(({ id }) => `n${id}`));
    this.#waitFor("L1", this.#leaderMs(), () => this.#leaderProblem());
  }

  /**
   * A server outside the core can keep its leadership by heartbeats while large datagrams are lost.
   * Then it commits nothing for any time.
   */
  #outsidersDisturb(): boolean {
    if (this.exemptions.includes("outsider-without-pre-vote")) return true;
    if (!this.exemptions.includes("outsider-may-lead")) return false;
    const leaders = this.#world.cluster.leaders();
    return leaders.some((server) => !this.#core.includes(server));
  }

  /**
   * If a server outside the core may lead, it counts only in the latest term: a server that is
   * paused does not learn that it was replaced.
   */
  #leaderProblem(): string | null {
    const leaders = this.#world.cluster.leaders().flatMap((server) => {
      const { replica } = server;
      if (replica?.state.role.kind !== "leader") return [];
      const { commitIndex, role, term } = replica.state;
      return commitIndex >= role.firstIndexOfTerm ? [{ server, term }] : [];
    });
    const latestTerm = Math.max(...leaders.map(({ term }) => term));
    const leading = leaders.filter(
      ({ server, term }) =>
        this.#core.includes(server) || (this.exemptions.length > 0 && term === latestTerm),
    );
    return leading.length === 1 ? null : `${leading.length} leaders have committed in their term`;
  }

  #responseProblem(): string | null {
    const { unansweredCount } = this.#workload;
    return unansweredCount === 0 ? null : `${unansweredCount} requests have no answer`;
  }

  #agreementProblem(): string | null {
    const current = this.#world.newestLeader()?.membership.current ?? null;
    if (current === null) return "there is no leader";
    if (current.outgoing.length > 0) return "a membership change is in progress";
    const ends = this.#coreMembers().map(({ replica }) => {
      if (replica === null) return "down";
      const { log, commitIndex: commit } = replica.state;
      const { applied } = replica;
      return log.lastIndex === applied && applied === commit
        ? `${log.lastIndex} of term ${log.lastTerm}`
        : "not applied";
    });
    const [first] = ends;
    const isOne = ends.every((end) => end === first) && first !== "not applied" && first !== "down";
    return isOne ? null : `the logs end at ${ends.join(", ")}`;
  }

  /**
   * Every member, also a learner, must be able to confirm a linearizable read. The requests of
   * clients do not show that, because a client tries another server. With slow links, a read index
   * takes up to an election timeout.
   */
  #readIndexProblem(): string | null {
    const silent = this.#coreMembers().filter(({ replica, localClock }) => {
      const now = localClock.now();
      const ageMs = replica?.clientService.ageMs(now) ?? Number.POSITIVE_INFINITY;
      replica?.clientService.requestReadIndexIfOlder(now, this.#electionTimeoutMs);
      return ageMs > 3 * this.#electionTimeoutMs;
    });
    const names = silent.map(({ id }) => `n${id}`).join(", ");
    return silent.length === 0 ? null : `${names} got no read index`;
  }

  /** The store must contain exactly what the model contains. */
  #checkStore({ id, replica }: SimServer): void {
    const { machine, applied } = must(replica, "a healed server runs");
    const difference = this.#world.model.differenceOf(machine, applied);
    if (difference !== null) throw new Violation("L3", `the store of n${id} ${difference}`);
  }

  /** In an idle cluster there are no elections, and hardly more datagrams than heartbeats. */
  #checkIdle(): void {
    const world = this.#world;
    const { clock } = world.cluster;
    const stallsEndAt = this.#healedAt + timeLimits.stallTimeouts * this.#electionTimeoutMs;
    clock.advance(Math.max(0, stallsEndAt - clock.now()));
    const before = world.coverage.get("elections");
    const timerStepsBefore = world.timerSteps;
    const { peerDatagrams: sentBefore, readIndexRequests: requestsBefore } = world.messages;
    const ms = timeLimits.idleTimeouts * this.#electionTimeoutMs;
    clock.advance(ms);
    if (world.coverage.get("elections") !== before) {
      throw new Violation("L4", "a leader was elected in an idle cluster");
    }
    // A follower with watchers asks how old its store is. The leader sends a round of heartbeats
    // before it answers.
    const refreshes = world.messages.readIndexRequests - requestsBefore;
    const { heartbeatMs } = world.plan.timing;
    const retryMs = replicationLimits.resendHeartbeats * heartbeatMs;
    const mostRefreshes = world.servers.length * (ms / retryMs + 2);
    if (refreshes > mostRefreshes) {
      throw new Violation("L4", `${refreshes} read index requests in ${ms} ms in an idle cluster`);
    }
    const rounds = ms / heartbeatMs + 2;
    // A heartbeat and its response per server, and retries for servers that are down. A silent
    // server is sent each heartbeat at every address that it may have (replica/peer-addresses.ts).
    const addresses = world.servers.length + world.coverage.get("address-changes");
    const most = 4 * rounds * addresses + 2 * refreshes * (addresses + 1);
    const count = world.messages.peerDatagrams - sentBefore;
    if (count > most)
      throw new Violation("L4", `${count} datagrams in ${ms} ms in an idle cluster`);
    // Clients may still send requests. Without an input, a timer starts at most three steps per
    // heartbeat interval.
    const steps = world.timerSteps - timerStepsBefore;
    if (steps > 3 * rounds * world.servers.length)
      throw new Violation("L4", `timers started ${steps} steps in ${ms} ms in an idle cluster`);
    const members = this.#coreMembers();
    const problem = waitUntilIdle(clock, members, world.servers.length - members.length);
    if (problem !== null) throw new Violation("L4", problem);
    world.coverage.add("stayed-idle");
  }
}

/**
 * Advances the time until no server has anything in progress. Returns what remains after the time
 * for which a server keeps a snapshot that a backup or a peer has fetched. Also in an idle cluster,
 * a lease can expire at any time, and its entry waits for the disk.
 */
function waitUntilIdle(
  clock: SimClock,
  servers: readonly SimServer[],
  absentCount: number,
): string | null {
  const pins = servers.flatMap(({ id, disk, replica }) =>
    snapshotNames(id, disk.list()).map((name) => replica?.backupServer.pinnedUntil(name) ?? 0),
  );
  const end = Math.max(clock.now(), ...pins) + fetchTiming.keepAfterRequestMs;
  for (;;) {
    const server = servers.find((one) => idleProblem(one, absentCount) !== null);
    if (server === undefined) return null;
    if (clock.now() >= end) return `n${server.id} is idle, but ${idleProblem(server, absentCount)}`;
    clock.advance(1);
  }
}

/**
 * Returns what an idle server still holds, and would hold until its next restart. Pending writes do
 * not count: those of a deposed leader wait until the log has an entry at their index.
 *
 * `absentCount`: number of servers that may still be waited for, because they cannot be reached.
 */
export function idleProblem({ id, disk, replica }: SimServer, absentCount: number): string | null {
  if (replica === null) return "is down";
  const { snapshots, clientService, persister, state } = replica;
  const { taking, receiving } = snapshots.inProgress;
  const complete = snapshotNames(id, disk.list()).filter((name) => name.endsWith(".snap"));
  const counts = {
    "pending reads": clientService.pendingReadCount,
    "messages that wait for the disk": persister.durabilityGate.waitingCount,
    "committed entries that are not applied": state.commitIndex - replica.applied,
    "snapshots in progress": (taking === null ? 0 : 1) + (receiving === null ? 0 : 1),
    "snapshots that are due": snapshots.isSnapshotDue() ? 1 : 0,
    "transfers of snapshots": Math.max(0, snapshots.senders.targets.length - absentCount),
    "temporary snapshots": snapshotNames(id, disk.list()).length - complete.length,
    "obsolete snapshots": Math.max(0, complete.length - 1 - absentCount),
  };
  const [problem] = Object.entries(counts).filter(([, count]) => count > 0);
  return problem === undefined ? null : `has ${problem[1]} ${problem[0]}`;
}
