/**
 * Generates a run's configuration from its seed: the cluster, the clients and the fault rates.
 *
 * This is swarm testing. Most kinds of fault are disabled in most runs, because a fault that is
 * always present would hide behavior that occurs only without it.
 */

import { featureLevel, logIndex, millis, term } from "../../../src/base/ids.ts";
import { between, type Random, seededRandom } from "../../../src/base/random.ts";
import type { Capacity } from "../../../src/machine/quota.ts";
import type { StoreLimits } from "../../../src/operations/command.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import type { RaftTiming } from "../../../src/raft/state.ts";
import type { CostRule } from "../../../src/replica/snapshots/cost-policy.ts";
import type { SnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import { type LogStart, newLog } from "../../../src/simulator/cluster.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import type { Bottleneck } from "./bottleneck.ts";
import { bernoulli, pickWeighted, randomFraction } from "./chance.ts";
import type { NetworkFaultRates } from "./faults/network-faults.ts";

/**
 * The faults that are injected repeatedly at random times (faults/injector.ts). Each entry holds
 * the probability that a seed enables the fault, and the fault's maximum rate.
 */
const scheduledFaults = {
  partition: [0.5, 6],
  "one-way-cut": [0.25, 6],
  "message-filter": [0.15, 5],
  "client-cut": [0.15, 4],
  "clock-rate": [0.3, 3],
  "clock-jump": [0.25, 5],
  pause: [0.35, 6],
  kill: [0.35, 6],
  "power-cut": [0.5, 8],
  "crash-point": [0.3, 6],
  "disk-cut": [0.3, 6],
  blackout: [0.2, 2],
  "slow-disk": [0.2, 3],
  "disk-stall": [0.2, 3],
  "sync-error": [0.2, 3],
  "disk-full": [0.2, 3],
  "bit-rot": [0.5, 5],
  "lost-tail": [0.15, 4],
  wipe: [0.15, 2],
  swap: [0.1, 2],
  "corrupt-store": [0.2, 3],
  "leadership-transfer": [0.2, 5],
  "client-restart": [0.25, 4],
  "clock-freeze": [0.15, 3],
  membership: [0.35, 50],
  "address-change": [0.25, 4],
  upgrade: [0.35, 40],
  "disk-fill": [0.15, 6],
  "wrong-time": [0.4, 5],
  "planned-stop": [0.2, 5],
  "forged-refusal": [0.2, 8],
  misread: [0.2, 6],
  "lost-end": [0.25, 3],
} as const;

export type ScheduledFaultKind = keyof typeof scheduledFaults;
export const scheduledFaultKinds = Object.keys(scheduledFaults) as readonly ScheduledFaultKind[];

/**
 * The disk faults that lose data. They are disabled in runs with membership changes, where only
 * workload/membership.ts knows which servers can safely be lost.
 */
const excludedWithMembershipChanges: ReadonlySet<string> = new Set([
  "bit-rot",
  "lost-tail",
  "wipe",
]);

/**
 * The names of the random streams that are not named after their kind of fault. A stream is seeded
 * from its name, so renaming one would change the run for every seed.
 */
export const faultStreamNames: Partial<Record<ScheduledFaultKind, string>> = {
  "crash-point": "boundary-cut",
  "bit-rot": "rot",
  "corrupt-store": "spoilt-store",
  "leadership-transfer": "hand-over",
  membership: "members",
};

/**
 * Maps each kind of network fault to its field in `NetworkFaultRates`. `overflow` is not listed
 * because it is a size limit on the servers' inboxes.
 */
const rateOfNetworkFault = {
  loss: "lossMax",
  duplicate: "duplicate",
  delay: "delayMsMean",
  "heavy-tail": "longDelay",
  clog: "clog",
  fragments: "fragmentLoss",
  corrupt: "corrupt",
} as const satisfies Record<string, keyof NetworkFaultRates>;

type NetworkFaultKind = keyof typeof rateOfNetworkFault;
const networkFaultKinds = Object.keys(rateOfNetworkFault) as readonly NetworkFaultKind[];

export type FaultKind = NetworkFaultKind | "overflow" | "stranded-leader" | ScheduledFaultKind;
export const faultKinds: readonly FaultKind[] = [
  ...networkFaultKinds,
  "overflow",
  "stranded-leader",
  ...scheduledFaultKinds,
];

export type SimulationPlan = ReturnType<typeof drawPlan>;

export type PlanOptions = {
  readonly steps?: number;
  /** The kinds of fault to disable. */
  readonly without?: ReadonlySet<FaultKind>;
};

export const stepsDefault = 2000;

/**
 * The rate of a frozen clock. It is practically zero: the clock advances a few milliseconds per
 * simulated minute.
 */
export const frozenClockRate = 2 ** -14;
export const clockRates = { min: 0.5, max: 2 } as const;

/** Returns the most simulated time that can pass while a server's clock advances by one unit. */
export function maxClockSlowdown({ faultRates }: SimulationPlan): number {
  if (faultRates["clock-freeze"] > 0) return 1 / frozenClockRate;
  return faultRates["clock-rate"] > 0 ? 1 / clockRates.min : 1;
}

/** Returns true if clocks in this run may go fast or slow, jump, or freeze. */
export const hasClockFaults = ({ faultRates }: SimulationPlan): boolean =>
  faultRates["clock-rate"] > 0 || faultRates["clock-jump"] > 0 || faultRates["clock-freeze"] > 0;

/** The maximum number of servers, including spares. */
const serversMax = 9;

const growthStreamOffset = 2 ** 22 + 11;

const timings: readonly RaftTiming[] = [
  { heartbeatMs: 60, electionMsMin: 600, electionMsMax: 1200 },
  { heartbeatMs: 15, electionMsMin: 150, electionMsMax: 300 },
  { heartbeatMs: 100, electionMsMin: 1000, electionMsMax: 2000 },
  { heartbeatMs: 20, electionMsMin: 100, electionMsMax: 150 },
  { heartbeatMs: 50, electionMsMin: 150, electionMsMax: 200 },
];

/**
 * Generates the plan for a seed.
 *
 * The values depend on the order in which they are generated. A new setting should use its own
 * random stream, so that a seed's existing settings stay the same. Disabling a kind of fault does
 * not affect any other value.
 */
export function drawPlan(seed: number, options: PlanOptions = {}) {
  const random = seededRandom(seed);
  const without = options.without ?? new Set<FaultKind>();
  const serverWeights = [4, 4, 40, 8, 32, 4, 8].map((weight, at) => [at + 1, weight] as const);
  const drawnServers = pickWeighted(random, serverWeights);
  const growth = seededRandom(seed + growthStreamOffset);
  const growsFromOne = growth.below(8) === 0;
  const servers = growsFromOne ? 1 : drawnServers;
  const timing = pick(random, timings);
  const datagramBytesMax = pickWeighted(random, [
    [1200, 60],
    [9000, 20],
    [60_000, 20],
  ]);
  const serverSettings = {
    preVote: random.below(4) !== 0,
    hasSecret: random.below(8) === 0,
    segmentBytesMax: pick(random, [4096, 4096, 16_384, 1 << 20]),
    // Syncs must be fast enough for an election to finish before the next candidate times out.
    // Otherwise, no leader would ever be elected.
    syncMs: pick(random, [0, 1, 5, (timing.electionMsMax - timing.electionMsMin) / 5]),
  };
  const clients = between(random, { min: 1, max: 5 });
  const workload = {
    clients,
    /** The number of concurrent requests per client. */
    requestsInFlight: pick(random, [1, 1, 2, 4, 8]),
    thinkTimeMsMean: pick(random, [1, 10, 50, 200]),
    requestTimeoutMs: pick(random, [500, 2000, 5000]),
    keys: between(random, { min: 1, max: 8 }),
    /** The relative frequency of each kind of request. */
    mix: {
      put: 2 + random.below(6),
      cas: random.below(6),
      delete: random.below(3),
      get: 1 + random.below(8),
      stale: random.below(3),
      logged: random.below(3),
      list: random.below(3),
      noop: random.below(2),
      incr: random.below(3),
      txn: random.below(5),
      anywhere: 1 + random.below(6),
    },
    /** The fraction of values that may be larger than a datagram, up to `largeValueBytesMax`. */
    largeValueFraction: random.below(3) === 0 ? randomFraction(random) * 0.2 : 0,
    largeValueBytesMax: Math.min(3 * datagramBytesMax, 100_000),
    storeLimits: drawStoreLimits(random, clients, timing),
  };
  const inbox = drawAmount(random, 0.15, 1);
  const networkFaults = drawNetworkFaults(random, timing);
  for (const kind of networkFaultKinds) {
    if (without.has(kind)) networkFaults[rateOfNetworkFault[kind]] = 0;
  }
  const faultRates = drawFaultRates(random, {
    seed,
    without,
    membershipMin: growsFromOne ? between(growth, { min: 60, max: 200 }) : 0,
  });
  const leases = drawLeasePlan(random);
  const spares = (growsFromOne ? 2 : 1) + random.below(4);
  const caches = drawCaches(seededRandom(seed + 2 ** 29 + 5));
  // A log that is not new usually stays at the first feature level, which has no caches.
  const needsNewLog = caches.percent > 0 && !caches.startsEarly;
  const start = needsNewLog ? newLog : drawStart(seededRandom(seed + 2 ** 36));
  return {
    seed,
    servers,
    /** Whether the cluster starts with one server, grows to three voters, and may shrink again. */
    growsFromOne,
    /** The number of spare servers, which can be added as members. */
    spares: faultRates.membership === 0 ? 0 : Math.min(spares, serversMax - servers),
    /** Number of server steps during which faults are injected. */
    steps: options.steps ?? stepsDefault,
    start,
    timing,
    datagramBytesMax,
    ...serverSettings,
    extensionBytes: pick(seededRandom(seed + 2 ** 45), [0, 1, 4096, 16_384]),
    hasLocationFile: faultRates["lost-end"] > 0,
    ...workload,
    // Busier clients would use up the steps before the cluster has grown.
    ...(growsFromOne && { thinkTimeMsMean: Math.max(50, workload.thinkTimeMsMean) }),
    leases,
    inboxMax:
      inbox === 0 || without.has("overflow") ? Number.POSITIVE_INFINITY : Math.ceil(4 + inbox * 60),
    networkFaults: networkFaults as NetworkFaultRates,
    bottleneck: without.has("overflow")
      ? null
      : drawBottleneck(seededRandom(seed + 2 ** 43), datagramBytesMax),
    /** The longest segmented send that the network carries, or null if the sockets have no offload. */
    segmentsMax: pick(seededRandom(seed + 2 ** 50), [0, 0, 1, 3, Number.POSITIVE_INFINITY]) || null,
    /** Whether idle servers wake up less often, as real nodes do. */
    idles: seededRandom(seed + 2 ** 26).below(2) === 0,
    checksCatchUp: true,
    /**
     * Whether the liveness phase ends with checkers/timers.ts, which makes a run much longer.
     * A log that is not new usually stays at the first feature level, which has only leases.
     */
    checksTimers: seededRandom(seed + 2 ** 23 + 1).below(start === newLog ? 2 : 8) === 0,
    /** Whether the simulated kernels report a closed port in response to a probe. */
    reportsClosedPorts:
      faultRates["forged-refusal"] > 0 || seededRandom(seed + 2 ** 27).below(3) === 0,
    /** Whether the run begins with faults/stranded-leader.ts, if its other settings allow that. */
    strandsLeader: servers >= 3 && !without.has("stranded-leader"),
    /** How often each fault occurs per ten election timeouts. 0 disables the fault. */
    faultRates,
    /** The highest feature level of the earlier release on which `oldServers` start. */
    oldLevel: featureLevel(
      pick(seededRandom(seed + 2 ** 39 + 1), [1, 1, 2, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
    ),
    oldServers: faultRates.upgrade === 0 ? [] : drawOldServers(seededRandom(seed + 2 ** 39)),
    /**
     * Overrides for the store limits after the feature level is raised. Runs never reach the limits
     * that really differ between levels, so some runs change another limit to test the transition.
     */
    raisedLimits: workload.storeLimits === storeLimits ? {} : { historyChangesMax: 30 },
    /**
     * If 1, a command that changes several keys is applied in slices and reaches watchers in
     * several parts.
     */
    sliceKeys: seededRandom(seed + 2 ** 44).below(2) === 0 ? 1 : undefined,
    /** In a third of the runs, requests seem so expensive that they queue, and turns end early. */
    workScale: pick(seededRandom(seed + 2 ** 49), [1, 1, 1, 1, 300, 3000]),
    /** Each server's memory and disk capacity. Empty if the run has no quota. */
    capacities: drawCapacities(seededRandom(seed + 2 ** 40), {
      isRequired: faultRates["disk-fill"] > 0,
      hasCaches: caches.percent > 0,
    }),
    caches,
    snapshots: drawSnapshots(seed, workload.largeValueFraction > 0),
    /** Whether a server with a damaged journal refuses to start or tries to repair it. */
    damagedJournalPolicy: pickWeighted(seededRandom(seed + 2 ** 34), [
      ["refuse", 1],
      ["repair", 4],
    ] as const),
  };
}

/**
 * Decides what percentage of the requests are for caches, which a third of the runs use. If
 * `startsEarly` is set, the clients also write under the caches' prefix below feature level 9.
 */
function drawCaches(random: Random): { readonly percent: number; readonly startsEarly: boolean } {
  return { percent: pick(random, [0, 0, 0, 0, 70, 95]), startsEarly: random.below(4) === 0 };
}

/**
 * Generates the servers' capacities. The resulting quota may fit only a few keys, or nearly
 * everything that the clients write.
 */
function drawCapacities(
  random: Random,
  { isRequired, hasCaches }: Readonly<Record<"isRequired" | "hasCaches", boolean>>,
): readonly Capacity[] {
  if (!bernoulli(random, 0.2) && !isRequired && !hasCaches) return [];
  const bytesMin = pick(random, hasCaches ? [1500, 2000, 2500] : [300, 800, 2500]);
  return Array.from({ length: serversMax }, () => {
    const memoryBytes = bytesMin + random.below(bytesMin);
    return { memoryBytes, diskBytes: memoryBytes, historyBytes: 4000 + random.below(20_000) };
  });
}

/**
 * Generates the link limits for a third of the runs. A link's queue always fits at least one
 * datagram.
 */
function drawBottleneck(random: Random, datagramBytes: number): Bottleneck | null {
  if (random.below(3) !== 0) return null;
  return {
    bytesPerMs: pick(random, [125, 1250, 12_500]),
    queueBytes: datagramBytes * pick(random, [2, 8, 64]),
    datagramBytesMax: Math.max(datagramBytes, pick(random, [1200, 1400, 1472, 9000])),
  };
}

function drawOldServers(random: Random): readonly number[] {
  const probability = pick(random, [0.2, 0.5, 1]);
  const ids = Array.from({ length: serversMax }, (_, at) => at + 1);
  return ids.filter(() => bernoulli(random, probability));
}

/**
 * Generates a rule for cost-based snapshots. Writing a simulated store costs about 5 ms and
 * replaying a command costs 1 to 30 µs, so these values can trigger a snapshot every few commands.
 */
function drawCostRule(random: Random): CostRule {
  return {
    replayFactor: pick(random, [0.002, 0.02, 0.1, 2]),
    replayUsMin: pick(random, [1, 100]),
    stopReplayFactor: pick(random, [0, 0, 0.01]),
    stopReplayUsMin: pick(random, [1, 30]),
    stopSnapshotUsMax: pick(random, [5100, 500_000, 500_000]),
    soleSegment: { entries: pick(random, [1, 5, 40]), bytes: pick(random, [600, 1 << 20]) },
  };
}

function drawSnapshots(seed: number, hasLargeValues: boolean): Partial<SnapshotSettings> {
  const random = seededRandom(seed + 2 ** 33);
  const everyEntries = pickWeighted(random, [
    [3, 15],
    [8, 25],
    [25, 25],
    [80, 15],
    [2 ** 40, 20],
  ]);
  const memory = seededRandom(seed + 2 ** 36 + 7);
  const costs = seededRandom(seed + 2 ** 36 + 23);
  return {
    costRule: bernoulli(costs, 0.4) ? drawCostRule(costs) : null,
    // With these limits, the in-memory log often starts after the snapshot's last entry.
    ...(bernoulli(memory, 0.25)
      ? { everyBytes: pick(memory, [2000, 20_000]), keptBytesMax: pick(memory, [300, 1500]) }
      : {}),
    ...(bernoulli(memory, 0.5) ? { secondStateBytesMax: 0 } : {}),
    // Runs with large values are excluded, because write throttling would delay those values for
    // seconds.
    ...(bernoulli(memory, 0.3) && !hasLargeValues
      ? { backlogBytesMax: pick(memory, [4000, 40_000]) }
      : {}),
    lagBytesMax: pick(memory, [4000, 1 << 28]),
    // With these limits, even a follower that is a few entries behind is served from the journal.
    ...(bernoulli(memory, 0.3) ? { keptBytesMax: 100, lagMemoryBytesMax: 0 } : {}),
    everyEntries,
    keptEntriesMax: pick(random, [0, 1, 4, 15]),
    blockBytes: pick(random, [1, 60, 1000, 1 << 15]),
    // Most of these slices are small enough that the store changes before the last one is written.
    sliceBytes: pick(seededRandom(seed + 2 ** 35), [1, 100, 1000, 1 << 16]),
    // With small chunks, the transfer of a large store would not finish before the run ends.
    chunkBytes: hasLargeValues ? 1 << 16 : pick(random, [40, 150, 600, 1 << 16]),
  };
}

/**
 * Picks the initial log index, term and cluster time. In half of the runs, they start either just
 * below a 32-bit limit, so that the run crosses it, or far above these limits.
 */
function drawStart(random: Random): LogStart {
  if (random.below(2) === 0) return newLog;
  const near = (count: number): number =>
    pick(random, [2 ** 31 - random.below(count), 2 ** 32 - random.below(count), 2 ** 40]);
  return { index: logIndex(near(200)), term: term(near(10)), time: millis(near(60_000)) };
}

/**
 * Generates the store limits. For some seeds, they are so low that sessions expire and versions are
 * compacted constantly.
 *
 * The limits allow at least one session per client, or clients would evict each other's sessions
 * forever. The session window is wide enough for a restarted client, which does not know what the
 * previous process acknowledged.
 */
function drawStoreLimits(random: Random, clients: number, timing: RaftTiming): StoreLimits {
  const tight = {
    ...storeLimits,
    sessionsMax: clients + 1 + random.below(3),
    sessionWindow: pick(random, [256, storeLimits.sessionWindow]),
    sessionIdleMs: pick(random, [3, 8, 30]) * timing.electionMsMax,
    sessionReplyBytesMax: 300,
    replyBytesMax: 1000,
    historyChangesMax: 100,
    historyBytesMax: 20_000,
  };
  return random.below(3) === 0 ? tight : storeLimits;
}

function drawLeasePlan(random: Random) {
  const hasLeases = bernoulli(random, 0.5);
  const percent = between(random, { min: 5, max: 40 });
  const hasLocks = bernoulli(random, 0.5);
  const lockClients = between(random, { min: 2, max: 5 });
  return {
    /** The percentage of client requests that involve leases. */
    percent: hasLeases ? percent : 0,
    ttlMsMax: pick(random, [400, 2000, 10_000]),
    /** The number of locks. `lockClients` is the number of clients that compete for them. */
    locks: pick(random, [1, 1, 2]),
    lockClients: hasLocks ? lockClients : 0,
    lockTtlMs: pick(random, [800, 1500, 3000]),
  };
}

/**
 * Returns a random amount up to `max` with the probability `presence`, and otherwise 0. It always
 * consumes the same random numbers, so omitting one kind of fault does not affect the others.
 */
function drawAmount(random: Random, presence: number, max: number): number {
  const isPresent = bernoulli(random, presence);
  const drawn = randomFraction(random) * max;
  return isPresent ? drawn : 0;
}

const drawNetworkFaults = (random: Random, timing: RaftTiming) => ({
  lossMax: drawAmount(random, 0.6, random.below(3) === 0 ? 0.8 : 0.3),
  duplicate: drawAmount(random, 0.6, 0.4),
  staleCopy: drawAmount(random, 0.5, 0.2),
  delayMsMean: drawAmount(random, 0.7, timing.electionMsMin / 3),
  longDelay: drawAmount(random, 0.3, 0.02),
  clog: drawAmount(random, 0.3, 0.01),
  clogMsMean: randomFraction(random) * 3 * timing.electionMsMax,
  fragmentLoss: drawAmount(random, 0.2, 0.1),
  corrupt: drawAmount(random, 0.4, 0.1),
});

const ownStreamOffsets: Partial<Record<ScheduledFaultKind, number>> = {
  "address-change": 2 ** 37,
  upgrade: 2 ** 38,
  "disk-fill": 2 ** 41,
  "wrong-time": 2 ** 30,
  "planned-stop": 2 ** 29,
  "forged-refusal": 2 ** 28,
  misread: 2 ** 25 + 1,
  "lost-end": 2 ** 24 + 1,
};

function drawFaultRates(
  random: Random,
  {
    seed,
    without,
    membershipMin,
  }: { seed: number; without: ReadonlySet<FaultKind>; membershipMin: number },
): Readonly<Record<ScheduledFaultKind, number>> {
  const rates = {} as Record<ScheduledFaultKind, number>;
  for (const kind of scheduledFaultKinds) {
    const [presence, max] = scheduledFaults[kind];
    const offset = ownStreamOffsets[kind];
    const stream = offset === undefined ? random : seededRandom(seed + offset);
    rates[kind] = drawAmount(stream, presence, max);
  }
  rates.membership = Math.max(rates.membership, membershipMin);
  const hasMembershipChanges = rates.membership > 0;
  for (const kind of scheduledFaultKinds) {
    const isExcluded = hasMembershipChanges && excludedWithMembershipChanges.has(kind);
    if (isExcluded || without.has(kind)) rates[kind] = 0;
  }
  return rates;
}

export function activeFaultKinds(plan: SimulationPlan): readonly FaultKind[] {
  return [
    ...networkFaultKinds.filter((kind) => plan.networkFaults[rateOfNetworkFault[kind]] > 0),
    ...(Number.isFinite(plan.inboxMax) ? (["overflow"] as const) : []),
    ...(plan.strandsLeader ? (["stranded-leader"] as const) : []),
    ...scheduledFaultKinds.filter((kind) => plan.faultRates[kind] > 0),
  ];
}
