/** Tests `client history`. */
import { expect, test } from "bun:test";
import { client, FakeCluster } from "./client-support.ts";

/**
 * Returns a cluster in which the key `k` was written, deleted and written again. It also contains
 * the key `kk`.
 */
async function clusterWithHistory(): Promise<FakeCluster> {
  const cluster = new FakeCluster();
  for (const words of [
    ["put", "k", "1"],
    ["put", "kk", "other"],
    ["del", "k"],
  ])
    await client(words, { cluster });
  await client(["put", "k", "three\nlines"], { cluster });
  return cluster;
}

test("history prints only the given key's versions, newest first", async () => {
  const { exit, stdout } = await client(["history", "k"], { cluster: await clusterWithHistory() });
  expect({ exit, stdout }).toEqual({ exit: 0, stdout: '5  "three\\nlines"\n4  (deleted)\n2  1\n' });
});

test("history --json includes whether there are more versions", async () => {
  const cluster = await clusterWithHistory();
  const history = async (...words: readonly string[]) =>
    JSON.parse((await client(["history", "k", "--json", ...words], { cluster })).stdout);
  expect(await history()).toEqual({
    ...{ ok: true, key: "k", compacted: 1, revision: 5, more: false },
    versions: [
      { value: "three\nlines", revision: 5, created: 5, version: 1 },
      { revision: 4, value: null },
      { value: "1", revision: 2, created: 2, version: 1 },
    ],
  });
  const versions = [{ revision: 5 }, { revision: 4 }];
  expect(await history("--limit", "2")).toMatchObject({ more: true, versions });
});

test("history includes the versions since the last compaction, plus the version that was current at that point", async () => {
  const cluster = await clusterWithHistory();
  await client(["compact", "3"], { cluster });
  expect((await client(["history", "k"], { cluster })).stdout).toContain("2  1\n");
  await client(["compact", "4"], { cluster });
  expect((await client(["history", "k"], { cluster })).stdout).toBe('5  "three\\nlines"\n');
});

test("history prints nothing and exits with 0 for a key that never existed", async () => {
  const result = await client(["history", "none"], { cluster: await clusterWithHistory() });
  expect(result).toMatchObject({ exit: 0, stdout: "" });
});

test("an empty key or an invalid limit is a usage error", async () => {
  expect((await client(["history", "k", "--limit", "0"])).exit).toBe(2);
  expect((await client(["history", ""])).exit).toBe(2);
});

test("history mentions that its limit has cut off older versions, also in a pipe", async () => {
  const options = { cluster: await clusterWithHistory() };
  const hint = "there are more versions";
  expect((await client(["history", "k", "--limit", "2"], options)).stderr).toContain(hint);
  expect((await client(["history", "k", "--limit", "3"], options)).stderr).not.toContain(hint);
});

test("get --at reports that the key did not exist at that revision, not that it is missing now", async () => {
  const { stderr } = await client(["get", "k", "--at", "4"], {
    cluster: await clusterWithHistory(),
  });
  expect(stderr).toContain("the key did not exist at revision 4");
  expect(stderr).toContain("client history k");
});

test("ls rejects --at combined with --latest", async () => {
  const result = await client(["ls", "--at", "2", "--latest"], {
    cluster: await clusterWithHistory(),
  });
  expect(result).toMatchObject({ exit: 2, stderr: expect.stringContaining("conflicting-flags") });
});

test("a transaction's output mentions that a list was truncated", async () => {
  const words = ["txn", '(do (list "k" (limit 1)))'];
  const { stdout } = await client(words, { cluster: await clusterWithHistory() });
  expect(stdout).toContain('there are more keys; continue with (after "KEY")');
});

test("a put with lease 0 in a transaction is printed without a lease", async () => {
  const { stdout } = await client(["txn", '(do (put "m" "1" (lease 0)))']);
  expect(stdout).toContain("m = 1\n");
});

test("a failed transaction suggests a command that shows the values", async () => {
  const { stderr } = await client(["txn", '(do (put "b" "x") (incr "b"))']);
  expect(stderr).toContain("client ls --values");
});
