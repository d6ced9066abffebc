/**
 * Draws the configuration of a run from its seed: cluster, clients and fault rates. Swarm testing:
 * most kinds of fault are absent from most runs, because a permanent fault hides the behaviour
 * without it.
 */

import { logIndex, millis, term } from "../../src/base/ids.ts";
import { between, type Random, seededRandom } from "../../src/base/random.ts";
import type { Capacity } from "../../src/machine/quota.ts";
import type { RaftTiming } from "../../src/raft/state.ts";
import type { CostRule } from "../../src/replica/snapshots/cost-policy.ts";
import type { SnapshotSettings } from "../../src/replica/snapshots/snapshot-file.ts";
import { type LogStart, newLog } from "../../src/simulator/cluster.ts";
import { pick } from "../../src/simulator/distributions.ts";
import type { StoreLimits } from "../../src/store/operations/command.ts";
import { storeLimits } from "../../src/store/operations/command.ts";
import type { Bottleneck } from "./bottleneck.ts";
import { bernoulli, pickWeighted, randomFraction } from "./chance.ts";
import type { NetworkFaultRates } from "./faults/network-faults.ts";

/**
 * Faults that are injected repeatedly at random times (faults/injector.ts). For each kind: the
 * probability that a seed has it, and its maximum rate.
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
  "bit-rot": [0.15, 2],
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
 * If membership changes, only workload/membership.ts knows which servers may be lost. So the disk
 * faults lose no data in these runs.
 */
const excludedWithMembershipChanges: ReadonlySet<string> = new Set([
  "bit-rot",
  "lost-tail",
  "wipe",
]);

/**
 * Random streams whose name differs from the kind of fault. The name seeds the stream: changing it
 * would change the run of every seed.
 */
export const faultStreamNames: Partial<Record<ScheduledFaultKind, string>> = {
  "crash-point": "boundary-cut",
  "bit-rot": "rot",
  "corrupt-store": "spoilt-store",
  "leadership-transfer": "hand-over",
  membership: "members",
};

/** The rate of each kind of network fault; `overflow` is a limit of the servers' inboxes. */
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

export type FaultKind = NetworkFaultKind | "overflow" | ScheduledFaultKind;
export const faultKinds: readonly FaultKind[] = [
  ...networkFaultKinds,
  "overflow",
  ...scheduledFaultKinds,
];

export type SimulationPlan = ReturnType<typeof drawPlan>;

export type PlanOptions = {
  readonly steps?: number;
  /** Kinds of fault to leave out. */
  readonly without?: ReadonlySet<FaultKind>;
};

export const stepsDefault = 2000;

/**
 * Rate of a stopped clock: practically zero, one minute of simulated time is a few milliseconds.
 */
export const frozenClockRate = 2 ** -14;
export const clockRates = { min: 0.5, max: 2 } as const;

/** Upper limit of the simulated time that passes while a server's clock advances by one unit. */
export function maxClockSlowdown({ faultRates }: SimulationPlan): number {
  if (faultRates["clock-freeze"] > 0) return 1 / frozenClockRate;
  return faultRates["clock-rate"] > 0 ? 1 / clockRates.min : 1;
}

/** Whether any clock runs fast or slow, jumps, or stops. */
export const hasClockFaults = ({ faultRates }: SimulationPlan): boolean =>
  faultRates["clock-rate"] > 0 || faultRates["clock-jump"] > 0 || faultRates["clock-freeze"] > 0;

/** Members and spares. */
const serversMax = 9;

const timings: readonly RaftTiming[] = [
  { heartbeatMs: 60, electionMsMin: 600, electionMsMax: 1200 },
  { heartbeatMs: 15, electionMsMin: 150, electionMsMax: 300 },
  { heartbeatMs: 100, electionMsMin: 1000, electionMsMax: 2000 },
  { heartbeatMs: 20, electionMsMin: 100, electionMsMax: 150 },
  { heartbeatMs: 50, electionMsMin: 150, electionMsMax: 200 },
];

/**
 * The draws depend on their order. Draws that were added later have a random stream of their own,
 * so that the others of a seed stay the same. Leaving out a kind of fault changes no other draw.
 */
