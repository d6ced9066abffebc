/** The order of one client's calls, on simulated nodes. The simulator adds random faults (I34). */
import { describe, expect, spyOn, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { storeOf } from "../../../src/simulator/server.ts";
import { testCluster } from "../../../src/testing.ts";
import { durationOf } from "../../support/harness/linked-cluster.ts";
import {
  dropHistory,
  outcomeOf,
  refuseLoggedReads,
  start,
  textOf,
  times,
} from "./order-support.ts";

const large = new Uint8Array(1_000_000);
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

describe("a write that is delayed", () => {
  test("is not passed by a later write to its key, but by one to another key", async () => {
    using world = await start();
    const { cluster, boat, delay } = world;
    const [first] = await delay(80, () => boat.put("k", "old"));
    const second = boat.put("k", "new");
    expect(await durationOf(cluster, boat.put("unrelated", ""))).toBeLessThan(30);
    expect((await first).revision).toBeLessThan((await second).revision);
  });

  test.each(["a later write", "no other call"])(
    "is canceled after a timeout and %s",
    async (next) => {
      using world = await start();
      const { cluster, boat, other, delay } = world;
      const [first] = await delay(500, () => boat.put("k", "old", { timeoutMs: 20 }));
      const error = await first.catch((error) => error);
      expect(error).toMatchObject({ code: "outcome-unknown" });
      if (next === "a later write") await boat.put("k", "new");
      await cluster.advance("1s");
      expect(await textOf(other.get("k"))).toBe(next === "a later write" ? "new" : null);
      for (const _ of [1, 2]) expect(await error.settle()).toEqual({ applied: false });
    },
  );

  test("is not passed because the write in between has been settled", async () => {
    using world = await start();
    const { boat, other, delay } = world;
    await delay(80, () => boat.put("k", "first"));
    const second = boat.put("k", "second", { timeoutMs: 1 }).catch((error) => error.settle());
    await Promise.all([second, boat.put("k", "third")]);
    const values = (await other.history("k")).map((version) => version.text());
    expect([values[0], values.at(-1)]).toEqual(["third", "first"]);
  });

  test("is not passed because the write in between was aborted", async () => {
    using world = await start();
    const { boat, other, delay } = world;
    await delay(80, () => boat.put("k", "first"));
    const aborting = new AbortController();
    const read = boat.txn({ if: [{ key: "k", exists: true }], do: [{ get: "k" }] });
    const between = outcomeOf(boat.put("k", large, { signal: aborting.signal }));
    aborting.abort();
    await boat.put("k", "last");
    expect((await read).results[0].text()).toBe("first");
    expect(await between).toBe("aborted no");
    expect(await textOf(other.get("k"))).toBe("last");
  });

  test.each([
    ["a list", (boat) => boat.list({ prefix: "k" })],
    ["a stale get", (boat) => boat.get("k", { linearizable: false })],
    ["a get at a revision", (boat) => boat.get("k", { at: 2 })],
    ["a rate limit", (boat) => boat.rateLimit("k", { limit: 1, windowMs: 1000 })],
    ["a lease", (boat) => boat.lease({ ttlMs: 10_000 })],
    ["a job with another ID", (boat) => boat.queue("q").add(2, { id: "other" })],
    ["the status of its job", (boat) => boat.queue("q").get("id")],
  ])("does not hold up %s", async (_, call) => {
    using world = await start();
    const { cluster, boat, delay } = world;
    await delay(5000, () => Promise.all([boat.put("k", ""), boat.queue("q").add(1, { id: "id" })]));
    const result = call(boat);
    expect(await durationOf(cluster, result)).toBeLessThan(90);
    await result;
  });

  test.each([
    ["an ID", { id: "id" }],
    ["a group", { group: "g" }],
    ["a coalescing key", { coalesce: "c" }],
  ])("is not passed by a job with which it shares %s", async (_, options) => {
    using world = await start();
    const { boat, delay } = world;
    const queue = boat.queue("q");
    const [first] = await delay(80, () => queue.add("first", options));
    await Promise.all([first, queue.add("second", options)]);
    const jobs = (await queue.list({ state: "waiting" })).map(({ data }) => data);
    const expected = { id: ["first"], group: ["first", "second"], coalesce: ["second"] };
    expect(jobs).toEqual(expected[Object.keys(options)[0]]);
  });

  test.each([
    ["get", async (tx) => await textOf(tx.get("k"))],
    ["list", async (tx) => (await tx.list({ prefix: "k" }))[0]?.text()],
  ])("is seen by a transaction's first %s", async (_, read) => {
    using world = await start();
    await world.delay(80, () => world.boat.put("k", "v"));
    expect(await world.boat.transact(read)).toBe("v");
  });

  test("is followed by a job's transaction, even if it is older than the job", async () => {
    using world = await start();
    const { boat, other, delay } = world;
    await boat.queue("q").work((_, { tx }) => tx.put("k", "job"));
    const [first] = await delay(80, () => boat.put("k", "first"));
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    await Promise.all([first, other.queue("q").result(id)]);
    expect(await textOf(other.get("k"))).toBe("job");
  });
});

describe("adding jobs", () => {
  test.each([
    [{ group: "g" }, ["first", "second"]],
    [{ id: "i" }, ["first"]],
    [{ coalesce: "c" }, ["second"]],
  ])("with %j in a job's transaction follows an earlier add", async (options, expected) => {
    using world = await start();
    const { boat, other, delay } = world;
    const next = boat.queue("next");
    await boat.queue("q").work((_, { tx }) => void tx.add(next, "second", options));
    const [first] = await delay(300, () => next.add("first", options));
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    await Promise.all([first, other.queue("q").result(id)]);
    expect((await next.list({ state: "waiting" })).map(({ data }) => data)).toEqual(expected);
  });

  test("with a trace keeps the order in a group that is full at times", async () => {
    using world = await start();
    const { cluster, boat, other } = world;
    const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const tracer = { start: (message) => Object.assign(message, { trace: { traceparent } }) };
    await boat.queue("q").setLimits({ waitingPerGroup: 5 });
    const ran = [];
    await other.queue("q").work(({ data }) => void ran.push(data));
    const outcomes = [];
    tracingChannel("rusty-boat:add").subscribe(tracer);
    try {
      for (let at = 0; at < 200; at++) {
        outcomes.push(outcomeOf(boat.queue("q").add(at, { group: "g" })));
        await cluster.advance(2);
      }
      expect(new Set(await Promise.all(outcomes)).size).toBe(2);
    } finally {
      tracingChannel("rusty-boat:add").unsubscribe(tracer);
    }
    await cluster.advance("3s");
    expect(ran).toEqual(ran.toSorted((a, b) => a - b));
  });
});

describe("a get", () => {
  test.each(["timed out", "been aborted"])("does not wait for a write that has %s", async (how) => {
    using world = await start();
    const { cluster, boat } = world;
    for (const server of cluster.simulation.servers.values()) server.nextSyncMs = () => 2000;
    const aborting = new AbortController();
    const limits = how === "timed out" ? { timeoutMs: 50 } : { signal: aborting.signal };
    outcomeOf(boat.put("k", "v", limits));
    const read = boat.get("k");
    const duration = durationOf(cluster, read);
    await cluster.advance(50);
    aborting.abort();
    expect(await duration).toBeWithin(50, 100);
    expect(await read).toBeNull();
  });

  test("between two writes has all the fields of an ordinary one", async () => {
    using world = await start();
    const { boat } = world;
    const calls = [boat.put("k", "old", { ttlMs: 60_000 }), boat.get("k"), boat.delete("k")];
    const [{ revision }, entry] = await Promise.all(calls);
    const time = expect.any(Number);
    expect(entry).toMatchObject({ revision, expiresAt: time, changedAt: time });
  });

  test("between two writes works in a full store", async () => {
    using world = await start({ nodes: 1 });
    const { boat, leader } = world;
    await boat.put("k", "kept");
    leader.capacity = { memoryBytes: 100_000, diskBytes: 100_000, historyBytes: 2 << 20 };
    await world.cluster.advance("5s");
    for (let at = 0; (await outcomeOf(boat.put(`fill/${at}`, "x".repeat(1000)))) === "ok"; at++);
    const calls = [
      outcomeOf(boat.put("k", "x".repeat(5000))),
      textOf(boat.get("k")),
      boat.delete("k"),
    ];
    expect(await Promise.all(calls)).toEqual(["store-full no", "kept", 1]);
  });

  test("between large writes does not depend on the history", async () => {
    using world = await start({ nodes: 1 });
    const { boat, leader } = world;
    const { keys } = storeOf(leader.replica);
    keys.limits = { ...keys.limits, historyBytesMax: 2 << 20 };
    const pairs = times(12, (at) =>
      Promise.all([boat.put("k", new Uint8Array(400_000).fill(at)), boat.get("k")]),
    );
    const seen = (await Promise.all(pairs)).map(([, { bytes }]) => bytes[0]);
    expect(seen).toEqual(times(12, (at) => at));
  });

  test.each([
    ["one key", 1, "expire get ".repeat(15)],
    ["one key that it has read", 1, `get expire get ${"expire ".repeat(20)}`],
    ["one key behind another write", 1, `miss get miss ${"expire ".repeat(20)}`],
    ["one key that grows", 1, `shrink get grow expire get ${"expire ".repeat(20)}`],
    ["many keys", 12, "expire get shrink"],
  ])(
    "does not lose its revision when `expire` copies the large values of %s",
    async (_, count, program) => {
      using world = await start({ nodes: 1 });
      const { boat, other, leader } = world;
      const store = storeOf(leader.replica).keys;
      store.limits = { ...store.limits, historyBytesMax: 2 << 20 };
      const value = large.subarray(0, 200_000);
      const keys = times(count, String);
      for (const key of keys) await other.put(key, value);
      const steps = {
        get: (key) => boat.get(key),
        expire: (key) => boat.expire(key, { ttlMs: 60_000 }),
        miss: (key) => outcomeOf(boat.put(key, "", { ifAbsent: true })),
        shrink: (key) => boat.put(key, ""),
        grow: (key) => boat.put(key, value),
      };
      const calls = program
        .trim()
        .split(" ")
        .flatMap((step) => keys.map(steps[step]));
      expect(new Set(await Promise.all(calls.map(outcomeOf)))).toEqual(new Set(["ok"]));
    },
  );

  test("between the renewals of many sessions does not make them take turns", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const keys = times(50, String);
    await Promise.all(keys.map((key) => boat.put(key, "")));
    const renew = (key) => boat.expire(key, { ttlMs: 60_000 });
    const visit = async (key) => {
      await boat.get(key);
      await Promise.all([renew(key), boat.get(key), renew(key)]);
    };
    // A visit that no write can pass takes a round trip for each of its four calls.
    const writeMs = await durationOf(cluster, renew("0"));
    expect(await durationOf(cluster, Promise.all(keys.map(visit)))).toBeLessThanOrEqual(
      4 * writeMs,
    );
  });

  test("between small writes is not slowed down by an upload to other keys [slow]", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const upload = Promise.all(times(10, (at) => boat.put(`file/${at}`, large)));
    const pairs = () =>
      Promise.all(times(40, (at) => (at % 2 ? boat.get("n") : boat.put("n", ""))));
    const besideMs = await durationOf(cluster, pairs());
    await upload;
    expect(besideMs).toBeLessThan(3 * (await durationOf(cluster, pairs())));
  });

  /** Makes two `get` calls between writes, in a store that compacts its history at every write. */
  async function getWithoutHistory({ cluster, boat }, write) {
    await boat.put("k", "");
    dropHistory({ cluster });
    const calls = [write(), boat.get("k"), boat.get("k"), boat.put("k", "new"), boat.put("k", "")];
    return (await Promise.allSettled(calls))
      .slice(1, 3)
      .map(({ value, reason }) => reason ?? value);
  }

  test.each([
    ["a small value", "old"],
    ["a large value", "x".repeat(300_000)],
    ["a deleted key", null],
  ])("between two writes survives a compaction: %s", async (_, value) => {
    using world = await start();
    const { boat } = world;
    await boat.put("k0", "neighbor");
    const write = () => (value === null ? boat.delete("k") : boat.put("k", value));
    const entries = await getWithoutHistory(world, write);
    expect(entries.map((entry) => entry?.text() ?? null)).toEqual([value, value]);
    entries[0]?.bytes.fill(0);
    expect(entries[1]?.text() ?? null).toBe(value);
  });

  test("between two writes survives a compaction, however slow the disk is", async () => {
    using world = await start({ nodes: 1 });
    const boat = await world.cluster.connect({ timeoutMs: 60_000 });
    const entries = await getWithoutHistory({ ...world, boat }, () => {
      world.leader.nextSyncMs = () => 7000;
      return boat.put("k", "old");
    });
    expect(entries.map((entry) => entry.text())).toEqual(["old", "old"]);
  });

  test("of large values that its client has not written survives a compaction", async () => {
    using world = await start({ nodes: 1 });
    const { boat, other, leader } = world;
    const names = times(12, String);
    for (const name of names) await other.put(name, large);
    const { keys } = storeOf(leader.replica);
    keys.limits = { ...keys.limits, historyChangesMax: 0 };
    const miss = (name) => outcomeOf(boat.put(name, "", { ifAbsent: true }));
    const calls = names.map((name) => Promise.all([miss(name), boat.get(name), boat.delete(name)]));
    const sizes = (await Promise.all(calls)).map(([, { bytes }]) => bytes.length);
    expect(sizes).toEqual(names.map(() => large.length));
  });

  test("between two writes fails with them if the store is replaced", async () => {
    using world = await start();
    const { cluster, boat } = world;
    const calls = [boat.put("k", "old"), boat.get("k"), boat.put("k", "new")].map(outcomeOf);
    await cluster.advance(6);
    cluster.simulation.reinstall();
    const unknown = "outcome-unknown unknown";
    expect(await Promise.all(calls)).toEqual([unknown, "replaced no", unknown]);
  });

  test.each([16, 17])("of %i keys survives a delete that overflows the history", async (count) => {
    using world = await start({ nodes: 1 });
    const { boat, other, leader } = world;
    const { keys } = storeOf(leader.replica);
    keys.limits = { ...keys.limits, historyBytesMax: 2 << 20 };
    for (const at of times(5, String)) await other.put(`row/large/${at}`, large);
    const names = times(count, (at) => `row/${at}`);
    const puts = names.map((name) => boat.put(name, name));
    const gets = Promise.all(names.map((name) => textOf(boat.get(name))));
    await Promise.all([puts, boat.delete({ prefix: "row/" }), boat.put("done", ""), gets].flat());
    expect(await gets).toEqual(names);
  });

  test("between two deletes does not wait while the leader throttles other writes", async () => {
    using world = await start();
    const { cluster, boat, leader } = world;
    refuseLoggedReads(leader);
    const calls = Promise.all([boat.delete("k"), boat.get("k"), boat.delete("k")]);
    expect(await durationOf(cluster, calls)).toBeLessThan(100);
    expect(await calls).toEqual([0, null, 0]);
  });

  test("fails instead of returning a later value if it is refused, and then compacted", async () => {
    using world = await start();
    const { boat, leader } = world;
    refuseLoggedReads(leader, 1);
    const [error] = await getWithoutHistory(world, () => boat.put("k", "old"));
    expect(error).toMatchObject({
      code: "revision-unavailable",
      applied: "no",
      message: expect.stringContaining("wait for the read before you write"),
    });
  });

  test("sees a write that is held back for a new watch, which reports it", async () => {
    using world = await start();
    const { boat } = world;
    const watch = boat.watch({ key: "k" });
    boat.put("k", "v");
    expect(await textOf(boat.get("k"))).toBe("v");
    for await (const change of watch) return expect(change.text()).toBe("v");
  });
});

