/** Tests how `dispose` treats a client's writes and locks while the writes are on a slow link. */
import { describe, expect, spyOn, test } from "bun:test";
import { Emitter } from "../../../src/adapters/socket.io.ts";
import { Client } from "../../../src/connection/client.ts";
import { clusterBehindLink, durationOf } from "../../support/harness/linked-cluster.ts";
import { LinkQueues } from "../../support/simulator/bottleneck.ts";
import { useWarnings } from "./jobs/support.ts";

const warnings = useWarnings();
const ttl = { ttlMs: 120_000 };
const never = () => new Promise(() => {});
const times = (length, make) => Array.from({ length }, (_, at) => make(at));
const outcomeOf = (call) =>
  call.then(
    () => "ok",
    ({ code, applied }) => `${code} ${applied}`,
  );

/** Connects a client whose datagrams have the size that they have on a real network. */
async function connectOverNetwork(cluster, options) {
  const { open } = Client;
  using _ = spyOn(Client, "open").mockImplementation((target) =>
    open({ ...target, datagramBytesMax: 1200 }),
  );
  return await cluster.connect(options);
}

/**
 * Returns a client that sends 20 kB per second, so each upload of 100 kB takes five seconds. The
 * link loses the client's datagrams for which `link.loses` returns true.
 */
async function start(options = {}, bytesPerMs = 20) {
  const cluster = await clusterBehindLink(2, { nodes: 1 });
  const [boat, other] = [await connectOverNetwork(cluster, options), await cluster.connect()];
  for (const client of [boat, other]) await client.put("session", "");
  const queues = new LinkQueues({ bytesPerMs, queueBytes: 4000, datagramBytesMax: 1500 });
  const link = { delayMs: 1, loses: (_datagram) => false };
  cluster.simulation.network.deliveryModel = {
    planDeliveries(datagram, now) {
      const { from, bytes } = datagram;
      if (!from.startsWith("127.0.1.1:")) return [{ bytes, delayMs: 1 }];
      const queuedMs = link.loses(datagram) ? null : queues.pass(datagram, now);
      return queuedMs === null ? [] : [{ bytes, delayMs: link.delayMs + queuedMs }];
    },
  };
  const upload = ({ count = 4, bytes = 100_000, key = (at) => `file/${at}`, ...limits } = {}) =>
    times(count, (at) => boat.put(key(at), "x".repeat(bytes), limits));
  const keysIn = async (prefix) => (await other.list({ prefix })).map(({ key }) => key);
  return { cluster, boat, other, link, upload, keysIn, [Symbol.dispose]: () => cluster.close() };
}

/** Returns the number of entries that hold or wait for a lock, a semaphore or an election. */
async function entryCount({ keysIn }): Promise<number> {
  return (await Promise.all(["lock/", "semaphore/", "elect/"].map(keysIn))).flat().length;
}

describe("`dispose` completes", () => {
  test.each([
    [undefined, 9],
    [{ timeoutMs: 60_000 }, 14],
  ])("given %j, earlier writes that take %i seconds [slow]", async (limits, seconds) => {
    const count = 19 * seconds;
    for (const hasLock of [false, true]) {
      using world = await start({}, 200);
      if (hasLock) await world.boat.lock("a", ttl);
      const outcomes = world.upload({ count, bytes: 9000 }).map(outcomeOf);
      await world.boat.dispose(limits);
      expect(await Promise.all(outcomes)).toEqual(times(count, () => "ok"));
      expect([await entryCount(world), warnings]).toEqual([0, []]);
    }
  });

  test("the events of an emitter [slow]", async () => {
    using world = await start({}, 200);
    let received = 0;
    await world.other.subscribe({ prefix: "socket.io#" }, () => void received++);
    const emitter = new Emitter(world.boat);
    for (let at = 0; at < 300; at++) emitter.emit("event", "x".repeat(9000));
    await world.boat.dispose({ timeoutMs: 60_000 });
    await world.cluster.advance(100);
    expect([received, warnings]).toEqual([300, []]);
  });
});

