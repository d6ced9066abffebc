/** Tests behavior common to all calls, using a fake client whose results the test supplies. */

import { afterEach, expect, mock, test } from "bun:test";
import { Client } from "../../../../src/connection/client.ts";
import * as observers from "../../../../src/connection/cluster-observer.ts";
import * as nodeClients from "../../../../src/connection/node-client.ts";
import { Boat } from "../../../../src/library/boat.ts";
import { Calls } from "../../../../src/library/calls.ts";
import { Monitor } from "../../../../src/library/monitoring/monitor.ts";
import { committed, rejected, unknown } from "../../../support/harness/played-cluster.ts";
import { restoreStubs, settle, stub } from "../../../support/harness/stubs.ts";
import { createMemoryStore } from "../memory-store.ts";
import { errorOf, gate } from "../recipe-support.ts";
import { address, failure, formatError, ManualClock, refusalOf } from "./support.ts";

afterEach(restoreStubs);

const nodes = [1, 2].map((id) => ({ id, address: address(id) }));
const [write, read] = [
  { kind: "delete", key: "k" },
  { kind: "get", key: "k" },
];
const closedText = "BoatError closed no: the client is closed";
const abortedText = "AbortError aborted no: the call was aborted";

/**
 * Creates `Calls` on a fake client. If `embedded` is given, the calls adopt a fake embedded node
 * with those fields.
 */
function play(embedded?) {
  const clock = new ManualClock();
  const requests = [];
  const client = {
    clock,
    now: 1000,
    report: () => nodes,
    timeOutAll: mock(),
    close: mock(),
    submitToNode: mock(),
    deliveryListeners: new Set(),
    totalBlockedMs: () => 0,
    onStoreReplaced() {},
    onWatchUnserved() {},
    onOtherStore() {},
    explainTimeout: () => ({ kind: "no-leader" }),
    submit: (request, respond) => requests.push({ ...request, respond }),
    send(call, onCompleted) {
      if (call.link?.kind === "write") call.link.request = call;
      const respond = (result) => onCompleted(result, call);
      requests.push({
        consistency: "linearizable",
        ...call.settings,
        ...call,
        retryOf: call.requestId,
        respond,
      });
    },
  };
  const target = {
    nodes,
    cluster: 7,
    keys: { of: () => [] },
    machine: { clock, wait: (promise) => promise, random: () => ({ below: () => 0 }) },
  };
  const calls = new Calls(client, target, 70, () => " (hint)");
  const failed = Promise.withResolvers();
  if (embedded)
    calls.adopt({
      nodes: [nodes[1]],
      folder: "folder",
      failed: failed.promise,
      stop: () => "stopped",
      ...embedded,
    });
  function answer(call, result) {
    requests.at(-1).respond(result);
    return call;
  }
  function open() {
    stub(Client, "open", async () => client);
    return Boat.open(target);
  }
  return { calls, client, clock, requests, answer, open, target, fail: failed.resolve };
}

const rate = { limit: 1, windowMs: 1000 };
const readArguments = { get: ["k"], list: [{}], count: [{}], history: ["k"], leader: ["e"] };
const argumentsByCall = {
  ...readArguments,
  put: ["k", ""],
  delete: ["k"],
  ttl: ["k"],
  increment: ["k", 1],
  txn: [{ do: [] }],
  now: [],
  readClock: ["k"],
  transact: [(tx) => tx.get("k")],
  mirror: [],
  queues: [],
  rateLimit: ["r"],
  refundRateLimit: ["r"],
  resetRateLimit: ["r"],
  lease: [],
  compact: [1],
  createKey: ["a"],
  revokeKey: ["a"],
  namedKeys: [],
  identity: [],
};
const requiredOptions = {
  rateLimit: rate,
  refundRateLimit: rate,
  lease: { ttlMs: 1000 },
  createKey: { read: "" },
};

test.each(Object.entries(argumentsByCall))(
  "%s honors its timeout and signal, and rejects unknown options",
  async (name, given) => {
    const { open, requests } = play();
    const boat = (await open()).namespace("n/");
    const call = (options) =>
      refusalOf(boat[name](...given, { ...requiredOptions[name], ...options }));
    const aborting = new AbortController();
    const result = call({ timeoutMs: 30, signal: aborting.signal });
    await settle();
    void call(name in readArguments ? { linearizable: false } : {});
    await settle();
    expect(requests).toMatchObject([
      { deadline: 1030, consistency: "linearizable" },
      { deadline: 6000, consistency: name in readArguments ? "stale" : "linearizable" },
    ]);
    aborting.abort();
    expect(await result).toStartWith("AbortError aborted");
    expect(await call({ x: 1 })).toContain(`: ${name}: \`x\` is unknown`);
  },
);

