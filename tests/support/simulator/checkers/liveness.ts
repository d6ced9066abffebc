/**
 * The liveness phase of a run. It heals a random majority, called the core (its servers, links,
 * disks and clocks), and leaves all other faults in place. The remaining servers are called
 * outsiders.
 *
 * Within the time limits, the core must elect one leader, answer every request, and agree on the
 * log and the store. It must then stay idle.
 */

import { must } from "../../../../src/base/assert.ts";
import { addMs } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { clientLimits, clientTiming } from "../../../../src/client/timing.ts";
import { watchTiming } from "../../../../src/client/watches/watch.ts";
import { memberIds } from "../../../../src/raft/membership.ts";
import { majority } from "../../../../src/raft/quorum.ts";
import { replicationLimits } from "../../../../src/raft/state.ts";
import { fetchTiming } from "../../../../src/replica/repair/server.ts";
import type { SimClock } from "../../../../src/simulator/clock.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { dropOneWay } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import { completeSnapshotNames, snapshotNames } from "../../../../src/storage/file-names.ts";
import { sample } from "../chance.ts";
import type { FaultInjector } from "../faults/injector.ts";
import { frozenClockRate } from "../plan.ts";
import type { HealedCluster, SimulatedClients } from "../workload/clients.ts";
import type { World } from "../world.ts";
import { type Invariant, Violation } from "./invariants.ts";

/** Time limits. Fields that end in `Timeouts` are multiples of the maximum election timeout. */
const timeLimits = {
  /** The time allowed for a leader to commit an entry of its own term, including split votes. */
  leaderTimeouts: 40,
  /**
   * The time allowed for answering every request. `responseMs` is added to it because clients wait
   * before they retry.
   */
  responseTimeouts: 40,
  responseMs: 20_000,
  /**
   * The number of times that a watcher may cycle through all servers, including the wait for
   * servers that are no longer members.
   */
  watchRounds: 2,
  agreementTimeouts: 20,
  /** The time during which a sync that stalled before the healing may still depose the leader. */
  stallTimeouts: 6,
  idleTimeouts: 5,
  /** The time allowed for a wiped server to stop serving once the leader can reach it. */
  rejectionTimeouts: 10,
  /** The time that wiped servers without a quorum are given to try to form a new cluster. */
  foundingTimeouts: 40,
} as const;

/**
 * The reasons why a run can be exempt from the liveness check. An exemption caused by outsiders
 * (servers outside the healed majority) lasts only until a time limit expires, at which point they
 * are disconnected.
 */
