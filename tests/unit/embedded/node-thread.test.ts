/** Tests `NodeThread` with a fake worker. */
import { afterEach, expect, mock, test } from "bun:test";
import { EventEmitter, getEventListeners } from "node:events";
import { describeFailure } from "../../../src/embedded/failure.ts";
import { NodeThread } from "../../../src/embedded/node-thread.ts";
import * as workers from "../../../src/embedded/start-worker.ts";
import { HostResolver } from "../../../src/platform/resolve-host.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, settle, stub, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

async function start({ clients = null, data = `/${crypto.randomUUID()}`, ...listeners } = {}) {
  const worker = Object.assign(new EventEmitter(), { postMessage: mock(), terminate: mock() });
  stub(workers, "startWorker", (options) => Object.assign(worker, { options }));
  const started = track(NodeThread.start({ call: "open", settings: { data } }, listeners, clients));
  await settle();
  const emit = (...event) => settle(worker.emit(...event));
  const posted = () => worker.postMessage.mock.calls.map(([{ kind }]) => kind);
  return { worker, started, emit, posted, data };
}

const ready = (result = true) => ({ kind: "ready", result });
const stopped = (failure = null) => ({ kind: "stopped", failure });

test("the thread has a name and a small heap, and does not inherit the application's flags", async () => {
  const { options } = (await start()).worker;
  expect(options).toMatchObject({ execArgv: [], name: "rusty-boat", smol: true });
  expect(options.resourceLimits.maxYoungGenerationSizeMb).toBeLessThan(48);
});

test("if the thread cannot be created, `start` fails with node-failed", async () => {
  const error = new Error("no threads");
  stub(workers, "startWorker", () => {
    throw error;
  });
  await expect(NodeThread.start({ settings: { data: "/d" } }, {})).rejects.toMatchObject({
    code: "node-failed",
    cause: { message: "no threads", stack: error.stack },
  });
  expect(describeFailure(null)).toEqual({ kind: "bug", message: "null", stack: "" });
});

test("without `log`, warnings go to process.emitWarning, and messages from other tools are ignored", async () => {
  const warn = stub(process, "emitWarning", () => {});
  const { emit, started, worker, data } = await start();
  for (const message of [null, "text", {}, { kind: "batch" }]) await emit("message", message);
  for (const level of ["info", "warn"])
    await emit("message", { kind: "log", level, message: `${level} --id \`cluster status\`` });
  expect(warn.mock.calls).toEqual([
    [`warn \`id\` \`rusty-boat cluster status --data ${data}\``, "RustyBoatWarning"],
  ]);
  expect([started.isSettled, worker.terminate.mock.calls]).toEqual([false, []]);
});

test.each([
  ["serving", true, [["n2"]]],
  ["serving", false, [null]],
  ["held", true, []],
])(
  "the direct route is connected only if this process serves the folder (state: %s, has a port: %p)",
  async (kind, hasPort, addresses) => {
    const nodes = [1, 2].map((id) => ({ id, address: `n${id}` }));
    const result = { kind, access: { nodes, hasPort }, direct: { node: { node: 2 } } };
    const connect = mock();
    for (const clients of [null, { connect }]) {
      const { emit, started } = await start({ clients });
      await emit("message", ready(result));
      expect(started.value.result).toBe(result);
    }
    expect(connect.mock.calls.map(([, given]) => given)).toEqual(addresses);
  },
);

test.each([
  ["the node's thread has exited", []],
  ["uncaught", [["error", new Error("uncaught")]]],
  [
    "first",
    [
      ["message", stopped({ kind: "bug", message: "first" })],
      ["error", new Error("second")],
    ],
  ],
])("a failure is reported only after the thread has exited: %s", async (message, events) => {
  for (const isReady of [false, true]) {
    const { emit, started, worker, posted } = await start();
    if (isReady) await emit("message", ready());
    const failed = isReady ? track(started.value.thread.failed) : started;
    for (const event of events) await emit(...event);
    expect([failed.isSettled, worker.terminate.mock.calls.length]).toEqual([false, events.length]);
    await emit("exit");
    expect(isReady ? failed.value : failed.error).toMatchObject({ code: "node-failed", message });
    await started.value?.thread.stop();
    expect(posted()).toEqual([]);
  }
});

test("stopping waits for pending work, is not reported as a failure, and delays the next thread on the same folder", async () => {
  const { signal } = new AbortController();
  const { emit, started, posted, data } = await start({ signal });
  const earlier = await start({ data });
  for (const send of [emit, earlier.emit]) await send("message", ready());
  await earlier.emit("message", stopped());
  const { thread } = started.value;
  thread.admitOpeners();
  const lastWork = Promise.withResolvers();
  const [stopping, failed] = [thread.stop(lastWork.promise), thread.failed].map(track);
  void earlier.started.value.thread.stop();
  await earlier.emit("exit");
  const { worker: next } = await start({ data });
  expect([posted(), getEventListeners(signal, "abort")]).toEqual([["admit-openers"], []]);
  await settle(lastWork.resolve());
  await emit("message", stopped());
  expect([posted().at(-1), stopping.isSettled, "options" in next]).toEqual(["stop", false, false]);
  await emit("exit");
  expect([failed.isSettled, stopping.isSettled, "options" in next]).toEqual([false, true, true]);
});

test("an abort stops the thread and waits for it to exit, even if the node becomes ready", async () => {
  const stopping = new AbortController();
  const { emit, started, posted } = await start({ signal: stopping.signal });
  stopping.abort("why");
  expect(posted()).toEqual(["stop"]);
  await emit("message", ready());
  expect(started.isSettled).toBe(false);
  await emit("exit");
  const late = await start({ signal: stopping.signal });
  for (const { error } of [started, late.started])
    expect(error).toMatchObject({
      message: "open was aborted",
      code: "aborted",
      applied: "no",
      cause: "why",
    });
});

test("the node's lookups take turns with those of the application's clients", async () => {
  await using server = mockNameServer({ "client.test": "silent", "peer.test": ["10.0.0.2"] });
  const { emit, worker } = await start();
  new HostResolver().addressesOf("client.test");
  await emit("message", { kind: "lookup", host: "peer.test" });
  await server.time.advance(20_000);
  expect(server.seen.runningMax).toBe(1);
  const [[answer]] = worker.postMessage.mock.calls;
  expect(answer).toEqual({ kind: "resolved", host: "peer.test", addresses: ["10.0.0.2"] });
});