test("the key calls that the CLI uses work without options", async () => {
  const { calls } = createMemoryStore({ epoch: 2 ** 41 });
  await calls.txn({ do: [{ put: "k", value: "v" }] });
  expect((await calls.get("k")).text()).toBe("v");
  expect([(await calls.list({})).length, await calls.count({})]).toEqual([1, 1]);
  expect([await calls.readClock("c"), (await calls.readTime()).unixMs]).toEqual([0, 2 ** 41]);
});

test("a new client asks every node for the cluster's members", async () => {
  const { open, client, target } = play();
  await open();
  expect(client.submitToNode.mock.calls.flat()).toMatchObject(
    nodes.map(({ address }) => ({ address, query: { kind: "status" } })),
  );
  // The default timeout of 5 s applies.
  for (const [{ deadline }] of client.submitToNode.mock.calls) expect(deadline).toBe(6000);
  expect(await refusalOf(Boat.open(target, Number.NaN))).toEndWith(
    "connect: `timeoutMs` must be a number, not NaN",
  );
});

test("`compact` throws if the store rejects it, and `dispose` returns a result only when given options", async () => {
  const { open, answer, client } = play();
  const boat = await open();
  expect(
    await refusalOf(answer(boat.compact(9), committed({ kind: "revision-unavailable" }))),
  ).toContain("revision-unavailable");
  expect([await boat.namespace("n/").dispose({}), client.close.mock.calls]).toEqual([
    { cutJobs: [] },
    [],
  ]);
  expect([await boat.dispose({}), await boat.dispose(), client.close.mock.calls]).toEqual([
    { cutJobs: [] },
    undefined,
    [[]],
  ]);
});

test("writes wait until the most recent watch has started, but reads do not", async () => {
  const { calls, clock, requests } = play();
  const [first, second] = [gate(), gate()];
  calls.holdWritesUntil(first.opened);
  calls.holdWritesUntil(second.opened);
  await settle(first.open());
  for (const operation of [write, { ...read, key: "other" }]) void calls.send(operation, {});
  await settle();
  expect(requests.map(({ operation }) => operation.kind)).toEqual(["get"]);
  await settle(second.open());
  void calls.send(write, {});
  expect([requests.length, clock.delays.includes(70)]).toEqual([3, false]);
});

test.each([abortedText, closedText])(
  "a write that is waiting for a watch is never sent once it fails with: %s",
  async (text) => {
    const { calls, clock, requests } = play();
    const aborting = new AbortController();
    calls.holdWritesUntil(gate().opened);
    const result = refusalOf(calls.send(write, { signal: aborting.signal }));
    if (text === closedText) calls.close();
    else aborting.abort();
    await clock.advance(70);
    expect([await result, requests]).toEqual([text, []]);
    expect(await refusalOf(() => calls.checkCall({ signal: aborting.signal }))).toBe(text);
  },
);

test("settle() on an aborted write uses the result of the original request", async () => {
  const { calls, answer } = play();
  const aborting = new AbortController();
  const results = [read, write].map((operation) =>
    errorOf(calls.send(operation, { signal: aborting.signal })),
  );
  aborting.abort("why");
  const errors = await Promise.all(results);
  expect(errors).toMatchObject([{ applied: "no", cause: "why" }, { applied: "unknown" }]);
  expect(await answer(errors[1].settle(), rejected)).toEqual({ applied: false });
});

test("an outcome stays unknown until a no-op with the same request ID gets a reply", async () => {
  const { calls, client, clock, answer, requests } = play();
  client.report = () => unknown.nodes;
  let error = await errorOf(answer(calls.send(write, {}), unknown));
  const timedOut = errorOf(error.settle());
  await clock.advance(70);
  error = await timedOut;
  expect(formatError(error)).toStartWith(
    "TimeoutError outcome-unknown unknown: no response; the request may have been applied: ",
  );
  // The first no-op has kept the write's place. Only if it gives up does `settle` send another.
  expect(requests.map(({ retryOf }) => retryOf)).toEqual([null, unknown.requestId]);
  const settleWith = async (result) => {
    const settling = error.settle();
    await settle();
    return await answer(settling, result);
  };
  await answer(null, unknown);
  error = await errorOf(settleWith(rejected));
  expect(formatError(error)).toStartWith("BoatError no-leader unknown: too few nodes answered: ");
  const { applied, succeeded } = await settleWith(committed({ kind: "deleted" }));
  expect([applied, succeeded, requests[3].retryOf]).toEqual([true, undefined, unknown.requestId]);
  error = await errorOf(answer(calls.send(write, {}), { ...unknown, requestId: null }));
  expect(await refusalOf(error.settle())).toContain("cannot-settle");
});

