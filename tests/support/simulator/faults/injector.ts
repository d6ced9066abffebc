/**
 * Injects each kind of fault at random intervals until it is stopped. It also undoes its own faults
 * by healing partitions, restarting servers and freeing disk space.
 *
 * The faults stay within what Raft tolerates: only a minority of the servers is lost permanently or
 * has an unreliable disk.
 */

import { must } from "../../../../src/base/assert.ts";
import { type Random, seededRandom } from "../../../../src/base/random.ts";
import type { VisibleKind } from "../../../../src/protocol/datagram.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { type DropRule, dropOneWay } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import { StoreMachine } from "../../../../src/store/machine.ts";
import { exponential, randomFraction, sample } from "../chance.ts";
import {
  clockRates,
  faultStreamNames,
  frozenClockRate,
  type ScheduledFaultKind,
  scheduledFaultKinds,
} from "../plan.ts";
import { StoreWorld } from "../store-world.ts";
import type { SimulatedClients } from "../workload/clients.ts";
import { MembershipChanger } from "../workload/membership.ts";
import { Upgrader } from "../workload/upgrades.ts";
import type { World } from "../world.ts";
import { DiskFaultInjector } from "./disk-faults.ts";
import { createPartition, partitionKinds } from "./network-faults.ts";
import { type FaultScript, strandLeader } from "./stranded-leader.ts";

const filterableKinds: readonly VisibleKind[] = [
  "append-request",
  "append-response",
  "heartbeat",
  "heartbeat-response",
  "vote-request",
  "vote-response",
  "pre-vote-response",
  "read-index-request",
  "read-index-response",
  "snapshot-request",
  "snapshot-response",
  "stream",
  "stream-ack",
];

/** The amounts by which a wall clock can be set wrong: five seconds, an hour or a year. */
const wrongTimesMs = [5000, 3_600_000, 365 * 86_400_000];
/** The maximum skew of a wall clock that is set correctly. */
const skewMsMax = 20;
/** When either limit is reached, the random faults begin, even if a script is still waiting. */
const scriptLimits = { steps: 800, electionTimeouts: 8 } as const;

export class FaultInjector {
  readonly disks: DiskFaultInjector;
  readonly #membership: MembershipChanger;
  readonly #upgrader: Upgrader;
  readonly #world: World;
  readonly #workload: SimulatedClients;
  /** The maximum election timeout. Fault durations are scaled by it. */
  readonly #electionTimeoutMs: number;
  readonly #restartRandom: Random;
  readonly #replacementRandom: Random;
  /**
   * The servers that have begun a graceful shutdown, each with the replica that is shutting down.
   */
  readonly #stopping = new Map<SimServer, SimServer["replica"]>();
  #script: FaultScript | null = null;
  #running = true;

  constructor(world: World, workload: SimulatedClients) {
    this.#world = world;
    this.#workload = workload;
    this.#electionTimeoutMs = world.plan.timing.electionMsMax;
    this.#restartRandom = world.randomStream("restart");
    this.#replacementRandom = world.randomStream("replacement");
    this.disks = new DiskFaultInjector(world);
    this.#membership = new MembershipChanger(world, this.disks);
    this.#upgrader = new Upgrader(world, (server) => this.#restartLater(server));
  }

  start(): void {
    const world = this.#world;
    for (const server of world.servers) this.#installHooks(server);
    const { growsFromOne, strandsLeader, faultRates, seed } = world.plan;
    if (strandsLeader && world instanceof StoreWorld) {
      const parts = {
        world,
        workload: this.#workload,
        membership: this.#membership,
        disks: this.disks,
      };
      this.#script = strandLeader(parts);
      return this.#playThenStartFaults(this.#script, () => true);
    }
    if (!growsFromOne || faultRates.membership === 0 || seed % 4 === 0) return this.#startFaults();
    // Under faults, few clusters would reach three voters before the run ends.
    world.delivery.fullyReliableEnds = new Set(world.addressNames(world.servers));
    this.#growThenStartFaults(world.randomStream("growth"));
  }

