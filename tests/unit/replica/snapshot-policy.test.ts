/** Tests which reason the snapshot policy gives for each of its triggers. */
import { expect, test } from "bun:test";
import { snapshotModeOf } from "../../../src/node/config.ts";
import { defaultCostRule } from "../../../src/replica/snapshots/cost-policy.ts";
import { SnapshotPolicy } from "../../../src/replica/snapshots/snapshot-policy.ts";

const active = { last: { index: 10 }, bytes: 500 };

function server({
  applied = 11,
  bytes = 0,
  appliedUs = 0,
  hasDiskRoom = true,
  level = 12,
  costs = null,
  applier = null,
}) {
  return new SnapshotPolicy({
    settings: { everyEntries: 100, everyBytes: 1000, costRule: defaultCostRule },
    applier: applier ?? {
      applied,
      level,
      machine: { costs: costs ?? { appliedUs, snapshotUs: () => 5000 } },
    },
    journal: { bytesWritten: 0 },
    snapshotBytes: 2000,
    bytesAfterSnapshot: bytes,
    hasDiskRoom: () => hasDiskRoom,
  });
}

test.each([
  [{ applied: 109, bytes: 999, appliedUs: 99_999 }, null],
  [{ applied: 110 }, "entries"],
  [{ bytes: 1000 }, "bytes"],
  [{ appliedUs: 100_000 }, "cost"],
  [{ appliedUs: 100_000, hasDiskRoom: false }, null],
  [{ applied: 10, bytes: 1000, appliedUs: 100_000 }, null],
])("with %j, the reason is %p", (state, reason) => {
  expect(server(state).reason(active)).toBe(reason);
});

test.each([
  ["snap", { level: 11 }, null],
  ["snap", { level: 12 }, "extension"],
  ["snap", { level: 12, hasDiskRoom: false }, null],
  ["snapshot", { level: 12 }, null],
])("after a .%s file and with %j, the reason is %p", (extension, state, reason) => {
  expect(server(state).reason({ ...active, extension })).toBe(reason);
});

test.each(["request", "shutdown"])(
  "the reason %p lasts until a snapshot covers its index",
  (reason) => {
    const policy = server({ applied: 20 });
    policy.request(21, reason);
    expect(policy.reason(active)).toBeNull();
    policy.request(15, reason);
    expect([policy.reason(active), policy.reason({ ...active, last: { index: 15 } })]).toEqual([
      reason,
      null,
    ]);
  },
);

test("a state that has shrunk gets a snapshot after a delay", () => {
  const policy = server({});
  expect([policy.observeSize(0, 100), policy.reason(active)]).toEqual([false, null]);
  expect([policy.observeSize(policy.deadline, 100), policy.reason(active)]).toEqual([
    true,
    "shrinking",
  ]);
});

function reasonAt(policy, now) {
  policy.observeSize(now, 2000);
  return policy.reason(active);
}

test("a burst postpones a snapshot until shortly after its end", () => {
  const policy = server({ appliedUs: 100_000 });
  policy.onBurst(1000);
  expect([reasonAt(policy, 1249), policy.deadline]).toEqual([null, 1250]);
  expect([reasonAt(policy, 1250), policy.deadline]).toEqual(["cost", Infinity]);
});

test.each([
  [5, 1500, "onStarted"],
  [4000, 4000, "onInstalled"],
])("an endless burst postpones each snapshot of %d ms by %d ms", (snapshotMs, waitMs, reset) => {
  const costs = { appliedUs: 0, snapshotUs: () => 1000 * snapshotMs };
  const policy = server({ costs });
  policy.onBurst(0);
  for (const dueAt of [100, 10_000]) {
    costs.appliedUs += 10_000_000;
    const reasons = [0, waitMs - 1, waitMs].map((ms) => {
      policy.onBurst(dueAt + ms);
      return reasonAt(policy, dueAt + ms);
    });
    expect(reasons).toEqual([null, null, "cost"]);
    policy[reset](2000);
  }
});

test.each([
  [7001, 1500],
  [7000, 2500],
])("if a burst shrinks a snapshot from 8000 to %d µs, it starts at %d ms", (shrunkUs, startMs) => {
  const costs = { appliedUs: 100_000, snapshotUs: () => 8000 };
  const policy = server({ costs });
  policy.onBurst(0);
  costs.snapshotUs = () => shrunkUs;
  const reasons = [1000, startMs - 1, startMs].map((now) => {
    policy.onBurst(now);
    return reasonAt(policy, now);
  });
  expect(reasons).toEqual([null, null, "cost"]);
});

test("a snapshot in progress pauses each time that a burst has deleted a 128th of the state", () => {
  const costs = { appliedUs: 0, snapshotUs: () => 12_800 };
  const policy = server({ costs });
  policy.onStarted(2000);
  const steps = [12_700, 12_699, 20_000, 12_599, 12_598].map((snapshotUs, now) => {
    costs.snapshotUs = () => snapshotUs;
    costs.appliedUs += 3200;
    policy.onBurst(now);
    return [Math.max(0, policy.pausedUntil), policy.dueShare];
  });
  expect(steps).toEqual([
    [0, 0.25],
    [251, 0],
    [251, 0.25],
    [251, 0.5],
    [254, 0],
  ]);
  policy.onStarted(2000);
  expect(policy.pausedUntil).toBeLessThanOrEqual(0);
});

test("under steady load, each snapshot waits only for the writes that had already arrived", () => {
  const costs = { appliedUs: 0, snapshotUs: () => 5000 };
  const applier = { applied: 11, machine: { costs } };
  const policy = server({ applier });
  for (const now of [0, 10]) {
    const reasons = [0, 100_000, 0, 0].map((workUs) => {
      costs.appliedUs += workUs;
      applier.applied += 1;
      policy.onBurst(now, 2);
      return reasonAt(policy, now);
    });
    expect(reasons).toEqual([null, null, null, "cost"]);
    policy.onStarted(2000);
  }
});

test("only the default of --snapshot-every selects the adaptive mode", () => {
  const modes = [499_999, 500_000, 500_001].map((snapshotEntries) =>
    snapshotModeOf({ snapshotEntries }),
  );
  expect(modes).toEqual(["fixed-interval", "adaptive", "fixed-interval"]);
});

test("after a received snapshot, the cost of replaying counts from zero again", () => {
  const costs = { appliedUs: 500_000, snapshotUs: () => 5000 };
  const policy = server({ costs });
  policy.onStarted(1000);
  costs.appliedUs = 100_000;
  policy.onInstalled();
  expect(policy.reason(active)).toBe("cost");
});