describe("with 1,000 calls a second on one key", () => {
  async function measure(makeCall) {
    await using cluster = await testCluster();
    const boat = await cluster.connect();
    const alone = [];
    for (let at = 0; at < 20; at++) alone.push(await durationOf(cluster, boat.put("k", "0")));
    const calls = [];
    for (let at = 0; at < 300; at++) {
      const startedAt = cluster.now;
      calls.push(makeCall(boat, at).then(() => cluster.now - startedAt));
      await cluster.advance(1);
    }
    const durations = await Promise.all(calls);
    const inRoundTrips = (parity) =>
      median(durations.filter((_, at) => at % 2 === parity)) / median(alone);
    return [inRoundTrips(0), inRoundTrips(1)];
  }

  test.each([
    ["a put", (boat) => boat.put("k", "1")],
    ["a put that changes nothing", (boat) => outcomeOf(boat.put("k", "1", { ifAbsent: true }))],
    ["a transaction", (boat) => boat.txn({ do: [{ put: "k", value: "1" }] })],
    ["an expire", (boat) => boat.expire("k", { ttlMs: 60_000 })],
  ])("%s takes one round trip, and a get between them at most four", async (_, write) => {
    const [writes, gets] = await measure((boat, at) =>
      at % 2 === 0 ? write(boat) : boat.get("k"),
    );
    expect(writes).toBeLessThan(1.5);
    expect(gets).toBeLessThan(4);
  });
});

