/** Tests how a node that runs alone finds out that it is a member of another cluster. */
import { afterAll, expect, spyOn, test } from "bun:test";
import { existsSync, mkdtempSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openLogs } from "../../../src/cli/commands/inspect/log-files.ts";
import { scanLog } from "../../../src/cli/commands/inspect/log-reader.ts";
import { findStartError } from "../../../src/cli/commands/inspect/verify.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { MemberSearch, statusOfFounder } from "../../../src/client/stores/member-search.ts";
import { realMachine } from "../../../src/connection/client.ts";
import { findBootstrappingMembers } from "../../../src/diagnostics/diagnosis.ts";
import { toNodeConfig } from "../../../src/embedded/config.ts";
import { connect } from "../../../src/index.ts";
import { derivedClusterId } from "../../../src/node/config.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { createMemberSearch } from "../../../src/node/search-driver.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { systemRandom } from "../../../src/platform/system.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { ManualClock } from "../library/calls/support.ts";

const addressOf = (id) => ({ host: "10.0.0.1", port: 7100 + id });
const peersOf = (...ids) => new Map(ids.map((id) => [id, addressOf(id)]));

/** Formats a node's status. By default, node 2 leads the voters 1, 2 and 3. */
function statusOf(id, { leader = 2, voters = [1, 2, 3], first = "10.0.0.1:7101", more = "" }) {
  const addresses = voters.map(
    (one) => `(${one} "${one === 1 ? first : `10.0.0.1:${7100 + one}`}")`,
  );
  return `(node ${id} (role ${id === leader ? "leader" : "follower"}) (term 4) (commit 9) (log (last 9))
    ${leader === null ? "" : `(leader ${leader})`} (members (voters ${voters.join(" ")}))
    (addresses ${addresses.join(" ")}) ${more})`;
}

const rejected = { ids: [2, 3], leader: 2 };
const unrelated = { ids: [], leader: null };
const otherId = { own: 0 };
const began = (kind) => ({
  identity: { id: 2 ** 45, parent: 0, unnamedUntil: kind === "founded" ? 1 : 0 },
  ...(kind && { lineage: { origin: { kind, unixMs: 5000 }, members: [] } }),
});

test.each([
  ["the members have a leader", {}, rejected],
  ["another sender never responds", { silent: 4 }, rejected],
  ["the members have no leader", { all: { leader: null } }, { ids: [2, 3], leader: null }],
  ["only the leader responds", { down: 3, sender: 2 }, { ids: [2], leader: null }],
  ["the sender knows that it was removed", { all: { more: "(removed)" } }, unrelated],
  ["the cluster has no such member", { all: { voters: [2, 3] } }, unrelated],
  ["only a lagging follower lists the node", { 2: { voters: [2, 3] } }, unrelated],
  ["the node has moved", { all: { first: "10.0.0.9:7101" } }, rejected],
  ["the node generates its cluster ID", otherId, rejected],
  ["the node derives its cluster ID", { own: derivedClusterId(peersOf(1)) }, rejected],
  ["the node was recovered", { ...otherId, self: began("recovered") }, unrelated],
  ["the node has restored a backup", { ...otherId, self: began("restored") }, rejected],
  [
    "the node has restored a backup, and one member is left",
    { ...otherId, self: began("restored"), down: 3, sender: 2, all: { leader: null } },
    { ids: [2], leader: null },
  ],
  [
    "an earlier release has recovered or restored the node",
    { ...otherId, self: { ...began(), cluster: 8 } },
    unrelated,
  ],
  [
    "the node's clock was far behind",
    { ...otherId, self: began("founded"), all: { more: "(origin founded 9000)" } },
    rejected,
  ],
  ["the node is joined while it searches", { isJoined: true }, unrelated],
  ["the operator has chosen another cluster ID", { own: 8 }, unrelated],
  [
    "another cluster lists the ID at another address",
    { ...otherId, all: { first: "10.0.0.9:7101" } },
    unrelated,
  ],
  [
    "another cluster was started with --peers",
    { ...otherId, 3: { more: "(initial-members 1 2 3)" } },
    unrelated,
  ],
  [
    "another cluster of an earlier release was started with --peers",
    { ...otherId, cluster: derivedClusterId(peersOf(1, 2, 3)) },
    unrelated,
  ],
])("the members that are found if %s", async (_, given, expected) => {
  const { own = 7, cluster = 7, sender = 3, down = null, all = {} } = given;
  let isAlone = true;
  const query = async ({ nodes }) =>
    nodes.some(({ port }) => port - 7100 === given.silent)
      ? new Promise(() => {})
      : nodes.map(({ port }) => {
          isAlone = given.isJoined !== true;
          const id = port - 7100;
          if (id === down) return { kind: "refused" };
          return { kind: "answered", cluster, text: statusOf(id, { ...all, ...given[id] }) };
        });
  const listen = addressOf(1);
  const config = { id: 1, listen, advertise: listen, peers: peersOf(1), clusterId: own };
  const { promise, resolve: onResult, reject: onError } = Promise.withResolvers();
  const status = () => (isAlone ? { ...statusOfFounder(1), ...given.self } : null);
  const options = { config, keys: wellKnownKeys, cluster: own, query, status, onResult, onError };
  const search = createMemberSearch(options);
  search.onPeer(addressOf(sender));
  if (given.silent) search.onPeer(addressOf(given.silent));
  search.searchAfter(0);
  expect(await promise).toEqual(expected);
});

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
  return { ...startNode(config, log, processHost), warnings };
}

