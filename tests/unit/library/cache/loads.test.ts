/** Tests how concurrent calls of `getOrLoad` share their work, and what they do after a failure. */

import { describe, expect, mock, spyOn, test } from "bun:test";
import { Calls } from "../../../../src/library/calls.ts";
import { TimeoutError } from "../../../../src/library/errors.ts";
import { useWarnings } from "../jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const minute = { ttlMs: 60_000 };
const cache = () => t.boat.cache("c");
const read = (load: () => unknown, options: object = {}) =>
  cache().getOrLoad("k", load, { ...minute, ...options });
const stored = async () => (await cache().get("k"))?.json();

/** Starts a call, and resolves once its load is running. `finish` lets the load return "slow". */
async function startLoad(options: object = {}) {
  const [started, finished] = [gate(), gate()];
  const load = async () => {
    started.open();
    await finished.opened;
    return "slow";
  };
  const result = read(load, options);
  await started.opened;
  return { result, finish: finished.open };
}

test.each([[null], [0], [false], [""], [[1]], ["\ud800"]])("%j is cached", async (value) => {
  expect([await read(() => value), await read(() => "again")]).toEqual([value, value]);
  expect(warnings).toEqual([]);
});

test("a loaded value expires after its TTL", async () => {
  await read(() => 1, { ttlMs: 1000 });
  await t.cluster.advance("900ms");
  expect(await read(() => 2)).toBe(1);
  await t.cluster.advance("1s");
  expect(await read(() => 3)).toBe(3);
});

test("undefined and a value that is too large are returned, but not stored", async () => {
  const large = { text: "x".repeat(2 << 20), at: new Date(0) };
  expect(await read(() => undefined)).toBeUndefined();
  expect(await read(() => large)).toEqual({ ...large, at: "1970-01-01T00:00:00.000Z" });
  expect(await cache().get("k")).toBeNull();
});

test("an entry that is not JSON is a miss, and is replaced", async () => {
  await cache().put("k", "<html>");
  expect([await read(() => 1), await stored()]).toEqual([1, 1]);
});

test("a value that JSON cannot represent is an error", async () => {
  expect(await errorOf(read(() => ({ tags: new Set() })))).toMatchObject({
    code: "value-not-json",
    message: expect.stringContaining("cache.getOrLoad: `load().tags` is a Set"),
  });
});

test("a failed load rejects all of its calls, and the next call loads again", async () => {
  const load = mock(() => {
    throw new Error("down");
  });
  const errors = await Promise.all(times(3, () => errorOf(read(load))));
  expect([errors.map(({ message }) => message), load.mock.calls]).toEqual([
    times(3, () => "down"),
    [[]],
  ]);
  expect(await read(() => 1)).toBe(1);
});

test("callers cannot change each other's value", async () => {
  const [first, second] = await Promise.all(times(2, () => read(() => [1])));
  expect(first).not.toBe(second);
});

test("a call joins a running load after one read, also through a namespace", async () => {
  const slow = t.boat.cache("app/c");
  const { opened, open } = gate();
  const first = slow.getOrLoad("k", () => opened.then(() => 1), minute);
  await t.cluster.advance(100);
  let second: unknown;
  const join = async () => {
    second = t.boat.namespace("app/").cache("c").getOrLoad("k", expect.unreachable, minute);
  };
  expect(await requestsOf(join)).toEqual(["cache-check"]);
  open();
  expect([await first, await second]).toEqual([1, 1]);
});

test("a burst on one key loads once, and stores the value [slow]", async () => {
  const load = mock(() => 1);
  expect(new Set(await Promise.all(times(30_000, () => read(load))))).toEqual(new Set([1]));
  expect([load.mock.calls.length, await stored()]).toEqual([1, 1]);
});

test("a call does not use a read that was sent before another client's write", async () => {
  await cache().put("k", "1");
  const first = read(expect.unreachable);
  await t.cluster.advance(1);
  t.cluster.pause(t.boat);
  await t.other.cache("c").put("k", "2");
  const second = read(expect.unreachable);
  t.cluster.resume(t.boat);
  expect([await first, await second]).toEqual([1, 2]);
});

