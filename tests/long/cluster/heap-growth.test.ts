/**
 * Runs each long-lived object of the library and the gateways through many rounds, and checks that
 * the heap does not grow. The nodes run in worker threads, so their heaps are not counted.
 */
import { heapStats } from "bun:jsc";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "bun:test";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EtcdClient } from "../../../scripts/verify/etcd/client.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import { open } from "../../../src/embedded.ts";
import { EtcdServer } from "../../../src/gateway/etcd/server.ts";
import { Gateway } from "../../../src/gateway/server.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { linesOf } from "../../unit/gateway/served-etcd.ts";

const roundsPerWindow = 20;

/**
 * Object types that are not counted: those that the JIT compiler creates as it warms up, and the
 * references in `collections`.
 */
const ignoredTypes = /Structure|CodeBlock|Executable|SymbolTable|PropertyTable|RareData|WeakRef/;

/**
 * Every Map and Set. Their entries are counted separately, because an entry that is a number does
 * not show up as a heap object.
 */
const collections: WeakRef<{ size: number }>[] = [];
const runtimeClasses = { Map, Set };
const tracked = (Base) =>
  class extends Base {
    constructor(entries) {
      super(entries);
      collections.push(new WeakRef(this));
    }
    static [Symbol.hasInstance] = (value) => value instanceof Base;
  };

const countEntries = () =>
  collections.reduce((sum, reference) => sum + (reference.deref()?.size ?? 0), 0);

async function countLive(): Promise<number> {
  // A WeakRef keeps its target alive until the next event loop iteration.
  await new Promise(setImmediate);
  Bun.gc(true);
  let count = countEntries();
  for (const [type, objects] of Object.entries(heapStats().objectTypeCounts))
    if (!ignoredTypes.test(type)) count += objects;
  return count;
}

/**
 * Runs `round` repeatedly. Returns true if the heap levels off, and otherwise a message with the
 * object counts.
 *
 * A leak adds at least one object or entry per round in every window, whereas warm-up and bounded
 * caches eventually stop growing. The heap has therefore leveled off once two consecutive windows
 * add less than half of what a leak would. A shrinking heap does not count as level, because
 * garbage from an earlier test file could hide a leak. That garbage can also offset a leak exactly,
 * so the entries of this file's collections are checked separately as well.
 *
 * That garbage can take any number of windows to go away, so a window in which the heap shrinks
 * does not count toward `windowsMax`.
 */
async function levelsOff(round: (number: number) => unknown, windowsMax = 30) {
  const counts = [];
  const entries = [];
  let shrinkingWindows = 0;
  for (let window = 0; window < windowsMax + shrinkingWindows; window++) {
    for (let at = 0; at < roundsPerWindow; at++) await round(window * roundsPerWindow + at);
    counts.push(await countLive());
    entries.push(countEntries());
    if (window < 2 || entries[window] - entries[window - 2] >= roundsPerWindow) continue;
    const growth = counts[window] - counts[window - 2];
    // A window that frees garbage can cancel out a window that leaks.
    const isSteady = Math.abs(counts[window] - counts[window - 1]) < 4 * roundsPerWindow;
    if (isSteady && Math.abs(growth) < roundsPerWindow) return true;
    if (growth < 0) shrinkingWindows += 1;
  }
  return `live objects after each ${roundsPerWindow} rounds: ${counts.join(", ")}`;
}

/** Lets a round wait for the callback that it triggers. */
function callbackWaiter() {
  let resolve = () => {};
  return {
    notify: () => resolve(),
    after: (trigger: () => unknown) =>
      Promise.all([new Promise<void>((done) => (resolve = done)), trigger()]),
  };
}

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
const anyPort = { host: "127.0.0.1", port: 0 };
const timeoutMs = 60_000;
/** Passed to every call, the way an application passes its shutdown signal. */
const { signal } = new AbortController();
let address: typeof anyPort;
let embedded: Boat;
let boat: Boat;

beforeAll(async () => {
  Object.assign(globalThis, { Map: tracked(Map), Set: tracked(Set) });
  const probe = await Bun.udpSocket({ hostname: anyPort.host });
  address = { ...anyPort, port: probe.port };
  probe.close();
  const listen = `${address.host}:${address.port}`;
  embedded = await open({ data: join(folder, "node"), listen, insecure: true, timeoutMs });
  boat = await connect({ nodes: listen, timeoutMs });
});

afterAll(async () => {
  await boat.dispose();
  await embedded.dispose();
  Object.assign(globalThis, runtimeClasses);
  rmSync(folder, { recursive: true });
});