  #playThenStartFaults(script: FaultScript, isReady: () => boolean): void {
    const { steps, now, plan } = this.#world;
    const timeouts = now / this.#electionTimeoutMs;
    if (steps >= scriptLimits.steps || timeouts >= scriptLimits.electionTimeouts) {
      script.return();
      return this.#startFaults();
    }
    const condition = isReady() ? script.next().value : isReady;
    if (condition === undefined) return this.#startFaults();
    this.#after(plan.timing.heartbeatMs / 4, () => this.#playThenStartFaults(script, condition));
  }

  #growThenStartFaults(random: Random): void {
    const world = this.#world;
    if (!this.#membership.grow(random))
      return this.#after(world.plan.timing.heartbeatMs, () => this.#growThenStartFaults(random));
    world.delivery.fullyReliableEnds = new Set();
    this.#startFaults();
  }

  #startFaults(): void {
    if (this.#world.plan.faultRates["wrong-time"] > 0) {
      const random = this.#world.randomStream("skew");
      for (const server of this.#world.servers)
        server.skewMs = random.below(2 * skewMsMax) - skewMsMax;
      this.#setWrongTime(random);
    }
    for (const kind of scheduledFaultKinds) {
      const rate = this.#world.plan.faultRates[kind];
      if (rate > 0)
        this.#schedule(kind, rate, this.#world.randomStream(faultStreamNames[kind] ?? kind));
    }
  }

  /** Stops injecting new faults. Faults that are already in effect remain. */
  stop(): void {
    this.#running = false;
    this.#script?.return();
    for (const [server, replica] of this.#stopping)
      if (server.replica === replica) this.#world.kill(server);
    this.disks.stop();
    this.#membership.stop();
    this.#upgrader.finish();
  }

  #schedule(kind: ScheduledFaultKind, rate: number, random: Random): void {
    this.#after(exponential(random, (10 * this.#electionTimeoutMs) / rate), () => {
      // Each fault has its own random stream, so the numbers that it consumes do not affect the
      // next fault.
      this.#inject(kind, seededRandom(random.below(2 ** 45)));
      this.#schedule(kind, rate, random);
    });
  }

  #after(ms: number, call: () => void): void {
    this.#world.after(ms, () => {
      if (this.#running) call();
    });
  }

  /** Installs hooks that restart the server after a random delay, whatever caused it to stop. */
  #installHooks(server: SimServer): void {
    server.hooks.push({
      beforeCrash: () => this.#restartLater(server),
      onStop: () => this.#restartLater(server),
      onNodeEvent: ({ code }) => {
        if (code === "conflict-truncated") this.#loseReplacement(server);
      },
    });
  }

  /**
   * May schedule a lost write on a server that has just replaced an old leader's entries. If the
   * server acknowledges the new entries and its disk then loses the write, the old entries reappear
   * in its log.
   */
  #loseReplacement(server: SimServer): void {
    if (this.#world.plan.faultRates["lost-tail"] === 0) return;
    const random = this.#replacementRandom;
    const delayMs = exponential(random, 2 * this.#world.plan.timing.heartbeatMs);
    if (random.below(2) === 0)
      this.#after(delayMs, () => this.disks.inject("lost-tail", server, random));
  }

  #restartLater(server: SimServer): void {
    this.#after(exponential(this.#restartRandom, 1.5 * this.#electionTimeoutMs), () =>
      this.#restart(server),
    );
  }

  #restart(server: SimServer): void {
    if (server.replica !== null || this.#world.downReasons.get(server.id) !== "down") return;
    const outcome = this.disks.start(server);
    if (outcome === "down") this.#restartLater(server);
  }

  #inject(kind: ScheduledFaultKind, random: Random): void {
    const world = this.#world;
    const { coverage } = world;
    const server = pick(random, world.servers);
    const name = `n${server.id}`;
    switch (kind) {
      case "partition":
        return this.#partition(random);
      case "one-way-cut":
      case "message-filter":
      case "client-cut":
        return this.#blockLinks(kind, random);
      case "clock-rate": {
        coverage.add("clock-rates");
        world.recordEvent(kind, name);
        const rate = clockRates.min + randomFraction(random) * (clockRates.max - clockRates.min);
        world.safety.entries.onClockRate(rate);
        return server.changeClock((time) => time.setRate(rate));
      }
      case "clock-jump": {
        coverage.add("clock-jumps");
        world.recordEvent(kind, name);
        world.safety.entries.onClockJump();
        const jumpMs = Math.floor(exponential(random, 3 * this.#electionTimeoutMs));
        return server.changeClock((time) => time.jump(jumpMs));
      }
      case "clock-freeze":
        // The server still receives and answers messages, but its timers never fire.
        coverage.add("clock-freezes");
        world.recordEvent(kind, name);
        server.changeClock((time) => time.setRate(frozenClockRate));
        return this.#after(exponential(random, 3 * this.#electionTimeoutMs), () => {
          server.changeClock((time) => time.setRate(1));
        });
      case "wrong-time":
        return this.#setWrongTime(random);
      case "pause":
        if (server.replica === null || server.isPaused) return;
        coverage.add("pauses");
        world.recordEvent("pauses", name);
        server.pause();
        return this.#after(exponential(random, 2 * this.#electionTimeoutMs), () => {
          world.recordEvent("resumes", name);
          server.resume();
        });
      case "kill":
        if (server.replica === null) return;
        coverage.add("kills");
        world.kill(server);
        return this.#restartLater(server);
      case "planned-stop":
        return this.#stopInOrder(pick(random, [server, ...world.cluster.leaders()]));
      case "forged-refusal":
        return this.#forgeRefusals(random);
      case "power-cut":
        return world.crash(server, random.below(4) === 0 ? "lose-all" : random);
      case "blackout": {
        coverage.add("blackouts");
        const unsynced = random.below(3) === 0 ? "lose-all" : random;
        for (const one of world.servers) world.crash(one, unsynced);
        return;
      }
      case "leadership-transfer":
        for (const leader of world.cluster.leaders()) {
          const target = random.below(2) === 0 ? null : pick(random, world.servers).id;
          coverage.add("leadership-transfers");
          leader.push({ kind: "transfer-leadership", target });
        }
        return;
      case "address-change": {
        // The other servers can learn the new address only from this server's datagrams. A restart
        // brings back the old address.
        const boundAddress = world.cluster.addressOf(server.id);
        coverage.add("address-changes");
        world.recordEvent("address-changes", name);
        const host = `10.1.${random.below(250)}.${server.id}`;
        return world.cluster.network.changeAddress(boundAddress, { ...boundAddress, host });
      }
      case "disk-fill": {
        // Another program uses up some or all of the free space, and usually releases it later.
        const capacity = must(world.plan.capacities[server.id - 1], "the run has capacities");
        coverage.add("disks-filled");
        world.recordEvent(kind, name);
        server.capacity = { ...capacity, diskBytes: random.below(2) * random.below(2000) };
        if (random.below(4) === 0) return;
        const ms = exponential(random, 5 * this.#electionTimeoutMs);
        if (server.capacity.diskBytes === 0) this.disks.fill(server, ms);
        return world.after(ms, () => {
          server.capacity = capacity;
        });
      }
      case "corrupt-store":
        return this.#corruptStoreHash(server, random);
      case "client-restart":
        coverage.add("client-restarts");
        return this.#workload.restartClient(random);
      case "membership":
        return this.#membership.inject(random);
      case "upgrade":
        return this.#upgrader.inject(random);
      default:
        return this.disks.inject(kind, server, random);
    }
  }

  #stopInOrder(server: SimServer): void {
    const world = this.#world;
    if (server.replica === null || this.#stopping.get(server) === server.replica) return;
    this.#stopping.set(server, server.replica);
    world.coverage.add("planned-stops");
    world.recordEvent("planned-stop", `n${server.id}`);
    server.shutDown(() => {
      world.kill(server);
      this.#restartLater(server);
    });
  }

  /**
   * Forges "port closed" responses to the probes of some servers and clients, even if the port is
   * open. The forgery may continue into the liveness phase.
   */
  #forgeRefusals(random: Random): void {
    const world = this.#world;
    const all = [...world.addressNames(world.servers), ...this.#workload.addressNames()];
    const victims = sample(random, all, 1 + random.below(all.length));
    const rule: DropRule = ({ from }) => victims.includes(from);
    const { forgeries } = world.cluster.network;
    world.recordEvent("forged-refusals", ...victims);
    forgeries.add(rule);
    this.#after(exponential(random, 3 * this.#electionTimeoutMs), () => forgeries.delete(rule));
  }

  /**
   * Sets a server's wall clock ahead, behind or back to the correct time. It is always the same
   * server, so at most one clock is wrong.
   */
  #setWrongTime(random: Random): void {
    const { servers, plan, coverage } = this.#world;
    const server = servers[plan.seed % plan.servers]!;
    server.skewMs = pick(random, [-1, 0, 1]) * pick(random, wrongTimesMs);
    coverage.add("wrong-times");
    this.#world.recordEvent("wrong-time", `n${server.id}`, `${server.skewMs}`);
  }

  #partition(random: Random): void {
    const world = this.#world;
    const leaders = world.addressNames(world.cluster.leaders());
    const all = world.addressNames(world.servers);
    const shape = pick(random, partitionKinds);
    const rule = createPartition(shape, { all, leaders }, random);
    if (rule === null) return;
    world.coverage.add("partitions");
    world.recordEvent("partition", shape);
    this.#applyRulesFor([rule], exponential(random, 3 * this.#electionTimeoutMs));
  }

  #blockLinks(kind: "one-way-cut" | "message-filter" | "client-cut", random: Random): void {
    const world = this.#world;
    const all = world.addressNames(world.servers);
    const one = pick(random, all);
    const forMs = exponential(random, 3 * this.#electionTimeoutMs);
    world.recordEvent(kind, one);
    world.coverage.add(`${kind}s`);
    if (kind === "message-filter") {
      const blocked = pick(random, filterableKinds);
      return this.#applyRulesFor([({ from }, sent) => from === one && sent === blocked], forMs);
    }
    if (kind === "client-cut") {
      const clients = this.#workload.addressNames();
      const rules = [dropOneWay([one], clients), dropOneWay(clients, [one])];
      return this.#applyRulesFor(sample(random, rules, 1 + random.below(2)), forMs);
    }
    const others = all.filter((name) => name !== one);
    const some = sample(random, others, 1 + random.below(Math.max(1, others.length)));
    const rule = random.below(2) === 0 ? dropOneWay([one], some) : dropOneWay(some, [one]);
    this.#applyRulesFor([rule], forMs);
  }

  #applyRulesFor(blocked: readonly DropRule[], ms: number): void {
    const { rules } = this.#world.cluster.network;
    for (const rule of blocked) {
      rules.add(rule);
      this.#after(ms, () => rules.delete(rule));
    }
  }

  /**
   * Flips a bit in a server's in-memory store hash. The server keeps serving correct reads until
   * the next hash comparison detects the mismatch.
   */
  #corruptStoreHash({ id, replica }: SimServer, random: Random): void {
    const world = this.#world;
    if (!(replica?.machine instanceof StoreMachine) || world.downReasons.has(id)) return;
    // Followers stop if their hash differs from the leader's, so corrupting the leader would stop
    // them all. That case is still covered if this server is elected later.
    if (replica.state.role.kind === "leader") return;
    world.safety.corruptedStores.add(id);
    world.coverage.add("corrupted-stores");
    world.recordEvent("store-is-corrupted", `n${id}`);
    const { keys } = replica.machine.store;
    keys.contentHash = (keys.contentHash ^ (1 << random.below(32))) >>> 0;
  }
}