describe("the end of a piece of work", () => {
  test("of a lock follows a large write, and one that has timed out", async () => {
    using world = await start();
    const { boat, other, delay } = world;
    const lock = await boat.lock("l");
    const seen = other.lock("l", async () => {
      const before = await other.count({ prefix: "data/" });
      await world.cluster.advance("1s");
      return [before, await other.count({ prefix: "data/" })];
    });
    await delay(500, () => boat.put("data/late", "", { timeoutMs: 5 }));
    boat.put("data/large", large);
    await lock.release();
    expect(await seen).toEqual([1, 1]);
  });

  test("of a lock does not follow the writes from before and after", async () => {
    using world = await start();
    const { cluster, boat } = world;
    boat.put("before", large);
    const lock = await boat.lock("l");
    boat.put("during", "");
    const released = lock.release();
    boat.put("after", large);
    expect(await durationOf(cluster, released)).toBeLessThan(60);
    await boat.dispose();
  });

  test("of a lock lets its client take the lock again without waiting for others", async () => {
    using world = await start();
    const { boat, delay } = world;
    const lock = await boat.lock("l");
    await delay(80, () => boat.put("k", ""));
    lock.release();
    const again = await boat.lock("l", { waitMs: 0 });
    expect(await outcomeOf(boat.lock("l", { waitMs: 0 }))).toBe("not-acquired no");
    await again.release();
  });

  test("of a job follows the handler's large write", async () => {
    using world = await start();
    const { boat, other } = world;
    await boat.queue("q").work(() => void boat.put("report", large));
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    await other.queue("q").result(id);
    expect(await other.count({ prefix: "report" })).toBe(1);
  });

  test("of a job does not wait behind an import that starts later on the key of its `tx`", async () => {
    using world = await start();
    const { cluster, boat, other, delay } = world;
    let importing = null;
    await boat.queue("q").work(async (_, { tx }) => {
      tx.increment("stats");
      tx.put("done", "");
      await delay(15, () => boat.put("note", ""));
      importing = cluster.advance(10).then(() => {
        times(3000, (at) => boat.put(`row/${at}`, ""));
        return boat.increment("stats");
      });
    });
    const { id } = await other.queue("q").add(1, { keepIdMs: 60_000 });
    await other.queue("q").result(id);
    const { revision } = await other.get("done");
    expect(await other.count({ prefix: "row/" }, { at: revision })).toBeLessThan(3000);
    expect(await importing).toBe(2);
  });

  test.each([1, 500])("`dispose` follows %i writes", async (count) => {
    using world = await start();
    const { boat, other } = world;
    times(count, (at) => boat.put(`row/${at}`, at === 0 ? large : ""));
    await boat.dispose();
    expect(await other.count({ prefix: "row/" })).toBe(count);
  });

  test("`dispose` does not wait for a write that has already failed", async () => {
    using world = await start({ nodes: 1 });
    const { cluster, boat } = world;
    cluster.pause(1);
    const error = await boat.put("k", "", { timeoutMs: 50 }).catch((error) => error);
    await expect(error.settle()).rejects.toMatchObject({ code: "outcome-unknown" });
    expect(await durationOf(cluster, boat.dispose())).toBe(0);
    await expect(error.settle()).rejects.toMatchObject({ code: "closed", applied: "unknown" });
  });
});

