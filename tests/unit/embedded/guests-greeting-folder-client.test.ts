/** Both sides of the folder's socket, on connections in memory and in simulated time. */
import { afterEach, expect, mock, test } from "bun:test";
import { EventEmitter, getEventListeners } from "node:events";
import { explainHeld, FolderHeldError } from "../../../src/embedded/lock.ts";
import { findFolderNode } from "../../../src/embedded/sharing/folder-client.ts";
import { Frames } from "../../../src/embedded/sharing/frames.ts";
import { enter, findServingProcess } from "../../../src/embedded/sharing/greeting.ts";
import { Guests } from "../../../src/embedded/sharing/guests.ts";
import { ClientNetwork, NodeNetwork } from "../../../src/embedded/thread-network.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import * as disks from "../../../src/platform/disk.ts";
import * as journals from "../../../src/platform/locks/journal-lock.ts";
import * as sockets from "../../../src/platform/locks/socket-lock.ts";
import { ownIdentity } from "../../../src/platform/process-identity.ts";
import * as secrets from "../../../src/platform/secret-file.ts";
import { restoreStubs, settle, stub, stubTime, track } from "../../harness/stubs.ts";

afterEach(restoreStubs);

const place = { folder: "/no/folder", node: 2 };
const { signal } = new AbortController();

/** Events wait until the receiver listens. */
function socketPair() {
  const pair = [new EventEmitter(), new EventEmitter()];
  const emit = (end, ...event) =>
    end.listenerCount("close") > 0
      ? queueMicrotask(() => end.emit(...event))
      : end.once("newListener", () => queueMicrotask(() => end.emit(...event)));
  function destroy() {
    for (const end of pair) emit(Object.assign(end, { destroyed: true }), "close");
  }
  return pair.map((end, at) =>
    Object.assign(end, {
      writableLength: 0,
      destroy,
      write: (bytes) => emit(pair[1 - at], "data", bytes),
    }),
  );
}

/** Each connection meets the next of `answers`: a word of the lock, an error, or a function that accepts it. Then `guests` accept. */
function folder(answers = [], { isServing = true } = {}) {
  const network = new NodeNetwork();
  const guests = new Guests(place, network);
  const access = { hasPort: false, cluster: 7 };
  const host = { welcome: () => ({ access, backup: "own" }), adopt: mock(async () => false) };
  if (isServing) guests.admit(host);
  if (isServing) guests.admitOpeners();
  const connections = [];
  const time = stubTime();
  stub(AbortSignal, "timeout", (ms) => {
    const ending = new AbortController();
    setTimeout(() => ending.abort(), ms);
    return ending.signal;
  });
  stub(sockets, "connectToHolder", async () => {
    const answer = answers.shift() ?? guests.accept;
    if (answer instanceof Error) throw answer;
    if (typeof answer === "string") return answer;
    const [near, far] = socketPair();
    connections.push(near);
    answer(far);
    return near;
  });
  stub(journals, "isSealed", (_, node) => node > 1);
  stub(secrets, "findSecretFile", () => "key");
  const list = stub(disks, "listFolder", () => ["node1.log", "node2.log", "node3.log"]);
  async function visit(opener = undefined) {
    const serving = await findServingProcess(place, signal);
    const welcome = track(enter(serving, place, signal, opener));
    await settle();
    return { welcome, leave: () => settle(serving.frames.close()) };
  }
  const states = () =>
    connections.map(({ destroyed }) => (destroyed ? "closed" : "open")).join(" ");
  return { network, guests, host, access, answers, connections, time, list, visit, states };
}

const closes = (socket) => socket.destroy();
const silent = () => {};
const challenge = "a".repeat(32);
const says = (hello) => (socket) =>
  new Frames(socket).sendMessage({ version: 1, challenge, ...hello });

test("guests wait for the node, and openers also for the restore", async () => {
  const { guests, host, visit, states } = folder([], { isServing: false });
  await (await visit({ network: "gone" })).leave();
  const all = [await visit(), await visit({ network: "port", tuning: "t" })];
  const welcomed = () => all.map(({ welcome }) => welcome.isSettled);
  expect(welcomed()).toEqual([false, false]);
  await settle(guests.admit(host));
  expect(welcomed()).toEqual([true, false]);
  await settle(guests.admitOpeners());
  expect(welcomed()).toEqual([true, true]);
  expect(host.adopt.mock.calls).toEqual([[{ network: {}, tuning: "t" }]]);
  guests.close();
  expect([states(), getEventListeners(signal, "abort")]).toEqual(["closed closed closed", []]);
});