describe("the leak check itself [soak]", () => {
  beforeEach(async () => {
    expect(await levelsOff(() => {})).toBe(true);
  });

  test("detects a race against a promise that never settles", async () => {
    const never = new Promise(() => {});
    expect(await levelsOff(() => Promise.race([Promise.resolve(), never]), 4)).toBeString();
  });

  test("detects a growing set while other objects are freed at the same rate", async () => {
    const numbers = new Set();
    const garbage = Array.from({ length: 4 * roundsPerWindow }, () => ({}));
    const round = (number) => {
      numbers.add(number);
      garbage.pop();
    };
    expect(await levelsOff(round, 4)).toBeString();
  });

  test.each([0, 10])("outlasts earlier garbage, beside a leak of %i objects", async (leaked) => {
    const objects = (length) => Array.from({ length }, () => ({}));
    const garbage = Array.from({ length: 12 * roundsPerWindow }, () => objects(100));
    const kept = [];
    const round = () => {
      garbage.pop();
      kept.push(...objects(leaked));
    };
    expect(await levelsOff(round, 10)).toEqual(leaked === 0 ? true : expect.any(String));
    expect(garbage).toBeEmpty();
  });

  test("detects a set that grows by one number per round", async () => {
    const numbers = new Set();
    expect(await levelsOff((number) => numbers.add(number), 4)).toBeString();
  });
});

describe("the heap levels off with", () => {
  test("a client whose calls succeed, fail and are aborted", async () => {
    const round = async (number) => {
      const key = `calls/${number}`;
      const aborter = new AbortController();
      const aborted = boat.put("aborted", "", { signal: aborter.signal });
      aborter.abort();
      await Promise.allSettled([aborted, boat.put(key, "", { signal })]);
      await Promise.allSettled([
        boat.put(key, "", { ifAbsent: true, signal }),
        boat.namespace(`${number}/`).list({}, { signal }),
        boat.rateLimit(key, { limit: 1, windowMs: 1000, signal }),
        boat.delete(key, { signal }),
      ]);
    };
    expect(await levelsOff(round)).toBe(true);
  });

  test.each([false, true])("an open watch (previous: %p)", async (previous) => {
    const watch = boat.watch({ prefix: "watched/", previous, signal });
    await watch.ready;
    const round = (number) => Promise.all([watch.next(), boat.put(`watched/${number % 5}`, "")]);
    expect(await levelsOff(round)).toBe(true);
    await watch.return();
  });

  test("watches and mirrors that are opened and closed", async () => {
    const round = async (number) => {
      const watch = boat.watch({ key: `short/${number}`, signal });
      const [mirror] = await Promise.all([
        boat.mirror({ prefix: `${number}/`, signal }),
        watch.ready,
      ]);
      mirror.close();
      await watch.return();
    };
    expect(await levelsOff(round)).toBe(true);
  });

  test("a mirror whose keys are created and deleted", async () => {
    await using mirror = await boat.mirror({ prefix: "mirrored/", signal });
    const changed = callbackWaiter();
    mirror.onChange(changed.notify);
    const steps = (number) => [
      { put: `mirrored/${number}`, value: "" },
      { delete: `mirrored/${number - 1}` },
    ];
    const round = (number) => changed.after(() => boat.txn({ do: steps(number) }));
    expect(await levelsOff(round)).toBe(true);
  });

  test("a worker whose jobs succeed and fail", async () => {
    const queue = boat.queue("jobs");
    const handle = async (job, { tx }) => {
      if (job.data.fails) throw new Error("failed");
      await tx.get("completed");
      tx.increment("completed");
    };
    await using _ = await queue.work(handle, { signal, concurrency: 2, onError() {} });
    const run = async (fails) => {
      const { id } = await queue.add({ fails }, { attempts: 1, signal });
      const [{ status }] = await Promise.allSettled([queue.result(id, { signal })]);
      expect(status).toBe(fails ? "rejected" : "fulfilled");
    };
    expect(await levelsOff(() => Promise.all([run(false), run(true)]))).toBe(true);
  });

  test("workers that are started and stopped", async () => {
    const round = async (number) =>
      (await boat.queue(`${number}`).work(() => {}, { signal })).stop();
    expect(await levelsOff(round)).toBe(true);
  });

  test("contended locks, leases and an observed election", async () => {
    const leaders = boat.observe("election", { signal });
    await leaders.next();
    const round = (number) =>
      Promise.all([
        boat.lock(`lock/${number}`, { signal }, () => {}),
        boat.lock(`lock/${number}`, { signal }, () => {}),
        boat.lease({ ttlMs: 60_000, signal }).then((lease) => lease.revoke()),
        boat.elect("election", "me", { signal }, () => leaders.next()).then(() => leaders.next()),
      ]);
    expect(await levelsOff(round)).toBe(true);
    await leaders.return();
  });

  test("conflicting transactions", async () => {
    const raise = (key) =>
      boat.transact(async (tx) => tx.put(key, `${(await tx.get(key))?.revision}`), { signal });
    const round = (number) => Promise.all([raise(`tx/${number}`), raise(`tx/${number}`)]);
    expect(await levelsOff(round)).toBe(true);
  });

  test("a watch through the unstorage driver", async () => {
    const driver = boatDriver({ boat });
    const changed = callbackWaiter();
    await driver.watch(changed.notify);
    expect(await levelsOff(() => changed.after(() => driver.setItem("key", "")))).toBe(true);
    await driver.dispose();
  });

  test("the health checks and metrics of an embedded node", async () => {
    const round = () => Promise.all([embedded.health({ signal }), embedded.metrics({ signal })]);
    expect(await levelsOff(round)).toBe(true);
  });

  test("the owner and a client of a shared folder", async () => {
    const options = { data: join(folder, "shared"), shared: true, timeoutMs };
    await using owner = await open(options);
    await using guest = await open(options);
    const watches = [owner, guest].map((opener) => opener.watch({ key: "key" }));
    await Promise.all(watches.map(({ ready }) => ready));
    const round = (number) =>
      Promise.all([
        ...watches.map((watch) => watch.next()),
        [owner, guest][number % 2].put("key", ""),
      ]);
    expect(await levelsOff(round)).toBe(true);
  });
});

