/**
 * Generates the settings of the healing scenario. They describe a nearly full node on a slow link,
 * scaled down about a hundredfold: a snapshot takes seconds to send, and the writes that arrive in
 * that time exceed the memory for the log, or the interval between snapshots, or both.
 */
import { between, seededRandom } from "../../../../src/base/random.ts";
import { storeLimits } from "../../../../src/operations/command.ts";
import { defaultRaftTiming } from "../../../../src/raft/state.ts";
import { newLog } from "../../../../src/simulator/cluster.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import type { SimServerSettings } from "../../../../src/simulator/server.ts";
import { drawPlan, faultKinds, type SimulationPlan } from "../plan.ts";

export const chunkBytes = 1 << 14;

export type HealingPlan = ReturnType<typeof drawHealingPlan>;

export function drawHealingPlan(seed: number) {
  const random = seededRandom(seed + 2 ** 46);
  return {
    seed,
    /** Why a member falls behind. */
    absence: pick(random, ["new", "killed", "power-cut", "partitioned"] as const),
    /** Why the requests for locks are not answered in time. */
    stall: pick(random, ["lost-replies", "paused-nodes", "no-quorum"] as const),
    /** Some stalls end while the abandoned request is still pending, and others after it. */
    stallMs: pick(random, [1500, 1500, 5500]),
    linkBytesPerMs: pick(random, [125, 250]),
    queuedDatagrams: pick(random, [8, 16]),
    /** The percentage of a link's bandwidth that the written values use. */
    loadPercent: between(random, { min: 35, max: 55 }),
    keys: between(random, { min: 40, max: 60 }),
    valueBytes: between(random, { min: 5000, max: 7000 }),
    backlogBytes: pick(random, [80_000, 2_000_000]),
    snapshotEntries: pick(random, [8, 20]),
    loadsFromFile: random.below(2) === 0,
  };
}

/** Returns the plan for the scenario's cluster, which has no random faults. */
export const toSimulationPlan = (
  plan: HealingPlan,
): SimulationPlan & Pick<SimServerSettings, "pendingBytesMax"> => ({
  ...drawPlan(plan.seed, { without: new Set(faultKinds) }),
  servers: plan.absence === "new" ? 1 : 3,
  spares: plan.absence === "new" ? 1 : 0,
  start: newLog,
  timing: defaultRaftTiming,
  preVote: true,
  syncMs: 1,
  workScale: 1,
  datagramBytesMax: 1200,
  segmentBytesMax: 1 << 16,
  // With the usual window, all the entries that a member lacks would be in flight at once.
  pendingBytesMax: 1 << 16,
  storeLimits: { ...storeLimits, historyChangesMax: 10 },
  raisedLimits: {},
  capacities: [],
  snapshots: {
    everyEntries: plan.snapshotEntries,
    keptEntriesMax: 2,
    keptBytesMax: 16_000,
    backlogBytesMax: plan.backlogBytes,
    chunkBytes,
    ...(plan.loadsFromFile && { secondStateBytesMax: 0 }),
  },
});