test("only a guest that is alone sets the port, and after a restart the openers connect again", async () => {
  const { host, visit, states } = folder();
  await (await visit()).leave();
  for (const opener of [{ network: "first" }, undefined, { network: "second" }])
    await visit(opener);
  expect(host.adopt.mock.calls.flat()).toEqual([{ network: "first" }, { network: {} }]);
  expect(states()).toBe("closed open open open");
  host.adopt.mockImplementationOnce(() => Promise.reject(new Error("bad"))).mockResolvedValue(true);
  await visit({});
  await visit({});
  expect(states()).toBe("closed closed open closed closed open");
});

test("the first guest with another target makes its backup, until it leaves", async () => {
  const { visit, states } = folder();
  const all = [];
  for (const backup of ["own", "own", null, null, "b", "b", "b", "c"])
    all.push(await visit({ backup }));
  expect(all.map(({ welcome }) => welcome.value.backup).join(" ")).toBe(
    "own own own own own b b own",
  );
  for (const at of [0, 2, 5]) await all[at].leave();
  expect(states()).toBe("closed open closed open open closed open open");
  await all[4].leave();
  expect(states()).toBe("closed open closed open closed closed closed open");
  expect((await visit({ backup: "b" })).welcome.value.backup).toBe("own");
});

test.each([
  [{ supportedLevel: latestLevel }, "unknown", "current"],
  [{ supportedLevel: latestLevel - 1 }, "earlier", "earlier"],
  [{}, "earlier", "earlier"],
  [null, "unknown", "current"],
])(
  "after %j, the releases are %s beside a silent guest, and %s without it",
  async (message, beside, alone) => {
    const { guests } = folder();
    const [first, second] = await Promise.all([1, 2].map(() => findServingProcess(place, signal)));
    await settle(first.frames.sendMessage(message));
    expect(guests.releases).toBe(beside);
    await settle(second.frames.close());
    expect(guests.releases).toBe(alone);
    await settle(first.frames.close());
    expect(guests.releases).toBe("current");
  },
);

const badHellos = [`../${challenge}`, `${challenge}/`, "a"].map((challenge) => says({ challenge }));

test.each([
  ["is missing", ["free"], "free", 0, ""],
  ["has no socket", ["no-socket"], "unshared", 0, ""],
  ["is busy twice", ["busy", "busy"], "serving", 200, "open"],
  ["stays busy", Array(9).fill("busy"), "free", 300, ""],
  ["is suspended", [closes, closes, silent], "free", 250, "closed closed closed"],
  ["closes two connections", [closes, closes], "serving", 0, "closed closed open"],
  ["sends no valid hello", badHellos, "unshared", 0, "closed closed closed"],
  ["may not be reached", [new Error("EACCES")], "permission", 0, ""],
])("the search for a process that %s", async (_, answers, ...expected) => {
  const { time, states } = folder(answers);
  const found = await time.finish(findServingProcess(place, AbortSignal.timeout(250)));
  expect([found.kind ?? found.details.code, time.now(), states()]).toEqual(expected);
});

const share = "pass `shared: true` to `open`: then all callers use the one node of the folder";
const ofOther = (pid) => [
  `process ${pid} has it open, and that is not this one`,
  share,
  "stop that process",
];

test.each([
  ["the executable", "no-socket", ["held", "wait"]],
  ["a suspended process", silent, ["held", share]],
  ["another process", says({ pid: 0, identity: ownIdentity() }), ofOther(0)],
  ["another container", says({ pid: process.pid, identity: "other" }), ofOther(process.pid)],
  [
    "this process",
    null,
    [expect.stringContaining("opened it before"), share, "dispose of the first client before"],
  ],
])("the error for a folder that %s holds", async (_, answer, expected) => {
  const { time, states } = folder([answer]);
  const error = new FolderHeldError({ message: "m", reason: "held", suggestions: ["wait"] });
  const { details } = await time.finish(explainHeld(error, place));
  expect([details.reason, ...details.suggestions]).toEqual(expected);
  expect(states()).not.toContain("open");
});

const machine = expect.objectContaining({ openSocket: expect.any(Function) });
const served = { cluster: 7, source: "the application that has /no/folder open" };
const unserved = (why) => ({
  id: 2,
  nodes: [{ id: 2, address: { host: "127.0.0.1", port: 0 } }],
  cluster: 0,
  secretFile: "key",
  machine,
  source: `/no/folder, ${why}`,
});

test.each([
  ["a node without a port", [], { ...served, id: 2, hasPort: false, machine }],
  ["a second node with a port", ["free"], { ...served, id: 3, hasPort: true, machine: null }],
  ["the executable", ["no-socket"], null],
  ["no process", ["free", "free"], unserved("which no application has open")],
  ["a node that starts", [says({})], unserved("whose application is suspended or still starting")],
])("the command line finds %s", async (_, answers, expected) => {
  const { time, access, states } = folder(answers);
  access.hasPort = expected?.hasPort;
  expect(await time.finish(findFolderNode(place.folder))).toEqual(expected);
  expect(states()).not.toContain("open");
});