test("a call that shares a waiting read keeps its own timeout", async () => {
  await cache().get("k");
  t.cluster.kill(1);
  const put = errorOf(cache().put("k", "1"));
  const began = t.cluster.now;
  const patient = read(() => "patient");
  expect(await read(() => "hasty", { timeoutMs: 100 })).toBe("hasty");
  expect(t.cluster.now - began).toBeLessThan(200);
  await Promise.all([put, patient]);
});

test.each([
  ["put", () => cache().put("k", '"written"'), "written"],
  ["delete", () => cache().delete("k"), undefined],
  ["clear", () => cache().clear(), undefined],
])("a `%s` during a load wins", async (_, write, expected) => {
  const { result, finish } = await startLoad();
  const written = write();
  finish();
  expect(await result).toBe("slow");
  await written;
  expect(await stored()).toBe(expected);
});

describe.each([
  ["delete", (boat) => boat.cache("c").delete("k")],
  ["clear", (boat) => boat.cache("c").clear()],
  ["delete of all keys", (boat) => boat.delete({ prefix: "" })],
  ["transaction", (boat) => boat.txn({ do: [{ delete: "~boat-cache/c/:k" }] })],
  ["put that is too large", (boat) => boat.cache("c").put("k", "x".repeat(2 << 20))],
  [
    "put that has expired",
    (boat) =>
      boat
        .cache("c")
        .put("k", "0", { ttlMs: 100 })
        .then(() => t.cluster.advance("1s")),
  ],
])("another client's %s", (_, write) => {
  test("keeps a running load from being stored, even after a restart", async () => {
    const { result, finish } = await startLoad();
    await write(t.other);
    t.cluster.restart(1);
    finish();
    expect([await result, await stored(), warnings]).toEqual(["slow", undefined, []]);
  });

  test("keeps later calls from sharing a running load", async () => {
    const { result, finish } = await startLoad();
    await write(t.other);
    expect(await read(() => "new")).toBe("new");
    finish();
    expect([await result, await stored()]).toEqual(["slow", "new"]);
  });
});

test("a load does not replace the value of another client's later load", async () => {
  const { result, finish } = await startLoad();
  await t.other.cache("c").getOrLoad("k", () => "other", minute);
  await t.cluster.advance(100);
  finish();
  expect([await result, await stored()]).toEqual(["slow", "other"]);
});

test("a call whose read has timed out does not share an earlier load", async () => {
  await startLoad();
  t.cluster.partition([t.boat], [1]);
  await t.other.cache("c").delete("k");
  expect(await read(() => "new", { timeoutMs: 100 })).toBe("new");
});

test("a load from before the store was replaced is neither shared nor stored", async () => {
  for (let count = 0; count < 20; count++) await t.boat.put("row", "x");
  const { result, finish } = await startLoad();
  t.cluster.reinstall();
  await t.cluster.leader();
  await (await t.cluster.connect()).cache("c").delete("k");
  expect(await read(() => undefined)).toBeUndefined();
  finish();
  expect([await result, await stored()]).toEqual(["slow", undefined]);
});

test("a load that never ends does not hide a value that has been cached since", async () => {
  await startLoad();
  await t.other.cache("c").put("k", "1");
  expect(await read(expect.unreachable)).toBe(1);
});

test("calls wait 30 seconds for a load that never ends, and then share a new one", async () => {
  await startLoad();
  const load = mock(() => "new");
  const waiting = Promise.all(times(3, () => read(load)));
  await t.cluster.advance("29s");
  expect(load).not.toHaveBeenCalled();
  await t.cluster.advance("2s");
  expect([await waiting, load.mock.calls.length]).toEqual([["new", "new", "new"], 1]);
});

