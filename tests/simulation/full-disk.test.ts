/**
 * Tests a simulated cluster in which another program fills the disks of some servers, while a
 * client acquires locks and writes.
 */
import { expect, test } from "bun:test";
import { emptyBytes } from "../../src/base/bytes.ts";
import { noIndex } from "../../src/base/ids.ts";
import { enqueueOperation } from "../../src/client/locks/lock-queue.ts";
import { diagnoseCluster } from "../../src/diagnostics/diagnosis.ts";
import { type Operation, putOperation } from "../../src/operations/command.ts";
import { waiterKey } from "../../src/operations/lock-keys.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../src/simulator/server.ts";
import { sampled } from "../support/harness/sweep.ts";

const roomy = { memoryBytes: 1 << 20, diskBytes: 1 << 20, historyBytes: 5000 };

function startCluster(seed: number, servers: number) {
  const snapshots = { everyEntries: 10, keptEntriesMax: 5 };
  const cluster = new SimCluster({ seed, servers, settings: { snapshots, segmentBytesMax: 4096 } });
  for (const server of cluster.servers.values()) server.capacity = roomy;
  cluster.start();
  cluster.clock.advance(4000);
  const client = cluster.client();
  const send = (operation: Operation) => {
    const request = client.submit(operation);
    cluster.runUntil(() => request.result !== null, 20_000);
    return request.result?.kind === "committed" ? request.result.reply : null;
  };
  let nonce = 0;
  const lockAndWrite = (): void => {
    const key = waiterKey("lock/deploy/", nonce++);
    const entered = send(enqueueOperation({ key, value: emptyBytes, ttlMs: 10_000 }));
    expect(entered?.kind).toBe("written");
    expect(send(putOperation(`k${nonce}`, new Uint8Array(700)))?.kind).toBe("written");
    expect(send({ kind: "delete", key })?.kind).toBe("deleted");
  };
  const diagnose = () =>
    diagnoseCluster(
      [...cluster.servers.values()].map(({ id, replica }) => ({
        ...{ at: cluster.clock.now(), node: id, address: "", error: null },
        activity: replica!.activity({ id: 1, after: 0, entriesAfter: noIndex }),
      })),
    ).text;
  return { cluster, send, lockAndWrite, diagnose };
}

/**
 * Makes the disk fill up after `writes` more writes. The next two writes store only 7 bytes each,
 * and later writes are rejected.
 */
function fill(server: SimServer, writes: number): void {
  let left = writes;
  server.capacity = { ...roomy, diskBytes: 0 };
  server.disk.faults = ({ kind }) => {
    if (!["append", "create", "extend"].includes(kind) || left-- > 0) return null;
    return left >= -2
      ? { kind: "partial-write", code: "disk-full", bytes: 7 }
      : { kind: "refused", code: "disk-full" };
  };
}

function free(server: SimServer): void {
  server.capacity = roomy;
  server.disk.faults = () => null;
}

// Depending on the count, the first failed write goes to the journal, a new segment or a snapshot.
test.each(
  sampled(
    Array.from({ length: 24 }, (_, writes) => [writes]),
    5,
  ),
)(
  "if a minority's disks fill up after %d writes, locks keep working, and those nodes warn and catch up later [slow]",
  (writes) => {
    const { cluster, lockAndWrite, diagnose } = startCluster(writes + 1, writes % 4 === 3 ? 5 : 3);
    const leader = cluster.leaders()[0]!;
    const followers = [...cluster.servers.values()].filter((server) => server !== leader);
    const full = (writes % 2 === 0 ? followers : [leader, ...followers]).slice(
      0,
      followers.length / 2,
    );
    for (const server of full) fill(server, writes);
    for (let round = 0; round < 12; round++) {
      lockAndWrite();
      cluster.clock.advance(200);
    }
    expect(diagnose()).toMatch(/is the leader, but the disks? of nodes? [\d and]+ (is|are) full/);
    for (const server of full) {
      expect(server.events.filter(({ code }) => code === "disk-full")).toHaveLength(1);
      expect(server.replica!.applied).toBeLessThan(cluster.leaders()[0]!.replica!.applied);
      free(server);
    }
    cluster.clock.advance(3000);
    const { contentHash } = storeOf(cluster.leaders()[0]!.replica!).keys;
    for (const server of full) {
      expect(storeOf(server.replica!).keys.contentHash).toBe(contentHash);
      // Crash and restart the server to check that its files are intact.
      server.crash("lose-all");
      server.start();
    }
    cluster.clock.advance(2000);
    for (const { replica } of full) expect(storeOf(replica!).keys.contentHash).toBe(contentHash);
  },
);

test("if a majority's disks are full, the diagnosis says so, and the cluster resumes once there is space", () => {
  const { cluster, send, lockAndWrite, diagnose } = startCluster(1, 3);
  lockAndWrite();
  const full = [cluster.server(1), cluster.server(2)];
  for (const server of full) fill(server, 0);
  expect(send(putOperation("k", emptyBytes))).toBeNull();
  expect(diagnose()).toBe(
    "No leader: the disks of nodes 1 and 2 are full; they will catch up once they have free space.",
  );
  full.forEach(free);
  cluster.clock.advance(5000);
  lockAndWrite();
});

test("a single-node cluster stops with an error when its disk is full", () => {
  const { cluster, send } = startCluster(1, 1);
  fill(cluster.server(1), 0);
  send(putOperation("k", emptyBytes));
  expect(cluster.server(1).failure?.details.code).toBe("disk-full");
});
