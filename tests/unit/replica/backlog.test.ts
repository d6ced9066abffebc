/**
 * Tests the backlog limit. While a snapshot is being written, the log entries and old versions that
 * each server keeps in memory must stay within the limit, and locks must keep working.
 */
import { expect, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { classifyResult } from "../../../src/client/failure.ts";
import { enqueueOperation } from "../../../src/client/locks/lock-queue.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { type Operation, putOperation, storeLimits } from "../../../src/operations/command.ts";
import { estimatedEntryBytes } from "../../../src/raft/log.ts";
import type { SnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";
import { sampled } from "../../support/harness/sweep.ts";

const roomBytes = 1 << 19;
const keyCount = 60;
const value = new Uint8Array(17_000);

const replicaOf = ({ replica }: SimServer) => must(replica, "the server runs");

function backlogOf(server: SimServer): number {
  const replica = replicaOf(server);
  const { log, commitIndex } = replica.state;
  const entries = log
    .entriesFrom(log.firstIndex, Infinity)
    .filter((one) => one.index <= commitIndex);
  const { heldBytes } = storeOf(replica).keys;
  return entries.reduce((sum, entry) => sum + estimatedEntryBytes(entry), heldBytes);
}

/**
 * Three servers whose store is twice as large as the backlog limit, and one client that writes and
 * acquires locks.
 */
class Trio {
  readonly cluster: SimCluster;
  readonly client;
  readonly leader: SimServer;
  readonly follower: SimServer;
  readonly other: SimServer;
  #next = 0;

  constructor(
    snapshots: Partial<SnapshotSettings> = {},
    sessionWindow = storeLimits.sessionWindow,
  ) {
    const settings = {
      snapshots: {
        ...{
          everyEntries: 2 ** 40,
          everyBytes: 2 ** 40,
          backlogBytesMax: roomBytes,
          keptBytesMax: roomBytes / 8,
        },
        ...snapshots,
      },
      storeLimits: { ...storeLimits, historyBytesMax: value.length, sessionWindow },
    };
    this.cluster = new SimCluster({ seed: 5, servers: 3, settings });
    this.cluster.start();
    this.client = this.cluster.client();
    this.until(() => this.cluster.leaders().length === 1);
    this.leader = this.cluster.leaders()[0]!;
    this.follower = this.cluster.server((this.leader.id % 3) + 1);
    this.other = this.cluster.server((this.follower.id % 3) + 1);
    for (let at = 0; at < keyCount; at++) this.run(this.overwrite());
  }

  until(done: () => boolean, ms = 60_000): void {
    expect(this.cluster.runUntil(done, ms)).toBe(true);
  }

  overwrite(): Operation {
    return putOperation(`k${this.#next++ % keyCount}`, value);
  }

  run(operation: Operation, timeoutMs = 5000) {
    const request = this.client.submit(operation, { timeoutMs });
    this.until(() => request.result !== null);
    return request.result!;
  }

  /**
   * Starts a snapshot on `server` that writes only one slice every 100 ms. Returns a function that
   * reports whether the snapshot has finished.
   */
  startSlowSnapshot(server: SimServer): () => boolean {
    const { snapshots, state, applied } = replicaOf(server);
    const advance = snapshots.advance.bind(snapshots);
    let nextAt = 0;
    spyOn(snapshots, "nextDeadline").mockImplementation((now) => (now + 10) as typeof now);
    spyOn(snapshots, "advance").mockImplementation((now) => {
      if (state.now < nextAt) return [];
      nextAt = state.now + 100;
      return advance(now);
    });
    snapshots.request(applied);
    return () => snapshots.current !== null;
  }

  /**
   * Overwrites keys as fast as possible until `isDone` returns true, and acquires a lock every
   * 100 ms.
   */
  flood(isDone: () => boolean, writers = 4) {
    const { client, cluster } = this;
    const { term } = replicaOf(this.leader).state;
    const seen = { peakBytes: 0, slowestLockMs: 0, causes: new Set<string>(), writes: 0 };
    const write = (): void => {
      seen.writes += 1;
      if (!isDone()) client.submit(this.overwrite(), { timeoutMs: 60_000, onResult: write });
    };
    for (let at = 0; at < writers; at++) write();
    for (let round = 0; !isDone(); round++) {
      expect(round).toBeLessThan(600);
      cluster.clock.advance(100);
      const startedAt = cluster.clock.now();
      const key = `lock/a/${round.toString(16).padStart(12, "0")}`;
      const result = this.run(enqueueOperation({ key, value: new Uint8Array(), ttlMs: 1000 }));
      expect(result.kind).toBe("committed");
      seen.slowestLockMs = Math.max(seen.slowestLockMs, cluster.clock.now() - startedAt);
      const running = [...cluster.servers.values()].filter(({ replica }) => replica !== null);
      seen.peakBytes = Math.max(seen.peakBytes, ...running.map(backlogOf));
      const slowdown = parseNodeStatus(replicaOf(this.leader).describe())?.slowdown;
      if (slowdown != null) seen.causes.add(`${slowdown.cause} ${slowdown.node}`);
    }
    expect(replicaOf(this.leader).state).toMatchObject({ term, role: { kind: "leader" } });
    return seen;
  }
}

const smallSlices = { sliceBytes: 10_000 };

test("writes are throttled while the leader writes a slow snapshot, but locks are not [slow]", () => {
  const trio = new Trio(smallSlices);
  const seen = trio.flood(trio.startSlowSnapshot(trio.leader));
  expect(seen.peakBytes).toBeLessThan(1.15 * roomBytes);
  expect([...seen.causes]).toEqual([`snapshot ${trio.leader.id}`]);
  expect(seen.slowestLockMs).toBeLessThan(200);
  trio.cluster.clock.advance(1000);
  expect(replicaOf(trio.leader).describe()).not.toContain("slows-writes");
});

test("a follower's slow snapshot throttles nothing while the other follower keeps up [slow]", () => {
  const trio = new Trio(smallSlices);
  const { counters } = replicaOf(trio.follower);
  trio.startSlowSnapshot(trio.follower);
  const seen = trio.flood(() => counters.get("ignored-while-backlog-full") > 0, 1);
  expect(seen.peakBytes).toBeLessThan(1.25 * roomBytes);
  expect(seen.slowestLockMs).toBeLessThan(200);
  expect(replicaOf(trio.leader).counters.get("writes-slowed")).toBe(0);
  trio.until(() => replicaOf(trio.follower).applied === replicaOf(trio.leader).applied);
});

test.each(sampled(["is dead", "writes one too"], 2))(
  "a follower's slow snapshot throttles writes if the other follower %s",
  (condition) => {
    const trio = new Trio(smallSlices);
    if (condition === "is dead") trio.other.kill();
    trio.cluster.clock.advance(1200);
    if (trio.other.isRunning) trio.startSlowSnapshot(trio.other);
    const seen = trio.flood(trio.startSlowSnapshot(trio.follower));
    expect(seen.peakBytes).toBeLessThan(1.15 * roomBytes);
    expect(seen.causes.size).toBeGreaterThan(0);
    expect(seen.causes).not.toContain(`snapshot ${trio.leader.id}`);
    trio.cluster.clock.advance(1000);
    expect(replicaOf(trio.leader).describe()).not.toContain("slows-writes");
  },
);

test("a client can still acquire locks when its session window is full of throttled writes", () => {
  const trio = new Trio(smallSlices, 4);
  expect(trio.flood(trio.startSlowSnapshot(trio.leader), 12).slowestLockMs).toBeLessThan(200);
});

test("a throttled write that times out reports the reason", () => {
  const trio = new Trio({ sliceBytes: 1000 });
  trio.startSlowSnapshot(trio.leader);
  let result = trio.run(trio.overwrite());
  for (let at = 0; at < keyCount && result.kind === "committed"; at++)
    result = trio.run(trio.overwrite(), 1000);
  if (result.kind !== "rejected") throw new Error("the write was not rejected");
  expect(classifyResult(result)).toMatchObject({
    library: "busy",
    reason: expect.stringContaining(`until node ${trio.leader.id} has written its snapshot`),
  });
});

test("a follower with a stuck snapshot stops accepting entries until the snapshot is complete [slow]", () => {
  const trio = new Trio(smallSlices);
  const { snapshots, applied, counters } = replicaOf(trio.follower);
  const onSynced = spyOn(snapshots, "onSynced").mockReturnValue();
  snapshots.request(applied);
  const { backlog } = replicaOf(trio.leader).snapshots;
  const isIgnoring = () => counters.get("ignored-while-backlog-full") > 0;
  const { peakBytes } = trio.flood(() => isIgnoring() && backlog.slowdown === null);
  expect(peakBytes).toBeLessThan(1.25 * roomBytes);
  const calls = [...onSynced.mock.calls];
  onSynced.mockRestore();
  for (const [id] of calls) snapshots.onSynced(id);
  trio.until(() => replicaOf(trio.follower).applied === replicaOf(trio.leader).applied);
});

test("the backlog stays within its limit while a follower receives a snapshot and the writes after it [slow]", () => {
  const trio = new Trio({ chunkBytes: 1000 });
  const { leader, follower } = trio;
  follower.kill();
  trio.cluster.clock.advance(2000);
  for (let at = 0; at < keyCount; at++) trio.run(trio.overwrite());
  follower.start();
  const { counters } = replicaOf(leader);
  const seen = trio.flood(() => replicaOf(follower).applied >= replicaOf(leader).applied - 5, 1);
  expect(seen.peakBytes).toBeLessThan(roomBytes);
  expect(counters.get("journal-entries-sent") * value.length).toBeGreaterThan(roomBytes);
  expect(counters.get("snapshot-sends")).toBe(1);
});

test("writes are not throttled if the backlog fits in space that the store has freed or is not using [slow]", () => {
  const trio = new Trio({ sliceBytes: 1000, stateBytesMax: 1.02 * keyCount * value.length });
  trio.startSlowSnapshot(trio.leader);
  trio.cluster.clock.advance(200);
  trio.run({ kind: "delete-range", prefix: "k", from: "", to: "" });
  for (let at = 0; at < 3; at++) trio.run(trio.overwrite());
  const { keys } = storeOf(replicaOf(trio.leader));
  expect(keys.heldBytes / (keyCount * value.length)).toBeCloseTo(1, 1);
  expect(replicaOf(trio.leader).snapshots.backlog.slowdown).toBeNull();
  trio.until(() => keys.heldBytes === 0);
});

test("the memory that watches use is taken from the backlog, which keeps a third of its capacity [slow]", () => {
  const trio = new Trio({ backlogBytesMax: 12 << 20 });
  const replica = replicaOf(trio.leader);
  const capacityWith = (serviceMib: number) => {
    replica.applier.machine.pacing!.serviceBytes = serviceMib << 20;
    trio.run(trio.overwrite());
    return Math.round((4 * replica.snapshots.backlog.keptLogBytesMax) / 2 ** 20);
  };
  expect([0, 1, 5, 100].map(capacityWith)).toEqual([12, 12, 8, 4]);
});

test.each(
  sampled(
    [
      [8, 14],
      [4, 13],
      [2, 10.5],
      [0, 8],
    ],
    4,
  ),
)(
  "if the last 4 MiB of the state are borrowed and %d MiB are free, the backlog has %d MiB",
  (freeMib, expectedMib) => {
    const [stateBytesMax, borrowedStateBytes] = [64 << 20, 4 << 20];
    const trio = new Trio({ backlogBytesMax: 12 << 20, stateBytesMax, borrowedStateBytes });
    const replica = replicaOf(trio.leader);
    replica.applier.machine.pacing!.memoryBytes = () => stateBytesMax - (freeMib << 20);
    trio.run(trio.overwrite());
    expect((4 * replica.snapshots.backlog.keptLogBytesMax) / 2 ** 20).toBeCloseTo(expectedMib, 0);
  },
);
