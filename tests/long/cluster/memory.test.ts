/**
 * Checks that a node frees the data that it needs only during startup. Otherwise every full garbage
 * collection would have to scan that data.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { formatClusterId } from "../../../src/base/ids.ts";
import { damagedFileName } from "../../../src/storage/file-names.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  runExecutable,
} from "../../support/harness/real-cluster.ts";

const entries = 60_000;
/**
 * Each entry read from the journal takes two objects. A node without entries has about 80,000
 * objects.
 */
const objectsMax = 2 * entries;
const basePort = await freePorts();

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 2, basePort, flags: ["--http=off"] });
  const load = [`--ops=${entries}`, "--clients=1000", "--mix=put:100"];
  const { exit } = await runExecutable(["client", "bench", "--data", cluster.folder, ...load]);
  expect(exit).toBe(0);
  await hasAppliedAll();
  await cluster.runClusterCommand("stop", "1");
});

afterAll(() => cluster?.destroy());

const hasAppliedAll = () =>
  eventually(
    "node 1 has applied all entries",
    async () => {
      const { nodes } = await cluster.status();
      return nodes.find(({ id, applied }) => id === 1 && applied >= entries) ?? null;
    },
    120_000,
  );

/**
 * Runs node 1 from source, and waits until it has too few objects to still be holding the log
 * entries.
 */
async function expectEntriesFreed(): Promise<void> {
  const peers = [1, 2].map((id) => `${id}=127.0.0.1:${basePort + id - 1}`);
  let objects = Number.POSITIVE_INFINITY;
  const node = Bun.spawn(
    [
      ...[
        process.execPath,
        "--preload",
        join(import.meta.dir, "../../support/harness/report-objects.ts"),
      ],
      ...[join(import.meta.dir, "../../../src/main.ts"), "node", "--id=1", `--peers=${peers}`],
      ...["--repair", `--listen=127.0.0.1:${basePort}`],
      ...["--data", cluster.folder, `--cluster-id=${formatClusterId(cluster.clusterId)}`],
    ],
    {
      stderr: "ignore",
      ipc: (count, child) => {
        objects = count;
        if (objects >= objectsMax) child.send("count");
      },
    },
  );
  try {
    await hasAppliedAll();
    node.send("count");
    await eventually("the entries are freed", () => objects < objectsMax || null);
  } finally {
    node.kill();
    await node.exited;
  }
}

test("a node frees the entries that it has read from its journal", expectEntriesFreed);

test("a node frees the entries that it read during a repair", async () => {
  const bytes = readFileSync(cluster.file(1));
  bytes[bytes.length >> 1]! ^= 1;
  writeFileSync(cluster.file(1), bytes);
  await expectEntriesFreed();
  expect(existsSync(damagedFileName(cluster.file(1), 1))).toBe(true);
});
