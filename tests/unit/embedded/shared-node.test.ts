/**
 * Tests how `SharedNode` connects to another process's node as a client, or takes the node over.
 * The thread and the other processes are fakes, and time is simulated.
 */
import { afterEach, expect, mock, test } from "bun:test";
import { getEventListeners } from "node:events";
import { NodeThread } from "../../../src/embedded/node-thread.ts";
import * as greeting from "../../../src/embedded/sharing/greeting.ts";
import { SharedNode } from "../../../src/embedded/sharing/shared-node.ts";
import * as locks from "../../../src/platform/locks/takeover-lock.ts";
import { restoreStubs, stub, stubTime, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const nodes = [{ id: 3, address: { host: "a", port: 1 } }];
const access = { nodes, cluster: 7, hasPort: false, secretFile: null };
const withPort = { ...access, hasPort: true, secretFile: "key" };
const free = { isHeld: false, found: "free" };

/**
 * Creates a `SharedNode` in a fake environment where, by default, another process serves node 3.
 * `isHeld` controls whether a new thread finds the folder locked, and `found` is the result of
 * searching for the serving process.
 */
function opener(given = {}, task = {}) {
  const time = stubTime();
  const state = { isHeld: true, found: "serving", welcome: {}, own: access, ...given };
  const seen = { threads: [], connections: [], lines: [], release: mock() };
  stub(NodeThread, "start", async (task, { signal }) => {
    const { promise: failed, resolve: fail } = Promise.withResolvers();
    const thread = {
      task,
      signal,
      at: time.now(),
      failed,
      fail,
      stop: mock(),
      admitOpeners: mock(),
    };
    seen.threads.push(thread);
    await state.starting;
    return {
      thread,
      result: { kind: state.isHeld ? "held" : "serving", node: 3, access: state.own },
    };
  });
  stub(greeting, "findServingProcess", async () => {
    await state.suspended;
    if (state.found !== "serving") return { kind: state.found };
    const { promise: closed, resolve } = Promise.withResolvers();
    seen.connections.push({ closed, close: mock(resolve), sendDatagrams() {} });
    return { kind: "serving", frames: seen.connections.at(-1), hello: state.hello ?? {} };
  });
  const network = { link: mock(), receive() {} };
  const stopping = new AbortController();
  const log = ({ level, message }) => seen.lines.push(`${level} ${message}`);
  const settings = { data: "/d", ...task.settings };
  const node = new SharedNode({ ...task, settings }, { log, signal: stopping.signal }, { network });
  return Object.assign(state, seen, {
    time,
    node,
    network,
    stopping,
    failed: track(node.failed),
    enter: stub(greeting, "enter", async () => state.welcome && { access, ...state.welcome }),
    lock: stub(locks, "lockTakeover", async () => ({ release: seen.release })),
    disconnect(change = {}) {
      Object.assign(state, change);
      seen.connections.at(-1).close();
      return time.advance(0);
    },
  });
}

test.each([true, undefined])(
  "a process that finds the folder free runs the node itself (awaitsRestore: %p)",
  async (awaitsRestore) => {
    const { node, threads, time, failed, stopping } = opener(free, { awaitsRestore, backup: "b" });
    expect(node.makesBackup()).toBe(false);
    expect(await node.start()).toBe(access);
    const [{ task, admitOpeners, fail, stop, signal }] = threads;
    expect(task).toMatchObject({ call: "open", isShared: true, backup: "b", cluster: null });
    expect([task.awaitsRestore, node.makesBackup()]).toEqual([awaitsRestore === true, true]);
    node.admitOpeners();
    expect(admitOpeners).toHaveBeenCalledTimes(awaitsRestore ? 1 : 2);
    fail("disk");
    await time.advance(0);
    expect([failed.value, getEventListeners(stopping.signal, "abort")]).toEqual(["disk", []]);
    const stopped = node.stop("last work");
    expect(stop.mock.calls).toEqual([["last work"]]);
    await stopped;
    expect(signal.aborted).toBe(true);
  },
);

test("a client sends its options to the owner, and on stop finishes its pending work and disconnects without taking over", async () => {
  const settings = { listen: "a:1", heartbeatMs: 5 };
  const guest = opener({ welcome: { backup: "b" } }, { settings, backup: "b" });
  const { node, time, connections, network, threads } = guest;
  await node.start();
  expect(guest.enter.mock.calls[0].slice(1)).toEqual([
    { folder: "/d", node: 3 },
    threads[0].signal,
    { tuning: { heartbeatMs: 5 }, network: { listen: "a:1" }, backup: "b" },
  ]);
  expect(threads[0].stop).toHaveBeenCalledTimes(1);
  expect([node.makesBackup(), connections[0].onDatagrams]).toEqual([false, network.receive]);
  await guest.disconnect({ welcome: { backup: null } });
  expect(node.makesBackup()).toBe(true);
  await time.finish(node.stop(time.sleep(70)));
  expect(network.link.mock.calls.flat()).toEqual(
    connections.flatMap((one) => [one.sendDatagrams, null]),
  );
  expect([time.now(), time.timerCount(), connections.length, threads.length]).toEqual([
    70, 0, 2, 1,
  ]);
  expect([guest.failed.isSettled, guest.lines, guest.lock.mock.calls]).toEqual([false, [], []]);
});

test.each([
  [{}, { listen: "a:1", id: 3 }, access],
  [{ advertise: "a:1" }, { advertise: "a:1" }, { ...withPort, secretFile: "other" }],
])(
  "a client with the options %j takes over the node with the options %j",
  async (settings, used, own) => {
    const welcome = { access: withPort, settings: { listen: "a:1" }, tuning: { memoryBytes: 4 } };
    const guest = opener({ welcome, own }, { settings, awaitsRestore: true });
    await guest.node.start();
    guest.node.admitOpeners();
    await guest.disconnect({ welcome: { access: withPort, tuning: { memoryBytes: 5 } } });
    await guest.disconnect(free);
    const { task } = guest.threads[1];
    expect(task.settings).toEqual({ data: "/d", ...used });
    expect(task).toMatchObject({
      cluster: 7,
      lastTuning: { memoryBytes: 5 },
      awaitsRestore: false,
    });
    expect(guest.lines).toEqual(["info this process has taken over the node"]);
    expect([guest.lock.mock.calls, guest.release.mock.calls]).toEqual([[["/d", 3]], [[]]]);
  },
);

test("a client waits up to 3 s for another client that is taking over", async () => {
  const guest = opener();
  await guest.node.start();
  guest.lock.mockResolvedValue(null);
  await guest.disconnect({ isHeld: false, found: "unshared" });
  guest.node.admitOpeners();
  expect(guest.node.makesBackup()).toBe(false);
  await guest.time.advance(4000);
  expect([guest.threads.map(({ at }) => at), guest.failed.isSettled]).toEqual([[0, 3000], false]);
});

test("a client does not start a thread if another client has taken over by the time it gets the lock", async () => {
  const guest = opener();
  await guest.node.start();
  guest.lock.mockImplementation(async () => Object.assign(guest, { found: "serving" }));
  await guest.disconnect(free);
  expect([guest.threads.length, guest.connections.length]).toEqual([1, 2]);
});

test("stopping cancels the wait for a takeover at the next poll", async () => {
  const { node, lock, disconnect, time, threads, failed } = opener();
  await node.start();
  lock.mockResolvedValue(null);
  await disconnect(free);
  expect(await time.finish(node.stop())).toBeUndefined();
  expect([time.now(), threads.length, failed.isSettled]).toEqual([15, 1, false]);
});

test.each([{ found: "free" }, { welcome: null }])(
  "if connecting keeps failing with %j, the retry delay doubles up to 1 s",
  async (given) => {
    const { node, time, threads, stopping } = opener(given);
    const starting = node.start();
    await time.advance(3300);
    const pauses = threads.slice(1).map(({ at }, index) => at - threads[index].at);
    expect(pauses).toEqual([0, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);
    stopping.abort("why");
    expect(await time.finish(starting)).toMatchObject({ name: "AbortError", cause: "why" });
  },
);

test.each([0, 1])(
  "an abort after %d threads have started leaves no thread running",
  async (count) => {
    const { node, threads, stopping, time } = opener(free);
    if (count === 0) stopping.abort();
    const starting = node.start();
    stopping.abort();
    expect((await time.finish(starting)).name).toBe("AbortError");
    expect(threads.map(({ stop }) => stop.mock.calls.length)).toEqual(Array(count).fill(1));
  },
);

test("a warning is logged after waiting 5 s for the folder's owner", async () => {
  const { node, time, lines } = opener({ suspended: new Promise(() => {}) });
  void node.start();
  await time.advance(4999);
  expect(lines).toEqual([]);
  await time.advance(1);
  expect(lines).toEqual([
    "warn waiting for the process that owns /d: it is suspended, or its node is still starting",
  ]);
});

test("after a takeover, a client can tell that the node is replaying its log, whether in another process or in its own", async () => {
  const state = opener();
  const { node, time, lines, enter } = state;
  await time.finish(node.start());
  expect(state.network.isNodeReplaying()).toBe(false);

  const welcome = Promise.withResolvers();
  enter.mockImplementationOnce(() => welcome.promise);
  await state.disconnect({ hello: { isStarting: true } });
  await time.advance(5000);
  expect(state.network.isNodeReplaying()).toBe(true);
  expect(lines).toEqual([
    "warn waiting for the process that owns /d: its node is replaying its log",
  ]);
  welcome.resolve({ access });
  await time.advance(0);
  expect(state.network.isNodeReplaying()).toBe(false);

  const start = Promise.withResolvers();
  await state.disconnect({ ...free, starting: start.promise });
  expect(state.network.isNodeReplaying()).toBe(true);
  start.resolve();
  await time.advance(0);
  expect(state.network.isNodeReplaying()).toBe(false);
});

const otherOptions = `/d is already open with different options: its node has the address a:1 and a secret, but this caller expects no port and no secret
  - pass the address and the secret in every application that opens the folder
  - to change the address or the secret, first stop all processes that use the folder`;
const unshared = `node 3 is already running on /d: its process cannot share it, because it is \`rusty-boat node\` or an earlier release
  - stop that process
  - use \`connect\` if the node listens on a port`;

test.each([
  ["different options", { welcome: { access: withPort } }, otherOptions],
  ["no support for sharing", { found: "unshared" }, unshared],
])(
  "a client rejects a node with %s, both on its first connection and on a reconnect",
  async (_, change, message) => {
    const first = opener(change, { settings: { insecure: true } });
    const refusal = { name: "BoatError", code: "folder-locked", message };
    expect(await first.time.finish(first.node.start())).toMatchObject(refusal);
    for (const { close } of first.connections) expect(close).toHaveBeenCalled();
    restoreStubs();
    const { node, disconnect, failed } = opener();
    await node.start();
    await disconnect(change);
    expect(failed.value).toMatchObject(refusal);
  },
);

test("a client fails with folder-lost if the folder's cluster ID changes", async () => {
  const { node, disconnect, failed } = opener();
  await node.start();
  await disconnect({ welcome: { access: { ...access, cluster: 8 } } });
  expect(failed.value.code).toBe("folder-lost");
});
