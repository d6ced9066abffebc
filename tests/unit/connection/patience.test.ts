/**
 * Tests that requests to individual nodes succeed over a slow link if the caller's timeout allows
 * it, and that they stop at that timeout.
 */
import { afterEach, expect, test } from "bun:test";
import { BackupSource } from "../../../src/backup/source.ts";
import {
  hasResponse,
  isQuorumKnown,
  NodeClient,
  queryPatiently,
  runAdminRequest,
} from "../../../src/connection/node-client.ts";
import { Patience } from "../../../src/connection/patience.ts";
import { sleep } from "../../../src/platform/sleep.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const nodes = [1, 2, 3].map((id) => ({ id, pid: null, address: { host: "127.0.0.1", port: id } }));
const statusOf = (id: number) => ({
  ...{ kind: "status", cluster: 7 },
  text: `(node ${id} (role ${id === 1 ? "leader" : "follower"}) (term 1) (leader 1) (commit 1)
    (log (last 1)) (members (voters 1 2 3)) (supported-level 4))`,
});

/**
 * Stubs the links to the nodes. `responseMs` is the time that each node takes to respond. Node 1 is
 * the leader.
 */
function playLinks(...responseMs: number[]) {
  const time = stubTime();
  const respond = async (id: number, query, timeoutMs: number) => {
    await sleep(Math.min(responseMs[id - 1], timeoutMs));
    if (responseMs[id - 1] > timeoutMs) return null;
    if (query.kind === "status") return statusOf(id);
    const outcome = id === 1 ? { kind: "done" } : { kind: "not-leader", address: "127.0.0.1:1" };
    return { kind: "admin", outcome };
  };
  stub(NodeClient, "open", async ({ port }) => ({
    ...{ refusal: null, reachability: { kind: "silent" }, close() {} },
    ask: (query, timeoutMs) => respond(port, query, timeoutMs),
  }));
  const access = {
    get now() {
      return time.now();
    },
    report: () => nodes,
    async submitToNode({ address, query, deadline }) {
      const response = await respond(address.port, query, deadline - time.now());
      return response === null ? { kind: "unknown" } : { kind: "node-response", response };
    },
  };
  return { time, access };
}

const upgrade = (timeoutMs: number) =>
  runAdminRequest({
    action: { kind: "upgrade", level: 4 },
    nodes: () => nodes.map(({ address }) => address).reverse(),
    timeoutMs,
  });
const query = (timeoutMs: number, isSufficient) =>
  queryPatiently(
    { nodes, clusterId: 7 },
    new Patience({ timeoutMs, firstAttemptMs: 300 }),
    isSufficient,
  );
const backupNodes = (access, timeoutMs: number) =>
  new BackupSource({ nodes: access, timeoutMs, throwIfAborted() {} }).servingNodes();

test.each([
  ["all nodes have high latency", [4000, 4000, 4000]],
  ["only the leader has high latency", [4000, 1, 1]],
  ["another node is dead", [4000, 4000, Infinity]],
])("the leader is reached even if %s", async (_, responseMs) => {
  const { time } = playLinks(...responseMs);
  expect(await time.finish(upgrade(30_000))).toEqual({ kind: "done" });
  expect((await time.finish(query(30_000, isQuorumKnown))).leader).toBe(1);
});

test("a backup finds nodes that are slow to respond", async () => {
  const { time, access } = playLinks(4000, 4000, Infinity);
  expect(await time.finish(backupNodes(access, 30_000))).toHaveLength(2);
});

test("a dead node delays a query only until the first attempt times out", async () => {
  const { time, access } = playLinks(1, 1, Infinity);
  await time.finish(query(60_000, isQuorumKnown));
  expect(time.now()).toBe(300);
  await time.finish(backupNodes(access, 60_000));
  expect(time.now()).toBe(1300);
});

test.each([400, 10_000])(
  "if no node responds, each call gives up after its timeout of %d ms",
  async (timeoutMs) => {
    const { time, access } = playLinks(Infinity, Infinity, Infinity);
    for (const call of [upgrade, (ms) => query(ms, hasResponse), (ms) => backupNodes(access, ms)]) {
      const startedAt = time.now();
      await time.finish(call(timeoutMs));
      expect(time.now() - startedAt).toBeWithin(timeoutMs, timeoutMs + 351);
    }
  },
);

test("an attempt that is cut short by the deadline does not hide the nodes that have already responded", async () => {
  const { time } = playLinks(Infinity, 500, 500);
  const { nodes: reports } = await time.finish(query(1000, isQuorumKnown));
  expect(reports.map(({ status }) => status !== null)).toEqual([false, true, true]);
});

test("a step with its own time limit ends early, and the longer attempt timeout that it learned is kept", () => {
  let now = 0;
  const patience = new Patience({ timeoutMs: 10_000, firstAttemptMs: 300, now: () => now });
  const step = patience.limitedTo(1000);
  step.onSilence();
  now = 1000;
  expect([step.isOver, patience.remainingMs, patience.attemptMs]).toEqual([true, 9000, 600]);
  expect(patience.limitedTo(60_000).remainingMs).toBe(9000);
  patience.extendBy(500);
  expect(patience.remainingMs).toBe(9500);
});
