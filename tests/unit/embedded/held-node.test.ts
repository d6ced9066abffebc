/** Tests how a shared node restarts to adopt another process's options. The node is a fake. */
import { afterEach, expect, mock, test } from "bun:test";
import * as configs from "../../../src/embedded/config.ts";
import { HeldNode } from "../../../src/embedded/held-node.ts";
import { restoreStubs, settle, stub, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

/**
 * Creates a `HeldNode` that runs fake nodes. `starts` gives the outcome of each start: an error
 * makes it fail, and "waits" makes it hang. By default, the node is admitted.
 */
function hold(task = {}, starts = []) {
  stub(configs, "toNodeConfig", (settings) => settings);
  const handles = [];
  const log = { info: mock(), warn: mock() };
  function start(config) {
    const { promise: stopped, resolve, reject: fail } = Promise.withResolvers();
    const outcome = starts[handles.length];
    if (outcome instanceof Error) fail(outcome);
    const admitted = outcome ? new Promise(() => {}) : Promise.resolve("admitted");
    handles.push({ config, admitted, stopped, fail, stop: mock(async () => resolve()) });
    return handles.at(-1);
  }
  const node = new HeldNode({ settings: {}, isShared: true, ...task }, start, log);
  return { node, handles, log, ended: track(node.ended) };
}

const port = { listen: "a:1" };
const memory = (memoryBytes) => ({ memoryBytes });

test.each([
  [{}, {}, {}, [{}]],
  [{}, {}, port, [{}, port]],
  [{ isShared: undefined }, memory(1), port, [{}, memory(1)]],
  [{ settings: { insecure: true } }, {}, port, [{ insecure: true }]],
  [{ settings: memory(2) }, memory(1), {}, [memory(2)]],
  [{ lastTuning: memory(2) }, memory(1), {}, [memory(2), memory(1)]],
  [
    { lastTuning: { electionMs: 9 } },
    { heartbeatMs: 1 },
    {},
    [{ electionMs: 9 }, { heartbeatMs: 1 }],
  ],
])(
  "given the task %j and a client with tuning %j and network options %j, the node's successive settings are %j",
  async (task, tuning, network, used) => {
    const { node, handles, log, ended } = hold(task);
    expect([await node.adopt(memory(9), port), await node.start()]).toEqual([false, true]);
    expect(await node.adopt(tuning, network)).toBe(used.length > 1);
    expect(handles.map(({ config }) => config)).toEqual(used);
    expect(node.run).toEqual({ settings: used.at(-1), config: used.at(-1), admission: "admitted" });
    const restarts = used.slice(1);
    const line = "restarting the node with the options of another `open` call on its folder";
    expect(log.info.mock.calls).toEqual(restarts.map(() => [line]));
    await settle();
    expect(ended.isSettled).toBe(false);
    await node.stop("how");
    await node.ended;
    expect(handles.flatMap(({ stop }) => stop.mock.calls)).toEqual([
      ...restarts.map(() => []),
      ["how"],
    ]);
  },
);

test("if a restart with a client's options fails, those options are discarded", async () => {
  const { node, handles, log } = hold({}, [null, new Error("in use")]);
  await node.start();
  const adopted = await Promise.all([node.adopt(memory(9), port), node.adopt(memory(99), {})]);
  expect([...adopted, await node.adopt(memory(1), {})]).toEqual([false, false, true]);
  expect(handles.slice(2).map(({ config }) => config)).toEqual([{}, memory(1)]);
  expect(log.warn.mock.calls).toEqual([
    ["the options of another `open` call cannot be used here: in use"],
  ]);
});

test.each(["runs", "restarts"])(
  "if the node fails while it %s, `ended` rejects with the error",
  async (when) => {
    const error = new Error("disk");
    const { node, handles, ended } = hold({}, [null, new Error("in use"), error]);
    expect(() => node.run).toThrow("the node has started");
    await node.start();
    expect(() => node.start()).toThrow("the node starts once");
    if (when === "runs") handles[0].fail(error);
    else await node.adopt({}, port);
    await settle();
    expect(ended.error).toBe(error);
  },
);

test.each([
  ["before it starts", 0, [], false],
  ["before it is admitted", 1, ["waits"], false],
  ["just as it is admitted", 1, [], true],
])("stopping the node %s prevents any further start", async (_, count, starts, hasStarted) => {
  const { node, handles, ended } = hold({}, starts);
  if (count === 0) await expect(node.stop()).resolves.toBeUndefined();
  const starting = node.start();
  await node.stop();
  expect([await starting, await node.adopt({}, port)]).toEqual([hasStarted, false]);
  await settle();
  expect([handles.length, ended]).toEqual([count, { isSettled: true }]);
});

test.each([
  [25, 128, true],
  [26, 128, false],
  [90, 256, true],
])(
  "with a store of %d MiB, a client can lower the memory limit to %d MiB: %p",
  async (storeMib, limitMib, isLowered) => {
    const { node, log } = hold();
    await node.start();
    Object.assign(node.run, {
      config: { memoryBytesMax: 1 << 30, segmentBytesMax: 1 << 20, isEmbedded: true },
      admission: { storeBytes: () => storeMib << 20 },
    });
    expect(await node.adopt(memory(limitMib << 20), {})).toBe(isLowered);
    expect(log.warn).toHaveBeenCalledTimes(isLowered ? 0 : 1);
  },
);
