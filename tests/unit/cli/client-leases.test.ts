/** Tests `put --ttl`, `put --lease` and `client lease`. */
import { describe, expect, test } from "bun:test";
import { client, FakeCluster } from "./client-support.ts";

/** Returns a new cluster on which the given `client` commands have been run. */
async function clusterAfter(...commands: readonly (readonly string[])[]): Promise<FakeCluster> {
  const cluster = new FakeCluster();
  for (const words of commands) expect((await client(words, { cluster })).exit).toBe(0);
  return cluster;
}

describe("put with a lease", () => {
  test("prints the TTL given with --ttl", async () => {
    const cluster = new FakeCluster();
    const { stdout } = await client(["put", "color", "blue", "--ttl", "90s"], { cluster });
    expect(stdout).toBe("ok  color = blue, expires in 90s  (revision 2, 1.9 ms)\n");
    expect(cluster.requests.at(-1)?.operation).toMatchObject({
      ...{ kind: "put", expiry: { kind: "ttl", ttlMs: 90_000 } },
    });
    expect(cluster.store.leases.byId.get(2)?.ttlMs).toBe(90_000);
  });

  test("--expires-at sets an expiry time that get shows, and rejects durations and --ttl", async () => {
    const [flag, expiresAt] = ["--expires-at=2130-01-31T18:00+01:00", "2130-01-31T17:00:00.000Z"];
    const cluster = await clusterAfter(["put", "a", "", flag], ["incr", "b", flag]);
    for (const key of ["a", "b"])
      expect((await client(["get", key, "--json"], { cluster })).stdout).toContain(expiresAt);
    for (const flags of [[flag, "--ttl=1s"], ["--expires-at=5m"], ["--expires-at=@1"]])
      for (const words of [
        ["put", "a", ""],
        ["incr", "b"],
      ])
        expect((await client([...words, ...flags], { cluster })).exit).toBe(2);
  });

  test("prints the lease as JSON", async () => {
    const json = await client(["put", "color", "blue", "--ttl", "5s", "--json"]);
    expect(json.stdout).toBe(
      '{"ok":true,"key":"color","lease":2,"ttlMs":5000,"revision":2,"ms":1.9}\n',
    );
  });

  test("prints the lease given with --lease", async () => {
    const cluster = await clusterAfter(["lease", "grant", "30s"]);
    const { stdout } = await client(["put", "color", "blue", "--lease", "2"], { cluster });
    expect(stdout).toBe("ok  color = blue, with lease 2  (revision 2, 1.9 ms)\n");
  });

  test("fails with no-such-lease, and writes nothing, if the lease does not exist", async () => {
    const cluster = new FakeCluster();
    const result = await client(["put", "color", "blue", "--lease", "7", "--json"], { cluster });
    expect(result.exit).toBe(1);
    expect(result.error).toMatchObject({ code: "no-such-lease", applied: "no" });
    expect(cluster.store.keys.size).toBe(0);
  });

  test("still checks its condition", async () => {
    const cluster = await clusterAfter(["put", "color", "blue"]);
    const words = ["put", "color", "red", "--if-absent", "--ttl", "5s", "--json"];
    const result = await client(words, { cluster });
    expect(result.exit).toBe(1);
    expect(result.error).toMatchObject({ code: "condition-failed" });
  });

  test("suggests a retry with the same TTL and request ID if the response was lost", async () => {
    const cluster = await clusterAfter(["put", "other", "x"]);
    cluster.behavior = "loses-answers";
    const lost = await client(["put", "color", "blue", "--ttl", "90s"], { cluster });
    expect(lost.stderr).toContain("rusty-boat client put color blue --ttl 90s --request-id 1-2");
  });
});

