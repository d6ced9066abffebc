/**
 * Produces two overlaps of events that random faults almost never reach:
 *
 * 1. A follower installs a snapshot while it is applying a command in slices. In other runs, a slice
 *    takes no simulated time, so nothing arrives between two slices.
 * 2. That follower then becomes the leader without restarting, and can commit only after it has
 *    served another member from its journal.
 *
 * The safety checkers run as usual. The scenario also fails if an overlap does not occur (L9).
 */

import { must } from "../../../src/base/assert.ts";
import { between, seededRandom } from "../../../src/base/random.ts";
import {
  noLease,
  type Operation,
  putOperation,
  type Reply,
  storeLimits,
} from "../../../src/operations/command.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { Replica } from "../../../src/replica/replica.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { newLog } from "../../../src/simulator/cluster.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { type Invariant, Violation } from "./checkers/invariants.ts";
import { StoreChecker } from "./checkers/store-checker.ts";
import { drawPlan, faultKinds, type SimulationPlan } from "./plan.ts";
import { World } from "./world.ts";

/** The time limit for a request, an election or a catch-up. */
const waitMs = 15_000;
/** The sliced command deletes one key per slice, and must outlast a snapshot transfer. */
const slicedKeys = 60;
const valueBytes = 1000;

export function drawOverlapPlan(seed: number) {
  const random = seededRandom(seed + 2 ** 47);
  return {
    seed,
    command: pick(random, ["delete-range", "lease-revoke"] as const),
    loadsFromFile: random.below(2) === 0,
    sliceMs: between(random, { min: 40, max: 100 }),
    snapshotEntries: between(random, { min: 12, max: 20 }),
    /** The writes between the installation of the snapshot and the absence of the next member. */
    sharedWrites: between(random, { min: 1, max: 3 }),
    /** The writes that this member misses. They are too few to start another snapshot. */
    missedWrites: between(random, { min: 4, max: 6 }),
    absence: pick(random, ["killed", "power-cut"] as const),
  };
}

type OverlapPlan = ReturnType<typeof drawOverlapPlan>;

const toSimulationPlan = (plan: OverlapPlan): SimulationPlan => ({
  ...drawPlan(plan.seed, { without: new Set(faultKinds) }),
  servers: 3,
  spares: 0,
  start: newLog,
  timing: defaultRaftTiming,
  preVote: true,
  syncMs: 1,
  workScale: 1,
  storeLimits,
  raisedLimits: {},
  capacities: [],
  sliceKeys: 1,
  segmentBytesMax: 4096,
  snapshots: {
    everyEntries: plan.snapshotEntries,
    costRule: null,
    keptEntriesMax: 1,
    keptBytesMax: valueBytes,
    lagMemoryBytesMax: 0,
    // Without this budget, a server would keep a share of its store's size as log in memory.
    backlogBytesMax: 8 * valueBytes,
    ...(plan.loadsFromFile && { secondStateBytesMax: 0 }),
  },
});

export function checkOverlaps(seed: number): void {
  new OverlapScenario(drawOverlapPlan(seed)).run();
}

const replicaOf = ({ replica }: SimServer): Replica => must(replica, "the server is running");
const isSlicing = (server: SimServer): boolean => server.replica?.machine.pacing?.hasWork === true;

class OverlapScenario {
  readonly #plan: OverlapPlan;
  readonly #world: World<StoreChecker>;
  readonly #client: SimClient;
  #writeCount = 0;

