/** Tests what the command line says to a user who has tried the obvious thing. */
import { expect, test } from "bun:test";
import { copyFileSync } from "node:fs";
import { join } from "node:path";
import { resolveTarget } from "../../../src/cli/args/target.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { open } from "../../../src/embedded.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { client, FakeCluster, report } from "./client-support.ts";
import { runArgv } from "./support.ts";

const stderrOf = async (words: string[], environment = {}) =>
  (await runArgv(rootCommand, words, { environment })).stderr;

test.each([
  [["up", "5"], "fix  rusty-boat cluster up 5\n"],
  [["--data", "d", "set", "k", "a b"], "rusty-boat client put --data d k 'a b'\n"],
  [["snapshot"], /cluster backup.*cluster show.*--at last/s],
  [["inspect", join(temporaryFolder(), "node1.log")], "rusty-boat cluster up"],
  [["client", "queue", "add", "q", '{"a":1,\n b}'], 'unexpected "b" at line 2, column 2'],
  [["client", "queue", "add", "q", "[1"], "unexpected end at line 1, column 3"],
])("the error of %j contains %p", async (words, expected) => {
  expect(await stderrOf(words)).toMatch(expected);
});

test("an unreachable address mentions ws://, and the default one also `cluster up`", async () => {
  const cluster = new FakeCluster();
  const nodes = [report(1, { kind: "refused" })];
  cluster.behavior = () => ({ kind: "rejected", reason: { kind: "unreachable" }, nodes });
  for (const isDefaultAddress of [true, false]) {
    const connection = { isLocalCluster: false, isDefaultAddress };
    const { stderr } = await client(["put", "k", "v"], { cluster, connection });
    expect(stderr).toMatch(/UDP.*ws:/);
    expect(stderr.includes("cluster up")).toBe(isDefaultAddress);
  }
});

test("`export --sexpr` says that it prints JSON", async () => {
  const { stdout, stderr } = await client(["export", "--sexpr"]);
  expect(stderr).toContain("always JSON");
  expect(await client(["export"])).toMatchObject({ stdout, stderr: "" });
});

test("a typed --data overrides the address variables, unless it only supplies the secret", async () => {
  const [production, trial, empty, keys] = [1, 2, 3, 4].map(() => temporaryFolder());
  const secretFile = join(keys, "secret");
  ensureSecretFile(secretFile);
  const listen = `127.0.0.1:${await freePorts()}`;
  const common = { secretFile, timeoutMs: 60_000, log: () => {} };
  await using live = await open({ ...common, data: production, listen });
  await using scratch = await open({ ...common, data: trial });
  await live.put("k", "live");
  await scratch.put("k", "scratch");
  copyFileSync(secretFile, join(trial, "secret"));
  const get = (environment: object, ...flags: string[]) =>
    runArgv(rootCommand, ["client", "get", "k", "--timeout=60s", ...flags], { environment });
  const nodes = { RUSTY_BOAT_NODES: listen };
  const both = { ...nodes, RUSTY_BOAT_SECRET_FILE: secretFile };
  for (const [environment, flags, stdout] of [
    [both, ["--data", trial], "scratch"],
    [nodes, ["--data", trial], "scratch"],
    [{ ...both, RUSTY_BOAT_CLUSTER_ID: "000000000abc" }, ["--data", trial], "scratch"],
    [both, ["--data", trial, "--nodes", listen], "live"],
    [{ ...both, RUSTY_BOAT_DATA: trial }, [], "live"],
    [nodes, ["--data", keys], "live"],
  ])
    expect(await get(environment, ...flags)).toEqual({ exit: 0, stdout, stderr: "" });
  for (const data of [empty, keys])
    expect((await get(both, "--data", data, "--timeout=1ms")).stderr).toContain("no cluster in");

  const args = { data: trial, nodes: undefined };
  const url = { RUSTY_BOAT_URL: listen };
  const sources = ["--data", "RUSTY_BOAT_DATA"].map(
    async (dataSource) => (await resolveTarget({ ...args, dataSource }, url)).source,
  );
  expect(await Promise.all(sources)).toEqual([expect.stringContaining(trial), "RUSTY_BOAT_URL"]);
});

test.each([
  [[], "NODES", "cluster status --nodes db:1\n"],
  [["--data", "data"], "NODES", "cluster status --data data\n"],
  [["--data", "d"], "URL", "cluster status --data d\n"],
])(
  "after `client put %j` with RUSTY_BOAT_%s, a suggestion keeps the cluster",
  async (flags, name, line) => {
    const cluster = new FakeCluster();
    cluster.behavior = () => ({ kind: "rejected", reason: { kind: "no-leader" }, nodes: [] });
    const environment = { [`RUSTY_BOAT_${name}`]: "db:1" };
    const { stderr } = await client(["put", "k", "v", ...flags], { cluster, environment });
    expect(stderr.replaceAll("client status", "cluster status")).toContain(line);
  },
);

test("commands refuse to expose a store: by a wide prefix, a useless key, or an open etcd port", async () => {
  const [guarded, plain] = [temporaryFolder(), temporaryFolder()];
  const secretFile = join(temporaryFolder(), "secret");
  ensureSecretFile(secretFile);
  const common = { timeoutMs: 60_000, log: () => {} };
  await using boat = await open({ ...common, data: guarded, secretFile });
  await using unprotected = await open({ ...common, data: plain });
  const run = (line: string, data: string) => stderrOf([...line.split(" "), "--data", data]);
  const create = (rest: string, data = guarded) =>
    run(`cluster key create ${rest} --timeout=60s`, data);
  expect(await create("a --write users/1")).toMatch(/"users\/12\/".*--wide-prefixes/s);
  expect(await boat.namedKeys()).toEqual([]);
  expect(await create("a --write users/1 --wide-prefixes")).toBe("");
  expect(await create("b --write users/1/ --read *")).toBe("");

  expect(await create("a --write a/", plain)).toContain("error[no-secret]");
  await expect(unprotected.createKey("a", { write: "a/" })).rejects.toThrow("has no secret");
  expect(await unprotected.namedKeys()).toEqual([]);
  expect(await run("cluster etcd", plain)).toMatch(
    /every process on this machine.*--etcd-insecure/s,
  );
});
