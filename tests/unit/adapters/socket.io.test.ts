/** Tests the adapter with real Socket.IO servers and clients, on a simulated cluster. */
import { expect, onTestFinished, test } from "bun:test";
import { once } from "node:events";
import { createServer } from "node:http";
import { pack } from "msgpackr";
import { Server } from "socket.io";
import { io as connectTo } from "socket.io-client";
import { createAdapter, Emitter } from "../../../src/adapters/socket.io.ts";
import { poll } from "../../support/harness/poll.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore, restartWithQuota } from "../patterns/support.ts";

const t = useBench();
const warnings = useWarnings();

/** Starts a server with one connected client. `events` has what the client and the callbacks get. */
async function start(boat, options = {}, serverOptions = {}) {
  const events: unknown[] = [];
  const onMissed = (namespace) => events.push(`missed ${namespace}`);
  const onError = (error) => events.push(error.code);
  const http = createServer().listen(0, "127.0.0.1");
  const adapter = createAdapter(boat, { onMissed, onError, ...options });
  const io = new Server(http, { adapter, ...serverOptions });
  await once(http, "listening");
  const url = `http://127.0.0.1:${http.address().port}`;
  const client = connectTo(url, { transports: ["websocket"], forceNew: true, reconnection: false });
  client.on("say", (...args) => events.push(args.length === 1 ? args[0] : args));
  onTestFinished(() => {
    client.close();
    void io.close();
  });
  const [socket] = await once(io, "connection");
  return { io, socket, client, events };
}

async function startTwo(options = {}, serverOptions = {}) {
  const both = await Promise.all(
    [t.boat, t.other].map((boat) => start(boat, options, serverOptions)),
  );
  await Promise.all(both.map(({ io }) => io.sockets.adapter.serverCount()));
  await t.cluster.advance("100ms");
  return both;
}

const until = (check: () => unknown) =>
  poll(async () => {
    await t.cluster.advance("10ms");
    check();
  });

test("events reach the sockets of all servers once and in order, as they reach local ones", async () => {
  const [a, b] = await startTwo({}, { connectionStateRecovery: {} });
  b.socket.join("room");
  const value = {
    bytes: [Buffer.from([0, 255]), new Uint8Array([1]), new Uint16Array([258]), new ArrayBuffer(1)],
    at: new Date(0),
    own: { toJSON: () => "plain" },
    model: new (class {
      secret = 1;
      toJSON = () => ({ id: 1 });
    })(),
    absent: undefined,
    method() {},
  };
  a.io.emit("say", value);
  for (const at of times(20, (at) => at)) a.io.to("room").emit("say", at);
  a.io.except("room").emit("say", "not in the room");
  a.io.local.emit("say", "local");
  a.io.emit("say", "end");
  await until(() => expect([a.events.at(-1), b.events.at(-1)]).toEqual(["end", "end"]));
  expect(b.events).toEqual([a.events[0], ...times(20, (at) => at), "end"]);
  expect(a.events.slice(1)).toEqual(["not in the room", "local", "end"]);
});

test("acknowledgements, rooms, `fetchSockets` and server events work across servers", async () => {
  const [a, b] = await startTwo();
  for (const [at, { client }] of [a, b].entries())
    client.on("ask", (ack) => ack(Buffer.from([at])));
  b.io.on("ping servers", (ack) => ack("pong"));
  b.socket.data = { name: "b", at: new Date(0), absent: undefined, method() {} };
  expect(await a.io.timeout(30_000).emitWithAck("ask")).toEqual([
    Buffer.from([0]),
    Buffer.from([1]),
  ]);
  expect(await a.io.serverSideEmitWithAck("ping servers")).toEqual(["pong"]);
  a.io.in(b.socket.id).socketsJoin("room");
  const [{ data }] = await a.io.in("room").fetchSockets();
  expect(data).toStrictEqual({ name: "b", at: new Date(0) });
  expect(await a.io.sockets.adapter.allRooms()).toEqual(
    new Set([a.socket.id, b.socket.id, "room"]),
  );
  a.io.in("room").disconnectSockets();
  await until(() => expect([a.client.connected, b.client.connected]).toEqual([true, false]));
  await b.io.close();
  await until(() => expect(b.events).toEqual([]));
  expect(await a.io.fetchSockets()).toHaveLength(1);
});

test("a new server's first `fetchSockets` includes the others, but not those with another key", async () => {
  await Promise.all([start(t.boat), start(t.boat, { key: "other" })]);
  const [a, b] = ["a", "b"].map(() => new Server({ adapter: createAdapter(t.other) }));
  onTestFinished(() => [a, b].map((io) => io.sockets.adapter.close()));
  expect(await b.fetchSockets()).toHaveLength(1);
  await b.sockets.adapter.serverCount();
  expect(await a.sockets.adapter.serverCount()).toBe(3);
});

