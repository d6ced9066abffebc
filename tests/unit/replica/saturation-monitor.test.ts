/** Tests when a leader gives up on its link. tests/simulation/sick-node.test.ts has real links. */
import { expect, test } from "bun:test";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { SaturationMonitor } from "../../../src/replica/failover/saturation-monitor.ts";

const healthy = {
  /** The age of the oldest undelivered message to each follower. */
  deliveryMs: [0, 0],
  uncommittedMs: 0,
  queuedMs: 0,
  unapplied: 0,
  /** The sequence numbers of the log's 12 writes, and the changes to the first entry. */
  sequences: [1, 3, 2, 5, 4, 7, 6, 9, 8, 11, 10, 12],
  firstEntry: {},
  writeBytes: 100,
  mode: "replicating",
  electionMsMin: defaultRaftTiming.electionMsMin,
};

/** Returns the seconds at which a leader steps down, if it is always elected again. */
function stepDownsOf(conditionsAt, seconds = 10): number[] {
  const times = [];
  let conditions = healthy;
  const state = {
    now: 0,
    commitIndex: 10,
    membership: { current: { voters: [1, 2, 3], outgoing: [] } },
    term: 2,
    log: {
      base: { index: 0 },
      lastIndex: 12,
      entryAt: (index) => ({
        kind: "command",
        term: 2,
        time: -conditions.uncommittedMs,
        body: { sequence: conditions.sequences[index - 1], length: conditions.writeBytes },
        ...(index === 1 && conditions.firstEntry),
      }),
    },
  };
  const applier = {
    applied: 10,
    machine: { requestIdOf: ({ sequence }) => ({ session: 1, sequence }) },
  };
  const monitor = new SaturationMonitor({
    state,
    applier,
    step: () => times.push(Math.round(state.now / 1000)),
    streamTo: (id) => ({
      pendingSince: state.now - conditions.deliveryMs[id - 2],
      cancelUnsent() {},
    }),
    hasQueuedWritesSince: (time) => state.now - conditions.queuedMs <= time,
  });
  for (; state.now < 1000 * seconds; state.now += 100) {
    conditions = { ...healthy, ...conditionsAt(state.now / 1000) };
    const { mode, electionMsMin, unapplied } = conditions;
    const followers = new Map([2, 3].map((id) => [id, { mode, lastContactAt: state.now }]));
    state.role = { kind: "leader", clusterTime: 0, followers };
    state.settings = { me: 1, timing: { ...defaultRaftTiming, electionMsMin } };
    applier.applied = state.commitIndex - unapplied;
    for (let turn = 0; turn < 3; turn++) monitor.advance();
  }
  return times;
}

const saturated = { deliveryMs: [500, 500], uncommittedMs: 5000 };
/** Three requests and three replies were lost. */
const lossy = { deliveryMs: [500, 500], sequences: [1, 3, 5, 7, 7, 8, 8, 9, 9, 10, 11, 12] };
const starved = { ...lossy, deliveryMs: [500, 3000] };

test.each([
  ["commits wait for the links", saturated],
  ["queued writes wait for the links", { deliveryMs: [500, 500], queuedMs: 5000 }],
  ["one stream is starved on a lossy link", starved],
  ["commits wait less long for a lossy link", { ...lossy, uncommittedMs: 2000 }],
  ["a lossy link carries writes of 2 KiB", { ...starved, writeBytes: 2048 }],
  [
    "a lossy link carries one large write among small ones",
    { ...starved, firstEntry: { body: { sequence: 1, length: 20_000 } } },
  ],
  [
    "a retried bulk load is about to time out",
    { ...lossy, uncommittedMs: 4000, writeBytes: 40_000 },
  ],
])("the leader steps down if %s", (_, conditions) => {
  expect(stepDownsOf(() => conditions)).toEqual([2]);
});

test.each([
  [
    "the links are slow, but keep up",
    { deliveryMs: [900, 900], uncommittedMs: 4900, queuedMs: 4900 },
  ],
  ["it queues a busy client's writes", { deliveryMs: [100, 100], queuedMs: 60_000 }],
  ["the followers hold back delivered entries", { uncommittedMs: 9000, queuedMs: 9000 }],
  ["it is behind with applying", { ...saturated, unapplied: 1 }],
  ["only a snapshot is far behind", { ...starved, mode: "snapshot" }],
  ["one stream is starved, but clients lose nothing", { deliveryMs: [500, 9000] }],
  ["a bulk load is retried", { ...starved, uncommittedMs: 3999, writeBytes: 2049 }],
  ["a lossy link keeps up", { ...lossy, uncommittedMs: 1900 }],
  ["an election has caused a loss", { ...starved, firstEntry: { term: 1 } }],
  ["an apparent loss is not a write", { ...starved, firstEntry: { kind: "noop" } }],
  ["a loss was long ago", { ...starved, firstEntry: { time: -11_000 } }],
  ["its election timeout allows for long round trips", { ...saturated, electionMsMin: 3000 }],
])("the leader stays if %s", (_, conditions) => {
  expect(stepDownsOf(() => conditions)).toEqual([]);
});

test.each([
  ["at once if the load is about to time out", 60, saturated, [60]],
  ["only for a lasting lag once the links have recovered", 70, saturated, [72]],
  ["not for a slow disk", 60, { uncommittedMs: 9000 }, []],
])("after a minute of bulk load, the leader steps down %s", (_, from, later, times) => {
  const conditionsAt = (second) => ({
    writeBytes: 40_000,
    ...(second < 60 && starved),
    ...(second >= from && later),
  });
  expect(stepDownsOf(conditionsAt, 80)).toEqual(times);
});

test("brief periods of saturation do not add up", () => {
  expect(stepDownsOf((second) => (second % 5 < 2 ? saturated : {}), 60)).toEqual([]);
});

test("a leader steps down ever more rarely, until it has been well for an hour", () => {
  const times = stepDownsOf((second) => (second < 2500 || second > 6100 ? saturated : {}), 6200);
  expect(times).toEqual([2, 35, 157, 640, 2442, 6103, 6135]);
});