async function until(isDone) {
  while (!isDone()) await Bun.sleep(25);
}

const codeOf = (node) =>
  node.stopped.then(
    () => "stopped",
    (error) => error.details.code,
  );

test("a sender is asked when the next search begins, or at once during a search", async () => {
  const clock = new ManualClock();
  const asked = [];
  const search = new MemberSearch({ clock, self: () => ({}), ask: ({ port }) => asked.push(port) });
  search.onPeer(addressOf(2));
  expect(asked).toEqual([]);
  await clock.advance(clock.delays[0]);
  search.onPeer(addressOf(3));
  expect(asked).toEqual([7102, 7103]);
});

test("a first node that has lost its folder never runs next to its cluster", async () => {
  const startFirst = (name, options = {}) => start(name, { listen: hostPort(1), ...options });
  const startJoined = (id) => start(`n${id}`, { id, listen: hostPort(id), join: hostPort(1) });
  const statusesOf = (nodes) => nodes.flatMap((node) => parseNodeStatus(node.describe()) ?? []);
  const first = startFirst("n1");
  await first.admitted;
  expect(findBootstrappingMembers(statusesOf([first]))).toEqual([]);
  let others = [startJoined(2), startJoined(3)];
  const hasGrown = ({ members }) => members.voters.length === 3 && !members.isChanging;
  await until(() => statusesOf([first, ...others]).filter(hasGrown).length === 3);
  expect(findBootstrappingMembers(statusesOf([first, ...others]))).toEqual([1]);
  const isBootstrapWarning = (text) => /^If node 1 loses .* --no-bootstrap/.test(text);
  await until(() => [first, ...others].every(({ warnings }) => warnings.some(isBootstrapWarning)));
  expect([first, ...others].map(({ warnings }) => warnings.length)).toEqual([1, 1, 1]);
  await first.stop();

  // The members are running, with and then without a leader.
  const patient = { heartbeatMs: 60, electionMs: 1000 };
  await until(() => statusesOf(others).some(({ role }) => role === "leader"));
  expect(await codeOf(startFirst("empty", patient))).toBe("node-rejected");
  expect(existsSync(join(folder, "empty/node1.log"))).toBe(false);
  await others[1].stop({ transfersLeadership: false });
  expect(await codeOf(startFirst("empty", patient))).toBe("node-rejected");
  expect(await codeOf(startFirst("other", patient))).toBe("cluster-exists");

  // The members are down at first, and then return one after the other.
  await Promise.all(others.map((node) => node.stop({ transfersLeadership: false })));
  const second = startFirst("second");
  await second.admitted;
  const boat = await connect({ nodes: hostPort(1), timeoutMs: 60_000 });
  await boat.put("k", "accepted alone");
  await boat.dispose();
  others = [startJoined(2)];
  await until(() => second.warnings.length > 0);
  expect(second.warnings).toEqual([expect.stringContaining("another cluster by node 2.")]);
  others.push(startJoined(3));
  expect(await codeOf(second)).toBe("node-rejected");

  const startErrorOf = (name) => {
    const [log] = openLogs([join(folder, name, "node1.log")], "log");
    const error = findStartError(scanLog(log, "first-segment"));
    log.close();
    return error?.details.code;
  };
  expect(startErrorOf("second")).toBe("node-rejected");

  // The mark does not apply to the original files.
  renameSync(join(folder, "second/node1.rejected"), join(folder, "n1/node1.rejected"));
  expect(startErrorOf("n1")).toBeUndefined();
  const original = startFirst("n1", { bootstrap: false });
  await until(() => statusesOf([original]).some(({ leader }) => leader !== null));
  expect(statusesOf([original])).toMatchObject([{ rejectedBy: [], bootstrapsAlone: false }]);
  expect(original.warnings.filter(isBootstrapWarning)).toEqual([]);
  await Promise.all([original, ...others].map((node) => node.stop({ transfersLeadership: false })));

  // It applies to its own files, even without a port.
  renameSync(join(folder, "n1/node1.rejected"), join(folder, "second/node1.rejected"));
  expect(await codeOf(start("second", {}))).toBe("node-rejected");
});

test.each([{}, { id: 1, peers: `1=${hostPort(1)},2=${hostPort(2)}` }])(
  "without bootstrap, a node with the options %j creates no journal",
  async (options) => {
    const node = start("disabled", { ...options, bootstrap: false });
    expect(await codeOf(node)).toBe("bootstrap-disabled");
    expect(existsSync(join(folder, "disabled/node1.log"))).toBe(false);
  },
);

test("a node that is stopped while it listens for members creates no journal", async () => {
  const node = start("stopped", { listen: hostPort(1), heartbeatMs: 60, electionMs: 600 });
  await node.stop();
  expect(existsSync(join(folder, "stopped/node1.log"))).toBe(false);
});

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