test.each([
  ["no", rejected],
  ["unknown", unknown],
])(
  "when the embedded node fails, a pending call gets the node's error with `applied` %p",
  async (applied, result) => {
    const { calls, answer, fail } = play({});
    const call = calls.send(write, {});
    calls.throwIfFailed();
    await settle(fail(failure("disk-full")));
    expect(await refusalOf(answer(call, result))).toBe(`BoatError disk-full ${applied}: disk-full`);
    expect(() => calls.throwIfFailed()).toThrow("disk-full");
    expect(calls.nodeStopped).toBe("stopped");
  },
);

test.each([[undefined], [{}], [{ hasPeers: true }]])(
  "the advice in errors depends on the kind of embedded node: %j",
  async (node) => {
    const { calls, answer, requests } = play(node);
    const send = (result) => answer(calls.send(write, {}), result);
    const textOf = (kind) => refusalOf(send({ ...rejected, reason: { kind } }));
    const isStarting = node?.hasPeers === true;
    expect((await send(committed({ kind: "store-full" }))).reply).toEqual({
      kind: "store-full",
      clusterFlags: node && ["--data folder"],
    });
    expect((await send(committed({ kind: "absent" }))).reply).toEqual({ kind: "absent" });
    expect(/--data.*folder/.test(await textOf("level-too-low"))).toBe(node !== undefined);
    expect(await textOf("unreachable")).toEndWith("may be running) (hint)");
    expect(await textOf("no-leader")).toEndWith(
      isStarting
        ? 'first call `await boat.health({ check: "serving", timeoutMs: Infinity })`'
        : "()",
    );
    expect(calls.startTimeoutMs()).toBe(isStarting ? Infinity : undefined);
    if (isStarting) requests[0].respond(committed({}));
    expect(calls.startTimeoutMs()).toBeUndefined();
  },
);

test("status() lists every node, with null fields for a node that does not respond", async () => {
  const cluster = { leader: 1, term: 2, quorum: "yes" };
  const status = { role: "leader", applied: 5 };
  const query = stub(nodeClients, "queryCluster", async () => ({
    ...cluster,
    nodes: [
      { ...nodes[0], status, error: null },
      { ...nodes[1], status: null, error: "silent" },
    ],
  }));
  expect(await (await play().open()).status({ timeoutMs: 30 })).toStrictEqual({
    ...cluster,
    nodes: [
      { id: 1, address: "127.0.0.1:1", ...status, error: null },
      { id: 2, address: "127.0.0.1:2", role: null, applied: null, error: "silent" },
    ],
  });
  expect(query.mock.calls).toMatchObject([[{ nodes, clusterId: 7 }, 30]]);
});

test.each(["status", "metrics", "health"])(
  "%s can be aborted by its signal, and rejects unknown options",
  async (name) => {
    stub(nodeClients, "queryCluster", () => gate().opened);
    stub(observers, "ClusterObserver", () => ({ observe: () => gate().opened }));
    const boat = (await play().open()).namespace("n/");
    const aborting = new AbortController();
    const call = () => refusalOf(boat[name]({ signal: aborting.signal }));
    const running = call();
    aborting.abort();
    expect([await running, await call()]).toEqual([abortedText, abortedText]);
    expect(await refusalOf(boat[name]({ x: 1 }))).toContain(`: ${name}: \`x\` is unknown`);
  },
);

test.each([[undefined], [{}]])(
  "the monitor observes only the embedded node if there is one, and all nodes otherwise: %j",
  async (node) => {
    const close = mock();
    const create = stub(observers, "ClusterObserver", () => ({ observe: async () => [], close }));
    const { calls } = play(node);
    const monitor = new Monitor(calls, createMemoryStore().calls);
    expect(await monitor.health(node ? {} : { check: "ready" })).toEqual({
      isOk: true,
      text: "readyz check passed\n",
    });
    expect(create.mock.lastCall[0]).toMatchObject({
      nodes: node ? [nodes[1]] : nodes,
      followsMembers: !node,
      timeoutMs: 70,
    });
    expect(close).toHaveBeenCalledTimes(1);
    expect(await monitor.metrics({})).toEndWith("rusty_boat_queue_metrics_complete 1\n");
    calls.close();
    expect((await monitor.health({ check: "alive" })).text).toEndWith(
      "the client is closed\nlivez check failed\n",
    );
  },
);

test("the advice in errors has the flags of a remote cluster", async () => {
  const { calls, answer, target } = play();
  target.clusterFlags = ["--nodes HOST:PORT"];
  const call = answer(calls.send(write, {}), { ...rejected, reason: { kind: "level-too-low" } });
  expect(await refusalOf(call)).toContain("`rusty-boat cluster upgrade --nodes HOST:PORT`");
});
