/**
 * Sweeps the severity of the faults that make one node slow, because a mild fault can do more harm
 * than a severe one. From 20 s after the fault begins, no call may fail, and a lock must be kept.
 */
import { expect, test } from "bun:test";
import { SickCluster, unharmed } from "../../support/harness/sick-cluster.ts";

const syncMs = [10, 130, 500, 1000, 2000];
const syncFaults = ["slowSyncs", "embeddedSyncs", "blockingSyncs"];

const sweeps = [
  ...syncFaults.flatMap((fault) => [
    ["the leader", fault, syncMs],
    ["a follower", fault, [130, 2000]],
    ["a single node", fault, [130, 1000]],
  ]),
  ["the leader", "delay", [50, 280, 400]],
  // From 20 to 50 percent, the leader can stay although some clients' calls do not get through.
  ["the leader", "loss", [5, 70]],
  ["the leader", "bandwidth", [30, 100, 250, 330, 600]],
  ["a follower", "delay", [50, 1000]],
  ["a follower", "loss", [10, 50]],
  ["a follower", "bandwidth", [30, 150]],
];

test.each(sweeps.flatMap(([who, fault, values]) => values.map((value) => [who, fault, value])))(
  "calls succeed if %s has the fault %s at %d",
  (who, fault, severity) => {
    const sick = new SickCluster({ servers: who === "a single node" ? 1 : 3 });
    if (syncFaults.includes(fault)) sick.load.intervalMs = 125;
    sick[fault](who === "a follower" ? sick.followers[0] : sick.leader, severity);
    // A sick follower gets no time to settle, because it must do no harm at all.
    if (who === "the leader") sick.offer(20_000);
    expect(sick.measure(10_000)).toEqual(unharmed);
  },
);

test.each([1000, 2500])(
  "stopping a leader with a saturated link helps writes of %d bytes",
  (valueBytes) => {
    const sick = new SickCluster();
    sick.load.valueBytes = valueBytes;
    sick.bandwidth(sick.leader, 250);
    sick.offer(1000);
    sick.leader.shutDown();
    expect(sick.measure(5000)).toEqual(unharmed);
  },
);

test("a transfer helps if the leader loses 30 percent of its datagrams", () => {
  const sick = new SickCluster();
  sick.loss(sick.leader, 30);
  sick.offer(1000);
  const { adminHandler, state } = sick.leader.replica;
  const command = { kind: "transfer", target: sick.followers[0].id, expectedVersion: state.term };
  // Like `cluster transfer`, repeat the request while it is pending.
  for (let attempt = 0; attempt < 20 && sick.cluster.leaders()[0] === sick.leader; attempt++) {
    adminHandler.handle(sick.cluster.clock.now(), command);
    sick.offer(250);
  }
  expect(sick.cluster.leaders()[0]?.id).toBe(command.target);
  expect(sick.measure(5000)).toEqual(unharmed);
});

test.each([
  { kbit: 1000, delayMs: 150, callers: 16, valueBytes: 8000 },
  { kbit: 1000, delayMs: 50, callers: 40, valueBytes: 4000 },
  { kbit: 2000, delayMs: 150, callers: 8, valueBytes: 40_000 },
  // These writes do not all fit in the log's window, so the leader's queue is never empty.
  { kbit: 1000, delayMs: 5, callers: 20, valueBytes: 8000, workScale: 60 },
])(
  "equal nodes keep their leader under the bulk load %j",
  ({ kbit, delayMs, workScale = 1, ...load }) => {
    const sick = new SickCluster({ settings: { workScale } });
    for (const server of sick.cluster.servers.values()) sick.bandwidth(server, kbit, delayMs);
    expect(sick.runCallers(20_000, load)).toEqual([]);
    expect(sick.count("steps down")).toBe(0);
  },
);

test.each([
  ["log", 1],
  ["queue", 200],
])("calls succeed if large writes wait for the leader's link in its %s", (_, workScale) => {
  const sick = new SickCluster({ settings: { workScale } });
  sick.load = { intervalMs: 100, valueBytes: 2500 };
  sick.bandwidth(sick.leader, 250);
  sick.offer(20_000);
  expect(sick.measure(5000)).toEqual(unharmed);
});
