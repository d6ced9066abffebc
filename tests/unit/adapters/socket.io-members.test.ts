/**
 * Runs the life cycle of Socket.IO's servers through the faults of a simulated cluster. The servers
 * have no ports, and each has one stand-in for a socket, so that only simulated time passes.
 */
import { describe, expect, onTestFinished, test } from "bun:test";
import { Server } from "socket.io";
import { PartJoiner, split } from "../../../src/adapters/socket.io/parts.ts";
import { createAdapter, Emitter } from "../../../src/adapters/socket.io.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { testCluster } from "../../../src/testing.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";

const t = useBench();

async function start(boat, id, options = {}) {
  const [events, errors, missed] = [[], [], []];
  const callbacks = { onError: ({ code }) => errors.push(code), onMissed: (n) => missed.push(n) };
  const adapter = createAdapter(boat, { requestsTimeout: 60_000, ...callbacks, ...options });
  const io = new Server({ adapter });
  const client = { writeToEngine: ([text]) => events.push(JSON.parse(text.slice(1))[1]) };
  io.sockets.sockets.set(id, { id, client, handshake: {}, rooms: [id], data: {} });
  io.sockets.adapter.addAll(id, new Set([id]));
  const close = () => Promise.all([...io._nsps.values()].map(({ adapter }) => adapter.close()));
  onTestFinished(() => void close());
  await io.sockets.adapter.serverCount().catch(() => undefined);
  const ids = async () => (await io.fetchSockets()).map((socket) => socket.id).sort();
  return { boat, io, ids, close, events, errors, missed };
}

const startTwo = async () => [await start(t.boat, "a"), await start(t.other, "b")];
const keys = async () => (await t.boat.list()).map(({ key }) => key);

test("an idle server has one key, and writes no message, however many namespaces it has", async () => {
  const { io } = await start(t.other, "a");
  for (const at of times(300, String)) io.of(`/doc-${at}`);
  const { revision } = await t.boat.list();
  const changes = [];
  const watch = t.boat.watch({ after: revision });
  void (async () => {
    for await (const change of watch) changes.push(change);
  })();
  await t.cluster.advance("30s");
  expect([changes, await keys()]).toEqual([[], [expect.stringContaining("socket.io#/#/")]]);
});

test.each([
  ["`dispose`", ({ boat }) => boat.dispose()],
  ["`io.close`", ({ close }) => close()],
])("%s removes the key, and a request stops waiting for the server", async (_, end) => {
  const [a, b] = await startTwo();
  b.io.on("ask", () => undefined);
  const answers = a.io.serverSideEmitWithAck("ask");
  await t.cluster.advance("100ms");
  await end(b);
  expect([await answers, await keys(), await a.ids()]).toEqual([[], [expect.any(String)], ["a"]]);
  expect([a.errors, b.errors]).toEqual([[], []]);
});

test("an answer counts even if its server closes right after it", async () => {
  const [a, b] = await startTwo();
  b.io.on("stop", (ack) => [ack("x".repeat(2 << 20)), b.close()]);
  expect(await a.io.serverSideEmitWithAck("stop")).toHaveLength(1);
});

test("a killed server fails requests, until its key is gone within five seconds", async () => {
  const [a] = await startTwo();
  t.other.close();
  const request = errorOf(a.io.timeout(200).fetchSockets());
  await t.cluster.advance("4900ms");
  expect(await a.ids()).toEqual(["a"]);
  expect((await request).message).toContain("timeout reached");
});

test.each(["600ms", "3500ms", "8s"])(
  "a request waits for a server that is busy for %s",
  async (ms) => {
    const [a] = await startTwo();
    t.cluster.pause(t.other);
    const ids = a.ids();
    await t.cluster.advance(ms);
    t.cluster.resume(t.other);
    expect(await ids).toEqual(["a", "b"]);
    await t.cluster.advance("1s");
    expect([await a.ids(), (await keys()).length]).toEqual([["a", "b"], 2]);
  },
);

test.each([
  ["deleted", () => t.boat.delete({ prefix: "semaphore/" })],
  ["lost with the store", () => t.cluster.reinstall()],
])("a server writes its key again if it is %s", async (_, lose) => {
  const [a] = await startTwo();
  await lose();
  await t.cluster.advance("15s");
  expect(await a.ids()).toEqual(["a", "b"]);
});