export function drawPlan(seed: number, options: PlanOptions = {}) {
  const random = seededRandom(seed);
  const without = options.without ?? new Set<FaultKind>();
  const serverWeights = [4, 4, 40, 8, 32, 4, 8].map((weight, at) => [at + 1, weight] as const);
  const servers = pickWeighted(random, serverWeights);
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
    // An election must end before the next candidate times out; otherwise no leader is ever
    // elected.
    syncMs: pick(random, [0, 1, 5, (timing.electionMsMax - timing.electionMsMin) / 5]),
  };
  const clients = between(random, { min: 1, max: 5 });
  const workload = {
    clients,
    /** Requests that a client has in flight at once. */
    requestsInFlight: pick(random, [1, 1, 2, 4, 8]),
    thinkTimeMsMean: pick(random, [1, 10, 50, 200]),
    requestTimeoutMs: pick(random, [500, 2000, 5000]),
    keys: between(random, { min: 1, max: 8 }),
    /** Weights of the requests. */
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
    /** Fraction of the values that are larger than a datagram, and their maximum size. */
    largeValueFraction: random.below(3) === 0 ? randomFraction(random) * 0.2 : 0,
    largeValueBytesMax: Math.min(3 * datagramBytesMax, 100_000),
    storeLimits: drawStoreLimits(random, clients, timing),
  };
  const inbox = drawAmount(random, 0.15, 1);
  const networkFaults = drawNetworkFaults(random, timing);
  for (const kind of networkFaultKinds) {
    if (without.has(kind)) networkFaults[rateOfNetworkFault[kind]] = 0;
  }
  const faultRates = drawFaultRates(random, seed, without);
  const leases = drawLeasePlan(random);
  const spares = 1 + random.below(4);
  return {
    seed,
    servers,
    /** Further servers, which may be added as members. */
    spares: faultRates.membership === 0 ? 0 : Math.min(spares, serversMax - servers),
    /** Number of server steps during which faults are injected. */
    steps: options.steps ?? stepsDefault,
    start: drawStart(seededRandom(seed + 2 ** 36)),
    timing,
    datagramBytesMax,
    ...serverSettings,
    extensionBytes: pick(seededRandom(seed + 2 ** 45), [0, 1, 4096, 16_384]),
    hasLocationFile: faultRates["lost-end"] > 0,
    ...workload,
    leases,
    inboxMax:
      inbox === 0 || without.has("overflow") ? Number.POSITIVE_INFINITY : Math.ceil(4 + inbox * 60),
    networkFaults: networkFaults as NetworkFaultRates,
    bottleneck: without.has("overflow")
      ? null
      : drawBottleneck(seededRandom(seed + 2 ** 43), datagramBytesMax),
    hasOldClients: seededRandom(seed + 2 ** 42).below(4) === 0,
    /** Whether idle servers have fewer turns, as real nodes do. */
    idles: seededRandom(seed + 2 ** 26).below(2) === 0,
    checksCatchUp: true,
    /** Whether the kernels refuse a probe of a closed port. */
    reportsClosedPorts:
      faultRates["forged-refusal"] > 0 || seededRandom(seed + 2 ** 27).below(3) === 0,
    /** Occurrences per ten election timeouts; 0: never. */
    faultRates,
    /** The servers that start with a release of the first feature level. */
    oldServers: faultRates.upgrade === 0 ? [] : drawOldServers(seededRandom(seed + 2 ** 39)),
    /**
     * The runs do not reach the limits that differ between the levels. In some runs another one
     * differs, so that the change is tested.
     */
    raisedLimits: workload.storeLimits === storeLimits ? {} : { historyChangesMax: 30 },
    /**
     * With 1, a command that changes several keys is applied in slices, and reaches watchers in
     * parts.
     */
    sliceKeys: seededRandom(seed + 2 ** 44).below(2) === 0 ? 1 : undefined,
    /** The memory of each server; empty if there is no quota. */
    capacities: drawCapacities(seededRandom(seed + 2 ** 40), faultRates["disk-fill"] > 0),
    snapshots: drawSnapshots(seed, workload.largeValueFraction > 0),
    /** What servers do if their journal is damaged. */
    damagedJournalPolicy: pick(seededRandom(seed + 2 ** 34), ["refuse", "repair"] as const),
  };
}

