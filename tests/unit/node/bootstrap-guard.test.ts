/** Tests the rules that keep a node that has lost its data from creating a second store. */
import { afterAll, expect, spyOn, test } from "bun:test";
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openLogs } from "../../../src/cli/commands/inspect/log-files.ts";
import { scanLog } from "../../../src/cli/commands/inspect/log-reader.ts";
import { findStartError } from "../../../src/cli/commands/inspect/verify.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { realMachine } from "../../../src/connection/client.ts";
import * as nodeClient from "../../../src/connection/node-client.ts";
import { toNodeConfig } from "../../../src/embedded/config.ts";
import { connect } from "../../../src/index.ts";
import { checkMayJoin } from "../../../src/node/join.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { systemRandom } from "../../../src/platform/system.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";

useFastMachine();

const basePort = await freePorts();
const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
afterAll(() => rmSync(folder, { recursive: true }));
const hostPort = (id) => `127.0.0.1:${basePort + id}`;

/** Starts a node with the options of `open`, so that it generates a random cluster ID. */
function start(name, options, changes = {}) {
  const timing = { heartbeatMs: 30, electionMs: 300 };
  const settings = { data: join(folder, name), insecure: true, ...timing, ...options };
  const warnings = [];
  const log = { print() {}, info() {}, warn: (text) => warnings.push(text) };
  const config = { ...toNodeConfig(settings, "open"), ...changes };
  return { ...startNode(config, log, processHost()), warnings };
}

async function until(isDone) {
  while (!isDone()) await Bun.sleep(25);
}

const codeOf = (node) =>
  node.stopped.then(
    () => "stopped",
    (error) => error.details.code,
  );

const statusesOf = (nodes) => nodes.flatMap((node) => parseNodeStatus(node.describe()) ?? []);
const stopAll = (nodes) =>
  Promise.all(nodes.map((one) => one.stop({ transfersLeadership: false })));

/** Returns the contents of a node's files, without its lock files. */
const filesOf = (name) =>
  readdirSync(join(folder, name))
    .filter((file) => file.startsWith("node") && !file.includes("lock"))
    .map((file) => [file, readFileSync(join(folder, name, file), "base64")]);

/** Returns functions that start the nodes of one cluster, in folders whose names begin with `name`. */
function site(name) {
  const common = { clusterId: "0000000000c2" };
  const first = (options = {}, changes = {}, disk = 1) =>
    start(`${name}${disk}`, { ...common, listen: hostPort(1), ...options }, changes);
  const joined = (id) => start(`${name}${id}`, { id, listen: hostPort(id), join: hostPort(1) });
  const found = async () => {
    const founder = first();
    await founder.admitted;
    return founder;
  };
  const grow = async (ids) => {
    await (await found()).stop();
    const nodes = [first({ bootstrap: false }), ...ids.map(joined)];
    const hasGrown = ({ members }) => members.voters.length === nodes.length && !members.isChanging;
    await until(() => statusesOf(nodes).filter(hasGrown).length === nodes.length);
    return nodes;
  };
  return { first, joined, found, grow };
}

test("a node joins only after the first node has been restarted without bootstrap", async () => {
  const { first, joined, found } = site("join");
  const founder = await found();
  const refusal = await joined(2).stopped.catch(({ details }) => details);
  expect([refusal.code, filesOf("join2")]).toEqual(["bootstrap-enabled", []]);
  expect(refusal.message).toContain("while node 1 runs without --no-bootstrap");
  await founder.stop();
  const nodes = [first({ bootstrap: false }), joined(2)];
  await nodes[1].admitted;
  await stopAll(nodes);
  expect(nodes.flatMap(({ warnings }) => warnings)).toEqual([]);
});

test("the leader refuses a node that has not looked at the members, and logs that once", async () => {
  const founder = await site("leader").found();
  const member = { id: 2, address: { host: "127.0.0.1", port: basePort + 2 }, incarnation: 5 };
  const request = {
    action: { kind: "change", changes: [{ kind: "add", member }] },
    nodes: () => [{ host: "127.0.0.1", port: basePort + 1 }],
    ...{ clusterId: 0xc2, keys: wellKnownKeys, timeoutMs: 60_000 },
  };
  for (let count = 0; count < 2; count++)
    expect(await nodeClient.runAdminRequest(request)).toEqual({
      kind: "refused",
      reason: "bootstrap-enabled",
    });
  await founder.stop();
  expect(founder.warnings).toEqual([expect.stringMatching(/let n2 join.*--no-bootstrap/)]);
});