/** Replaces the store. The second server cannot write its key for a second. */
async function startTwoInNewStore(onMissed = (_server) => undefined) {
  const [a, b] = [
    await start(t.boat, "a", { onMissed: () => onMissed(a) }),
    await start(t.other, "b"),
  ];
  t.other.lease = () => Promise.reject(new Error());
  const replaced = new Promise((resolve) => t.boat.host().onStoreReplaced(resolve));
  t.cluster.reinstall();
  await t.boat.host().wait(replaced);
  await t.cluster.advance("300ms");
  delete t.other.lease;
  return [a, b];
}

test("after the store was replaced, `fetchSockets` and `serverCount` wait for all servers", async () => {
  const found = [];
  const [a] = await startTwoInNewStore(async ({ ids }) => found.push(await ids()));
  const { adapter } = a.io.sockets;
  const startedAt = t.cluster.now;
  const results = Promise.all([a.ids(), adapter.allRooms(), adapter.serverCount()]);
  expect(await results).toEqual([["a", "b"], new Set(["a", "b"]), 2]);
  expect(t.cluster.now - startedAt).toBeLessThan(4000);
  await t.cluster.advance("100ms");
  expect(found).toEqual([["a", "b"]]);
});

test("after the store was replaced, requests with an effect fail for a while, and are not repeated", async () => {
  const [a, b] = await startTwoInNewStore();
  let asked = 0;
  b.io.on("ask", (ack) => ack(++asked));
  const counts = [];
  const packet = { type: 2, data: ["say", "hello"] };
  a.io.sockets.adapter.broadcastWithAck(packet, { rooms: new Set(["empty"]) }, (count) =>
    counts.push(count),
  );
  expect((await errorOf(a.io.serverSideEmitWithAck("ask"))).code).toBe("replaced");
  await t.cluster.advance("4s");
  // Only the local count has arrived, so Socket.IO's timeout would fire.
  expect([counts, await a.io.serverSideEmitWithAck("ask")]).toEqual([[0], [2]]);
});

test("a server that was idle after the store was replaced does not fail its first request", async () => {
  const [a, b] = await startTwoInNewStore();
  b.io.on("ask", (ack) => ack("b"));
  await t.cluster.advance("5s");
  expect(await a.io.serverSideEmitWithAck("ask")).toEqual(["b"]);
});

test("the servers' time to rejoin begins when the new store accepts writes", async () => {
  const [a] = await startTwo();
  // A store that is being restored rejects the servers. `a` happens to be the first to try again.
  for (const boat of [t.boat, t.other]) boat.lease = () => Promise.reject(new Error());
  t.cluster.reinstall();
  await t.cluster.advance("60s");
  delete t.boat.lease;
  while ((await keys()).length === 0) await t.cluster.advance("50ms");
  const ids = a.ids();
  await t.cluster.advance("1900ms");
  delete t.other.lease;
  expect(await ids).toEqual(["a", "b"]);
});

test("closing a server ends its wait for the others to rejoin", async () => {
  const [a] = await startTwoInNewStore();
  const errors = Promise.all([errorOf(a.ids()), errorOf(a.io.sockets.adapter.serverCount())]);
  await t.cluster.advance("100ms");
  await a.close();
  expect((await errors).map(({ code }) => code)).toEqual(["closed", "replaced"]);
});

test.each([
  ["an emitter", () => new Emitter(t.boat)],
  ["a server", async () => (await start(t.boat, "a")).io],
])("joining does not reorder the events that %s sends to several namespaces", async (_, create) => {
  const [b, sender] = [await start(t.other, "b"), await create()];
  const received = [];
  for (const name of ["/", "/chat"]) b.io.of(name).on("say", (at) => received.push(at));
  await t.boat.publish("learn the level", "");
  const { revision } = await t.boat.list();
  const names = ["/", "/", "/chat", "/", "/chat", "/chat", "/"];
  for (const [at, name] of names.entries()) sender.of(name).serverSideEmit("say", at);
  await t.cluster.advance("1s");
  expect(received).toEqual([...names.keys()]);
  // Consecutive events of one namespace are still one write.
  expect((await t.boat.list()).revision - revision).toBe(5);
});

