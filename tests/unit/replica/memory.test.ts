/**
 * Tests that a server's memory use and file sizes stay proportional to the size of its store: after
 * deletes, with a long log, and while it receives a snapshot.
 */

import { expect, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { Replica } from "../../../src/replica/replica.ts";
import type { SnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";

const valueBytes = 1000;
const keptBytesMax = 5 * valueBytes;
const noSnapshots = { everyEntries: 2 ** 40, everyBytes: 2 ** 40 };

const replicaOf = ({ replica }: SimServer): Replica => must(replica, "the server runs");
const logLength = (server: SimServer): number => {
  const { log } = replicaOf(server).state;
  return log.lastIndex - log.base.index;
};

class Trio {
  readonly cluster: SimCluster;
  readonly client: SimClient;
  readonly leader: SimServer;
  readonly follower: SimServer;

  constructor(snapshots: Partial<SnapshotSettings>) {
    const settings = {
      snapshots: { keptBytesMax, ...snapshots },
      segmentBytesMax: 4096,
      storeLimits: { ...storeLimits, historyBytesMax: 2 * valueBytes },
      damagedJournalPolicy: "repair",
    } as const;
    this.cluster = new SimCluster({ seed: 4, servers: 3, settings });
    this.cluster.start();
    this.client = this.cluster.client();
    this.until(() => this.cluster.leaders().length === 1);
    this.leader = this.cluster.leaders()[0]!;
    this.follower = this.cluster.server((this.leader.id % 3) + 1);
  }

  until(done: () => boolean, ms = 10_000): void {
    expect(this.cluster.runUntil(done, ms)).toBe(true);
  }

  run(operation: Operation): void {
    const request = this.client.submit(operation);
    this.until(() => request.result?.kind === "committed");
  }

  put(count: number, bytes = valueBytes): void {
    for (let at = 0; at < count; at++) this.run(putOperation(`k${at}`, new Uint8Array(bytes)));
  }

  catchUp(): void {
    const { follower, leader } = this;
    const stateOf = ({ replica }: SimServer) => `${replica?.applied} ${replica?.machine.hash}`;
    this.until(() => stateOf(follower) === stateOf(leader));
  }
}

test("memory and files shrink within a minute of a large delete, even without further writes", () => {
  const trio = new Trio({ everyBytes: 100_000 });
  trio.put(40, 20_000);
  const sizesOf = (server: SimServer) => ({
    memory: storeOf(replicaOf(server)).keys.allocatedBytes,
    files: server.disk.list().reduce((sum, name) => sum + server.disk.size(name), 0),
  });
  expect(Math.min(...Object.values(sizesOf(trio.leader)))).toBeGreaterThan(800_000);
  trio.run({ kind: "delete-range", prefix: "k", from: "", to: "" });
  const isSmall = (server: SimServer) => Math.max(...Object.values(sizesOf(server))) < 150_000;
  trio.until(() => isSmall(trio.leader) && isSmall(trio.follower), 60_000);
});

test("the in-memory log stays bounded without a snapshot, even after a restart", () => {
  const trio = new Trio(noSnapshots);
  trio.put(40);
  trio.catchUp();
  const { leader, follower } = trio;
  expect(Math.max(logLength(leader), logLength(follower))).toBeLessThan(10);
  follower.kill();
  follower.start();
  expect(logLength(follower)).toBeLessThan(10);
  trio.catchUp();
  expect([leader, follower].map((server) => replicaOf(server).snapshots.current)).toEqual([
    null,
    null,
  ]);
});

test("a follower that is down neither pins the log nor triggers snapshots, and gets a fresh snapshot when it returns", () => {
  const trio = new Trio({ ...noSnapshots, keptEntriesMax: 0 });
  const { leader, follower } = trio;
  const { snapshots, counters } = replicaOf(leader);
  trio.put(1);
  follower.kill();
  trio.put(2);
  snapshots.request(replicaOf(leader).applied);
  trio.until(() => snapshots.current !== null);
  follower.start();
  trio.until(() => snapshots.senders.targets.length > 0);
  follower.kill();
  trio.cluster.clock.advance(2000);
  trio.put(40);
  expect(logLength(leader)).toBeLessThan(10);
  expect(counters.get("snapshots-taken")).toBe(1);
  follower.start();
  trio.catchUp();
  expect(counters.get("snapshots-taken")).toBe(2);
});

test("a repair can fetch entries that the peers have only on disk", () => {
  const trio = new Trio(noSnapshots);
  trio.put(40);
  trio.catchUp();
  const { follower } = trio;
  follower.kill();
  const name = follower.disk.list().filter((one) => /\d\.\d+\.log$/.test(one))[2]!;
  const bytes = follower.disk.read(name, 0, follower.disk.size(name));
  bytes[bytes.length >> 1]! ^= 1;
  follower.disk.truncate(name, 0);
  follower.disk.append(name, bytes);
  follower.start();
  expect(follower.repairer).not.toBeNull();
  trio.catchUp();
});

test("a follower keeps its old store until a large snapshot has arrived, and rejects reads while loading it", () => {
  const trio = new Trio({ ...noSnapshots, secondStateBytesMax: 0, chunkBytes: 500 });
  const { follower, cluster } = trio;
  trio.put(3);
  trio.catchUp();
  follower.kill();
  cluster.clock.advance(2000);
  trio.put(40);
  follower.capacity = { memoryBytes: 2 ** 30, diskBytes: 2 ** 30, historyBytes: 2 ** 20 };
  using restore = spyOn(follower.definition, "restore");
  using createService = spyOn(follower.definition, "createService");
  follower.start();
  const replica = replicaOf(follower);
  const readStale = (): string => {
    using answer = spyOn(replica.clientService, "answer").mockReturnValue();
    const body = { kind: "read", consistency: "stale", operation: getOperation("k0") } as const;
    replica.clientService.receive(cluster.addressOf(follower.id), { role: "client" }, [
      { id: 1, body },
    ]);
    replica.clientService.handleRequests(replica.state.now);
    replica.clientService.answerQueuedReads(replica.state.now);
    const [, outcome] = answer.mock.calls[0]!;
    return "reply" in outcome ? (outcome.reply as { kind: string }).kind : outcome.kind;
  };
  trio.until(() => (replica.snapshots.inProgress.receiving?.receivedBytes ?? 0) > 10_000);
  expect([readStale(), restore.mock.calls.length]).toEqual(["found", 0]);
  // Delay the first read of the snapshot file, so that the leader sends more entries during the
  // load.
  const { chunkReader } = replica.snapshots;
  const onRead = spyOn(chunkReader, "onRead").mockReturnValue();
  trio.until(() => onRead.mock.calls.length > 0);
  trio.put(2);
  trio.until(() => replica.state.commitIndex > replica.applied);
  expect([readStale(), storeOf(replica).keys.size]).toEqual(["busy", 0]);
  // The service must be recreated, because the first one still references the old store.
  expect(createService).toHaveBeenCalledTimes(2);
  expect(replica.describe()).toContain("(loading-snapshot");
  expect(replica.describe()).not.toContain("(space");
  const [read] = onRead.mock.calls;
  onRead.mockRestore();
  chunkReader.onRead(...read!);
  trio.catchUp();
  // A store that has just been loaded holds its replies until any read window has ended.
  cluster.clock.advance(500);
  expect(readStale()).toBe("found");
});

test("a stalled snapshot transfer does not pin the log in memory, and the follower still catches up", () => {
  const trio = new Trio({ ...noSnapshots, backlogBytesMax: 20 * valueBytes });
  const { leader, follower } = trio;
  follower.kill();
  trio.cluster.clock.advance(2000);
  trio.put(10);
  follower.start();
  const { senders } = replicaOf(leader).snapshots;
  const onResponse = spyOn(senders, "onResponse").mockReturnValue();
  const onChunk = spyOn(replicaOf(follower).snapshots, "onRaftEffects").mockReturnValue([]);
  trio.until(() => senders.targets.length > 0);
  trio.put(48);
  expect(logLength(leader)).toBeLessThan(10);
  for (const spy of [onResponse, onChunk]) spy.mockRestore();
  trio.catchUp();
});

test("a server applies its committed log before its first turn, and can take a snapshot in that turn", () => {
  const trio = new Trio(noSnapshots);
  const { follower } = trio;
  trio.put(40);
  trio.catchUp();
  follower.kill();
  const { handle } = Replica.prototype;
  let isFirstTurn = true;
  using _ = spyOn(Replica.prototype, "handle").mockImplementation(function (
    this: Replica,
    now,
    inputs,
  ) {
    if (this.state.settings.me !== follower.id || !isFirstTurn)
      return handle.call(this, now, inputs);
    isFirstTurn = false;
    expect(this.applied).toBe(this.state.commitIndex);
    expect(this.state.log.base.index).toBeGreaterThan(0);
    this.snapshots.request(this.applied);
    // Add an input, because a follower postpones applying entries in a turn that has input.
    return handle.call(this, now, [
      ...inputs,
      { kind: "transfer-leadership", target: follower.id },
    ]);
  });
  follower.start();
  trio.until(() => replicaOf(follower).snapshots.current !== null);
});