test.each([
  ["is the given node", { 2: "(bootstraps-alone)" }, "node 2"],
  ["is only listed by the given node", { 1: "(bootstraps-alone)" }, "node 1"],
  ["was removed", { 1: "(bootstraps-alone) (removed)" }, true],
  ["belongs to another cluster", { 1: "(bootstraps-alone)", otherCluster: 1 }, true],
  ["is down, like all others", { isDown: true }, false],
])("the check before a join, if a bootstrapping node %s", async (_name, given, expected) => {
  const at = (id) => ({ host: "127.0.0.1", port: id });
  const answerOf = ({ port: id }) => ({
    kind: given.isDown ? "refused" : "answered",
    cluster: given.otherCluster === id ? 8 : 7,
    text: `(node ${id} (role follower) (term 4) (commit 9) (log (last 9))
      (addresses (1 "127.0.0.1:1") (2 "127.0.0.1:2")) ${given[id] ?? ""})`,
  });
  using _ = spyOn(nodeClient, "queryStatus").mockImplementation(async ({ nodes }) =>
    nodes.map(answerOf),
  );
  const config = { id: 3, join: { addresses: [at(2)] }, advertise: at(3) };
  const result = await checkMayJoin(config, { keys: wellKnownKeys, cluster: 7 }).catch(
    ({ message }) => /while (node \d)/.exec(message)[1],
  );
  expect(result).toBe(expected);
});

test("a member that would bootstrap alone changes no file, and starts once it is alone again", async () => {
  const { first, joined, grow } = site("member");
  await stopAll(await grow([2]));
  const files = filesOf("member1");
  const withoutJoin = { id: 2, listen: hostPort(2) };
  expect(await codeOf(first())).toBe("bootstrap-enabled");
  expect(await codeOf(first({ repair: true }))).toBe("bootstrap-enabled");
  expect(await codeOf(start("member2", withoutJoin))).toBe("bootstrap-enabled");
  expect(filesOf("member1")).toEqual(files);

  const log = join(folder, "member1/node1.log");
  const intact = readFileSync(log);
  writeFileSync(log, Buffer.from(intact).fill(255, 300, 304));
  expect(await codeOf(first({ repair: true }))).toBe("bootstrap-enabled");
  writeFileSync(log, intact);

  const nodes = [first({}, { isSupervised: true }), joined(2)];
  await nodeClient.runAdminRequest({
    action: { kind: "change", changes: [{ kind: "remove", id: 2 }] },
    nodes: () => [1, 2].map((id) => ({ host: "127.0.0.1", port: basePort + id })),
    ...{ clusterId: 0xc2, keys: wellKnownKeys, timeoutMs: 60_000 },
  });
  await until(() => statusesOf(nodes)[0].members.outgoing.length === 0);
  await stopAll(nodes);
  const alone = first();
  await alone.admitted;
  expect(await codeOf(joined(3))).toBe("bootstrap-enabled");
  await alone.stop();
});

test("the only voter needs --no-bootstrap even if all other members are learners", async () => {
  const { first, found } = site("learner");
  await (await found()).stop();
  const learner = { id: 2, listen: hostPort(2), join: hostPort(1), learner: true };
  const nodes = [first({ bootstrap: false }), start("learner2", learner)];
  await nodes[1].admitted;
  expect(statusesOf(nodes)[0].members).toMatchObject({ voters: [1], learners: [2] });
  await stopAll(nodes);
  const again = first();
  again.admitted.then(() => again.stop()).catch(() => undefined);
  expect(await codeOf(again)).toBe("bootstrap-enabled");
});

test("a node that has founded a cluster of its own refuses to start with `join`", async () => {
  const { first, found } = site("own");
  await (await found()).stop();
  const files = filesOf("own1");
  expect(await codeOf(first({ id: 1, join: hostPort(2) }))).toBe("join-refused");
  expect(filesOf("own1")).toEqual(files);
});

