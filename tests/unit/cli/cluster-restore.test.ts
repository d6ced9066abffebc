/**
 * Tests `cluster restore` into a store that clients are writing to or that has reached its quota.
 */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { backupFileName, encodeBackupFile } from "../../../src/backup/backup-file.ts";
import { concat, decodeUtf8 } from "../../../src/base/bytes.ts";
import { noRevision, revision } from "../../../src/base/ids.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { usedBytes } from "../../../src/store/keys/quota.ts";
import { setQuota } from "../../../src/store/store.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { client, FakeCluster } from "./client-support.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-restore-"));
afterAll(() => rmSync(folder, { recursive: true }));

/** Enough keys to need more than one batch. */
const keys = Array.from({ length: 600 }, (_, at) => `k${1000 + at}`);
const [to, timeMs] = [revision(2), Date.UTC(2026, 2, 1)];
const name = backupFileName({ kind: "full", from: to, to, timeMs });
const items = keys.map((key) => keyVersion(key, to, "saved"));
const page = {
  notBeforeMs: 0,
  notAfterMs: timeMs,
  bytes: changePageSchema.encode({ to, leases: [], items }),
};
writeFileSync(
  join(folder, name),
  concat([...encodeBackupFile({ name, cluster: 7, previous: noRevision }, [page])]),
);

const restore = (cluster: FakeCluster, ...flags: string[]) =>
  client(["restore", folder, ...flags], { cluster, parent: "cluster" });

const keysWith = ({ store }: FakeCluster, text: string): string[] =>
  [...store.keys].flatMap(([key, { value }]) => (decodeUtf8(value) === text ? key : [])).sort();

/**
 * Returns a cluster in which another client writes the keys `written` just before the first request
 * of the kind `before`.
 */
function clusterWriting(written: readonly string[], before: string): FakeCluster {
  const cluster = new FakeCluster();
  const submit = cluster.submit.bind(cluster);
  cluster.submit = (request, done) => {
    const isFirst = !cluster.requests.some(({ operation }) => operation.kind === before);
    if (isFirst && request.operation.kind === before)
      for (const key of written) cluster.write(key, "new");
    submit(request, done);
  };
  return cluster;
}

test("the restore is rejected if a client writes a key while the backup is being read", async () => {
  const cluster = clusterWriting(["z"], "restore-begin");
  expect((await restore(cluster)).stderr).toContain("cluster-not-empty");
  expect(cluster.store.keys.size).toBe(1);
});

test("the suggested dry run repeats the --at, --store and --nodes flags of the rejected restore", async () => {
  const cluster = new FakeCluster();
  cluster.write("z", "new");
  const choice = ["--at", "2026-03-01 00:00 UTC", "--store", "unnamed"];
  expect((await restore(cluster, "--nodes", "127.0.0.1:1", ...choice)).stderr).toContain(
    "--nodes 127.0.0.1:1 --at '2026-03-01 00:00 UTC' --store unnamed --dry-run",
  );
});

test("keys that clients write after the restore has begun are neither changed nor deleted", async () => {
  const written = ["a", "k1000", "k1200", "k1300x", "k1599", "z"];
  const cluster = clusterWriting(written, "txn");
  const { exit, stdout, stderr } = await restore(cluster);
  expect([exit, keysWith(cluster, "new"), keysWith(cluster, "saved").length]).toEqual([
    0,
    written,
    597,
  ]);
  expect(stdout).toContain("597 added, 0 changed, 0 deleted, 3 unchanged");
  expect(stderr).toContain("warning: the restore skipped 3 keys");
});

test("at the quota, a restore deletes and shrinks keys first, even if they sort after the missing keys", async () => {
  const cluster = new FakeCluster();
  for (const key of ["k1599", "z"]) cluster.write(key, "x".repeat(60_000));
  const bytes = usedBytes(cluster.store);
  setQuota(cluster.store, { memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 });
  const { stdout } = await restore(cluster, "--overwrite");
  expect(stdout).toContain("599 added, 1 changed, 1 deleted, 0 unchanged");
  expect([keysWith(cluster, "saved"), cluster.store.keys.size]).toEqual([keys, 600]);
});

test("a time after the end of the backup is rejected, and the error says when the backup ends", async () => {
  const cluster = new FakeCluster();
  const { exit, stderr } = await restore(cluster, "--prefix", "k", "--at", "2026-03-04T00:00:00Z");
  expect([exit, cluster.store.keys.size]).toEqual([1, 0]);
  expect(stderr).toContain("it ends at 2026-03-01T00:00:00.000Z");
  expect((await restore(cluster, "--at", "2026-03-01T00:00:00Z")).exit).toBe(0);
});