describe("the heap of a gateway levels off with", () => {
  const access = () => ({
    nodes: [{ id: 1, address }],
    keys: wellKnownKeys,
    datagramBytesMax: 1200,
  });

  test("HTTP requests, feeds and WebSocket clients", async () => {
    const gateway = new Gateway({
      ...{ ...access(), listen: anyPort, tls: null, ownNode: null, clusterId: 0, hasSecret: false },
      ...{
        origins: [],
        path: "",
        token: "token",
        isInsecure: true,
        controlsProcesses: false,
        control() {},
      },
    });
    const host = `127.0.0.1:${gateway.port}`;
    const ask = (path, init = {}) =>
      fetch(`http://${host}${path}`, { headers: { authorization: "Bearer token" }, ...init });
    const body = operationSchema.encode(putOperation("http", new Uint8Array(1)));
    const relayed = await connect({ nodes: `ws://${host}`, timeoutMs });
    const round = async () => {
      const responses = [
        ask("/metrics"),
        ask("/readyz"),
        ask("/request", { method: "POST", body }),
      ];
      for (const response of await Promise.all(responses)) {
        expect(response.status).toBe(200);
        await response.bytes();
      }
      const closing = new AbortController();
      await (await ask("/feed", { signal: closing.signal })).body.getReader().read();
      closing.abort();
      await using short = await connect({ nodes: `ws://${host}`, timeoutMs });
      await Promise.all([relayed.get("http"), short.get("http")]);
    };
    expect(await levelsOff(round)).toBe(true);
    relayed.close();
    await gateway.drain();
  });

  test("etcd calls, watches, keep-alives, locks and elections", async () => {
    const observer = new ClusterObserver({ ...access(), clusterId: 0, timeoutMs });
    const server = await EtcdServer.listen({
      ...{ listen: anyPort, tls: null, target: { ...access(), cluster: 0 } },
      ...{ identity: { node: null, urls: [] }, observe: () => observer.observe(), control() {} },
    });
    const host = `127.0.0.1:${server.port}`;
    const grpc = new EtcdClient(host);
    const post = (path, request) =>
      fetch(`http://${host}/v3/${path}`, { method: "POST", body: JSON.stringify(request) });
    const json = async (path, request) => (await post(path, request)).json();
    const key = btoa("etcd");
    const leases = await Promise.all([1, 2].map(() => json("lease/grant", { TTL: 600 })));
    const watch = grpc.watch().on("error", () => {});
    const watchRequest = async (request) => {
      watch.write(request);
      return (await once(watch, "data"))[0];
    };
    await watchRequest({ create_request: { key, prev_kv: true } });
    const { leader } = await json("election/campaign", { name: key, lease: leases[0].ID });
    const proclaimed = linesOf(await post("election/observe", { name: key }));
    await proclaimed.next();
    // All rounds share one keep-alive stream. The request is a gRPC frame that renews lease 1.
    const session = connectHttp2(`http://${host}`);
    const keepAlives = session.request({
      ...{ ":method": "POST", ":path": "/etcdserverpb.Lease/LeaseKeepAlive" },
      "content-type": "application/grpc",
    });
    const keepAliveRequest = Uint8Array.of(0, 0, 0, 0, 2, 8, 1);
    const lock = async (name, { ID: lease }) =>
      json("lock/unlock", { key: (await json("lock/lock", { name, lease })).key });
    const round = async (number) => {
      const name = btoa(`lock${number}`);
      const { watch_id } = await watchRequest({ create_request: { key: name } });
      await watchRequest({ cancel_request: { watch_id } });
      await Promise.all([
        once(watch, "data"),
        grpc.send({ method: "Put", fields: { key } }),
        grpc.send({ method: "Range", fields: { key: name } }),
        once(keepAlives, "data"),
        keepAlives.write(keepAliveRequest),
        proclaimed.next(),
        json("election/proclaim", { leader, value: name }),
        ...leases.map((lease) => lock(name, lease)),
      ]);
    };
    expect(await levelsOff(round)).toBe(true);
    await proclaimed.return();
    session.destroy();
    watch.cancel();
    grpc.close();
    server.stop();
    observer.close();
  });
});