test("the leader stops a first node that has lost its folder and bootstraps again", async () => {
  const { first, grow } = site("lost");
  const [founder, ...others] = await grow([2, 3]);
  await founder.stop();
  expect(await codeOf(first({}, {}, "-empty"))).toBe("node-rejected");

  const startErrorOf = (name) => {
    const [log] = openLogs([join(folder, name, "node1.log")], "log");
    const error = findStartError(scanLog(log, "first-segment"));
    log.close();
    return error?.details.code;
  };
  expect(startErrorOf("lost-empty")).toBe("node-rejected");

  // The mark does not apply to the original files.
  const [onEmpty, onOriginal] = ["lost-empty", "lost1"].map((name) =>
    join(folder, name, "node1.rejected"),
  );
  renameSync(onEmpty, onOriginal);
  expect(startErrorOf("lost1")).toBeUndefined();
  const original = first({ bootstrap: false });
  await until(() => statusesOf([original]).some(({ leader }) => leader !== null));
  expect(statusesOf([original])).toMatchObject([{ rejectedBy: [] }]);
  await stopAll([original, ...others]);

  // It applies to its own files, even without a port.
  renameSync(onOriginal, onEmpty);
  expect(await codeOf(start("lost-empty", {}))).toBe("node-rejected");
});

test.each([{}, { id: 1, peers: `1=${hostPort(1)},2=${hostPort(2)}` }])(
  "without bootstrap, a node with the options %j creates no journal",
  async (options) => {
    const node = start("disabled", { ...options, bootstrap: false });
    expect(await codeOf(node)).toBe("bootstrap-disabled");
    expect(existsSync(join(folder, "disabled/node1.log"))).toBe(false);
  },
);

test("a single node with a snapshot warns if --peers lists nodes that were never members", async () => {
  const clusterId = "0000000000c1";
  const options = { id: 1, listen: hostPort(1), clusterId };
  const alone = start("alone", options, { snapshotEntries: 2, segmentBytesMax: 4096 });
  await alone.admitted;
  const boat = await connect({ nodes: hostPort(1), timeoutMs: 60_000 });
  const hasFile = (end) => readdirSync(join(folder, "alone")).some((name) => name.endsWith(end));
  // Write until the first segment has been closed and then removed.
  for (let count = 0; count < 10 || hasFile("000000000000001.log"); count++)
    await boat.put("k", "v".repeat(2000));
  await boat.dispose();
  await alone.stop();
  expect(alone.warnings).toEqual([]);
  const again = start("alone", { ...options, peers: `1=${hostPort(1)},2=${hostPort(2)}` });
  await again.admitted;
  await again.stop();
  expect(again.warnings).toEqual([expect.stringMatching(/cannot add node 2 .* --join/)]);
});

test("a client with a named key uses the store that knows the key", async () => {
  const secretFile = join(folder, "secret");
  writeFileSync(secretFile, `peer:${"5a".repeat(32)}\n`, { mode: 0o600 });
  const nodes = [1, 2].map((id) =>
    start(`keyed${id}`, { listen: hostPort(id), insecure: false, secretFile }),
  );
  await Promise.all(nodes.map(({ admitted }) => admitted));
  await using operator = await connect({ nodes: hostPort(2), secretFile, timeoutMs: 60_000 });
  await operator.put("app/k", "v");
  const secret = await operator.createKey("app", { write: "app/" });
  const increment = async (ids) => {
    await using boat = await connect({ nodes: ids.map(hostPort), secret, timeoutMs: 10_000 });
    return await boat.increment("app/n").catch(({ code }) => code);
  };
  // A client normally begins at a random address. Here, it begins at the first of two.
  const random = systemRandom();
  using _ = spyOn(realMachine, "random").mockReturnValue({
    below: (count) => (count === 2 ? 0 : random.below(count)),
  });
  using warnings = spyOn(process, "emitWarning").mockImplementation(() => {});
  const outcomes = [];
  for (const ids of [[1, 2], [2, 1], [1], [1, 3], [3, 1]]) outcomes.push(await increment(ids));
  await Promise.all(nodes.map((node) => node.stop()));
  expect(outcomes).toEqual([1, 2, "not-permitted", "not-permitted", "not-permitted"]);
  const warning = expect.stringContaining("a store that does not know its key");
  expect(warnings.mock.calls.map(([text]) => text)).toEqual([warning, warning]);
});