describe("`dispose` releases the locks", () => {
  test.each([
    [{}, { timeoutMs: 0 }, 2000],
    [{}, { timeoutMs: 3000 }, 4000],
    [{}, { timeoutMs: 12_000 }, 13_000],
    [{ timeoutMs: 1000 }, undefined, 11_000],
  ])("of a client with %j, given %j, after %i ms", async (options, limits, ms) => {
    using world = await start(options);
    const { cluster, boat } = world;
    await Promise.all([boat.lock("a", ttl), boat.lock("b", ttl), boat.semaphore("s", 2, ttl)]);
    const outcomes = world.upload({ timeoutMs: 60_000 }).map(outcomeOf);
    expect(await durationOf(cluster, boat.dispose(limits))).toBeWithin(ms, ms + 700);
    expect([await entryCount(world), warnings]).toEqual([0, []]);
    expect((await Promise.all(outcomes)).at(-1)).toBe("closed no");
  });

  test.each([
    ["are on their way", {}],
    ["have timed out", { timeoutMs: 200 }],
    ["go to one key", { key: () => "file/0" }],
    ["are small", { count: 60, bytes: 3000 }],
  ])("only once the writes that %s can no longer take effect", async (_, how) => {
    using world = await start();
    const { cluster, boat, other } = world;
    await boat.lock("a", ttl);
    const next = other.lock("a", ttl);
    const outcomes = world.upload(how).map(outcomeOf);
    await cluster.advance(500);
    // The client stays open, so that the uploads would still arrive after the release.
    const close = boat.close.bind(boat);
    boat.close = () => {};
    await boat.dispose({ timeoutMs: 0 });
    expect([await entryCount(world), warnings]).toEqual([1, []]);
    await next;
    const { revision } = await other.put("next", "");
    await cluster.advance("25s");
    close();
    const files = await other.list({ prefix: "file/" });
    expect(files.filter((file) => file.revision > revision)).toEqual([]);
    expect(files).toHaveLength((await Promise.all(outcomes)).filter((one) => one === "ok").length);
  });

  test("behind a write that was aborted", async () => {
    using world = await start();
    await world.boat.lock("a", ttl);
    const stop = new AbortController();
    world.upload({ count: 1, signal: stop.signal }).map(outcomeOf);
    await world.cluster.advance(100);
    stop.abort();
    await world.boat.lock("acquired after the write", ttl);
    await world.boat.dispose({ timeoutMs: 0 });
    expect([await entryCount(world), warnings]).toEqual([0, []]);
  });

  test("whose release has already timed out behind the writes", async () => {
    using world = await start({ timeoutMs: 1000 });
    const lock = await world.boat.lock("a", ttl);
    world.upload().map(outcomeOf);
    await lock.release();
    await world.boat.dispose();
    expect([await entryCount(world), warnings]).toEqual([0, []]);
  });

  test.each(["all", "allSettled"])(
    "of a callback that awaits Promise.%s of its writes",
    async (how) => {
      using world = await start();
      const work = () => Promise[how](world.upload({ count: 12 }));
      const result = outcomeOf(world.boat.elect("e", "me", ttl, work));
      await world.cluster.advance(100);
      await world.boat.dispose({ timeoutMs: 0 });
      expect([await entryCount(world), warnings]).toEqual([0, []]);
      expect(await result).toBe(how === "all" ? "closed no" : "ok");
    },
  );

  test("of a callback that writes again after its writes were canceled", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const result = boat.lock("a", ttl, async () => {
      await Promise.allSettled(world.upload({ count: 40, bytes: 40_000, timeoutMs: 60_000 }));
      await boat.put("report", "x".repeat(2000));
    });
    await cluster.advance(100);
    await boat.dispose();
    expect([await outcomeOf(result), await entryCount(world), warnings]).toEqual(["ok", 0, []]);
  });

  test("of a job that is cut off, within four seconds of the timeout", async () => {
    using world = await start();
    const { cluster, boat, other } = world;
    await other.queue("q").add(0, { id: "a" });
    const work = () => boat.lock("a", ttl, () => Promise.allSettled(world.upload()));
    await boat.queue("q").work(work, { ...ttl, onError: () => {} });
    await cluster.advance(500);
    expect(await durationOf(cluster, boat.dispose({ timeoutMs: 0 }))).toBeLessThan(4000);
    expect([await entryCount(world), warnings]).toEqual([0, []]);
    expect(await other.queue("q").get("a")).toMatchObject({ state: "waiting" });
  });

  test("and revokes a lease that has waited behind the same writes", async () => {
    using world = await start();
    const { boat } = world;
    await boat.put("alive", "", { lease: await boat.lease(ttl) });
    await boat.lock("a", ttl);
    world.upload({ count: 30, bytes: 10_000 }).map(outcomeOf);
    await boat.dispose({ timeoutMs: 0 });
    expect([await entryCount(world), await world.keysIn("alive")]).toEqual([0, []]);
  });

  test("without waiting for the response timeout of a large write", async () => {
    using world = await start();
    const { cluster, boat } = world;
    await boat.lock("a", ttl);
    world.upload({ count: 1, bytes: 1_400_000 }).map(outcomeOf);
    expect(await durationOf(cluster, boat.dispose({ timeoutMs: 0 }))).toBeWithin(2000, 2400);
    expect([await entryCount(world), warnings]).toEqual([0, []]);
  });

  test("even if the link loses the first attempt to cancel the writes", async () => {
    using world = await start();
    const { cluster, boat, link } = world;
    await boat.lock("a", ttl);
    world.upload({ bytes: 300_000 }).map(outcomeOf);
    const cancelsAt = cluster.now + 10_000;
    link.loses = ({ bytes }) => bytes.length < 500 && Math.abs(cluster.now - cancelsAt) < 20;
    await boat.dispose({ timeoutMs: 9000 });
    expect([await entryCount(world), warnings]).toEqual([0, []]);
  });

  test.each([
    [20_000, 0],
    [0, 1],
  ])(
    "over a link with a delay of 700 ms: a timeout of %i ms leaves %i warnings",
    async (timeoutMs, count) => {
      using world = await start();
      await world.boat.lock("a", ttl);
      world.link.delayMs = 700;
      world.upload().map(outcomeOf);
      await world.boat.dispose({ timeoutMs });
      expect([await entryCount(world), warnings.length]).toEqual([count, count]);
    },
  );
});