describe("put with --keep-lease or --keep-value", () => {
  const leased = () => clusterAfter(["lease", "grant", "30s"], ["put", "k", "v", "--lease", "2"]);

  test("--keep-lease changes only the value", async () => {
    const cluster = await leased();
    const { stdout } = await client(["put", "k", "w", "--keep-lease"], { cluster });
    expect(stdout).toBe("ok  k = w, with lease 2  (revision 3, 1.9 ms)\n");
    expect(cluster.store.keys.get("k")).toMatchObject({ lease: 2, value: Uint8Array.of(119) });
  });

  test("--keep-value removes the lease, unless a new one is given", async () => {
    const cluster = await leased();
    const { stdout } = await client(["put", "k", "--keep-value"], { cluster });
    expect(stdout).toBe("ok  k keeps its value  (revision 3, 1.9 ms)\n");
    expect(cluster.store.keys.get("k")).toMatchObject({ lease: 0, value: Uint8Array.of(118) });
    await client(["put", "k", "--keep-value", "--ttl", "5s"], { cluster });
    expect(cluster.store.leases.byId.get(cluster.store.keys.leaseOf("k"))?.ttlMs).toBe(5000);
  });

  test.each([
    [["other", "w", "--keep-lease"], "no-such-key"],
    [["k", "w", "--keep-lease", "--if-revision", "9"], "condition-failed"],
    [["k", "--keep-value", "--lease", "9"], "no-such-lease"],
    [["k", "w", "--keep-value"], "conflicting-flags"],
    [["k", "w", "--keep-lease", "--ttl", "5s"], "conflicting-flags"],
    [["k", "w", "--keep-lease", "--if-absent"], "conflicting-flags"],
  ])("%j fails with %s and writes nothing", async (words, code) => {
    const cluster = await leased();
    const { error } = await client(["put", ...words, "--json"], { cluster });
    expect(error).toMatchObject({ code, applied: "no" });
    expect<number>(cluster.store.keys.revision).toBe(2);
  });
});

