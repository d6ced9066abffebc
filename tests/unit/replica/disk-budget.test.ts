/**
 * A node needs four times its store's size on disk, plus a fixed overhead (limits.md, "Disk").
 * Another program can take the rest at any time, and a snapshot can free space only after it has been
 * written. So even on an empty disk, the files that only a snapshot can free must fit in that space.
 */
import { expect, test } from "bun:test";
import { type Budgets, diskReserveBytes } from "../../../src/node/budgets.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";

const keyCount = 20;
const value = new Uint8Array(5000);
const budgets = {
  logBytes: 10_000,
  keptLogBytes: 5000,
  segmentBytes: 10_000,
  pendingBytes: 5000,
  historyBytes: 5000,
};
const neededBytes = 4 * keyCount * value.length + diskReserveBytes(budgets as Budgets);

const folderBytes = ({ disk }: SimServer): number =>
  disk.list().reduce((sum, name) => sum + disk.size(name), 0);

/** Starts servers with unlimited disks, and records the largest size of any data folder. */
function start(servers: number) {
  const settings = {
    snapshots: { everyBytes: budgets.logBytes, keptBytesMax: budgets.keptLogBytes },
    storeLimits: { ...storeLimits, historyBytesMax: budgets.historyBytes },
    segmentBytesMax: budgets.segmentBytes,
    datagramBytesMax: 20_000,
  };
  const cluster = new SimCluster({ seed: 3, servers, settings });
  const peak = { bytes: 0 };
  for (const server of cluster.servers.values()) {
    const measure = (): void => {
      peak.bytes = Math.max(peak.bytes, folderBytes(server));
    };
    server.hooks.push({ afterEffects: measure, beforeRemove: measure });
  }
  cluster.start();
  const client = cluster.client();
  let next = 0;
  const overwrite = (stores: number): void => {
    for (let count = 0; count < stores * keyCount; count++) {
      const request = client.submit(putOperation(`k${next++ % keyCount}`, value));
      cluster.runUntil(() => request.result !== null, 10_000);
      expect(request.result?.kind).toBe("committed");
    }
  };
  overwrite(2.5);
  return { cluster, overwrite, peak };
}

test("a single node never uses more disk space than it asks for, even across restarts [slow]", () => {
  const { cluster, overwrite, peak } = start(1);
  overwrite(4);
  for (let count = 0; count < 6; count++) {
    cluster.server(1).kill();
    cluster.server(1).start();
    overwrite(0.7);
  }
  expect(peak.bytes).toBeWithin(neededBytes / 2, neededBytes);
});

test("no member uses more disk space than it asks for, even while it receives a snapshot [slow]", () => {
  const { cluster, overwrite, peak } = start(3);
  overwrite(3.3);
  const follower = cluster.server((cluster.leaders()[0]!.id % 3) + 1);
  follower.kill();
  cluster.clock.advance(1500);
  overwrite(1);
  follower.start();
  overwrite(1);
  expect(follower.events.map(({ code }) => code)).toContain("snapshot-installed");
  expect(peak.bytes).toBeWithin(neededBytes / 2, neededBytes);
});