/** A quota has room for a few keys, or for nearly all that the clients write. */
function drawCapacities(random: Random, isRequired: boolean): readonly Capacity[] {
  if (!bernoulli(random, 0.2) && !isRequired) return [];
  const bytesMin = pick(random, [300, 800, 2500]);
  return Array.from({ length: serversMax }, () => {
    const memoryBytes = bytesMin + random.below(bytesMin);
    return { memoryBytes, diskBytes: memoryBytes, historyBytes: 4000 + random.below(20_000) };
  });
}

/** A queue holds at least one datagram. */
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
 * A simulated store costs about 5 ms to write, and a command 1 to 30 µs to replay. So these rules
 * take a snapshot every few commands.
 */
function drawCostRule(random: Random): CostRule {
  return {
    replayFactor: pick(random, [0.002, 0.02, 0.1, 2]),
    replayUsMin: pick(random, [1, 100]),
    stopReplayFactor: pick(random, [0, 0, 0.01]),
    stopReplayUsMin: pick(random, [1, 30]),
    stopSnapshotUsMax: pick(random, [5100, 500_000, 500_000]),
    soleKeptBytes: pick(random, [0, 500]),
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
    // With these limits, the log in memory often begins after the snapshot.
    ...(bernoulli(memory, 0.25)
      ? { everyBytes: pick(memory, [2000, 20_000]), keptBytesMax: pick(memory, [300, 1500]) }
      : {}),
    ...(bernoulli(memory, 0.5) ? { secondStateBytesMax: 0 } : {}),
    // Large values would wait for seconds while writes are slowed.
    ...(bernoulli(memory, 0.3) && !hasLargeValues
      ? { backlogBytesMax: pick(memory, [4000, 40_000]) }
      : {}),
    everyEntries,
    keptEntriesMax: pick(random, [0, 1, 4, 15]),
    blockBytes: pick(random, [1, 60, 1000, 1 << 15]),
    // So small that the store usually changes before the last slice is written.
    sliceBytes: pick(seededRandom(seed + 2 ** 35), [1, 100, 1000, 1 << 16]),
    // A large store in small chunks would not be transferred before the run ends.
    chunkBytes: hasLargeValues ? 1 << 16 : pick(random, [40, 150, 600, 1 << 16]),
  };
}

/**
 * Half of the clusters begin near a limit of 32-bit integers, so that a run passes it, or far
 * above.
 */
function drawStart(random: Random): LogStart {
  if (random.below(2) === 0) return newLog;
  const near = (count: number): number =>
    pick(random, [2 ** 31 - random.below(count), 2 ** 32 - random.below(count), 2 ** 40]);
  return { index: logIndex(near(200)), term: term(near(10)), time: millis(near(60_000)) };
}

/**
 * Some seeds have limits so low that sessions expire and versions are compacted all the time. They
 * allow at least one session per client; otherwise clients would evict each other's sessions
 * forever. The window is wide enough for a restarted client, which does not know what its
 * predecessor has acknowledged.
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
    /** Percentage of the client requests that concern leases. */
    percent: hasLeases ? percent : 0,
    /** Maximum TTL. */
    ttlMsMax: pick(random, [400, 2000, 10_000]),
    /** Number of locks, and of clients that compete for them. */
    locks: pick(random, [1, 1, 2]),
    lockClients: hasLocks ? lockClients : 0,
    lockTtlMs: pick(random, [800, 1500, 3000]),
  };
}

/** Always draws, so that leaving out one kind of fault does not change the others. */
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
  seed: number,
  without: ReadonlySet<FaultKind>,
): Readonly<Record<ScheduledFaultKind, number>> {
  const rates = {} as Record<ScheduledFaultKind, number>;
  for (const kind of scheduledFaultKinds) {
    const [presence, max] = scheduledFaults[kind];
    const offset = ownStreamOffsets[kind];
    const stream = offset === undefined ? random : seededRandom(seed + offset);
    rates[kind] = drawAmount(stream, presence, max);
  }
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
    ...scheduledFaultKinds.filter((kind) => plan.faultRates[kind] > 0),
  ];
}