test("calls that have shared an overdue load still get its error", async () => {
  const failed = gate();
  const load = mock(() => new Promise(() => {})).mockImplementationOnce(async () => {
    await failed.opened;
    throw new Error("down");
  });
  const errors = [];
  for (const call of times(5, () => read(load))) call.catch(({ message }) => errors.push(message));
  await t.cluster.advance("35s");
  failed.open();
  await t.cluster.advance("1s");
  expect(errors).toEqual(Array(5).fill("down"));
});

test("a load that is overdue is still stored", async () => {
  const { result, finish } = await startLoad();
  await t.cluster.advance("1m");
  await startLoad();
  finish();
  expect([await result, await stored()]).toEqual(["slow", "slow"]);
});

describe("at feature level 9", () => {
  const prepare = (server) => server.changeRelease(9);

  test("calls share a load, whose value is stored unless the client deletes the key", async () => {
    await t.restart({ prepare });
    const first = await startLoad();
    const joined = read(expect.unreachable);
    await t.cluster.advance(100);
    first.finish();
    expect([await joined, await stored()]).toEqual(["slow", "slow"]);
    await cache().delete("k");
    const second = await startLoad();
    await cache().delete("k");
    second.finish();
    expect([await second.result, await stored(), warnings]).toEqual(["slow", undefined, []]);
  });

  test("a running client notices that the level has been raised", async () => {
    const prepareNode = mock(prepare);
    await t.restart({ prepare: prepareNode });
    const [[node]] = prepareNode.mock.calls;
    await read(() => undefined);
    t.cluster.kill(1);
    node.changeRelease(10);
    t.cluster.restart(1);
    await t.cluster.advance("2s");
    await read(() => undefined);
    node.push({ kind: "raise-level" });
    await t.cluster.advance("2s");
    const { result, finish } = await startLoad();
    await t.other.cache("c").delete("k");
    finish();
    expect([await result, await stored()]).toEqual(["slow", undefined]);
  });
});

test("a `delete` during the read wins too", async () => {
  expect(await Promise.all([read(() => 1), cache().delete("k")])).toEqual([1, false]);
  expect(await stored()).toBeUndefined();
});

test("an old load does not end the one that has replaced it", async () => {
  const old = await startLoad();
  await cache().delete("k");
  const current = await startLoad();
  old.finish();
  await old.result;
  const joined = read(expect.unreachable);
  current.finish();
  expect([await joined, await stored()]).toEqual(["slow", "slow"]);
});

test("writes to other entries and caches do not discard a load", async () => {
  const { result, finish } = await startLoad();
  await Promise.all([cache().delete("k2"), t.boat.cache("c/d").clear()]);
  await t.other.cache("c").getOrLoad("k3", () => 1, minute);
  await t.other.txn({ do: [{ get: "~boat-cache/c/:k" }, { put: "row", value: "" }] });
  await t.other.delete({ from: "a", to: "z" });
  finish();
  await result;
  expect(await stored()).toBe("slow");
});

test("the call does not wait for its write, but `dispose` does", async () => {
  const { result, finish } = await startLoad();
  const began = t.cluster.now;
  finish();
  await result;
  expect(t.cluster.now).toBe(began);
  await t.boat.dispose();
  expect((await t.other.cache("c").get("k"))?.json()).toBe("slow");
});

test("the write is skipped while the client has a backlog", async () => {
  const { result, finish } = await startLoad();
  const burst = Promise.all(times(3000, (at) => t.boat.put(`row/${at}`, "x".repeat(1000))));
  finish();
  await Promise.all([result, burst]);
  expect(await stored()).toBeUndefined();
});

test("the guide's lock loads once across instances, even during a backlog", async () => {
  const load = mock(() => ({ id: 7 }));
  async function loadOnce(boat) {
    const get = async () => (await boat.cache("c").get("k"))?.json();
    async function loadAndPut() {
      const value = load();
      await boat.cache("c").put("k", value, minute);
      return value;
    }
    return (await get()) ?? boat.lock("c/k", async () => (await get()) ?? loadAndPut());
  }
  const boats = [t.boat, await t.cluster.connect()];
  const values = Promise.all(boats.flatMap((boat) => times(5, () => loadOnce(boat))));
  const bursts = boats.flatMap((boat) => times(3000, (at) => boat.put(`row/${at}`, "x")));
  await Promise.all(bursts);
  expect(await values).toEqual(times(10, () => ({ id: 7 })));
  expect(load).toHaveBeenCalledTimes(1);
});