test("a folder without a seal, or one that cannot be read, has no embedded node", async () => {
  const { list } = folder();
  list.mockReturnValueOnce(["node1.log"]).mockImplementation(() => {
    throw new Error("EACCES");
  });
  expect([await findFolderNode("a"), await findFolderNode("a")]).toEqual([null, null]);
});

const to = { host: "a", port: 1 };
const listener = () => ({ onDatagram: mock(), onConnectionRefused: mock() });

test("the command line connects when it sends, and sees a refusal while no node without a port serves", async () => {
  const { network, answers, guests, access, states } = folder(["free", "free"]);
  const echo = await network.openSocket(to, {
    onDatagram: (to, bytes) => echo.send([{ to, bytes }]),
  });
  const events = listener();
  const socket = await (await findFolderNode(place.folder)).machine.openSocket(to, events);
  const send = (byte) => settle(socket.send([{ to, bytes: Uint8Array.of(byte) }]));
  answers.push("free", new Error("EACCES"));
  access.hasPort = true;
  for (const byte of [1, 2, 3]) await send(byte);
  access.hasPort = false;
  for (const byte of [4, 5]) await send(byte);
  expect(states()).toBe("closed open");
  await settle(guests.close());
  await send(6);
  await settle(socket.close());
  expect(events.onDatagram.mock.calls).toEqual([4, 5, 6].map((byte) => [to, Uint8Array.of(byte)]));
  expect(events.onConnectionRefused).toHaveBeenCalledTimes(3);
  expect(states()).toBe("closed closed closed");
});

test("a socket of the command line can be closed before and during its greeting", async () => {
  const { states } = folder(["free", "free", says({})]);
  const { machine } = await findFolderNode(place.folder);
  const events = listener();
  (await machine.openSocket(to, events)).close();
  const socket = await machine.openSocket(to, events);
  await settle(socket.send([{ to, bytes: Uint8Array.of(1) }]));
  await settle(socket.close());
  expect([states(), events.onConnectionRefused.mock.calls]).toEqual(["closed", []]);
});

test("the node sees each link as a host, and each client and destination as a port", async () => {
  const network = new NodeNetwork();
  const received = [];
  const node = await network.openSocket(to, {
    onDatagram: (to, bytes) => received.push({ to, bytes }),
  });
  expect([node.refused(), node.receiveBuffer]).toEqual([
    0,
    { kind: "default", reason: "the node has no port" },
  ]);
  const other = { ...to, port: 2 };
  const datagrams = [to, other, to].map((to, at) => ({
    to,
    bytes: new Uint8Array(2 - at).fill(7),
  }));
  async function connect() {
    const clients = new ClientNetwork();
    const events = listener();
    const socket = await clients.openSocket(to, events);
    await clients.openSocket(to, {});
    socket.send(datagrams);
    const link = network.addLink(clients.receive);
    const send = mock(link.receive);
    clients.link(send);
    for (const some of [[], datagrams]) socket.send(some);
    expect(send).toHaveBeenCalledTimes(1);
    return { clients, socket, link, ...events };
  }
  const all = [await connect(), await connect(), await connect()];
  all[0].link.close();
  all[1].socket.close();
  node.send(received);
  node.close();
  all[2].socket.send(datagrams);
  expect(received.map(({ to }) => to)).toEqual(
    [1, 2, 3].flatMap((link) => [1, 2, 1].map((port) => ({ host: `127.0.0.${link}`, port }))),
  );
  expect(all.map(({ onDatagram }) => onDatagram.mock.calls)).toEqual([
    [],
    [],
    datagrams.map(Object.values),
  ]);
  for (const { clients } of all) clients.reportRefusal();
  expect(all.map((one) => one.onConnectionRefused.mock.calls.length)).toEqual([1, 0, 1]);
});

test("when all ports of a link are in use, a client gets port 0 until one is free", async () => {
  const clients = new ClientNetwork();
  const ports = [];
  clients.link((batch) => ports.push(Buffer.from(batch).readUInt16LE()));
  const bytes = new Uint8Array();
  async function use(length) {
    const socket = await clients.openSocket(to, {});
    socket.send(Array.from({ length }, (_, port) => ({ to: { host: "a", port }, bytes })));
    return socket;
  }
  const [, second] = await Promise.all([1, 1, 65_533, 1].map(use));
  second.close();
  await use(1);
  expect(ports).toEqual([1, 2, 3, 0, 2]);
});
