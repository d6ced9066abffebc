/**
 * Tests how `connect` finds its cluster from options, environment variables and a data folder. No
 * requests are sent.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import * as search from "../../../../src/connection/cluster-search.ts";
import * as browser from "../../../../src/library/browser-environment.ts";
import * as environment from "../../../../src/library/environment.ts";
import { findTarget, keysOfSecret } from "../../../../src/library/target.ts";
import * as hosts from "../../../../src/platform/resolve-host.ts";
import { wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { restoreStubs, stub } from "../../../support/harness/stubs.ts";
import { Folder } from "../../cli/inspect-support.ts";
import { errorOf } from "../recipe-support.ts";
import { address, refusalOf } from "./support.ts";

let folder: Folder;
beforeEach(() => {
  folder = new Folder();
});
afterEach(() => {
  restoreStubs();
  folder[Symbol.dispose]();
});

const nodes = "127.0.0.1:1";
const save = (cluster: string, address = nodes) =>
  writeFileSync(folder.file("cluster.json"), JSON.stringify({ cluster, nodes: [{ address }] }));

function find(options = {}, variables = {}) {
  stub(environment, "readVariables", () => ({ RUSTY_BOAT_DATA: folder.path, ...variables }));
  return findTarget(options);
}

const reports = (kind, id = null) => [{ id, address: address(1), reachability: { kind } }];

test.each([
  ["the nodes option", { nodes }, { RUSTY_BOAT_URL: "/", RUSTY_BOAT_CLUSTER_ID: "ignored" }],
  ["RUSTY_BOAT_URL", {}, { RUSTY_BOAT_URL: nodes, RUSTY_BOAT_NODES: "/" }],
  ["RUSTY_BOAT_NODES", {}, { RUSTY_BOAT_NODES: nodes }],
])(
  "the error hint names %s as the source of the nodes, and mentions a secret only if a node wants one",
  async (source, options, variables) => {
    const { target, hint } = await find(options, variables);
    expect([target.nodes, target.keys, target.mayFollow(5)]).toEqual([
      [{ id: null, address: address(1) }],
      wellKnownKeys,
      true,
    ]);
    expect(hint(reports("other-secret"))).toStartWith(
      `; nodes from ${source}. Nodes with a secret`,
    );
    for (const kind of ["refused", "silent"])
      expect(hint(reports(kind))).toBe(
        `; nodes from ${source}. Nodes use UDP; through a TCP tunnel, connect to a node's HTTP server with ws://HOST:PORT`,
      );
    const withSecret = await find({ ...options, secret: `peer:${"ab".repeat(32)}` }, variables);
    expect(withSecret.hint(reports("other-secret"))).toBe(
      `; nodes from ${source}. Check that the key or secret belongs to this cluster`,
    );
  },
);

test("the error hint asks for more addresses if the client has only ever known one node", async () => {
  const { hint } = await find({ nodes });
  const origin = "; nodes from the nodes option";
  const advice = `${origin}. This client knows no other node; if the cluster has more, connect with all their addresses`;
  expect(hint(reports("refused", 1))).toBe(advice);
  expect(hint([...reports("refused", 1), ...reports("silent", 1)])).toBe(advice);
  expect(hint([...reports("refused", 1), ...reports("silent", 2)])).toBe(origin);
  expect(hint([...reports("refused", 1), ...reports("silent")])).toBe(origin);
  expect(hint(reports("other-cluster", 1))).toBe(origin);
  save("1a");
  expect((await find()).hint(reports("refused", 1))).not.toContain("no other node");
});

test("the error hint explains how to start a cluster only if none runs at the default address", async () => {
  for (const name of ["readClusterFile", "findSecretFile"]) stub(environment, name, () => null);
  const { hint } = await find({}, { RUSTY_BOAT_DATA: "" });
  expect(hint(reports("refused"))).toMatch(
    /because data has no cluster.json and RUSTY_BOAT_URL is not set.\n.*cluster up 3$/,
  );
  expect(hint(reports("other-secret"))).toContain(
    "cluster client-secret --secret-file CLUSTER_SECRET_FILE",
  );
  for (const kind of ["other-secret", "other-cluster"])
    expect(hint(reports(kind))).not.toContain("cluster up");
  expect(hint(reports("refused", 1))).not.toContain("cluster up");
});

test("a client follows the cluster in its data folder, unless RUSTY_BOAT_CLUSTER_ID is set", async () => {
  save("1a");
  const { target } = await find();
  const { target: bound } = await find({}, { RUSTY_BOAT_CLUSTER_ID: "00000000001B" });
  expect([target.cluster, bound.cluster, target.mayFollow(2)]).toEqual([26, 27, false]);
  save("2");
  expect([target.mayFollow(2), bound.mayFollow(2)]).toEqual([true, false]);
  save("2", "/");
  expect(target.mayFollow(2)).toBe(false);
  stub(environment, "readClusterFile", () => null);
  stub(environment, "readJournalCluster", () => 2);
  expect(target.mayFollow(2)).toBe(true);
});

const invalid = "invalid-argument no: connect:";
test.each([
  [
    { x: 1 },
    {},
    `${invalid} \`x\` is unknown; the argument must be an object with only these fields: nodes, secretFile, secret, timeoutMs`,
  ],
  [{ nodes: [nodes, 1] }, {}, `${invalid} \`nodes\` must be a string or an array of strings`],
  [{ secret: 1 }, {}, `${invalid} \`secret\` must be a string`],
  [{ secretFile: 1 }, {}, `${invalid} \`secretFile\` must be a string`],
  [
    {},
    { RUSTY_BOAT_CLUSTER_ID: "0".repeat(13) },
    `${invalid} RUSTY_BOAT_CLUSTER_ID must be 12 hex digits`,
  ],
  [
    { nodes: "/" },
    {},
    'invalid-address no: "/" in the nodes option is not an address: use host:port',
  ],
  [{ nodes, secret: "x" }, {}, "bad-secret no: the secret option is not a valid key"],
  [
    { timeoutMs: 1 },
    {},
    /unreachable no: there is no cluster in .*: RUSTY_BOAT_DATA points to .*RUSTY_BOAT_URL$/,
  ],
  [{ nodes }, {}, /^BoatError unknown-host no: cannot connect to the cluster: .*:1$/],
])("connect rejects the options %j with the environment %j", async (options, variables, text) => {
  stub(hosts, "resolveAddress", async () => null);
  expect(await refusalOf(find(options, variables))).toMatch(text);
});

test("a configuration error reports its cause", async () => {
  expect((await errorOf(find({ timeoutMs: 1 }))).cause).toBeInstanceOf(
    search.NoClusterInFolderError,
  );
  save("1", "a:b");
  expect(await refusalOf(find())).toBe(
    `BoatError bad-cluster-file no: cannot read ${folder.file("cluster.json")}: "a:b" is not an address`,
  );
  expect(await refusalOf(() => keysOfSecret(1))).toContain("bad-secret");
});

test("the browser build has no UDP, environment variables or files, and its hints do not rely on them", async () => {
  expect(Object.keys(browser)).toEqual(Object.keys(environment));
  expect([
    browser.hasUdp,
    browser.readVariables(),
    browser.readClusterFile(),
    browser.readJournalCluster(),
    browser.findSecretFile(),
  ]).toEqual([false, {}, null, null, null]);
  expect(await refusalOf(browser.followSecretFile)).toMatch(
    /secret-unreadable no: .* as the secret option$/,
  );
  expect(browser.noSecretHint).toEndWith("as the secret option");
  expect(browser.noConnectionHint).toContain("--http-origin");
});

test("suggested commands have placeholders unless the CLI finds the cluster by itself", async () => {
  save("00000000000a");
  const targets = [await find(), await find({ nodes }), await find({}, { RUSTY_BOAT_URL: nodes })];
  const placeholders = "--nodes HOST:PORT --secret-file FILE";
  expect(targets.map(({ target }) => target.clusterFlags.join(" "))).toEqual([
    "",
    placeholders,
    placeholders,
  ]);
});