describe.each([
  ["an emitter", (onError) => new Emitter(t.boat, { onError })],
  ["a server", async (onError) => (await start(t.boat, "a", { onError })).io],
  [
    "a new server behind its first request",
    (onError) => {
      const io = new Server({ adapter: createAdapter(t.boat, { onError }) });
      io.fetchSockets().catch(() => undefined);
      return io;
    },
  ],
])("the events of %s", (_, create) => {
  async function emitAndEnd(end) {
    const b = await start(t.other, "b");
    const errors = [];
    const sender = await create((error) => errors.push(error));
    for (const at of [1, 2, 3]) sender.emit("say", at);
    await end(errors);
    await t.cluster.advance("1s");
    return [b.events.length, errors.length];
  }

  test("are sent by `dispose`", async () => {
    expect(await emitAndEnd(() => t.boat.dispose())).toEqual([3, 0]);
  });

  test("have been reported when `dispose` resolves, if it gives them up", async () => {
    const end = async (errors) => {
      t.cluster.partition([t.boat], [1]);
      await t.boat.dispose({ timeoutMs: 1000 });
      expect(errors).toHaveLength(3);
    };
    expect(await emitAndEnd(end)).toEqual([0, 3]);
  });

  test("are reported if `close` gives them up", async () => {
    expect(await emitAndEnd(() => t.boat.close())).toEqual([0, 3]);
  });
});

test("a named key needs only the right to the channels, even if its quota is full", async () => {
  const secret = await t.boat.createKey("chat", { write: ["app/"], quotaBytes: 100_000 });
  const boat = (await t.cluster.connect({ secret })).namespace("app/");
  for (let bytes = 1 << 16; bytes >= 1; bytes /= 2)
    await boat.put(`${bytes}`, "x".repeat(bytes)).catch(() => undefined);
  const [a, b] = [await start(boat, "a"), await start(boat, "b")];
  await start(t.other, "outside the namespace");
  expect([await a.ids(), a.errors, b.errors]).toEqual([["a", "b"], [], []]);
});

test("events pass while a server cannot write its key", async () => {
  t.other.leaseWith = () => Promise.reject(Object.assign(new Error(), { code: "lease-limit" }));
  const [a, b] = await startTwo();
  a.io.emit("say", "from a");
  await t.cluster.advance("100ms");
  b.io.emit("say", "from b");
  await t.cluster.advance("100ms");
  expect([a.events, b.events]).toEqual(times(2, () => ["from a", "from b"]));
  expect([b.errors, await b.ids()]).toEqual([["lease-limit"], ["a", "b"]]);
  delete t.other.leaseWith;
  await t.cluster.advance("2s");
  expect(await a.ids()).toEqual(["a", "b"]);
});

test.each([1, 2, 3, 4])(
  "requests and events survive failovers and pauses, seed %d",
  async (seed) => {
    await using cluster = await testCluster({ nodes: 3, seed });
    const servers = [];
    for (const id of ["a", "b", "c"]) servers.push(await start(await cluster.connect(), id));
    const faults = [
      (node) => [() => cluster.kill(node), () => cluster.restart(node)],
      (node) => [() => cluster.pause(node), () => cluster.resume(node)],
      (node) => [() => cluster.partition([node]), () => cluster.heal()],
      (node) => [
        () => cluster.pause(servers[node - 1].boat),
        () => cluster.resume(servers[node - 1].boat),
      ],
    ];
    const results = [];
    let sent = 0;
    // Each fault hits every node in turn, and so the leader too.
    for (const [begin, end] of faults.flatMap((fault) => [1, 2, 3].map(fault))) {
      begin();
      for (let step = 0; step < 8; step++) {
        const server = servers[(step + seed) % servers.length];
        results.push(server.ids());
        servers[0].io.emit("say", sent++);
        await cluster.advance("300ms");
      }
      end();
      await cluster.advance("2s");
    }
    for (const ids of await Promise.all(results)) expect(ids).toEqual(["a", "b", "c"]);
    for (const { io, events, errors, missed } of servers) {
      expect([events, errors, missed]).toEqual([times(sent, (at) => at), [], []]);
      expect(io.sockets.adapter.requests.size).toBe(0);
    }
  },
);