test("a call that only waits for its own key is no backlog", async () => {
  const { result, finish } = await startLoad();
  const calls = Promise.all([t.boat.increment("views"), t.boat.get("views")]);
  finish();
  await Promise.all([result, calls]);
  expect(await stored()).toBe("slow");
});

test("an aborted call leaves the load to the others", async () => {
  const controller = new AbortController();
  const { result, finish } = await startLoad({ signal: controller.signal });
  const other = read(expect.unreachable);
  controller.abort();
  expect((await errorOf(result)).code).toBe("aborted");
  expect((await errorOf(read(expect.unreachable, { signal: controller.signal }))).code).toBe(
    "aborted",
  );
  finish();
  expect([await other, await stored()]).toEqual(["slow", "slow"]);
});

test("a call that is aborted during its read does not load", async () => {
  const [controller, load] = [new AbortController(), mock()];
  const call = errorOf(read(load, { signal: controller.signal }));
  controller.abort();
  await t.cluster.advance(100);
  expect([(await call).code, load.mock.calls]).toEqual(["aborted", []]);
});

test("`timeoutMs` does not limit the load", async () => {
  const load = () => t.cluster.advance("10s").then(() => 1);
  expect([await read(load, { timeoutMs: 100 }), await stored(), warnings]).toEqual([1, 1, []]);
});

test("in an outage, calls load without writing, and the warnings are limited", async () => {
  t.cluster.kill(1);
  const readAll = () =>
    Promise.all(times(30, (at) => cache().getOrLoad(`${at}`, () => at, minute)));
  expect(await requestsOf(readAll)).toEqual(times(30, () => "get"));
  expect(warnings).toHaveLength(10);
  expect(warnings[0]).toMatchObject({
    code: "cache-failing",
    text: expect.stringContaining(
      'cannot read from the cache "c", so `getOrLoad` loads the value: ',
    ),
  });
  t.cluster.restart(1);
  await t.cluster.advance("2s");
  expect([await read(() => 1), await stored()]).toEqual([1, 1]);
});

test("a write that is denied causes a warning", async () => {
  const secret = await t.boat.createKey("reader", { read: "app/" });
  const reader = (await t.cluster.connect({ secret })).cache("app/c");
  expect(await reader.getOrLoad("k", () => 1, minute)).toBe(1);
  await t.cluster.advance(100);
  expect(warnings).toMatchObject([
    {
      code: "cache-failing",
      text: expect.stringContaining('cannot store a value in the cache "app/c": '),
    },
  ]);
});

test("closing the client ends its reads with an error, and its writes without a warning", async () => {
  const { result, finish } = await startLoad();
  const reading = errorOf(cache().getOrLoad("other", expect.unreachable, minute));
  t.boat.close();
  finish();
  expect([await result, (await reading).code]).toEqual(["slow", "closed"]);
  await t.cluster.advance(100);
  expect(warnings).toEqual([]);
});

test("a read whose revision has left the history is a miss", async () => {
  const reply = { kind: "revision-unavailable", revision: 2 };
  using _ = spyOn(Calls.prototype, "send").mockResolvedValueOnce({ kind: "committed", reply });
  expect([await cache().get("k"), warnings]).toEqual([null, []]);
});

test("a read that a node of another release refuses is an error", async () => {
  const refused = new TimeoutError("refused", { code: "refused", applied: "no" });
  using _ = spyOn(Calls.prototype, "send").mockRejectedValueOnce(refused);
  expect(await errorOf(read(expect.unreachable))).toBe(refused);
});