  constructor(plan: OverlapPlan) {
    const settings = toSimulationPlan(plan);
    this.#plan = plan;
    this.#world = new World(settings, {
      createModel: (coverage) => new StoreChecker(settings, coverage),
    });
    this.#client = this.#world.cluster.client();
  }

  run(): void {
    const world = this.#world;
    for (const server of world.servers) world.start(server);
    const command = this.#prepareSlicedCommand();
    this.#waitFor("L1", "the members have not met", () => world.haveAllPeersConfirmed());
    this.#converge();
    const followers = world.servers.filter((server) => server !== this.#leader);
    const laggard = pick(world.cluster.random, followers);
    this.#installDuringSlices(laggard, command);
    this.#converge();
    this.#leadFromJournal(laggard);
    this.#converge();
  }

  get #leader(): SimServer {
    return must(this.#world.cluster.leadersByTerm()[0], "there is a leader");
  }

  #otherFollower(follower: SimServer): SimServer {
    return this.#world.servers.find((server) => server !== follower && server !== this.#leader)!;
  }

  /** Writes many keys, and returns a command that deletes them all. */
  #prepareSlicedCommand(): Operation {
    const granted = this.#request({ kind: "lease-grant", ttlMs: 3_600_000, lease: noLease });
    if (granted.kind !== "lease-granted") this.#fail("L2", `a grant has failed: ${granted.kind}`);
    const { lease } = granted;
    const success = Array.from({ length: slicedKeys }, (_, at) =>
      putOperation(`sliced/${at}`, Uint8Array.of(at), { expiry: { kind: "lease", lease } }),
    );
    this.#request({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] });
    return this.#plan.command === "lease-revoke"
      ? { kind: "lease-revoke", lease }
      : { kind: "delete-range", prefix: "sliced/", from: "", to: "" };
  }

  #installDuringSlices(laggard: SimServer, command: Operation): void {
    const world = this.#world;
    let slices: "stalled" | "slow" = "stalled";
    let wasSlicing = false;
    let hasOverlapped = false;
    laggard.hooks.push({
      afterEffects: () => {
        wasSlicing = isSlicing(laggard);
        if (!wasSlicing) return;
        laggard.pause();
        if (slices === "slow") world.after(this.#plan.sliceMs, () => laggard.resume());
      },
      onNodeEvent: ({ code }) => {
        if (code === "snapshot-installed") hasOverlapped ||= wasSlicing;
      },
    });
    this.#request(command);
    this.#waitFor("L9", `n${laggard.id} has not begun a sliced command`, () => wasSlicing);
    world.delivery.disconnectedPorts.add(world.cluster.addressOf(laggard.id).port);

    // The snapshot comes from a term that the laggard's log does not have.
    const successor = this.#otherFollower(laggard);
    this.#leader.push({ kind: "transfer-leadership", target: successor.id });
    this.#waitForLeader(successor);
    // The leader keeps its log for a follower that has responded recently.
    world.cluster.clock.advance(world.plan.timing.electionMsMax);
    this.#write(this.#plan.snapshotEntries);
    // Stop at a new snapshot, so that the laggard does not soon take one of its own.
    const { counters } = replicaOf(successor);
    const takenBefore = counters.get("snapshots-taken");
    for (let left = this.#plan.snapshotEntries; left > 0; left--)
      if (counters.get("snapshots-taken") === takenBefore) this.#write(1);

    world.delivery.disconnectedPorts.clear();
    slices = "slow";
    laggard.resume();
    this.#waitFor("L9", `n${laggard.id} got no snapshot between two slices`, () => hasOverlapped);
  }

  #leadFromJournal(successor: SimServer): void {
    const world = this.#world;
    const { sharedWrites, missedWrites, absence } = this.#plan;
    const leader = this.#leader;
    const absent = this.#otherFollower(successor);
    this.#write(sharedWrites);
    this.#converge();
    if (absence === "killed") world.kill(absent);
    else world.crash(absent, world.cluster.random);
    this.#write(missedWrites);
    world.kill(leader);
    world.start(absent);
    this.#waitForLeader(successor);
    this.#write(1);
    const { counters } = replicaOf(successor);
    if (counters.get("journal-entries-sent") === 0 || counters.get("snapshot-sends") > 0)
      this.#fail("L9", `n${successor.id} has not served n${absent.id} from its journal`);
    world.start(leader);
  }

  #waitForLeader(server: SimServer): void {
    this.#waitFor("L1", `n${server.id} does not lead`, () =>
      this.#world.leaders().includes(server),
    );
  }

  /** Waits until all servers have applied the whole log, and compares their stores with the model. */
  #converge(): void {
    const world = this.#world;
    const replicas = world.servers.map(replicaOf);
    const isCurrent = ({ applied, applier }: Replica): boolean =>
      applier.isSettled && applied === world.newestLeader()?.log.lastIndex;
    this.#waitFor("L3", "a server is still behind", () => replicas.every(isCurrent));
    for (const { machine, applied, state } of replicas) {
      const difference = world.model.differenceOf(machine, applied);
      if (difference !== null) this.#fail("I5", `n${state.settings.me} ${difference}`);
    }
  }

  #write(count: number): void {
    for (let left = count; left > 0; left--)
      this.#request(putOperation(`key/${this.#writeCount++}`, new Uint8Array(valueBytes)));
  }

  #request(operation: Operation): Reply {
    const request = this.#client.submit(operation, { timeoutMs: waitMs });
    this.#world.cluster.runUntil(() => request.result !== null, waitMs);
    if (request.result?.kind !== "committed")
      this.#fail("L2", `a ${operation.kind} was not answered`);
    return request.result.reply;
  }

  #waitFor(invariant: Invariant, problem: string, isDone: () => boolean): void {
    if (!this.#world.cluster.runUntil(isDone, waitMs)) this.#fail(invariant, problem);
  }

  #fail(invariant: Invariant, problem: string): never {
    const where = `at ${Math.floor(this.#world.now)} ms of ${JSON.stringify(this.#plan)}`;
    throw new Violation(invariant, `${problem}\n  ${where}`);
  }
}
