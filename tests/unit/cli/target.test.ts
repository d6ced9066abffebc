/** Tests that the CLI and the library locate the same cluster. */
import { afterAll, afterEach, expect, test } from "bun:test";
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { formatAddress } from "../../../src/base/address.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { resolveTarget, targetArgs } from "../../../src/cli/args/target.ts";
import { usageError } from "../../../src/cli/args/usage-errors.ts";
import { command, named } from "../../../src/cli/command.ts";
import type { NodeAddress } from "../../../src/client/nodes.ts";
import { writeClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { BoatError } from "../../../src/library/errors.ts";
import { findTarget } from "../../../src/library/target.ts";
import { ensureSecretFile, secretPath } from "../../../src/platform/secret-file.ts";
import { runArgv } from "./support.ts";

const data = mkdtempSync(join(tmpdir(), "rusty-boat-"));
const local = { id: nodeId(1), address: { host: "127.0.0.1", port: 9 }, pid: null, joinedAs: null };
writeClusterFile(data, {
  ...{ clusterId: 0xabc, basePort: 9, nodes: [local], initialNodeCount: 1, highestNodeId: 1 },
  ...{ secretFile: null, supervisor: null },
});
ensureSecretFile(secretPath(data));
afterAll(() => rmSync(data, { recursive: true }));

const original = { ...process.env };
afterEach(() => {
  for (const name of Object.keys(process.env)) if (!(name in original)) delete process.env[name];
  Object.assign(process.env, original);
});

const format = (nodes: readonly NodeAddress[]): string =>
  nodes.map(({ address }) => formatAddress(address)).join(" ");

type Variables = Partial<Record<"URL" | "NODES" | "SECRET_FILE" | "CLUSTER_ID", string>>;

function setVariables(variables: Variables): void {
  for (const [name, value] of Object.entries({ URL: "", NODES: "", DATA: data, ...variables }))
    process.env[`RUSTY_BOAT_${name}`] = value;
}

/**
 * Returns the nodes that the CLI finds and the nodes that the library finds with these environment
 * variables.
 */
async function nodesWith(variables: Variables): Promise<readonly string[]> {
  setVariables(variables);
  // The argument parser would fill in --nodes from its environment variable, so the test does the
  // same.
  const { nodes } = await resolveTarget({ data, nodes: variables.NODES || undefined });
  return [format(nodes), format((await findTarget({})).target.nodes)];
}

const [one, two] = ["127.0.0.1:1", "127.0.0.1:2"];

test.each([
  [{ URL: one }, one, one],
  [{ NODES: one }, one, one],
  [{ NODES: one, URL: two }, one, two],
  [{ NODES: "", URL: two }, two, two],
  [{ NODES: one, URL: " " }, one, one],
  [{ NODES: " ", URL: "", SECRET_FILE: "", CLUSTER_ID: "" }, "127.0.0.1:9", "127.0.0.1:9"],
])(
  "with the variables %j, the CLI uses %s and the library uses %s",
  async (variables, ...expected) => {
    expect(await nodesWith(variables)).toEqual(expected);
  },
);

test.each([
  `${one},${two}`,
  ` ${one} , ${two},\n`,
  `${one} ${two}`,
  `udp://${one},${two}`,
  `udp://${one}/,UDP://${two}`,
  `1=${one},node2 = udp://${two}`,
])(
  "the CLI and the library accept %j in both RUSTY_BOAT_URL and RUSTY_BOAT_NODES",
  async (list) => {
    const both = [`${one} ${two}`, `${one} ${two}`];
    expect(await nodesWith({ URL: list })).toEqual(both);
    expect(await nodesWith({ NODES: list })).toEqual(both);
  },
);

test.each([
  "db",
  ",",
  `0=${one}`,
  `x=${one}`,
  `tcp://${one}`,
  "ws://",
  `ws://${one},${two}`,
  "127.0.0.1:70000",
])(
  "the CLI and the library reject %j and name the variable, instead of using the local cluster",
  async (list) => {
    setVariables({ URL: list });
    await expect(resolveTarget({ data, nodes: undefined })).rejects.toThrow("RUSTY_BOAT_URL");
    const message = expect.stringContaining("RUSTY_BOAT_URL");
    await expect(findTarget({})).rejects.toMatchObject({ code: "invalid-address", message });
  },
);

test("the CLI accepts gateway URLs", async () => {
  const { gateways } = await resolveTarget({
    data,
    nodes: "wss://a.example, ws://b.example:7100/x?k=v",
  });
  expect(gateways).toEqual(["wss://a.example", "ws://b.example:7100/x?k=v"]);
});

test("a command that has no --nodes flag targets the data folder, regardless of environment variables", async () => {
  setVariables({ URL: one, NODES: two });
  expect((await resolveTarget({ data })).isLocalCluster).toBe(true);
});

test("the library finds the cluster and its secret through RUSTY_BOAT_DATA, and respects RUSTY_BOAT_CLUSTER_ID", async () => {
  setVariables({});
  const { target, hint } = await findTarget({});
  expect([target.cluster, hint([])]).toEqual([0xabc, `; nodes from ${data}/cluster.json`]);
  setVariables({ URL: one, CLUSTER_ID: "000000000def" });
  expect((await findTarget({})).target.cluster).toBe(0xdef);
  expect((await findTarget({ nodes: two })).target.cluster).toBe(0);
});

test("an unusable secret file results in a BoatError with the same code as in the CLI", async () => {
  const secretFile = join(data, "wrong");
  writeFileSync(secretFile, "text", { mode: 0o600 });
  const error = await findTarget({ nodes: one, secretFile }).catch((thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(BoatError);
  expect(error).toMatchObject({ code: "bad-secret" });
});

test.each(["mistyped", "empty"])(
  "an explicitly specified folder without a cluster is an error, unless nodes are also specified (%s folder)",
  async (name) => {
    const folder = join(data, name);
    if (name === "empty") mkdirSync(folder);
    process.env["RUSTY_BOAT_DATA"] = folder;
    const flags = { data: folder, dataSource: "--data", nodes: undefined, timeout: 1 };
    const message = expect.stringContaining(`no cluster in ${folder}`);
    const details = { suggestions: ["correct the path in --data", { command: "cluster up" }] };
    await expect(resolveTarget(flags)).rejects.toMatchObject({ message, details });
    const error = { code: "unreachable", message };
    await expect(findTarget({ timeoutMs: 1 })).rejects.toMatchObject(error);
    expect((await resolveTarget({ data: folder })).isDefaultAddress).toBe(true);
    expect(format((await resolveTarget({ ...flags, nodes: one })).nodes)).toBe(one);
    expect(format((await findTarget({ nodes: one })).target.nodes)).toBe(one);
  },
);

test.each([
  [["--data", "data"], {}, "--data"],
  [[], { RUSTY_BOAT_DATA: "data" }, "RUSTY_BOAT_DATA"],
  [[], { RUSTY_BOAT_DATA: "" }, null],
])(
  "with the arguments %j and the environment %j, the source of the data folder is %p",
  async (words, environment, expected) => {
    const sources: unknown[] = [];
    const run = async ({ args }) => void sources.push(args.dataSource);
    const root = named("rusty-boat", command({ description: "", examples: {}, args: {}, run }));
    await runArgv(root, words, { environment });
    expect(sources).toEqual([expected]);
  },
);

test.each([
  ["format-1-log", 0xd0c95d71c2e6],
  ["level-2/cluster", 0x28173f3bf3a4],
])(
  "a specified folder that contains only a journal (%s) identifies that journal's cluster",
  async (name, id) => {
    const folder = join(data, name);
    cpSync(
      join(import.meta.dir, "../../support/fixtures", name, "node1.log"),
      join(folder, "node1.log"),
    );
    process.env["RUSTY_BOAT_DATA"] = folder;
    const { target } = await findTarget({});
    const { clusterId } = await resolveTarget({ data: folder, dataSource: "--data" });
    expect([clusterId, target.cluster, target.mayFollow?.(0xabc)]).toEqual([id, id, false]);
  },
);

test("a typed folder with only cluster.json and a secret overrides RUSTY_BOAT_URL", async () => {
  const args = { data, dataSource: "--data", nodes: undefined };
  expect((await resolveTarget(args, { RUSTY_BOAT_URL: "db:1" })).clusterId).toBe(0xabc);
});

test.each([
  [{}, { RUSTY_BOAT_NODES: "db:1" }, "--data data"],
  [targetArgs, { RUSTY_BOAT_URL: "db:1", RUSTY_BOAT_DATA: "d" }, "--data d --nodes db:1"],
])("a suggestion selects the failed command's cluster (%#)", async (args, environment, flags) => {
  const suggestions = [{ command: "cluster status" }];
  const error = usageError({ code: "bad-value", message: "", reason: "", suggestions });
  const failing = command({
    description: "",
    examples: {},
    args,
    run: () => Promise.reject(error),
  });
  const { stderr } = await runArgv(named("x", failing), [], { environment });
  expect(stderr).toContain(`rusty-boat cluster status ${flags}\n`);
});
