/**
 * Tests when Client runs a turn of its core, and what it passes between the core and the socket.
 * Both the core and the socket are stubs.
 */
import { afterEach, expect, mock, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import * as cores from "../../../src/client/client-core.ts";
import { Client } from "../../../src/connection/client.ts";
import * as sockets from "../../../src/platform/secure-socket.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { address, ManualClock } from "../library/calls/support.ts";

afterEach(restoreStubs);

const mocks = (names: string) => Object.fromEntries(names.split(" ").map((name) => [name, mock()]));

/** The calls that the core of the last client has received. */
let calls = [];
const request = { operation: { kind: "noop" } };

async function open(target = {}) {
  const clock = Object.assign(new ManualClock(), mocks("beforeInput"));
  const [early, late, updated] = [[], [], []];
  calls = [];
  const watch = { next: 1, ended: null };
  const core = {
    ...mocks("tick receive onOtherSecret onChannelLost onConnectionRefused timeOutAll"),
    stalls: mocks("onTurn expectTurnAt"),
    watches: {
      ...mocks("remove askForProgress"),
      drainEvents: () => [],
      add: () => watch,
      get hasUpdates() {
        return updated.length > 0;
      },
      drainUpdated: () => updated.splice(0),
      subscriptionCount: 0,
    },
    send: (call) => calls.push(call),
    submitToNode: (_request, _now, onCompleted) => calls.push({ onCompleted }),
    drainCompleted: () => early.splice(0),
    drainDatagrams: () => ({ datagrams: "lone", wakeAt: 1050 }),
    drainOutput: () => ({ datagrams: "turn", completed: late.splice(0), wakeAt: Infinity }),
  };
  const socket = mocks("send close probePort streamTo");
  const create = stub(cores, "ClientCore", () => core);
  stub(sockets, "openSecureSocket", async () => socket);
  const client = await Client.open({
    nodes: [{ address: address(1) }],
    machine: { clock, random: () => seededRandom(1) },
    ...target,
  });
  const sent = () => socket.send.mock.calls.flat();
  return {
    client,
    clock,
    core,
    socket,
    sent,
    early,
    late,
    watch,
    updated,
    options: create.mock.lastCall[0],
  };
}

const done = (handle) => ({ ...calls[handle - 1], result: { kind: "committed" } });

test("the core can probe ports, open streams and resolve the configured host names", async () => {
  const { options, socket } = await open({ namedNodes: [address(2)] });
  options.probePort("a");
  options.streamTo("b", 1);
  expect([socket.probePort.mock.calls, socket.streamTo.mock.calls]).toEqual([[["a"]], [["b", 1]]]);
  expect(options.namedNodes).toEqual({
    addresses: [address(2)],
    resolveHost: expect.any(Function),
  });
  expect((await open()).options).not.toHaveProperty("namedNodes");
});

test.each([
  ["nothing", () => {}, ["lone"], [50]],
  ["its result", ({ core }) => Object.assign(core, { hasResults: true }), ["lone"], [0]],
  ["a second request", ({ client }) => client.submit(request), [], [0]],
  ["closing the client", ({ client }) => client.close(), [], []],
])(
  "sends the right datagrams and sets the right timers when a lone request is followed by %s",
  async (_, follow, datagrams, delays) => {
    const played = await open();
    const { client, clock, core, sent } = played;
    client.submit(request);
    follow(played);
    clock.beforeInput.mock.lastCall[0]();
    expect([sent(), clock.delays]).toEqual([datagrams, delays]);
    if (datagrams.length === 0) return;
    expect(
      [core.tick, core.stalls.onTurn, core.stalls.expectTurnAt].map(({ mock }) =>
        mock.calls.flat(),
      ),
    ).toEqual([[1000], [1000], [1000, 1050]]);
  },
);

test.each([
  [1, []],
  [2, [0]],
])(
  "after a turn with %d result(s), the next request sets timers with the delays %j",
  async (count, delays) => {
    const { client, clock, early } = await open();
    for (let handle = 1; handle <= count; handle++) {
      void client.submitToNode({});
      early.push(done(handle));
    }
    expect(client.hasPendingRequests).toBe(false);
    await clock.advance();
    client.timeOutAll();
    client.submit(request);
    expect([clock.delays, client.hasPendingRequests]).toEqual([delays, true]);
    client.close();
    expect(client.hasPendingRequests).toBe(false);
  },
);

test.each([
  ["early", []],
  ["late", [0]],
])(
  "a request submitted from a result that arrives %s in the turn sets timers with the delays %j",
  async (when, delays) => {
    const { client, clock, core, ...results } = await open();
    client.submit(request, () => client.submit(request));
    results[when].push(done(1));
    client.timeOutAll();
    expect([clock.delays, clock.beforeInput.mock.calls.length]).toEqual([delays, 1]);
    // Expecting another turn for the second request would make a slow answer look like a stall.
    expect(core.stalls.expectTurnAt.mock.calls.flat()).toEqual([1000, Infinity]);
    expect(core.stalls.onTurn.mock.calls).toEqual([[1000]]);
  },
);

test("every operation on a watch schedules a turn", async () => {
  const { client, clock, core, watch } = await open();
  const stream = client.watch({});
  watch.next = 2;
  for (const use of [
    () => {},
    () => stream.next(70),
    () => client.askForProgress(),
    () => stream.close(),
  ]) {
    use();
    expect(clock.delays).toEqual([0]);
    await clock.advance();
  }
  client.askForProgress();
  expect([core.watches.askForProgress.mock.calls, core.watches.remove.mock.calls]).toEqual([
    [[watch, 1000]],
    [[watch]],
  ]);
});

test("a turn delivers watch updates before it sends, and also delivers updates that occur while it sends", async () => {
  const { client, socket, watch, updated, sent } = await open();
  const sendsBefore = [];
  client.watch({}).onUpdate = () => sendsBefore.push(sent().length);
  updated.push(watch, "closed watch");
  socket.send.mockImplementation(() => updated.push(watch));
  client.timeOutAll();
  expect(sendsBefore).toEqual([0, 1]);
});

test("closing the client cancels its subscriptions once, and closes both existing and later watches", async () => {
  const { client, clock, core, socket, sent } = await open();
  const stream = client.watch({});
  core.watches.subscriptionCount = 1;
  client.close();
  client.close();
  for (const one of [stream, client.watch({})])
    expect(await one.next(70)).toEqual({ kind: "closed" });
  await clock.advance();
  expect([sent(), socket.close.mock.calls, core.tick.mock.calls]).toEqual([["turn"], [[]], []]);
});

test("a listener is notified once when the store is replaced, unless the listener was removed", async () => {
  const { client, core } = await open();
  const heard = [];
  client.onStoreReplaced(() => heard.push(client.store));
  client.onStoreReplaced(() => heard.push("removed"))();
  for (core.store of [{ isReplaced: true }, { id: 2 }, { id: 2 }]) client.timeOutAll();
  expect(heard).toEqual([{ id: 2 }]);
});

const fault = () => {
  throw new Error("fault");
};

test.each([
  ["sending a lone request", ({ clock }) => clock.beforeInput.mock.lastCall[0]],
  ["a turn", ({ client }) => client.timeOutAll.bind(client)],
])("a request still gets its result after an exception in %s", async (_, stepOf) => {
  const played = await open();
  const { client, clock, socket, early } = played;
  const onResult = mock();
  client.submit(request, onResult);
  socket.send.mockImplementationOnce(fault);
  expect(stepOf(played)).toThrow("fault");
  early.push(done(1));
  await clock.advance(100);
  await clock.advance();
  expect(onResult).toHaveBeenCalledTimes(1);
});

test("results are delivered even if sending or another result's callback throws", async () => {
  const { client, socket, late } = await open();
  const callbacks = [mock(fault), mock(), mock()];
  for (const onResult of callbacks) client.submit(request, onResult);
  late.push(done(1), done(2), done(3));
  socket.send.mockImplementationOnce(fault);
  expect(() => client.timeOutAll()).toThrow("fault");
  expect(callbacks.map(({ mock }) => mock.calls.length)).toEqual([1, 1, 1]);
});
