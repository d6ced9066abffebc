/**
 * Tests cost-based snapshots, which are triggered by the estimated time to replay the log. Covers
 * when a server takes a snapshot and how much of its log it keeps.
 */

import { expect, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { revision } from "../../../src/base/ids.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import { defaultCostRule } from "../../../src/replica/snapshots/cost-policy.ts";
import {
  completeSnapshotSettings,
  type SnapshotSettings,
} from "../../../src/replica/snapshots/snapshot-file.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { fileSource, readFirstHeader } from "../../../src/storage/record-reader.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";

const replicaOf = ({ replica }: SimServer) => must(replica, "the server runs");
const snapshotIndexOf = (server: SimServer) =>
  replicaOf(server).snapshots.current?.id.last.index ?? 0;
const countOf = (server: SimServer, name: string) => replicaOf(server).counters.get(name);

class World {
  readonly cluster: SimCluster;
  readonly client;
  #round = 0;

  constructor(servers: number, snapshots: Partial<SnapshotSettings> = {}, more = {}) {
    const settings = { snapshots, damagedJournalPolicy: "repair", ...more } as const;
    this.cluster = new SimCluster({ seed: 11, servers, settings });
    this.cluster.start();
    this.client = this.cluster.client();
    this.until(() => this.cluster.leaders().length === 1);
  }

  get leader(): SimServer {
    return this.cluster.leaders()[0]!;
  }

  until(done: () => boolean): void {
    expect(this.cluster.runUntil(done, 20_000)).toBe(true);
  }

  run(operation: Operation) {
    const request = this.client.submit(operation);
    this.until(() => request.result !== null);
    return request.result?.kind === "committed" ? request.result.reply : null;
  }

  /**
   * Commits one entry per round. Each entry changes 100 keys, which the store estimates at 1 ms of
   * replay time.
   */
  work(rounds: number): void {
    for (let count = 0; count < rounds; count++) {
      const value = new Uint8Array([this.#round++ % 256]);
      const success = Array.from({ length: 100 }, (_, at) => putOperation(`k${at}`, value));
      this.run({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] });
    }
    this.cluster.clock.advance(1000);
  }

  stop(server: SimServer): void {
    server.shutDown();
    this.until(() => server.replica === null);
  }

  start(server: SimServer): void {
    server.start();
    this.until(() => this.cluster.leaders().length === 1);
  }
}

test.each([
  ["at once cause a single snapshot at their end", 30, 1],
  ["in sequence cause a snapshot for every 100 ms of replay", 1, 3],
])("large writes %s", (_, width, snapshots) => {
  const world = new World(sweep({ sample: 1, whole: 3 }));
  const success = Array.from({ length: 1000 }, (_, at) =>
    putOperation(`k${at}`, new Uint8Array(1)),
  );
  const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
  for (let sent = 0; sent < 30; sent += width) {
    const requests = Array.from({ length: width }, () => world.client.submit(txn));
    world.until(() => requests.every(({ result }) => result?.kind === "committed"));
    world.cluster.clock.advance(50);
  }
  world.cluster.clock.advance(1000);
  for (const server of world.cluster.servers.values()) {
    expect(countOf(server, "snapshots-taken")).toBe(snapshots);
    expect(snapshotIndexOf(server)).toBe(replicaOf(server).applied);
  }
});

test.each([
  [60, 1, 1],
  [4, 3, 6],
])("a single node with %d busy callers takes %d to %d snapshots [slow]", (callers, least, most) => {
  const world = new World(1);
  const success = Array.from({ length: 1000 }, (_, at) =>
    putOperation(`k${at}`, new Uint8Array(1)),
  );
  const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
  const requests = [];
  for (let done = 0; done < 60; done++) {
    while (requests.length < Math.min(60, done + callers)) requests.push(world.client.submit(txn));
    world.until(() => requests[done].result?.kind === "committed");
  }
  world.cluster.clock.advance(1000);
  expect(countOf(world.leader, "snapshots-taken")).toBeWithin(least, most + 1);
});

test.each([
  ["pauses it", () => {}, 0],
  ["does not pause it if it is requested", (_, snapshots) => snapshots.request(1), 1],
  [
    "does not pause it if memory is short",
    (_, { backlog }) => Object.defineProperty(backlog, "isLarge", { value: true }),
    1,
  ],
  [
    "does not pause it if the journal grows quickly",
    (world) => world.client.submit(putOperation("large", new Uint8Array(700_000))),
    1,
  ],
])("a burst of deletes during a snapshot %s [slow]", (_, interfere, takenEarly) => {
  const costRule = { ...defaultCostRule, replayUsMin: 200_000 };
  const world = new World(1, { costRule, everyBytes: 4 << 20, sliceBytes: 8192, blockBytes: 8192 });
  const { leader, client, cluster } = world;
  const deletes = [];
  while (countOf(leader, "snapshots-by-cost") === 0) {
    const prefix = `${deletes.length}/`;
    const success = Array.from({ length: 500 }, (_, at) =>
      putOperation(prefix + at, new Uint8Array(1)),
    );
    world.run({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] });
    deletes.push({ kind: "delete-range", prefix, from: "", to: "" });
  }
  const requests = deletes.map((operation) => client.submit(operation));
  world.until(() => requests.every(({ result }) => result?.kind === "committed"));
  interfere(world, replicaOf(leader).snapshots);
  world.run(getOperation("key"));
  cluster.clock.advance(200);
  expect(countOf(leader, "snapshots-taken")).toBe(takenEarly);
  cluster.clock.advance(300);
  // The deletes have made another snapshot due.
  expect(countOf(leader, "snapshots-taken")).toBe(2);
});

test("a small store takes a snapshot long before its log is large, and resets the replay cost after each one [slow]", () => {
  const world = new World(1);
  world.work(95);
  expect(countOf(world.leader, "snapshots-taken")).toBe(0);
  world.work(10);
  expect(countOf(world.leader, "snapshots-taken")).toBe(1);
  world.work(85);
  expect(countOf(world.leader, "snapshots-taken")).toBe(1);
  world.work(15);
  expect(countOf(world.leader, "snapshots-taken")).toBe(2);
});

test("a larger store waits until replaying the log would cost twice as much as writing a snapshot [slow]", () => {
  const world = new World(1, { costRule: { ...defaultCostRule, replayUsMin: 1 } });
  // For 5 MB, writing a snapshot takes about 22 ms and replaying the log takes about 10 ms.
  for (let at = 0; at < 10; at++) world.run(putOperation(`large${at}`, new Uint8Array(500_000)));
  world.work(25);
  expect(countOf(world.leader, "snapshots-taken")).toBe(0);
  world.work(15);
  expect(countOf(world.leader, "snapshots-taken")).toBe(1);
});

test("a growing store is rewritten each time it has doubled, and no more often", () => {
  const world = new World(1, { everyBytes: 35_000 });
  for (let at = 0; at < 40; at++) world.run(putOperation(`large${at}`, new Uint8Array(10_000)));
  world.cluster.clock.advance(1000);
  expect(countOf(world.leader, "snapshots-taken")).toBe(4);
});

test("entries that are replayed after a restart count toward the next snapshot [slow]", () => {
  const world = new World(1);
  const server = world.leader;
  world.work(60);
  server.kill();
  world.start(server);
  world.work(45);
  expect(snapshotIndexOf(server)).toBeGreaterThan(0);
});

test("a custom snapshot interval disables cost-based snapshots, including the one at shutdown [slow]", () => {
  expect(completeSnapshotSettings({}).costRule).toBe(defaultCostRule);
  const world = new World(1, { everyEntries: 1000 });
  const server = world.leader;
  world.work(110);
  world.stop(server);
  world.start(server);
  expect(snapshotIndexOf(server)).toBe(0);
});

test.each([
  ["no snapshot after a few commands", 3, {}, false],
  ["a snapshot of all its entries after many commands", 15, {}, true],
  ["no snapshot if it would take too long", 15, { stopSnapshotUsMax: 5000 }, false],
])("at shutdown, a server takes %s", (_, rounds, rule, hasSnapshot) => {
  const world = new World(1, { costRule: { ...defaultCostRule, ...rule } });
  const server = world.leader;
  world.work(rounds);
  const { applied } = replicaOf(server);
  world.stop(server);
  world.start(server);
  expect(snapshotIndexOf(server)).toBe(hasSnapshot ? applied : 0);
  // The journal still begins with the first entry, so `inspect` can show every command.
  expect(readFirstHeader(fileSource(server.disk, "node1.log")).record.previous.index).toBe(0);
});

test.each([
  ["a burst", 0],
  ["steady load", 1000],
])(
  "a single node that stops during %s waits only for the writes that it has [slow]",
  (_, laterWrites) => {
    const world = new World(1, {}, { syncMs: 10 });
    const { leader, client, cluster } = world;
    const success = Array.from({ length: 1000 }, (_, at) =>
      putOperation(`k${at}`, new Uint8Array(1)),
    );
    const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
    const requests = Array.from({ length: 60 }, () => client.submit(txn));
    const replica = replicaOf(leader);
    const { admission } = replica.clientService;
    world.until(() => admission.writeCount > 40);
    const lastAccepted = replica.applied + admission.writeCount;
    const stoppedAt = cluster.clock.now();
    leader.shutDown();
    world.until(() => {
      while (requests.length < Math.min(laterWrites, replica.applied + 40))
        requests.push(client.submit(txn));
      return replica.counters.get("snapshots-at-stop") > 0 || leader.replica === null;
    });
    // The entries that are still being synced do not count as a backlog.
    expect(replica.applied).toBeWithin(lastAccepted - 10, lastAccepted + 20);
    expect(cluster.clock.now() - stoppedAt).toBeLessThan(1000);
    world.until(() => leader.replica === null);
    world.start(leader);
    expect(snapshotIndexOf(leader)).toBeGreaterThanOrEqual(lastAccepted - 10);
  },
);

test("earlier revisions can still be read and watched after a shutdown snapshot", () => {
  const world = new World(1);
  const server = world.leader;
  const first = world.run(putOperation("color", new Uint8Array([1])));
  const at = revision(first?.kind === "written" ? first.revision : 0);
  world.run({ kind: "delete", key: "color" });
  world.work(15);
  world.stop(server);
  world.start(server);
  expect(snapshotIndexOf(server)).toBeGreaterThan(0);
  const found = world.run({ ...getOperation("color"), revision: at });
  expect(found).toMatchObject({ kind: "found", value: new Uint8Array([1]) });
  const values: unknown[] = [];
  const onEvents = (events: readonly { value: unknown }[]) =>
    void values.push(...events.map(({ value }) => value));
  world.client.watch({ prefix: "color", from: at }, { onEvents, onEnded: () => {} });
  world.until(() => values.length === 2);
  expect(values).toEqual([new Uint8Array([1]), null]);
});

/** A cost rule that triggers a snapshot every few rounds. */
const eager = {
  ...defaultCostRule,
  replayFactor: 0.5,
  replayUsMin: 1,
  soleSegment: { entries: 4, bytes: 1 << 20 },
};

const segmentSizesOf = ({ disk }: SimServer): number[] =>
  disk
    .list()
    .filter((name) => name.endsWith(".log"))
    .map((name) => disk.size(name));

const history = { everyBytes: 50_000, keptBytesMax: 20_000 };
const segmentBytesMax = 30_000;

test.each([
  ["frequent", { ...eager, replayFactor: 0.01 }],
  ["rare", { ...eager, replayFactor: 1000 }],
])(
  "with %s snapshots, a single node keeps the most log that its limits allow, and no more",
  (_, costRule) => {
    const world = new World(1, { ...history, costRule }, { segmentBytesMax });
    const server = world.leader;
    // This write fails, so the log grows but the snapshot does not.
    const write = {
      kind: "cas",
      key: "k",
      expected: new Uint8Array(1),
      value: new Uint8Array(1500),
    };
    for (let count = 1; count <= 160; count++) {
      world.run(write);
      if (count === 100) {
        world.stop(server);
        world.start(server);
      }
      if (count < 70) continue;
      // The history is trimmed by whole segments of 8 KiB, each time that one is closed.
      const bytes = segmentSizesOf(server).reduce((sum, size) => sum + size);
      expect(bytes).toBeWithin(100_000, 125_000);
    }
  },
);

test("a single node gives up its history if the disk is nearly full", () => {
  const world = new World(1, { costRule: eager });
  world.work(30);
  expect(segmentSizesOf(world.leader).length).toBeGreaterThan(7);
  world.leader.spareDiskBytes = () => 0;
  world.work(5);
  expect(segmentSizesOf(world.leader).length).toBeLessThan(5);
});

test("a single node does not read its history at startup, even if that history is damaged", () => {
  const world = new World(1, { costRule: eager });
  const server = world.leader;
  world.work(30);
  world.stop(server);
  server.disk.overwrite("node1.000000000000001.log", 20, new Uint8Array(200).fill(7));
  const read = spyOn(server.disk, "read");
  world.start(server);
  const segments = read.mock.calls.map(([name]) => name).filter((name) => name.endsWith(".log"));
  expect(new Set(segments).size).toBeLessThanOrEqual(2);
  expect(server.disk.list().length).toBeGreaterThan(8);
  expect(world.run(getOperation("k0"))).toMatchObject({ value: new Uint8Array([29]) });
});

test("a single node reads its whole log if the journal does not refer to the snapshot", () => {
  const world = new World(
    1,
    { costRule: { ...eager, replayUsMin: 1e9, stopReplayUsMin: 1e9 } },
    { damagedJournalPolicy: "refuse" },
  );
  const server = world.leader;
  world.work(20);
  world.stop(server);
  server.disk.create("node1.000000000000020.snap", new Uint8Array(1));
  world.start(server);
  expect(replicaOf(server).state.log.base.index).toBe(0);
  expect(world.run(getOperation("k0"))).toMatchObject({ value: new Uint8Array([19]) });
});

test("a member of a larger cluster reads the log that it keeps for its followers [slow]", () => {
  const world = new World(3, { costRule: eager }, { segmentBytesMax: 4096 });
  const server = world.leader;
  world.work(30);
  world.stop(server);
  world.start(server);
  expect([snapshotIndexOf(server) > 20, replicaOf(server).state.log.base.index]).toEqual([true, 0]);
});

test.each(
  sampled(
    [
      ["is within the size that a node retains", { keptEntriesMax: 2 }, 20, 10],
      // The leader keeps up to an eighth of the store's 4 MB.
      ["is a small enough fraction of a large store", { keptBytesMax: 1000 }, 20, 4_000_000],
    ],
    2,
  ),
)(
  "a returning follower catches up without a snapshot if the log that it missed %s [slow]",
  (_, limits, rounds, storeBytes) => {
    const world = new World(3, { costRule: { ...eager, replayFactor: 0.1 }, ...limits });
    for (let at = 0; at < 10; at++)
      world.run(putOperation(`large${at}`, new Uint8Array(storeBytes / 10)));
    const follower = world.cluster.server((world.leader.id % 3) + 1);
    for (let absence = 0; absence < 2; absence++) {
      world.work(1);
      const { applied } = replicaOf(follower);
      follower.kill();
      world.work(rounds);
      world.cluster.clock.advance(60_000);
      expect(snapshotIndexOf(world.leader)).toBeGreaterThan(applied + rounds / 2);
      world.start(follower);
      world.until(() => replicaOf(follower).applied === replicaOf(world.leader).applied);
      expect(countOf(follower, "snapshot-receives")).toBe(0);
    }
  },
);