test("events and requests cross a full store, and a custom parser encodes them", async () => {
  await restartWithQuota(t);
  await fillStore(t.boat);
  const parser = {
    encode: JSON.stringify,
    decode: (bytes) => JSON.parse(`${bytes}`.replace('"in"', '"out"')),
  };
  const [a, b] = await startTwo({ parser });
  a.io.emit("say", "in");
  await until(() => expect(b.events).toEqual(["out"]));
  expect(await a.io.fetchSockets()).toHaveLength(2);
});

test("in an outage, local sockets get events at once, and the failures are reported", async () => {
  const [a, b] = await startTwo();
  t.cluster.kill(1);
  a.io.emit("say", "during");
  a.socket.emit("say", "direct");
  // The number of failed attempts to write the key depends on how fast the real sockets are.
  const without = (events, ...codes) => events.filter((event) => !codes.includes(event));
  await poll(() => {
    expect(a.events).toContain("outcome-unknown");
    expect(without(a.events, "outcome-unknown", "unreachable")).toEqual(["during", "direct"]);
  });
  expect((await errorOf(a.io.fetchSockets())).code).toBe("unreachable");
  expect((await errorOf(a.io.serverSideEmitWithAck("ping servers"))).code).toBe("unreachable");
  expect(await a.io.local.fetchSockets()).toHaveLength(1);
  t.cluster.restart(1);
  await t.cluster.advance("5s");
  a.io.emit("say", "after");
  await until(() => expect(b.events.slice(-2).sort()).toEqual(["after", "missed /"]));
  expect(await a.io.fetchSockets()).toHaveLength(2);
  expect(a.events).not.toContain("missed /");
  expect(b.events.filter((event) => event === "missed /")).toHaveLength(1);
});

test("a server that starts during an outage joins later, and reports that it has missed events", async () => {
  t.cluster.kill(1);
  const a = await start(t.boat);
  expect((await errorOf(a.io.fetchSockets())).code).toBe("unreachable");
  await t.cluster.advance("20s");
  t.cluster.restart(1);
  await t.cluster.advance("5s");
  const b = await start(t.other);
  a.io.emit("say", "hello");
  await until(() => expect(a.events).toContain("missed /"));
  b.io.emit("say", "welcome");
  await until(() => expect(a.events.at(-1)).toBe("welcome"));
  expect(b.events).not.toContain("missed /");
});

test("without callbacks, a replaced store and a lost event cause warnings", async () => {
  const codes = () => warnings.map(({ code }) => code);
  const a = await start(t.boat, { onMissed: undefined, onError: undefined });
  await a.io.sockets.adapter.serverCount();
  a.io.of("x".repeat(5000)).emit("say");
  await until(() => expect(codes()).toEqual(["socket-io-error"]));
  expect(await a.io.fetchSockets()).toHaveLength(1);
  t.cluster.reinstall();
  await t.cluster.advance("15s");
  expect(codes()).toContain("messages-missed");
});

test("`requestsTimeout` limits the wait for a server that does not answer", async () => {
  const [a] = await startTwo({ requestsTimeout: 50 });
  t.cluster.pause(t.other);
  const calls = [a.io.of("/new").fetchSockets(), a.io.serverSideEmitWithAck("ping servers")];
  for (const error of await Promise.all(calls.map(errorOf)))
    expect(error.message).toContain("timeout reached");
  expect(a.io.sockets.adapter.requests.size).toBe(0);
});

test("after its client has been closed, a server reports its calls, and stops", async () => {
  const a = await start(t.boat);
  t.boat.close();
  a.io.to("empty-room").emit("say");
  expect((await errorOf(a.io.fetchSockets())).code).toBe("closed");
  await until(() => expect(a.events).toEqual(["closed"]));
});

test("room changes take effect before the next event, on every server", async () => {
  const both = await startTwo();
  const { io } = both[0];
  for (const { socket } of both) socket.join("old");
  io.socketsLeave("old");
  io.to("old").emit("say", "for those who stay");
  io.socketsJoin("new");
  io.to("new").emit("say", "welcome");
  io.disconnectSockets();
  io.emit("say", "too late");
  await until(() => expect(both.map(({ client }) => client.connected)).toEqual([false, false]));
  expect(both.map(({ events }) => events)).toEqual([["welcome"], ["welcome"]]);
});

