/**
 * Tests `cluster restore` into a store that clients are writing to or that has reached its quota.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { backupFileName, encodeBackupFile } from "../../../src/backup/backup-file.ts";
import { concat, decodeUtf8 } from "../../../src/base/bytes.ts";
import { noRevision, revision } from "../../../src/base/ids.ts";
import * as questions from "../../../src/cli/confirm.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { setQuota } from "../../../src/store/store.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { client, FakeCluster } from "./client-support.ts";
import { Folder } from "./inspect-support.ts";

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

/** Returns a cluster in which one saved key has changed and one key is new. */
function clusterInUse(): FakeCluster {
  const cluster = new FakeCluster();
  for (const key of ["k1001", "k1000x"]) cluster.write(key, "new");
  return cluster;
}

test("--key restores one key, and none that starts with it", async () => {
  const cluster = clusterInUse();
  expect((await restore(cluster, "--key", "k1000")).stdout).toContain("1 added, 0 changed, 0 del");
  expect(keysWith(cluster, "new")).toEqual(["k1000x", "k1001"]);
  expect((await restore(cluster, "--key", "k1001")).stdout).toContain("0 added, 1 changed, 0 del");
  expect(keysWith(cluster, "saved")).toEqual(["k1000", "k1001"]);
});

test.each(["k100", "k1000x"])("--key %s fails, because the backup lacks that key", async (key) => {
  const cluster = clusterInUse();
  for (const flags of [[], ["--dry-run"]]) {
    const { exit, stderr } = await restore(cluster, "--key", key, ...flags);
    expect([exit, stderr]).toEqual([1, expect.stringContaining("did not exist at revision 2")]);
  }
  expect(cluster.store.keys.size).toBe(2);
});

test("--prefix fails if it matches no key in the backup or in the cluster", async () => {
  const cluster = clusterInUse();
  for (const flags of [[], ["--dry-run"], ["--overwrite"]]) {
    const { exit, stderr } = await restore(cluster, "--prefix", "j", ...flags);
    expect([exit, stderr]).toEqual([1, expect.stringContaining('cannot restore the prefix "j"')]);
  }
  const { stdout } = await restore(cluster, "--prefix", "k1000x", "--overwrite");
  expect(stdout).toContain("0 added, 0 changed, 1 deleted");
});

test("--prefix names the keys that it would change or delete, and needs --overwrite for them", async () => {
  const cluster = clusterInUse();
  const { revision: before } = cluster.store.keys;
  for (const [prefix, effect] of [
    ["k100", /would change 1 key \("?k1001"?\) and delete 1 key \("?k1000x"?\)/],
    ["k1000", /would delete 1 key/],
    ["k1001", /would change 1 key/],
  ] as const) {
    const { exit, stderr } = await restore(cluster, "--prefix", prefix);
    expect([exit, stderr]).toEqual([1, expect.stringMatching(effect)]);
  }
  expect(cluster.store.keys.revision).toBe(before);
  expect((await restore(cluster, "--prefix", "k101")).stdout).toContain("10 added, 0 changed");
  const { stdout } = await restore(cluster, "--prefix", "k100", "--overwrite");
  expect(stdout).toContain("9 added, 1 changed, 1 deleted, 0 unchanged");
});

const changesOfPrefix = {
  "adds a key while another goes away": (cluster: FakeCluster) => {
    cluster.remove("k1000x");
    cluster.write("k1000y", "other");
    return "k1000y";
  },
  "rewrites a key that would be deleted": (cluster) => cluster.write("k1000x", "other") ?? "k1000x",
  "rewrites a key that would be changed": (cluster) => cluster.write("k1001", "other") ?? "k1001",
  "creates a key that would be added": (cluster) => cluster.write("k1003", "other") ?? "k1003",
  "rewrites a key that was as saved": (cluster) => cluster.write("k1002", "other") ?? "k1002",
  "deletes a key that was as saved": (cluster) => cluster.remove("k1002") ?? "k1002",
  "deletes a key that would be changed": (cluster) => cluster.remove("k1001") ?? "k1001",
};

test.each(
  Object.keys(changesOfPrefix).flatMap((change) => [
    [change, "during the question"],
    [change, "just before the write"],
  ]),
)("a confirmed restore skips the key if a client %s %s", async (change, when) => {
  const cluster = clusterInUse();
  cluster.write("k1002", "saved");
  let key: string | undefined;
  let before: unknown;
  const act = () => {
    key = changesOfPrefix[change](cluster);
    before = cluster.store.keys.get(key!)?.revision;
  };
  const submit = cluster.submit.bind(cluster);
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using asked = spyOn(questions, "confirm").mockImplementation(async () => {
    if (when === "during the question") act();
    cluster.submit = (request, done) => {
      if (key === undefined && ["txn", "put", "delete"].includes(request.operation.kind)) act();
      submit(request, done);
    };
    return true;
  });
  const { exit, stderr } = await restore(cluster, "--prefix", "k100");
  expect([asked.mock.calls.length, cluster.store.keys.get(key!)?.revision]).toEqual([1, before]);
  expect(keysWith(cluster, "saved")).toEqual(keys.slice(0, 10).filter((one) => one !== key));
  expect([exit, stderr]).toEqual([1, expect.stringMatching(`skipped 1 key \\("?${key}`)]);
});

test("a confirmed restore of keys that have not changed succeeds", async () => {
  const cluster = clusterInUse();
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using _confirm = spyOn(questions, "confirm").mockResolvedValue(true);
  const { exit, stdout } = await restore(cluster, "--prefix", "k1");
  expect([exit, stdout]).toEqual([0, expect.stringContaining("599 added, 1 changed, 1 deleted")]);
});

