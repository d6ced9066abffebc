/** Tests the adapter with real Socket.IO servers and clients, on a simulated cluster. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { once } from "node:events";
import { createServer } from "node:http";
import { Server } from "socket.io";
import { io as connectTo } from "socket.io-client";
import { createAdapter } from "../../../src/adapters/socket.io.ts";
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
  const counted = a.sockets.adapter.serverCount();
  expect([(await b.fetchSockets()).length, await counted]).toEqual([1, 3]);
});

test("events cross a full store, and a custom parser encodes them", async () => {
  await restartWithQuota(t);
  await fillStore(t.boat);
  const parser = {
    encode: JSON.stringify,
    decode: (bytes) => JSON.parse(`${bytes}`.replace("in", "out")),
  };
  const [a, b] = await startTwo({ parser });
  a.io.emit("say", "in");
  await until(() => expect(b.events).toEqual(["out"]));
});

test("in an outage, local sockets get events at once, and the failures are reported", async () => {
  const [a, b] = await startTwo();
  t.cluster.kill(1);
  a.io.emit("say", "during");
  a.socket.emit("say", "direct");
  const code = "outcome-unknown";
  await poll(() => expect(a.events.toSorted()).toEqual(["direct", "during", code]));
  expect(a.events.filter((event) => event !== code)).toEqual(["during", "direct"]);
  expect((await errorOf(a.io.fetchSockets())).code).toBe(code);
  expect((await errorOf(a.io.serverSideEmitWithAck("ping servers"))).code).toBe(code);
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
  // Only heartbeats were lost.
  expect(b.events).not.toContain("missed /");
});

test("without callbacks, a replaced store and an oversized event cause warnings", async () => {
  const codes = () => warnings.map(({ code }) => code);
  const a = await start(t.boat, { onMissed: undefined, onError: undefined });
  await a.io.sockets.adapter.serverCount();
  a.io.to("empty-room").emit("say", "x".repeat(2 << 20));
  await until(() => expect(codes()).toEqual(["socket-io-error"]));
  expect(await a.io.fetchSockets()).toHaveLength(1);
  t.cluster.reinstall();
  await t.cluster.advance("15s");
  expect(codes()).toContain("messages-missed");
});

test("`requestsTimeout` limits the wait for a server that does not answer", async () => {
  const [a] = await startTwo({ requestsTimeout: 1 });
  t.cluster.pause(t.other);
  expect((await errorOf(a.io.fetchSockets())).message).toContain("timeout reached");
});

test("the adapter stops its heartbeats once its client has been closed", async () => {
  const a = await start(t.boat);
  await a.io.sockets.adapter.serverCount();
  const cleared = spyOn(globalThis, "clearInterval");
  onTestFinished(() => cleared.mockRestore());
  t.boat.close();
  for (const text of ["a", "b"]) a.io.to("empty-room").emit("say", text);
  await until(() => expect([a.events, cleared.mock.calls.length]).toEqual([["closed"], 1]));
});

test("the Redis adapter's arguments and invalid options are rejected", () => {
  expect(() => createAdapter({}, {})).toThrow("pass one client from `connect`");
  expect(() => createAdapter(t.boat, t.other)).toThrow("pass one client from `connect`");
  const wrong = { prefix: "a", key: 1, requestsTimeout: 0, parser: {}, onMissed: 1, onError: null };
  for (const [name, value] of Object.entries(wrong))
    expect(() => createAdapter(t.boat, { [name]: value })).toThrow(name);
});