describe("client lease", () => {
  test("grant prints the lease id", async () => {
    const text = await client(["lease", "grant", "30s"]);
    expect(text.stdout).toBe("ok  lease 2 granted, expires in 30s  (1.9 ms)\n");
    const json = await client(["lease", "grant", "30s", "--json"]);
    expect(json.stdout).toBe('{"ok":true,"lease":2,"ttlMs":30000,"ms":1.9}\n');
  });

  test("grant --lease sets the lease ID, which must not be in use", async () => {
    const cluster = new FakeCluster();
    const grant = () => client(["lease", "grant", "30s", "--lease", "77", "--json"], { cluster });
    expect(JSON.parse((await grant()).stdout)).toMatchObject({ ok: true, lease: 77 });
    expect(await grant()).toMatchObject({ exit: 1, error: { code: "lease-exists" } });
  });

  test("keep-alive resets the lease to its full TTL, and revoke deletes its keys", async () => {
    const cluster = await clusterAfter(
      ["lease", "grant", "30s"],
      ["put", "a", "1", "--lease", "2"],
      ["put", "b", "2", "--lease", "2"],
    );
    const renewed = await client(["lease", "keep-alive", "2"], { cluster });
    expect(renewed.stdout).toBe("ok  lease 2 renewed, expires in 30s  (1.9 ms)\n");
    const revoked = await client(["lease", "revoke", "2"], { cluster });
    expect(revoked.stdout).toBe("ok  lease 2 revoked, 2 keys deleted  (1.9 ms)\n");
    expect(cluster.store.keys.size).toBe(0);
    for (const verb of ["keep-alive", "revoke"]) {
      const result = await client(["lease", verb, "2", "--json"], { cluster });
      expect(result.exit).toBe(1);
      expect(result.error).toMatchObject({ code: "no-such-lease" });
    }
  });

  test("keep-alive refuses a key's own TTL, and the suggested `expire` extends it", async () => {
    const cluster = await clusterAfter(["put", "a", "1", "--ttl", "30s"]);
    const { error } = await client(["lease", "keep-alive", "2", "--json"], { cluster });
    expect(error).toMatchObject({ code: "lease-is-ttl", applied: "no" });
    expect((await client([], { cluster, stdin: "(lease-keep-alive 2)" })).exit).toBe(1);
    const unknown = await client(["lease", "keep-alive", "1", "--json"], { cluster });
    expect(unknown.error.code).toBe("no-such-lease");
    const words = /rusty-boat client ([\w -]+)/.exec(JSON.stringify(error))[1].replace("KEY", "a");
    expect((await client(words.split(" "), { cluster })).stdout).toContain("expires in 30s");
  });

  test("ls prints the remaining time of each lease", async () => {
    const cluster = await clusterAfter(
      ["lease", "grant", "30s"],
      ["put", "a", "1", "--lease", "2"],
      ["put", "b", "1", "--ttl", "1m"],
    );
    const text = await client(["lease", "ls"], { cluster });
    expect(text.stdout).toBe(
      "2  1 key  (30.0 s of 30s left)\n4  1 key, from put --ttl  (60.0 s of 1m left)\n",
    );
    const json = await client(["lease", "ls", "--json"], { cluster });
    expect(JSON.parse(json.stdout)).toEqual({
      ok: true,
      items: [
        { lease: 2, origin: "grant", ttlMs: 30_000, remainingMs: 30_000, keys: 1 },
        { lease: 4, origin: "put", ttlMs: 60_000, remainingMs: 60_000, keys: 1 },
      ],
      more: false,
    });
  });

  test("ls reads all pages", async () => {
    const cluster = new FakeCluster();
    const stdin = "lease grant 30s\n".repeat(1005);
    expect((await client([], { cluster, stdin })).exit).toBe(0);
    const { stdout } = await client(["lease", "ls", "--json"], { cluster });
    expect(JSON.parse(stdout).items).toHaveLength(1005);
  });

  test("works at the prompt, including with s-expressions", async () => {
    const cluster = new FakeCluster();
    const stdin = '(lease-grant 5000)\n(put "a" "1" (lease 2))\n(leases)\nlease revoke 2\n';
    const { exit, stdout } = await client([], { cluster, stdin });
    expect(exit).toBe(0);
    expect(
      stdout.split("\n").map((line) => line.split("  (revision")[0]?.split("  (1.9")[0]),
    ).toEqual([
      "ok  lease 2 granted, expires in 5s",
      "ok  a = 1, with lease 2",
      "2  1 key  (5.0 s of 5s left)",
      "ok  lease 2 revoked, 1 key deleted",
      "",
    ]);
  });

  test.each([
    [["lease", "grant", "50ms"], "ttl-out-of-range"],
    [["lease", "grant", "forever"], "bad-value"],
    [["lease", "revoke", "0"], "bad-value"],
    [["lease", "keep-alive", "x"], "bad-value"],
    [["put", "k", "v", "--ttl", "5"], "bad-value"],
    [["put", "k", "v", "--ttl", "9999999h"], "ttl-out-of-range"],
    [["put", "k", "v", "--ttl", "5s", "--lease", "3"], "conflicting-flags"],
  ] as const)("%j is a usage error, and nothing is sent", async (words, code) => {
    const cluster = new FakeCluster();
    const result = await client([...words, "--json"], { cluster });
    expect(result.exit).toBe(2);
    expect(result.error).toMatchObject({ code, applied: "no" });
    expect(cluster.requests).toHaveLength(0);
  });
});

describe("expire", () => {
  test.each([
    [["--ttl", "5s"], "k keeps its value, expires in 5"],
    [["--expires-at", "2040-01-31T17:00Z"], "expires at 2040-01-31T17:00:00.000Z"],
  ])("with %j sets the expiry of an existing key only", async (flags, text) => {
    const cluster = new FakeCluster();
    const missing = await client(["expire", "k", ...flags], { cluster });
    expect(missing).toMatchObject({ exit: 1, stderr: expect.stringContaining('expire "k"') });
    await client(["put", "k", "v", "--if-absent"], { cluster });
    expect((await client(["expire", "k", ...flags], { cluster })).stdout).toContain(text);
    expect(JSON.parse((await client(["get", "k", "--json"], { cluster })).stdout).value).toBe("v");
  });

  test.each([
    [[], "missing-argument"],
    [["--ttl", "5s", "--expires-at", "2040-01-31T17:00Z"], "conflicting-flags"],
  ])("with %j fails with %s", async (flags, code) => {
    expect((await client(["expire", "k", ...flags, "--json"])).error).toMatchObject({ code });
  });
});