test("a confirmed restore works in a full store, and still skips a key that has changed", async () => {
  const cluster = new FakeCluster();
  for (const key of ["k1001", "k1002", "k1009x"]) cluster.write(key, "x".repeat(20_000));
  const bytes = usedBytes(cluster.store);
  setQuota(cluster.store, { memoryBytes: bytes, diskBytes: bytes, historyBytes: 1 << 20 });
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using _confirm = spyOn(questions, "confirm").mockImplementation(async () => {
    cluster.write("k1001", "y".repeat(20_000));
    return true;
  });
  const { exit, stderr } = await restore(cluster, "--prefix", "k100");
  expect([exit, stderr]).toEqual([1, expect.stringMatching(/skipped 1 key \("?k1001/)]);
  expect(keysWith(cluster, "saved")).toEqual(keys.slice(0, 10).filter((one) => one !== "k1001"));
});

test("a prefix restore that did not have to ask spares the keys that clients write meanwhile", async () => {
  const cluster = clusterWriting(["k1000x", "k1001"], "jump");
  cluster.write("k1002", "saved");
  expect((await restore(cluster, "--prefix", "k100")).stdout).toContain("8 added, 0 changed, 0 d");
  expect(keysWith(cluster, "new")).toEqual(["k1000x", "k1001"]);
});

test.each([
  ["--prefix", "", "--overwrite"],
  ["--key", "", "--overwrite"],
  ["--key", "k1001", "--prefix", "k"],
])("%s %j %s is a usage error", async (...flags) => {
  const cluster = clusterInUse();
  expect([(await restore(cluster, ...flags)).exit, cluster.requests]).toEqual([2, []]);
});

test.each(["KEY", "KEY_FILE", "RECIPIENT"])(
  "a backup fails if RUSTY_BOAT_BACKUP_%s is empty",
  async (name) => {
    const environment = { [`RUSTY_BOAT_BACKUP_${name}`]: "" };
    const { exit, stderr } = await client(["backup", folder], { parent: "cluster", environment });
    expect([exit, stderr]).toEqual([2, expect.stringContaining(`_${name} is empty`)]);
  },
);

test("an empty variable for the prefix does not turn into a restore of all keys", async () => {
  const cluster = new FakeCluster();
  cluster.write("new", "kept");
  const options = { cluster, parent: "cluster", environment: { RUSTY_BOAT_PREFIX: "" } };
  const { exit, stderr } = await client(["restore", folder, "--overwrite"], options);
  expect([exit, stderr]).toEqual([2, expect.stringContaining("RUSTY_BOAT_PREFIX")]);
  expect(keysWith(cluster, "kept")).toEqual(["new"]);
});

test("--verify fails for an unencrypted backup if it is given a key", async () => {
  const key = await (await import("age-encryption")).generateIdentity();
  for (const [parent, ...words] of [
    ["cluster", "restore", folder],
    ["inspect", join(folder, name)],
  ]) {
    expect((await client([...words, "--verify"], { parent })).exit).toBe(0);
    const environment = { RUSTY_BOAT_BACKUP_KEY: key };
    const { exit, stderr } = await client([...words, "--verify"], { parent, environment });
    expect([exit, stderr]).toEqual([1, expect.stringContaining("error[backup-not-encrypted]")]);
  }
});

test("a restore whose first batch is refused reports the changes of its other requests", async () => {
  const cluster = new FakeCluster();
  const submit = cluster.submit.bind(cluster);
  let batches = 0;
  cluster.submit = (request, done) =>
    request.operation.kind === "txn" && batches++ === 0
      ? done({ kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] })
      : submit(request, done);
  const { error } = await restore(cluster, "--prefix", "k", "--json");
  expect(keysWith(cluster, "saved")).not.toEqual([]);
  expect(error.applied).toBe("yes");
});

test.each([[[]], [["--prefix", "k"]], [["--key", "k1000"]]])(
  "with a key and %j, an unencrypted file is restored only with --accept-unencrypted",
  async (flags) => {
    const environment = {
      RUSTY_BOAT_BACKUP_KEY: await (await import("age-encryption")).generateIdentity(),
    };
    const cluster = new FakeCluster();
    const options = { cluster, parent: "cluster", environment };
    const { exit, stderr } = await client(["restore", folder, ...flags], options);
    expect([exit, cluster.store.keys.size]).toEqual([1, 0]);
    expect(stderr).toMatch(/backup-not-encrypted.*--accept-unencrypted/s);
    await client(["restore", folder, ...flags, "--accept-unencrypted"], options);
    expect(keysWith(cluster, "saved")).toContain("k1000");
  },
);

test("the state before a gap is restored only if --at names it", async () => {
  using gapped = new Folder();
  cpSync(join(folder, name), gapped.file(name));
  const later = revision(9);
  const changes = backupFileName({ kind: "changes", from: later, to: later, timeMs: timeMs + 9 });
  const bytes = changePageSchema.encode({
    to: later,
    leases: [],
    items: [keyVersion("z", later, "")],
  });
  const header = { name: changes, cluster: 7, previous: noRevision };
  writeFileSync(gapped.file(changes), concat([...encodeBackupFile(header, [{ ...page, bytes }])]));
  const cluster = new FakeCluster();
  const options = { cluster, parent: "cluster" };
  const { exit, stderr } = await client(["restore", gapped.path], options);
  expect([exit, cluster.store.keys.size, stderr]).toEqual([
    1,
    0,
    expect.stringContaining("pass --at 2"),
  ]);
  await client(["restore", gapped.path, "--at", "2"], options);
  expect(keysWith(cluster, "saved")).toEqual(keys);
});
