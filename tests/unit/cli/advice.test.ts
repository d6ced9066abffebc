/** Tests what the command line says to a user who has tried the obvious thing. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { formatError } from "../../../src/cli/output/format-error.ts";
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

test("a command warns if a variable selects another cluster than --data, or a prefix is wide", async () => {
  const [production, trial, empty, keys] = [1, 2, 3, 4].map(() => temporaryFolder());
  const secretFile = join(keys, "secret");
  ensureSecretFile(secretFile);
  const listen = `127.0.0.1:${await freePorts()}`;
  const common = { secretFile, timeoutMs: 60_000, log: () => {} };
  await using boat = await open({ ...common, data: production, listen });
  await using _ = await open({ ...common, data: trial });
  await boat.put("k", "v");
  const run = (line: string, data: string) =>
    stderrOf([...line.split(" "), "--data", data, "--timeout=60s"], {
      RUSTY_BOAT_NODES: listen,
      RUSTY_BOAT_SECRET_FILE: secretFile,
    });
  for (const data of [trial, empty])
    expect(await run("client get k", data)).toMatch(/^warning: .*`env -u RUSTY_BOAT_NODES`/s);
  for (const data of [production, keys]) expect(await run("client get k", data)).toBe("");
  expect(await run(`client get k --nodes ${listen}`, trial)).toBe("");
  expect(await run("cluster down", trial)).not.toContain("warning");

  const create = (rest: string) => run(`cluster key create ${rest}`, production);
  expect(await create("a --write users/1")).toMatch(/"users\/12\/".*--wide-prefixes/s);
  expect(await boat.namedKeys()).toEqual([]);
  expect(await create("a --write users/1 --wide-prefixes")).toBe("");
  expect(await create("c --write users/1/ --read *")).toBe("");
});

test.each([
  [{ command: "cluster restore", options: { data: "new" } }, true, true],
  [{ command: "cluster status" }, false, true],
  [{ command: "cluster status" }, true, false],
  ["run `cluster doctor` first", false, true],
  ["run `cluster doctor --nodes HOST:PORT` first", false, false],
  [{ command: "cluster up" }, false, false],
])(
  "%j after a command that accepts --nodes (%p) unsets variables: %p",
  (one, acceptsNodes, unsets) => {
    const options = { format: "json", addressVariables: ["RUSTY_BOAT_URL"], acceptsNodes };
    const text = formatError({ details: { suggestions: [one] } }, options);
    expect(text.includes("env -u RUSTY_BOAT_URL rusty-boat cluster")).toBe(unsets);
  },
);
