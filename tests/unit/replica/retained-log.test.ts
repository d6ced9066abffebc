/**
 * Tests that a follower catches up from the leader's journal while clients keep writing, and that
 * the leader gives that journal up when it must. tests/long/simulation/catch-up.test.ts has more.
 */
import { expect, test } from "bun:test";
import { DiskError } from "../../../src/storage/disk.ts";
import { LaggingCluster, storeBytes } from "../../support/harness/lagging-cluster.ts";
import { sampled } from "../../support/harness/sweep.ts";

test.each(
  sampled(
    [
      ["from the journal", {}, true],
      ["from memory if that is plentiful", { backlogBytesMax: 1 << 24 }, false],
    ],
    2,
  ),
)("a follower needs one snapshot, and gets the writes after it %s", (_, settings, readsJournal) => {
  const trio = new LaggingCluster(settings).missWrites();
  const throttled = trio.count("writes-slowed");
  trio.catchUp();
  expect(trio).toMatchObject({ installs: 1, failedWrites: 0, warnings: [] });
  expect(trio.count("writes-slowed")).toBe(throttled);
  expect(trio.count("journal-entries-sent") > 0).toBe(readsJournal);
  expect(trio.journalBytes).toBeLessThan(2 * storeBytes);
});

test("a follower that has missed a small part of the store needs no snapshot", () => {
  const trio = new LaggingCluster({ everyBytes: 1 << 24 }).missWrites(6);
  trio.catchUp(0.1);
  expect(trio.installs).toBe(0);
  expect(trio.count("journal-entries-sent")).toBeGreaterThan(0);
});

test("if the journal cannot be read, the leader warns and sends a snapshot", () => {
  const trio = new LaggingCluster({ everyBytes: 1 << 24 }).missWrites(6);
  trio.leader.disk.misreads = ({ file, bytes }) => {
    if (file.endsWith(".log")) throw new DiskError({ code: "io", operation: "read", file });
    return bytes;
  };
  trio.catchUp(0.02);
  expect(trio.installs).toBe(1);
  expect(trio.warnings).toEqual([expect.stringMatching(/cannot read node.*log at byte 0/)]);
});

test.each(
  sampled(
    [
      ["the follower goes silent", 13_000, ({ follower }) => follower.kill()],
      [
        "the disk runs low",
        200,
        ({ leader }) => {
          leader.spareDiskBytes = () => 0;
        },
      ],
      [
        "the disk is suddenly full",
        200,
        ({ leader }) => {
          leader.disk.faults = ({ kind }) =>
            kind === "append" ? { kind: "refused", code: "disk-full" } : null;
        },
      ],
    ],
    2,
  ),
)("the leader removes the retained segments if %s", (_, withinMs, cause) => {
  const trio = new LaggingCluster();
  trio.writeUntil(4, () => trio.journalBytes > 3 * storeBytes);
  cause(trio);
  trio.writeFor(1, 50);
  trio.cluster.clock.advance(withinMs);
  expect(trio.journalBytes).toBeLessThan(1.5 * storeBytes);
});

test("if the disk runs low, the leader removes the segments of entries that are in memory", () => {
  const trio = new LaggingCluster({ backlogBytesMax: 1 << 25 });
  trio.writeUntil(4, () => trio.journalBytes > 3 * storeBytes);
  // Progress of the follower would start a cleanup too.
  trio.follower.kill();
  trio.cluster.clock.advance(100);
  trio.leader.spareDiskBytes = () => -Infinity;
  trio.cluster.clock.advance(200);
  expect(trio.journalBytes).toBeLessThan(1.5 * storeBytes);
  trio.follower.start();
  trio.catchUp();
  expect(trio.installs).toBe(0);
});

test("the retained log leaves the disk space for the next snapshot", () => {
  const everyBytes = 50_000;
  const trio = new LaggingCluster({ everyBytes }, 100);
  const spareBytes = 2 * storeBytes;
  trio.leader.spareDiskBytes = () => spareBytes - trio.journalBytes;
  trio.writeUntil(8, () => {
    // The disk's budget, which does not count as spare, covers the log between two snapshots.
    expect(trio.journalBytes + storeBytes).toBeLessThan(spareBytes + everyBytes);
    return trio.count("retained-log-dropped") > 0;
  });
});

/** Returns a cluster whose follower has just exceeded its allowance for the third time. */
function outrunFollower(): LaggingCluster {
  const trio = new LaggingCluster({ lagBytesMax: 0 }, 100);
  trio.leader.spareDiskBytes = () => 0;
  trio.writeUntil(2, () => trio.count("retained-log-dropped") === 3);
  return trio;
}

test("a follower that is too slow delays no write, and its snapshots become rarer", () => {
  const trio = outrunFollower();
  const sends = trio.count("snapshot-sends");
  trio.writeFor(2, 7000);
  expect(trio.count("snapshot-sends")).toBe(sends);
  trio.writeUntil(2, () => trio.count("snapshot-sends") > sends, 2000);
  expect([trio.failedWrites, trio.count("writes-slowed")]).toEqual([0, 0]);
});

test.each([
  ["the load falls", 0.5, false],
  ["the other follower dies", 2, true],
])("the pause between snapshots ends if %s [slow]", (_, share, killsOther) => {
  const trio = outrunFollower();
  const sends = trio.count("snapshot-sends");
  if (killsOther) trio.cluster.server(6 - trio.leader.id - trio.follower.id).kill();
  trio.writeUntil(share, () => trio.count("snapshot-sends") > sends, 2500);
  trio.catchUp(0.02);
});

test.each([
  ["the log", 0, 0],
  ["a snapshot", 20, 1],
])(
  "a follower that needs %s catches up from memory without filling a small disk",
  (_, missed, installs) => {
    const trio = new LaggingCluster({ backlogBytesMax: 1 << 25 });
    if (missed > 0) trio.missWrites(missed);
    trio.leader.spareDiskBytes = () => 4 * storeBytes - trio.journalBytes;
    for (let round = 0; round < 15; round++) {
      trio.writeFor(5, 100);
      expect(trio.journalBytes).toBeLessThan(2.5 * storeBytes);
    }
    trio.catchUp(0.1);
    expect(trio).toMatchObject({ installs, failedWrites: 0, warnings: [] });
    expect(trio.count("writes-slowed")).toBe(0);
  },
);

test.each([
  ["memory runs out too", 1 << 21, 0],
  ["its old snapshot takes reserved disk space", 1 << 25, -1],
])("a transfer without spare disk space restarts if %s", (_, backlogBytesMax, spareBytes) => {
  const trio = new LaggingCluster({ backlogBytesMax }, 100).missWrites();
  trio.leader.spareDiskBytes = () => spareBytes;
  trio.writeUntil(8, () => trio.count("retained-log-dropped") > 0, 2000);
  expect(trio.warnings).toEqual([expect.stringContaining("restarts the snapshot transfer")]);
  trio.catchUp(0.02);
});

test("a leader that cannot find the end of a follower's log does not claim that it lacks entry 1", () => {
  const lagging = new LaggingCluster().missWrites(60);
  const { cluster, leader, follower } = lagging;
  leader.kill();
  expect(cluster.runUntil(() => lagging.installs === 1, 30_000)).toBe(true);
  const { id, events } = cluster.leaders()[0]!;
  expect(events.find(({ code }) => code === "snapshot-needed")?.text).toBe(
    `n${follower.id} needs a snapshot: it lacks entries that n${id} has compacted`,
  );
});
