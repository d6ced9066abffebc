/**
 * Tests the code of the node's worker thread. Here it runs in the test's thread, with a fake
 * message port, folder lock and node.
 */
import { afterEach, expect, mock, test } from "bun:test";
import * as fs from "node:fs";
import * as threads from "node:worker_threads";
import * as configs from "../../../src/embedded/config.ts";
import * as locks from "../../../src/embedded/lock.ts";
import * as levels from "../../../src/embedded/raise-level.ts";
import * as sharing from "../../../src/embedded/sharing/guests.ts";
import { startWorker } from "../../../src/embedded/start-packaged-worker.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import * as nodes from "../../../src/node/start-node.ts";
import * as disks from "../../../src/platform/disk.ts";
import * as garbage from "../../../src/platform/garbage-collector.ts";
import * as hosts from "../../../src/platform/resolve-host.ts";
import { thisMachine } from "../../../src/platform/secure-socket.ts";
import * as copies from "../../../src/storage/copy-detection.ts";
import { restoreStubs, settle, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const noPort = { host: "127.0.0.1", port: 0 };
const withPort = { listen: { host: "0.0.0.0", port: 9 } };
const joins = { ...withPort, join: { addresses: ["seed"] } };
const never = new Promise(() => {});
let runCount = 0;

/**
 * Runs the worker code for node 1 in /d. By default, the node is the only member, has no port, and
 * is admitted immediately.
 */
async function run({ task = {}, config = {}, members = [1], level = latestLevel, ...given } = {}) {
  // A spy can also replace an export that is not a function.
  const stubValue = (name, fields) =>
    Object.assign(
      stub(threads, name, () => {}),
      fields,
    );
  const posted = [];
  const { on } = stubValue("parentPort", { on: mock(), postMessage: (one) => posted.push(one) });
  stubValue("workerData", { call: "open", settings: {}, ...task });
  const peers = new Map([[2, "peer"]]);
  stub(configs, "toNodeConfig", () => ({
    id: 1,
    dataFolder: "/d",
    listen: noPort,
    peers,
    join: null,
    ...config,
  }));
  stub(disks, "listFolder", () => given.files ?? []);
  const guests = { admit: mock(), admitOpeners: mock(), close: mock() };
  stub(sharing, "Guests", (place) => Object.assign(guests, { place }));
  const claimed = { lend: () => "lent", openDisk() {}, [Symbol.dispose]() {} };
  const claim = stub(locks, "claimEmbeddedFolder", async () =>
    given.error ? Promise.reject(given.error) : claimed,
  );
  stub(locks, "explainHeld", async (_, { folder }) => new Error(`${folder} is held`));
  const stops = [];
  const start = stub(nodes, "startNode", (_, __, { machine }) => {
    machine.openDirectRoute({ me: "me" });
    const { promise: stopped, resolve } = Promise.withResolvers();
    const admitted = given.admitted ?? { cluster: 7, members, level, raiseLevel: () => "raised" };
    return { admitted, stopped, stop: async (how) => resolve(void stops.push(how)) };
  });
  const raise = stub(levels, "raiseLevel", async () => given.raised);
  const free = stub(garbage, "freeStartupMemory", () => {});
  const delegateLookups = stub(hosts, "delegateLookups", () => {});
  await settle(await import(`../../../src/embedded/worker.ts?${++runCount}`));
  const send = (kind, fields = {}) => settle(on.mock.calls[0][1]({ kind, ...fields }));
  return { posted, guests, claim, start, stops, raise, free, send, delegateLookups };
}

const place = { folder: "/d", node: 1 };
const stopped = { kind: "stopped", failure: null };
const failed = (failure) => ({ kind: "stopped", failure });
const serving = (access = {}) => ({ kind: "ready", result: { kind: "serving", access } });
const held = new locks.FolderHeldError({ message: "", reason: "", suggestions: [] });
const addresses = [
  { id: 1, address: { ...noPort, port: 9 } },
  { id: 2, address: "peer" },
];

test.each([
  ["is the only member", {}, [serving({ cluster: 7, hasPort: false, hasPeers: false })]],
  [
    "has peers",
    { config: withPort, members: [1, 2] },
    [serving({ nodes: addresses, hasPort: true, hasPeers: true })],
  ],
  [
    "has joined",
    { config: joins, members: [1, 2] },
    [serving({ nodes: [...addresses, { id: null, address: "seed" }] })],
  ],
  [
    "has lost its files",
    { task: { cluster: 7 }, files: ["node2.log"] },
    [failed({ details: { code: "folder-lost" } })],
  ],
  ["finds its folder locked", { error: held }, [failed({ message: "/d is held" })]],
  [
    "finds its folder locked and may share it",
    { error: held, task: { isShared: true } },
    [{ kind: "ready", result: { kind: "held", node: 1 } }, stopped],
  ],
  [
    "cannot lock its folder",
    { error: new Error("EIO"), task: { isShared: true } },
    [failed({ message: "EIO" })],
  ],
])("the worker posts the right messages for a node that %s", async (_, given, expected) => {
  expect((await run(given)).posted).toMatchObject(expected);
});

test("a member of a larger cluster stops if it has no port, without trying to transfer leadership", async () => {
  const { posted, stops } = await run({ members: [1, 2] });
  expect([posted, stops]).toMatchObject([
    [failed({ details: { code: "listen-required" } })],
    [{ transfersLeadership: false }],
  ]);
});

test.each([{}, withPort])(
  "a node configured with %j receives the folder claim, a socket and the logger",
  async (config) => {
    const { start, claim, guests, posted, free } = await run({ config });
    const [[, log, { machine, ownsThreadPool, claimFolder }]] = start.mock.calls;
    expect(machine.openSocket === thisMachine.openSocket).toBe(config === withPort);
    expect([ownsThreadPool, await claimFolder(), guests.place]).toEqual([false, "lent", place]);
    expect(claim).toHaveBeenCalledWith(place, "serve", guests.accept);
    expect(free).toHaveBeenCalledTimes(1);
    for (const name of ["print", "info", "warn"]) log[name]("m");
    expect(posted.slice(1)).toEqual(
      ["info", "info", "warn"].map((level) => ({ kind: "log", level, message: "m" })),
    );
  },
);

test.each([true, undefined])(
  "clients are sent the node's current options (awaitsRestore: %p)",
  async (awaitsRestore) => {
    const { guests, send, posted, start } = await run({
      task: { awaitsRestore, isShared: true, backup: "b" },
    });
    const [[host]] = guests.admit.mock.calls;
    const tuning = { memoryBytes: 1 };
    const network = { insecure: true };
    expect(await host.adopt({ tuning, network })).toBe(true);
    expect(host.welcome()).toEqual({
      access: posted[0].result.access,
      settings: network,
      tuning,
      backup: "b",
    });
    const { application } = start.mock.lastCall[2];
    expect(application.mayRestore()).toBe(awaitsRestore === true);
    await send("admit-openers");
    expect([application.mayRestore(), application.offersBackup()]).toEqual([false, true]);
    expect(guests.admitOpeners).toHaveBeenCalledTimes(awaitsRestore ? 1 : 2);
    await send("stop");
    expect([posted.at(-1), guests.close.mock.calls]).toEqual([stopped, [[]]]);
  },
);

test("a node without a backup of its own offers one while a client of its folder has one", async () => {
  const { guests, start } = await run();
  for (const hasBackupMaker of [true, false]) {
    Object.assign(guests, { hasBackupMaker });
    expect(start.mock.lastCall[2].application.offersBackup()).toBe(hasBackupMaker);
  }
});

test.each([
  ["the latest level", {}, false, true],
  ["an unknown level", { level: null }, false, true],
  ["an old level and peers", { level: 2, config: withPort, members: [1, 2] }, false, true],
  ["an old level", { level: 2 }, true, true],
  ["a level upgrade that is still pending", { level: 2, raised: never }, true, false],
  [
    "a takeover",
    { level: 2, raised: never, task: { cluster: 7 }, files: ["node1.log"] },
    true,
    true,
  ],
  ["a pending admission", { admitted: never }, false, false],
])(
  "the worker decides whether to raise the level and to serve before it is stopped, for a node with %s",
  async (_, given, raises, serves) => {
    const { raise, posted, send } = await run(given);
    await send("stop");
    expect(raise.mock.calls.map(([{ node }]) => node.raiseLevel())).toEqual(
      raises ? ["raised"] : [],
    );
    expect(posted).toMatchObject(serves ? [serving(), stopped] : [stopped]);
  },
);

test.each([true, false])(
  "acceptCopiedData claims the folder and accepts the copy only if the folder exists (exists: %p)",
  async (exists) => {
    stub(fs, "existsSync", () => exists);
    stub(copies, "acceptCopy", () => true);
    const { posted, claim } = await run({ task: { call: "acceptCopiedData" } });
    expect(posted).toEqual([{ kind: "ready", result: exists }, stopped]);
    expect(claim.mock.calls).toEqual(exists ? [[place, "accept-copy"]] : []);
  },
);

test("on Bun, the package starts the worker from its own file if that file exists", () => {
  const defined = { moduleFolder: "/package", workerFiles: { bun: "worker.js" } };
  Object.assign(globalThis, defined);
  try {
    stub(threads, "Worker", (file, options) => ({ file, options }));
    stub(fs, "existsSync", () => false).mockReturnValueOnce(true);
    expect(startWorker("options")).toEqual({ file: "/package/worker.js", options: "options" });
    // The fallback fails here, because the module that contains the worker's code as a string
    // exists only in a build.
    expect(() => startWorker({})).toThrow("embedded-worker.cjs");
  } finally {
    for (const name of Object.keys(defined)) delete globalThis[name];
  }
});

test("the application's thread runs the node's lookups", async () => {
  const { posted, stops, send, delegateLookups } = await run();
  const result = delegateLookups.mock.calls[0][0]("db-2");
  expect(posted.at(-1)).toEqual({ kind: "lookup", host: "db-2" });
  await send("resolved", { host: "db-2", addresses: ["10.0.0.2"] });
  expect([await result, stops]).toEqual([["10.0.0.2"], []]);
});