test.each(["3s", "7s", "20s"])("no request omits a server after an outage of %s", async (ms) => {
  const [a] = await startTwo();
  // Behind a backlog of events, a new lease would come too late.
  t.other.lease = () => new Promise(() => undefined);
  t.cluster.kill(1);
  await t.cluster.advance(ms);
  t.cluster.restart(1);
  for (let step = 0; step < 30; step++) {
    expect(await a.ids()).toEqual(["a", "b"]);
    await t.cluster.advance("200ms");
  }
});

test("after a gap, `onMissed` can call `fetchSockets`, and events do not wait for it", async () => {
  const found = [];
  const onMissed = async () => {
    found.push(await a.ids());
    await new Promise(() => undefined);
  };
  const [a, b] = [await start(t.boat, "a", { onMissed }), await start(t.other, "b")];
  t.cluster.pause(a.boat);
  await t.cluster.advance(watcherLimits.expiryMs + 2000);
  b.io.emit("say", "lost");
  await b.boat.compact((await b.boat.put("other", "")).revision);
  t.cluster.resume(a.boat);
  await t.cluster.advance("3s");
  b.io.emit("say", "next");
  await t.cluster.advance("100ms");
  expect([found, a.events]).toEqual([[["a", "b"]], ["next"]]);
});

test("a server whose named key is revoked reports it, and is left out", async () => {
  const secret = await t.boat.createKey("chat", { write: ["socket.io#"] });
  const [a, b] = [await start(t.boat, "a"), await start(await t.cluster.connect({ secret }), "b")];
  expect(await a.ids()).toEqual(["a", "b"]);
  await t.boat.revokeKey("chat");
  await t.cluster.advance("20s");
  expect([await a.ids(), b.errors.length > 0]).toEqual([["a"], true]);
  await errorOf(b.ids());
});

test("a request fails at once if its server can no longer receive the replies", async () => {
  const secret = await t.boat.createKey("chat", { write: ["socket.io#"] });
  const [a, b] = [await start(t.boat, "a"), await start(await t.cluster.connect({ secret }), "b")];
  a.io.on("never answered", () => undefined);
  let failure = null;
  b.io.serverSideEmitWithAck("never answered").catch((error) => (failure = error));
  await t.cluster.advance("100ms");
  await t.boat.revokeKey("chat");
  await t.cluster.advance("20s");
  expect(failure).toBeInstanceOf(Error);
});

test("a field named __proto__ arrives as plain data, and a foreign channel is ignored", async () => {
  const [a, b] = await startTwo();
  const text = '{"__proto__":{"isAdmin":true}}';
  await t.boat.publish("socket.io#/unrelated", new Uint8Array([0xc1, 0xc1]));
  a.io.emit("say", JSON.parse(text));
  await t.cluster.advance("100ms");
  // msgpackr renames the field.
  expect([b.events, b.errors]).toEqual([[{ __proto_: { isAdmin: true } }], []]);
});

test("a new server accepts its first socket once it has a key, or after a second", async () => {
  const accepts = () => {
    const { sockets } = new Server({ adapter: createAdapter(t.other, { onError() {} }) });
    onTestFinished(() => void sockets.adapter.close());
    return new Promise((resolve) => sockets.run({}, () => resolve(t.cluster.now)));
  };
  await accepts();
  expect(await keys()).toHaveLength(1);
  t.cluster.kill(1);
  const startedAt = t.cluster.now;
  expect((await accepts()) - startedAt).toBeWithin(1000, 1500);
});

test("a message is dropped if a part is missing, or comes after a minute", () => {
  let now = 0;
  const joiner = new PartJoiner({ now: () => now });
  const bytes = Buffer.alloc(2 << 20, "abc");
  const [first, second] = [1, 2].map((number) => split(bytes, { sender: "a".repeat(12), number }));
  const lengths = (parts) => parts.flatMap((part) => joiner.add(part)?.length ?? []);
  const interleaved = first.flatMap((part, at) => [part, second[at]]);
  expect(lengths(interleaved)).toEqual([bytes.length, bytes.length]);
  expect(lengths([first[0], first[2], first[2], first[3]])).toEqual([]);
  lengths(first.slice(0, -1));
  now = 61_000;
  expect(lengths(first.slice(-1))).toEqual([]);
});