export type LivenessExemption =
  /**
   * A server outside the healed majority can send messages to it, and pre-vote is disabled. That
   * server can depose every leader with its higher terms, or win votes whose responses never reach
   * it. Pre-vote would prevent this (dissertation 9.6).
   */
  | "outsider-without-pre-vote"
  /**
   * A server outside the healed majority has unreliable links to it. That server may be elected and
   * then lose its leadership or make little progress.
   */
  | "outsider-may-lead"
  /**
   * The remaining servers have no quorum: most servers were wiped, or a voter was lost during a
   * membership change that needs it.
   */
  | "voters-lost"
  /**
   * All the nodes that a client knows left the cluster and were lost before the client learned the
   * new members' addresses. The user would have to give the client another address.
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
  /** The wiped servers whose links have been healed too. */
  #reconnected: readonly SimServer[] = [];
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
      this.#checkWipedServers();
    }
    this.#workload.checkEnd();
    if (!this.exemptions.includes("voters-lost"))
      this.#workload.checkTimers?.(() => this.#healAll());
  }

  /** Heals the outsiders too, so that the cluster can spare a server, and waits for them. */
  #healAll(): HealedCluster {
    const world = this.#world;
    const { delivery } = world;
    const added = this.#healableServers().filter((server) => !this.#core.includes(server));
    this.#core = [...this.#core, ...added];
    for (const server of added) this.#healServer(server);
    delivery.reliableEnds = new Set([...delivery.reliableEnds, ...world.addressNames(added)]);
    this.#blockOutsiders("cut-off");
    this.#dropInFlightDatagrams();
    const findProblem = () =>
      this.#syncProblem() ?? this.#leaderProblem() ?? this.#agreementProblem();
    this.#waitFor("L3", this.#leaderMs() + this.#responseMs(), findProblem);
    return {
      servers: this.#coreMembers(),
      waitFor: (invariant, ms, problem) => this.#waitFor(invariant, ms, problem),
    };
  }

  #healableServers(): readonly SimServer[] {
    const world = this.#world;
    return world.servers.filter(
      (server) =>
        !world.isLostPermanently(server.id) && !this.#faults.disks.isCorruptedPermanently(server),
    );
  }

  /** Lets the leader reach the wiped members, and checks that they stop serving. */
  #checkWipedServers(): void {
    const world = this.#world;
    const { wiped, delivery } = world;
    this.#reconnected = wiped.listedServers();
    if (this.#reconnected.length === 0) return;
    for (const server of this.#reconnected) {
      this.#resume(server);
      if (!server.isRunning) world.startWiped(server);
    }
    const names = world.addressNames(this.#reconnected);
    delivery.reliableEnds = new Set([...delivery.reliableEnds, ...names]);
    this.#blockOutsiders("cut-off");
    this.#waitFor("L1", this.#leaderMs(), () => this.#leaderProblem());
    const ms = timeLimits.rejectionTimeouts * this.#electionTimeoutMs;
    this.#waitFor("I32", ms, () => this.#leaderProblem() ?? wiped.servingProblem());
    world.coverage.add("wiped-reconnected", names.length);
  }

  /**
   * Restarts the wiped servers and lets them run without a quorum. They must not start a second
   * history, which `World.checkWiped` verifies.
   */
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
    // Clients that hold locks keep writing while the members request their read indexes, so we wait
    // for the servers to converge again.
    this.#waitFor("L3", agreementMs, agreement);
  }

  /**
   * Reports a pending sync that is going to fail, or returns null. A sync that started before the
   * healing can still fail and stop its server.
   */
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
   * Returns the extra time that clients are given to get their responses.
   *
   * The limit grows with the number of address changes. A client talks to one node at a time and
   * cannot tell that a server has left an address. Each change can cost two response timeouts,
   * because a node that has answered before is suspected only after the second. The round trips
   * measured during the faults may also have raised the timeout to its maximum, and only a response
   * lowers it.
   */
  #responseMs(): number {
    const changes = Math.min(this.#world.coverage.get("address-changes"), clientLimits.nodesMax);
    const timeoutMs = 1.25 * clientTiming.timeoutMsMax; // Includes maximum jitter.
    // The wait is doubled because a request's deadline is half of the returned time.
    return timeLimits.responseMs + 2 * (2 * changes * timeoutMs);
  }

  #heal(random: Random): void {
    const world = this.#world;
    this.#faults.stop();
    this.#healedAt = world.now;
    const candidates = this.#healableServers();
    // A server waits for any peers that it has not confirmed. In that case, all servers must be
    // healed.
    const areConfirmed = world.haveAllPeersConfirmed();
    const { servers, spares } = world.plan;
    const minCoreSize = spares === 0 ? majority(servers) : 1;
    const minSize = areConfirmed ? Math.min(minCoreSize, candidates.length) : candidates.length;
    this.#core = this.#chooseCore(candidates, minSize, random);
    if (!this.#hasQuorum(candidates)) this.exemptions.push("voters-lost");
    // A corrupted store hash persists until the process exits. If that server became leader, it
    // would make all the other servers stop.
    for (const server of world.servers)
      if (world.safety.corruptedStores.has(server.id)) world.kill(server);
    for (const server of this.#core) this.#healServer(server);
    this.#unfreezeClocks();
    const names = world.addressNames(this.#core);
    const clients = this.#workload.addressNames();
    const reachable = world.addressNames(candidates);
    if (!this.#workload.canReach(reachable)) this.exemptions.push("client-without-nodes");
    world.delivery.reliableEnds = new Set([...names, ...clients]);
    // A server outside the core may be the leader, so clients need reliable links to all servers.
    world.delivery.fullyReliableEnds = new Set(clients);
    this.#dropInFlightDatagrams();
    this.#isolateOthers(random);
    world.recordEvent("healed", ...this.#core.map(({ id }) => `n${id}`));
  }

  /**
   * Restarts all frozen clocks, even outside the core. Otherwise, a server could wait forever for a
   * peer whose clock has stopped.
   */
  #unfreezeClocks(): void {
    for (const server of this.#world.servers) {
      if (server.localClock.rate === frozenClockRate) server.changeClock((time) => time.setRate(1));
    }
  }

  /**
   * Picks a random set of servers to heal that has a majority in every configuration that may take
   * effect.
   */
  #chooseCore(
    candidates: readonly SimServer[],
    minSize: number,
    random: Random,
  ): readonly SimServer[] {
    for (let tries = 0; tries < 10; tries++) {
      const count = minSize + random.below(candidates.length - minSize + 1);
      const core = sample(random, candidates, count);
      // A client finds the core only if one of the servers that it knows is running.
      const running = candidates.filter((server) => server.isRunning || core.includes(server));
      const isReachable = this.#workload.canReach(this.#world.addressNames(running));
      if (isReachable && this.#hasQuorum(core)) return core;
    }
    return candidates;
  }

  /** Returns true if `core` has a majority in every configuration that may be in effect. */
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

  /** Returns the healed servers that are members of the newest leader's configuration. */
  #coreMembers(): readonly SimServer[] {
    const current = this.#world.newestLeader()?.membership.current ?? null;
    return current === null
      ? []
      : this.#core.filter(
          ({ id }) => memberIds(current).includes(id) || this.#world.plan.spares === 0,
        );
  }

  /**
   * Drops in-flight datagrams that involve outsiders or would arrive late, because they could
   * disrupt the healed servers.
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
    this.#resume(server);
    this.#faults.disks.restoreDisk(server);
    this.#restart(server);
  }

  /** Ends the faults of a server's process, clock and address. */
  #resume(server: SimServer): void {
    this.#restoreAddress(server);
    server.inboxMax = Number.POSITIVE_INFINITY;
    server.resume();
    server.changeClock((time) => time.setRate(1));
  }

  /**
   * Starts the server if it is down. A sync that failed before the healing can still stop a server
   * afterward.
   */
  #restart(server: SimServer): void {
    if (server.replica !== null) return;
    const { disks } = this.#faults;
    // If the disk was corrupted, the first start fails and restores the disk, and the second start
    // succeeds.
    if (disks.start(server) === "runs" || disks.start(server) === "runs") return;
    throw new Violation("L1", `n${server.id} does not start on a healed disk`);
  }

  /** Picks a random way in which the links between the core and the other servers stay broken. */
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
    const connected = [...this.#core, ...this.#reconnected];
    return this.#world.servers.filter((server) => !connected.includes(server));
  }

  #blockOutsiders(how: OutsiderLinks): void {
    const { rules } = this.#world.cluster.network;
    const core = this.#world.addressNames(this.#core);
    const ends = this.#world.addressNames(this.#outsiders());
    rules.clear();
    if (how === "cut-off" || how === "deaf") rules.add(dropOneWay(core, ends));
    if (how === "cut-off" || how === "mute") rules.add(dropOneWay(ends, core));
  }

  /**
   * Advances time until `missing` returns null. After `ms`, either disconnects the outsiders and
   * keeps waiting, or reports a violation.
   */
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
   * Disconnects the servers outside the core if they could be causing the problem, and otherwise
   * reports a violation. The core must then elect a leader and finish the work that they were
   * blocking.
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
   * Returns true if servers outside the core may be blocking progress. For example, such a server
   * can stay leader through heartbeats while its large datagrams are lost, and then commit nothing
   * indefinitely.
   */
  #outsidersDisturb(): boolean {
    if (this.exemptions.includes("outsider-without-pre-vote")) return true;
    if (!this.exemptions.includes("outsider-may-lead")) return false;
    const leaders = this.#world.leaders();
    return leaders.some((server) => !this.#core.includes(server));
  }

  /**
   * Returns null if exactly one leader has committed an entry of its term, or else describes the
   * problem. If a server outside the core is allowed to lead, it is counted only in the latest
   * term, because a paused server does not learn that it was replaced.
   */
  #leaderProblem(): string | null {
    const leaders = this.#world.leaders().flatMap((server) => {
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
   * Reports the members that have no recent read index, or returns null. Every member, including a
   * learner, must be able to confirm a linearizable read. Client requests do not prove this,
   * because a client would just try another server. On slow links, a read index takes up to an
   * election timeout.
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

  /** Checks that the server's store matches the model exactly. */
  #checkStore({ id, replica }: SimServer): void {
    const { machine, applied } = must(replica, "a healed server runs");
    const difference = this.#world.model.differenceOf(machine, applied);
    if (difference !== null) throw new Violation("L3", `the store of n${id} ${difference}`);
  }

  /** Checks that an idle cluster holds no elections and sends little besides heartbeats. */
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
    // A follower with watchers requests read indexes to learn how stale its store is. The leader
    // sends a round of heartbeats before it answers each request.
    const refreshes = world.messages.readIndexRequests - requestsBefore;
    const { heartbeatMs } = world.plan.timing;
    const retryMs = replicationLimits.resendHeartbeats * heartbeatMs;
    const mostRefreshes = world.servers.length * (ms / retryMs + 2);
    if (refreshes > mostRefreshes) {
      throw new Violation("L4", `${refreshes} read index requests in ${ms} ms in an idle cluster`);
    }
    const rounds = ms / heartbeatMs + 2;
    // The limit allows one heartbeat and one response per server, plus retries to servers that are
    // down. If a server is silent, each heartbeat goes to all of its possible addresses
    // (replica/peer-addresses.ts).
    const addresses = world.servers.length + world.coverage.get("address-changes");
    // About once a second, each server also sends every other one a probe, a reply to its probe,
    // and its capacity. That traffic shares the allowance for retries, unless it needs more because
    // there are many servers or the heartbeats are slow.
    const pairs = world.servers.length * (world.servers.length - 1);
    const extra = Math.max(rounds * addresses, 3 * pairs * (ms / 1000 + 1));
    const most = 3 * rounds * addresses + extra + 2 * refreshes * (addresses + 1);
    const count = world.messages.peerDatagrams - sentBefore;
    if (count > most)
      throw new Violation("L4", `${count} datagrams in ${ms} ms in an idle cluster`);
    // Clients may still be sending requests, so we count only steps without input. Timers may
    // trigger at most three of these per server and heartbeat interval.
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
 * Advances time until no server has work in progress, and returns null. Describes the remaining
 * work if there still is some after the period for which a server keeps a snapshot that a backup or
 * peer has fetched.
 *
 * A single check would not be enough: even in an idle cluster, a lease can expire at any time, and
 * its log entry then waits for the disk.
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
 * Describes any state that an idle server still holds and would leak until its next restart, or
 * returns null. Pending writes are ignored, because a deposed leader keeps them until its log has
 * an entry at their index.
 *
 * `absentCount` is the number of unreachable servers that this server may still be waiting for.
 */
export function idleProblem({ id, disk, replica }: SimServer, absentCount: number): string | null {
  if (replica === null) return "is down";
  const { snapshots, clientService, persister, state } = replica;
  const { taking, receiving } = snapshots.inProgress;
  const complete = completeSnapshotNames(id, disk.list());
  const counts = {
    "pending reads": clientService.pendingReadCount,
    "queued writes": clientService.admission.writeCount - clientService.writes.pending.count,
    "messages that wait for the disk": persister.durabilityGate.waitingCount,
    "committed entries that are not applied": state.commitIndex - replica.applied,
    "snapshots in progress": (taking === null ? 0 : 1) + (receiving === null ? 0 : 1),
    "snapshots that are due": snapshots.dueReason() === null ? 0 : 1,
    "transfers of snapshots": Math.max(0, snapshots.senders.targets.length - absentCount),
    "temporary snapshots": snapshotNames(id, disk.list()).length - complete.length,
    "obsolete snapshots": Math.max(0, complete.length - 1 - absentCount),
  };
  const [problem] = Object.entries(counts).filter(([, count]) => count > 0);
  return problem === undefined ? null : `has ${problem[1]} ${problem[0]}`;
}