describe("writes to different keys", () => {
  test.each([
    ["tiny", 10],
    ["medium", 5000],
  ])("a script that awaits only its last write finds the %s ones stored", async (_, bytes) => {
    using world = await start();
    const { cluster, boat, other } = world;
    for (let at = 0; at < 3; at++) {
      times(100, (row) => boat.put(`row/${at}/${row}`, new Uint8Array(bytes)));
      await cluster.advance(1);
    }
    const { revision } = await boat.put("done", "");
    expect(await other.count({ prefix: "row/" }, { at: revision })).toBe(300);
  });

  test("writes of 5 kB and an upload take turns on a slow link", async () => {
    using world = await start();
    const { boat } = world;
    const revisionsOf = async (calls) => (await Promise.all(calls)).map(({ revision }) => revision);
    const [files, notes] = await Promise.all([
      revisionsOf(times(40, (at) => boat.put(`file/${at}`, large.subarray(0, 300_000)))),
      revisionsOf(times(2000, (at) => boat.put(`note/${at}`, large.subarray(0, 5000)))),
    ]);
    expect(notes[0]).toBeLessThan(files[4]);
    expect(files[8]).toBeLessThan(notes.at(-1));
  });

  test("a lone small write travels in a datagram again after a burst", async () => {
    using world = await start();
    const { boat, leader } = world;
    await Promise.all(times(100, () => boat.increment("n")));
    const streamed = [];
    const beforeStep = (inputs) =>
      streamed.push(...inputs.filter((input) => input.datagram?.kind === "request-batch"));
    leader.hooks.push({ beforeStep });
    await boat.put("k", "");
    expect(streamed.map(({ datagram }) => datagram.isStreamed === true)).toEqual([false]);
  });
});

test("a refusal of the predecessors by a node of an earlier release fails no write", async () => {
  using world = await start();
  const { boat, leader } = world;
  const { clientService } = leader.replica;
  const handleOne = clientService.handleOne.bind(clientService);
  const refused = { kind: "refused", reason: "malformed" };
  using _ = spyOn(clientService, "handleOne").mockImplementation((now, from, sender, request) =>
    request.after === undefined
      ? handleOne(now, from, sender, request)
      : clientService.answer({ from, id: request.id }, refused),
  );
  expect(await Promise.all(times(3, () => boat.increment("n")))).toEqual([1, 2, 3]);
});

test("a watch reports its client's write even if a later watch starts sooner", async () => {
  using world = await start();
  const { cluster, boat, delay } = world;
  const [watch] = await delay(80, async () => boat.watch({ key: "k" }));
  boat.watch({ key: "other" });
  await boat.put("k", "first");
  await cluster.advance("1s");
  await boat.put("k", "second");
  for await (const change of await watch) return expect(change.text()).toBe("first");
});