test("an event that cannot be encoded throws, and reaches no socket", async () => {
  const [a, b] = await startTwo();
  const circular = { self: {} };
  circular.self = circular;
  for (const sender of [a.io, new Emitter(t.boat)]) {
    for (const value of [{ id: 7n }, circular]) expect(() => sender.emit("say", value)).toThrow();
    expect(() => sender.serverSideEmit("say", circular)).toThrow();
  }
  await errorOf(a.io.timeout(1).emitWithAck("say", 7n));
  a.io.emit("say", "end");
  await until(() => expect([a.events, b.events]).toEqual([["end"], ["end"]]));
  b.socket.data = circular;
  expect((await errorOf(a.io.fetchSockets())).message).toContain("another server could not reply");
});

test("each binary argument of an event or a reply has a buffer of its own", async () => {
  const [a, b] = await startTwo();
  const parts = [Buffer.from("one"), Buffer.alloc(0), Buffer.alloc(5000, "two")];
  const received = [];
  b.io.on("echo", (values, ack) => ack(values, received.push(...values)));
  b.socket.data = parts;
  received.push(...(await a.io.serverSideEmitWithAck("echo", parts))[0]);
  received.push(...(await a.io.in(b.socket.id).fetchSockets())[0].data);
  expect(received.map(({ buffer }) => Buffer.from(buffer))).toEqual(times(3, () => parts).flat());
  expect(received.every(Buffer.isBuffer)).toBe(true);
});

test("events and replies that are larger than a value arrive, in order", async () => {
  const [a, b] = await startTwo();
  const large = Buffer.from(times(4 << 20, (at) => at % 251));
  b.io.on("echo", (value, ack) => ack(value));
  a.io.emit("say", large);
  a.io.emit("say", "end");
  const [echo] = await a.io.serverSideEmitWithAck("echo", large);
  await until(() => expect(b.events).toHaveLength(2));
  expect([large.equals(echo), large.equals(b.events[0]), b.events[1]]).toEqual([true, true, "end"]);
});

test("`fetchSockets` returns 20,000 sockets of another server [slow]", async () => {
  const [a, b] = await startTwo({ requestsTimeout: 60_000 });
  const { sockets, adapter } = b.io.of("/many");
  for (const id of times(20_000, String)) {
    sockets.set(id, { id, handshake: { auth: "t".repeat(1900) }, rooms: [id], data: {} });
    adapter.addAll(id, new Set([id]));
  }
  const found = await a.io.of("/many").fetchSockets();
  sockets.clear();
  expect([new Set(found.map(({ id }) => id)).size, a.events]).toEqual([20_000, []]);
});

test("a server that lacks the namespace answers for it", async () => {
  const [a] = await startTwo();
  const namespace = a.io.of("/only-here");
  expect(await namespace.fetchSockets()).toEqual([]);
  expect(await namespace.serverSideEmitWithAck("ask")).toEqual([]);
  expect(await namespace.timeout(30_000).emitWithAck("ask")).toEqual([]);
  expect(await namespace.local.timeout(30_000).emitWithAck("ask")).toEqual([]);
  expect(await namespace.adapter.serverCount()).toBe(2);
});

test("`onMissed` can call `fetchSockets`", async () => {
  const found = [];
  const onMissed = async () => found.push((await a.io.fetchSockets()).length);
  const a = await start(t.boat, { onMissed });
  await start(t.other);
  await t.other.publish("socket.io#/#", pack({ type: "loss" }));
  await until(() => expect(found).toEqual([2]));
});

test("an emitter selects sockets like a server, and does not count as one", async () => {
  const [a, b] = await startTwo();
  const worker = await t.cluster.connect();
  const emitter = new Emitter(worker);
  a.io.on("job done", (id) => a.events.push(id));
  emitter.in(b.socket.id).socketsJoin(["room", "old"]);
  emitter.socketsLeave("old");
  emitter.to("old").emit("say", "left");
  emitter.to("room").to("other").compress(false).volatile.emit("say", "in");
  emitter.serverSideEmit("job done", 7);
  emitter.except("room").emit("say", "out");
  emitter.of("elsewhere").emit("say", "elsewhere");
  emitter.to("room").disconnectSockets();
  expect(() => emitter.emit("say", () => {})).toThrow("cannot receive acknowledgements");
  expect(() => emitter.emit("connect")).toThrow("reserved");
  expect(await a.io.sockets.adapter.serverCount()).toBe(2);
  await worker.dispose();
  await until(() =>
    expect([a.events, b.events, b.client.connected]).toEqual([[7, "out"], ["in"], false]),
  );
});

test("the Redis adapter's arguments and invalid options are rejected", () => {
  expect(() => createAdapter({}, {})).toThrow("pass one client from `connect`");
  expect(() => createAdapter(t.boat, t.other)).toThrow("pass one client from `connect`");
  const wrong = { key: 1, requestsTimeout: 0, parser: {}, onMissed: 1, onError: null };
  for (const [name, value] of Object.entries(wrong))
    expect(() => createAdapter(t.boat, { [name]: value })).toThrow(name);
});
