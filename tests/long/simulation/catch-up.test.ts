/** Tests catching up over a limited link while clients keep writing, with faults on the way. */
import { expect, test } from "bun:test";
import { findSlowFollowers } from "../../../src/diagnostics/slow-followers.ts";
import { LaggingCluster, storeBytes } from "../../support/harness/lagging-cluster.ts";

/** Returns a cluster whose follower has installed a snapshot, and is still far behind. */
function readingJournal(): LaggingCluster {
  const trio = new LaggingCluster().missWrites();
  trio.writeUntil(1.5, () => trio.count("journal-entries-sent") > 0);
  return trio;
}

test.each([
  ["by size", {}],
  ["every five entries", { everyEntries: 5, keptEntriesMax: 0, everyBytes: 1 << 24 }],
])(
  "one snapshot is enough at 80 percent of the link if the leader takes snapshots %s",
  (_, settings) => {
    const trio = new LaggingCluster(settings).missWrites();
    trio.catchUp(0.8);
    expect(trio).toMatchObject({ installs: 1, failedWrites: 0, warnings: [] });
  },
);

test("a follower that restarts while it catches up needs no second snapshot", () => {
  const trio = readingJournal();
  trio.follower.crash("lose-all");
  trio.writeFor(0.6, 4000);
  trio.follower.start();
  trio.catchUp();
  expect(trio).toMatchObject({ installs: 1, failedWrites: 0 });
});

test("a follower catches up with a new leader, and the old leader removes its segments", () => {
  const trio = readingJournal();
  trio.writeUntil(3, () => trio.journalBytes > 3 * storeBytes);
  const next = trio.cluster.server(6 - trio.leader.id - trio.follower.id);
  trio.leader.push({ kind: "transfer-leadership", target: next.id });
  trio.writeFor(0.6, 500);
  expect(trio.journalBytes).toBeLessThan(1.5 * storeBytes);
  trio.leader = next;
  trio.catchUp();
  expect(trio.failedWrites).toBe(0);
});

test("if a follower exceeds the allowance, the leader advises a pause, which lets it catch up", () => {
  const trio = new LaggingCluster({ lagBytesMax: 0 }, 100).missWrites();
  trio.writeUntil(3, () => trio.count("retained-log-dropped") > 0);
  expect(trio.warnings).toContainEqual(
    expect.stringContaining(
      `pause writes and queue workers until n${trio.follower.id} has caught up`,
    ),
  );
  expect(trio.warnings.join()).not.toContain("resolves itself");
  trio.catchUp(0.02);
});

const slowFollowersOf = ({ leader }: LaggingCluster) =>
  findSlowFollowers([{ activity: leader.replica.activity({ id: 1, after: 0, entriesAfter: 0 }) }]);

test.each([
  ["the log", 0, {}, Infinity],
  ["a snapshot and the log", 20, {}, Infinity],
  ["a log that is only in memory", 0, { backlogBytesMax: 1 << 26 }, 0],
])(
  "if a link is too slow for %s, the leader reports both rates until writes slow down",
  (_, missed, settings, spareBytes) => {
    const trio = new LaggingCluster(settings, 100).missWrites(missed);
    trio.leader.spareDiskBytes = () => spareBytes;
    trio.writeUntil(2, () => slowFollowersOf(trio).length > 0, 25_000);
    const [slow, ...others] = slowFollowersOf(trio);
    expect([slow.node, others]).toEqual([trio.follower.id, []]);
    expect(slow.receivedBytesPerSecond).toBeWithin(70_000, 105_000);
    expect(slow.writtenBytesPerSecond).toBeWithin(190_000, 210_000);
    trio.writeFor(2, 12_000);
    expect(trio.warnings).toEqual([
      expect.stringMatching(/receives [\d.]+ KiB.s while clients write \d+ KiB.s/),
    ]);
    trio.writeUntil(0.2, () => slowFollowersOf(trio).length === 0, 25_000);
    expect(trio.follower.replica.applied).toBeLessThan(trio.leader.replica.applied - 10);
    expect(trio.failedWrites).toBe(0);
  },
);
