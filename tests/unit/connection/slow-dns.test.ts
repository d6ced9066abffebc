/** Tests that requests to single nodes keep their timeouts if the name server does not answer. */
import { afterEach, expect, test } from "bun:test";
import * as dns from "node:dns/promises";
import { resolveTarget } from "../../../src/cli/args/target.ts";
import { Client } from "../../../src/connection/client.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import { queryCluster, runAdminRequest } from "../../../src/connection/node-client.ts";
import { queryStatus } from "../../../src/library/status.ts";
import { restoreStubs, settle, stub, stubTime } from "../../support/harness/stubs.ts";

let endLookup = () => {};

afterEach(async () => {
  // A lookup that never ended would block the lookups of later tests.
  await settle(endLookup());
  restoreStubs();
});

const address = { host: "node1.example.test", port: 7101 };
const cluster = { nodes: [{ id: 1, address, pid: null }], clusterId: 0, keys: {} };
const unresolved = { error: "the host name has no address" };

function silentNameServer() {
  const { promise, resolve: answer } = Promise.withResolvers();
  endLookup = () => answer([]);
  return { time: stubTime(), lookup: stub(dns, "lookup", () => promise), answer };
}

test.each([
  [{ timeout: 2000, isTimeoutSet: true }, 2000],
  [{ timeout: 50, isTimeoutSet: true }, 1000],
  [{ timeout: 500, isTimeoutSet: false }, 5000],
])("with %j, the status command waits %d ms for the name server", async (flags, ms) => {
  const target = await resolveTarget({ data: "absent", nodes: `${address.host}:7101`, ...flags });
  const { time } = silentNameServer();
  const { nodes } = await time.finish(queryCluster(target, flags.timeout));
  expect([nodes, time.now()]).toMatchObject([[unresolved], ms]);
});

test("the library's `status` keeps its timeout", async () => {
  const { time } = silentNameServer();
  const { nodes } = await time.finish(queryStatus({ ...cluster, cluster: 0 }, 3000));
  expect([nodes, time.now()]).toMatchObject([[unresolved], 3000]);
});

test("a membership change keeps its timeout", async () => {
  const { time } = silentNameServer();
  const action = { kind: "transfer", target: 1 };
  const request = runAdminRequest({ ...cluster, action, nodes: () => [address], timeoutMs: 3000 });
  expect((await time.finish(request)).kind).toBe("timed-out");
  expect(time.now()).toBeWithin(3000, 3100);
});

test("an observer waits only once for a lookup, and uses its result when it arrives", async () => {
  const { time, lookup, answer } = silentNameServer();
  const refused = {
    submitToNode: async () => ({}),
    report: () => [{ reachability: { kind: "refused" } }],
  };
  stub(Client, "open", async () => refused);
  const observer = new ClusterObserver({ ...cluster, timeoutMs: 500, lookupMs: 2000 });
  for (const _ of [1, 2]) expect(await time.finish(observer.observe())).toMatchObject([unresolved]);
  answer([{ address: "127.0.0.1" }]);
  await time.advance(0);
  expect(await time.finish(observer.observe())).toMatchObject([{ error: "stopped" }]);
  expect([time.now(), lookup.mock.calls.length, time.timerCount()]).toEqual([2000, 1, 0]);
});
