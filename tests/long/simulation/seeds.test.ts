/**
 * Runs a sample of `bun run simulate` (docs/internals/verification.md). It includes fixed seeds
 * with all faults and all checkers, and seeds that once found a bug.
 */
import { expect, test } from "bun:test";
import { gateSample } from "../../support/harness/soak.ts";
import { Coverage, type CoverageName } from "../../support/simulator/coverage.ts";
import { runAndVerify, runSeed, type SimulationResult } from "../../support/simulator/run.ts";
import type { World } from "../../support/simulator/world.ts";

const seeds = 50;
const steps = 900;

function pass(seed: number): SimulationResult {
  const { run, failure } = runAndVerify(seed, { steps });
  expect(failure === null ? "nothing" : `${failure.invariant}: ${failure.description}`).toBe(
    "nothing",
  );
  return run;
}

test(`${seeds} seeds with all common faults violate no invariant and converge`, () => {
  const coverage = new Coverage();
  // Few seeds wipe a disk, so add seed 144, which does.
  for (const seed of [...Array.from({ length: seeds - 1 }, (_, at) => at + 1), 144]) {
    for (const [name, count] of pass(seed).coverage.entries()) coverage.addIfKnown(name, count);
  }
  const floors: Partial<Record<CoverageName, number>> = {
    commits: 2000,
    elections: 100,
    "split-votes": 20,
    truncations: 10,
    "figure-8": 10,
    "power-cuts": 200,
    "torn-tails-cut": 20,
    "duplicates-after-restart": 10,
    // Each seed contributes about 100. A change to the simulator can shift the total by a few
    // hundred.
    streamed: 3000,
    "streamed-large": 50,
    "reads-confirmed": 500,
    unknown: 200,
    "duplicate-requests": 50,
    "repairs-finished": 1,
    "disks-wiped": 1,
  };
  for (const [name, floor] of Object.entries(floors)) {
    expect(coverage.get(name as CoverageName), name).toBeGreaterThanOrEqual(floor);
  }
});

/**
 * Seeds that once found a bug. `was` describes the bug. A change to the source can change what a seed
 * does, so the gate runs only a sample, and spends its time on new seeds.
 */
const regressionSeeds = [
  {
    seed: 5,
    was: "after a failed sync and a restart without a power cut, lost data counted as durable",
  },
  { seed: 17, was: "the same, in the first batch of a journal" },
  {
    seed: 11920,
    was: "the bit-rot fault treated data as possibly unsynced, although a batch header after a gap proved that it was durable",
  },
  {
    seed: 793,
    was: "a leader that became the only voter during a heartbeat round stopped answering reads",
  },
  { seed: 880054, was: "the alarm of a search for members was set during a clock freeze" },
  { seed: 153300091, was: "below the floor, followers asked for levels with every heartbeat" },
  { seed: 153310005, was: "a leader that had removed itself named no member to its clients" },
  { seed: 70, was: "a vote went to a corrupted node ID, which never campaigns" },
  { seed: 201, was: "initial members that lost their data formed a second cluster" },
  {
    seed: 753,
    was: "a leader outside the core stayed leader over faulty links, and one log did not catch up",
  },
  {
    seed: 17981102693992,
    was: "a client with a long response timeout tried many addresses that servers no longer used",
  },
  {
    seed: 17981102694504,
    was: "heartbeats to several addresses of unresponsive servers exceeded the datagram limit for an idle cluster",
  },
  {
    seed: 1580317891,
    was: "the only node that some clients knew left the cluster and was lost, and the clients were expected to continue",
  },
  {
    seed: 1580330028,
    was: "late watch batches were mistaken for batches from an older store, which ended the watch",
  },
  {
    seed: 179816242402014,
    was: "damage ended in the frame of a trailer, and the repair lost the vote after it",
  },
  {
    seed: 179816242404260,
    was: "the checker counted a single voter as the leader of a term that never became durable",
  },
  {
    seed: 179816242401678,
    was: "the checker missed a matchIndex reset that was followed by an acknowledgement in the same turn",
  },
  {
    seed: 179819364511434,
    was: "a client asked only a removed server for the members, and never found the new leader",
  },
  { seed: 179819622819553, was: "a late vote for its earlier incarnation elected a wiped server" },
  {
    seed: 179823041703813,
    was: "a request sent at the instant of healing was not dropped, and promoted a server that stayed down",
  },
  {
    seed: 9317250052,
    was: "the checker treated a retried write as committed although a no-op had cancelled it",
  },
  {
    seed: 1201,
    was: "a watch mistook a server with a stopped clock for an older store, and tried no other server",
  },
  {
    seed: 414628856,
    was: "a follower sent stream acknowledgements to the leader's old address",
  },
  {
    seed: 902001109,
    was: "the real-time checker missed an entry that a leader appended in the same turn in which it stepped down",
  },
  {
    seed: 88201013,
    was: "the simulated disk did not expect preallocated zeros to complete a record that was cut short",
  },
  { seed: 88300157, was: "a key was still charged for its lease after that had become a TTL" },
  { seed: 88300515, was: "the simulator expected a single node to read its history segments" },
  { seed: 5001638, was: "the healed network still dropped the status requests of a wiped node" },
  { seed: 350250513, was: "the limit for an idle cluster omitted the traffic between followers" },
  {
    seed: 770000750,
    was: "the checker overlooked that a watch's store had no ID before two wipes",
  },
  { seed: 234000500, was: "a single server and a joining one traded probes and notices forever" },
  { seed: 234101660, was: "all the servers that a client knew stayed down after the healing" },
  { seed: 234101226, was: "a paused leader read a promotion after the healed majority was chosen" },
];

test.each(gateSample(regressionSeeds, 4))("seed $seed violates no invariant ($was)", ({ seed }) => {
  expect(runSeed(seed).failure).toBeNull();
});

/**
 * Adds a network rule that survives healing and drops the appends from servers outside the healed
 * group. Such a server can stay leader through heartbeats, but cannot commit anything.
 */
function dropAppendsOfOutsiders(world: World): void {
  const { rules } = world.cluster.network;
  const clear = rules.clear.bind(rules);
  rules.clear = () => {
    clear();
    const { delivery } = world;
    rules.add(
      ({ from }, kind) =>
        !delivery.reliableEnds.has(from) && (kind === "append-request" || kind === "stream"),
    );
  };
}

test("a leader that is outside the healed majority and cannot commit is cut off, and the majority then responds", () => {
  const isCutOff = (seed: number): boolean => {
    const events: string[] = [];
    const { failure, exemptions } = runSeed(seed, {
      steps: 100,
      observe: dropAppendsOfOutsiders,
      without: new Set(["disk-cut", "disk-full", "membership", "upgrade", "stranded-leader"]),
      onLine: (line) => events.push(line),
    });
    if (!events.some((line) => line.includes("(cut-off n"))) return false;
    expect({ failure, exemptions }).toEqual({ failure: null, exemptions: [] });
    return true;
  };
  // Whether an outside server ends up as leader depends on the seed and on the workload, so search
  // for such a seed. Only one in several hundred is, so the search starts at a known one.
  expect(Array.from({ length: 1000 }, (_, at) => 662 + at).some(isCutOff)).toBe(true);
});

test("the time checker allows a single server to reuse a term that a power cut has erased", () => {
  expect(runAndVerify(233601908, { steps: 2000 }).failure).toBeNull();
});