describe("`dispose` does not cancel", () => {
  test("a write that arrives while the release waits for it", async () => {
    using world = await start();
    await world.boat.lock("a", ttl);
    const [outcome] = world.upload({ count: 1, bytes: 15_000 }).map(outcomeOf);
    expect(await durationOf(world.cluster, world.boat.dispose({ timeoutMs: 0 }))).toBeWithin(
      1000,
      2000,
    );
    expect([await outcome, await entryCount(world)]).toEqual(["ok", 0]);
  });

  test("the writes of a client without a lock", async () => {
    using world = await start();
    const [outcome] = world.upload().map(outcomeOf);
    expect(await durationOf(world.cluster, world.boat.dispose({ timeoutMs: 0 }))).toBeWithin(
      1000,
      1010,
    );
    expect([await outcome, warnings]).toEqual(["outcome-unknown unknown", []]);
  });
});

describe("`dispose` warns", () => {
  test("once, and names the locks that it could not release", async () => {
    using world = await start();
    const { cluster, boat } = world;
    await Promise.all([boat.lock("a", ttl), ...times(2, () => boat.semaphore("s", 2, ttl))]);
    await (await boat.lock("released", ttl)).release();
    world.upload().map(outcomeOf);
    world.link.loses = () => true;
    const both = Promise.all(times(2, () => boat.dispose({ timeoutMs: 0 })));
    expect(await durationOf(cluster, both)).toBeWithin(3000, 3010);
    expect(warnings).toMatchObject([
      {
        code: "lock-not-released",
        text: '`dispose` could not release the lock "a", the semaphore "s" in time, so other clients may have to wait for the TTL',
        detail: expect.stringContaining("pass a longer `timeoutMs`"),
      },
    ]);
    expect(await entryCount(world)).toBe(3);
  });

  test("within four seconds of the timeout, even if every earlier step has used its time", async () => {
    using world = await start();
    const { cluster, boat, other } = world;
    await other.queue("q").add(0);
    await boat.queue("q").work(never, { ...ttl, onError: () => {} });
    await boat.lock("a", ttl);
    world.upload({ timeoutMs: 60_000 }).map(outcomeOf);
    world.link.loses = () => true;
    expect(await durationOf(cluster, boat.dispose({ timeoutMs: 500 }))).toBeWithin(4500, 4510);
    expect(warnings).toMatchObject([{ code: "lock-not-released" }]);
  });

  test("about a lock whose callback keeps running, but not about one that was lost", async () => {
    using world = await start();
    const { cluster, boat, other } = world;
    for (const name of ["stuck", "lost"]) void boat.lock(name, ttl, never);
    await cluster.advance("1s");
    await other.delete((await world.keysIn("lock/lost/"))[0]);
    await boat.dispose({ timeoutMs: 0 });
    expect(warnings).toMatchObject([
      { text: expect.stringContaining('release the lock "stuck" in') },
    ]);
  });

  test.each([
    [20, '"19" in time'],
    [23, '"19" and 3 more in time'],
  ])("about %i locks in one line", async (count, end) => {
    using world = await start();
    for (let at = 0; at < count; at++) await world.boat.lock(`${at}`, ttl);
    world.link.loses = () => true;
    await world.boat.dispose();
    expect(warnings).toMatchObject([{ text: expect.stringContaining(end) }]);
  });

  test("early enough for a program that exits right afterward", async () => {
    using world = await start();
    await world.boat.lock("a", ttl);
    world.link.loses = () => true;
    let isPrinted = false;
    // Like the runtimes, this prints the warning only after the pending promise callbacks have run.
    process.emitWarning.mockImplementation(() => process.nextTick(() => (isPrinted = true)));
    await world.boat.dispose({ timeoutMs: 0 });
    expect(isPrinted).toBe(true);
  });
});
