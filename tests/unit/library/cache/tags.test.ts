/** Tests the contract of a cache's tags, and counts the requests that they cost. */

import { describe, expect, mock, spyOn, test } from "bun:test";
import { Calls } from "../../../../src/library/calls.ts";
import { storeLimits } from "../../../../src/operations/limits.ts";
import { restartWithQuota } from "../../patterns/support.ts";
import { useWarnings } from "../jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const minute = { ttlMs: 60_000 };
const fiveTags = ["a", "b", "c", "d", "é"];
const cache = () => t.boat.cache("c");
const other = () => t.other.cache("c");
const textOf = async (key = "k") => (await cache().get(key))?.text();

/** Starts a load that names the tag "late" just before it returns "slow". */
async function startLoad() {
  const [started, finished] = [gate(), gate()];
  const tags = ["early"];
  const load = async () => {
    started.open();
    await finished.opened;
    tags.push("late");
    return "slow";
  };
  const result = cache().getOrLoad("k", load, { ...minute, tags });
  await started.opened;
  return { result, finish: finished.open };
}

test("an invalidation removes the entries with that tag, in its own cache and namespace", async () => {
  const caches = [cache(), t.boat.cache("d"), t.boat.namespace("app/").cache("c")];
  for (const one of caches) await one.put("both", "1", { tags: ["a", "b", "a"] });
  await cache().put("b", "2", { tags: ["b"] });
  await cache().put("a", "3");
  const readAll = async () => [
    ...(await Promise.all(caches.map(async (one) => (await one.get("both"))?.text()))),
    await textOf("b"),
    await textOf("a"),
  ];
  for (let count = 0; count < 2; count++) expect(await readAll()).toEqual([..."11123"]);
  await other().invalidate("a");
  expect(await readAll()).toEqual([undefined, ..."1123"]);
});

test("a new entry with an invalidated tag revives no older one, even if that is touched", async () => {
  await cache().put("k", "old", { tags: ["a"] });
  await textOf();
  await cache().invalidate("a");
  await cache().put("new", "new", { tags: ["a"] });
  for (let count = 0; count < 3; count++)
    expect([await textOf("new"), await textOf()]).toEqual(["new", undefined]);
  await t.boat.expire("~boat-cache/c/:k", minute);
  expect(await textOf()).toBeUndefined();
});

test("an entry has only the tags of its last write", async () => {
  await cache().put("k", "1", { tags: ["a"] });
  await cache().put("k", "2", { tags: [] });
  await cache().invalidate("a");
  expect(await textOf()).toBe("2");
});

test("a client's puts and invalidations keep their order, even if they are not awaited", async () => {
  const put = (key: string) => cache().put(key, "x".repeat(200_000), { tags: ["a"] });
  await Promise.all([put("before"), cache().invalidate("a"), put("after")]);
  expect([await cache().get("before"), (await textOf("after"))?.length]).toEqual([null, 200_000]);
});

test("an invalidation is one request and one change, however many entries have the tag", async () => {
  await Promise.all(times(300, (at) => cache().put(`${at}`, "", { tags: ["a"] })));
  const before = await t.boat.count();
  expect(await requestsOf(() => cache().invalidate("a"))).toEqual(["delete"]);
  expect([await t.boat.count(), await cache().get("7")]).toEqual([before - 1, null]);
});

describe("hits with tags", () => {
  async function warmUp(): Promise<void> {
    for (const key of ["k", "l"]) await other().put(key, "1", { ...minute, tags: fiveTags });
    for (const key of ["k", "l", "k"]) await textOf(key);
    await t.cluster.advance(20);
  }
  const readBoth = async () => expect([await textOf("k"), await textOf("l")]).toEqual(["1", "1"]);

  test("need one check for each window, like plain hits", async () => {
    await warmUp();
    expect(await requestsOf(readBoth)).toEqual(["cache-check"]);
  });

  test("stay in memory, and delay no writer, while other entries get the same tags", async () => {
    await warmUp();
    await readBoth();
    const began = t.cluster.now;
    await other().put("m", "1", { tags: fiveTags });
    expect(t.cluster.now - began).toBeLessThan(8);
    await cache().put("n", "1", { tags: fiveTags });
    await t.cluster.advance(20);
    expect(await requestsOf(readBoth)).toEqual(["cache-check"]);
  });

  test("need one request each if the check arrives too late to open a window", async () => {
    await warmUp();
    const readLate = async () => {
      const read = textOf();
      await t.cluster.advance(0.01);
      t.cluster.pause(t.boat);
      await t.cluster.advance(20);
      t.cluster.resume(t.boat);
      expect(await read).toBe("1");
    };
    expect(await requestsOf(readLate)).toEqual(["cache-check"]);
  });

  test("do not rely on a tag that was kept in an earlier window", async () => {
    await warmUp();
    await other().put("unread", "1", { tags: ["a"] });
    await other().invalidate("a");
    expect(await textOf("unread")).toBeUndefined();
  });

  test("keep their tags in a full memory", async () => {
    const small = (await t.cluster.connect({ cacheMemoryBytes: 3200 })).cache("c");
    const keys = times(10, String);
    for (const key of ["k", ...keys])
      await other().put(key, "", { tags: key === "k" ? ["a"] : [] });
    await small.get("k");
    const requests = await requestsOf(async () => {
      for (const key of keys) for (const one of [key, "k"]) await small.get(one);
    });
    expect(requests.filter((name) => name === "get")).toHaveLength(keys.length);
  });

  test("work without any memory", async () => {
    const forgetful = (await t.cluster.connect({ cacheMemoryBytes: 0 })).cache("c");
    await warmUp();
    expect((await forgetful.get("k"))?.text()).toBe("1");
    await other().invalidate("é");
    expect(await forgetful.get("k")).toBeNull();
  });

  test("count their tags toward `cacheMemoryBytes`", async () => {
    const small = (await t.cluster.connect({ cacheMemoryBytes: 20_000 })).cache("c");
    const keys = times(10, String);
    for (const key of keys) await small.put(key, "", { tags: ["t".repeat(1000)] });
    for (const key of keys) await small.get(key);
    expect(await requestsOf(() => small.get("0"))).toEqual(["get"]);
  });
});

describe("between the reads of an entry and of its tag", () => {
  function beforeTagRead(act: () => Promise<unknown>) {
    const { send } = Calls.prototype;
    const spy = spyOn(Calls.prototype, "send").mockImplementation(async function (...given) {
      if (given[0].kind === "get" && given[0].key.includes("\xff")) {
        spy.mockRestore();
        await act();
      }
      return await send.apply(this, given);
    });
    return spy;
  }

  test("the call's timeout keeps running", async () => {
    await other().put("k", "1", { tags: ["a"] });
    using _ = beforeTagRead(async () => t.cluster.kill(1));
    const began = t.cluster.now;
    await errorOf(cache().get("k", { timeoutMs: 100 }));
    expect(t.cluster.now - began).toBeLessThan(110);
  });

  test("a new store with the same tag does not revive the entry", async () => {
    for (let count = 0; count < 5; count++) await other().put("k", "1", { tags: ["a"] });
    await other().invalidate("a");
    using _ = beforeTagRead(async () => {
      t.cluster.reinstall();
      await (await t.cluster.connect()).cache("c").put("l", "", { tags: ["a"] });
      await t.boat.get("row", { timeoutMs: 60_000 });
    });
    expect(await textOf()).toBeUndefined();
  });
});

describe.each(["early", "late"])("invalidating a load's %s tag", (tag) => {
  test("keeps it from being stored, even after a restart", async () => {
    const { result, finish } = await startLoad();
    await other().invalidate(tag);
    await other().put("revives the tag", "", { tags: [tag] });
    t.cluster.restart(1);
    finish();
    expect([await result, await textOf(), warnings]).toEqual(["slow", undefined, []]);
  });

  test.each(["100ms", "31s"])("keeps later calls from using it after %s", async (duration) => {
    const { result, finish } = await startLoad();
    await other().invalidate(tag);
    const released = gate();
    const load = mock(() => released.opened.then(() => "new"));
    const later = times(3, () => cache().getOrLoad("k", load, { ...minute, tags: [tag] }));
    await t.cluster.advance(duration);
    finish();
    await t.cluster.advance(100);
    released.open();
    expect([await result, await Promise.all(later)]).toEqual(["slow", ["new", "new", "new"]]);
    expect([load.mock.calls.length, await textOf()]).toEqual([1, '"new"']);
  });
});

test("a load is shared and stored while its tags are only used, and others are invalidated", async () => {
  const { finish } = await startLoad();
  await other().put("l", "", { tags: ["early", "late"] });
  await other().invalidate("unrelated");
  const joined = times(20, () => cache().getOrLoad("k", expect.unreachable, minute));
  await t.cluster.advance(100);
  const requests = await requestsOf(() => {
    finish();
    return Promise.all(joined);
  });
  expect(requests.toSorted()).toEqual(["cache-check", "cache-check", "tagged-put"]);
  expect(await textOf()).toBe('"slow"');
  await other().invalidate("late");
  expect(await cache().getOrLoad("k", () => "new", minute)).toBe("new");
});

test("a call that cannot check the tags of an earlier load does not use it", async () => {
  const { finish } = await startLoad();
  const joined = cache().getOrLoad("k", () => "new", minute);
  await t.cluster.advance(100);
  t.cluster.partition([t.boat], [1]);
  await other().invalidate("late");
  finish();
  expect(await joined).toBe("new");
});

test("a tag lasts as long as its last entry, and then leaves nothing behind", async () => {
  for (const ttlMs of [1000, 5000, 2000])
    await cache().put(`${ttlMs}`, "1", { ttlMs, tags: ["a"] });
  await t.cluster.advance("4s");
  expect(await textOf("5000")).toBe("1");
  await t.cluster.advance("2s");
  expect(await t.boat.count()).toBe(0);
});

test("`clear` leaves nothing behind", async () => {
  await cache().put("k", "1", { tags: fiveTags });
  await cache().clear();
  expect(await t.boat.count()).toBe(0);
});

test("in a full cache, every entry that is kept is a hit", async () => {
  await restartWithQuota(t);
  for (let at = 0; at < 60; at++) await cache().put(`${at}`, "x".repeat(10_000), { tags: ["a"] });
  const hits = (await Promise.all(times(60, (at) => textOf(`${at}`)))).filter(Boolean);
  expect(hits.length).toBeWithin(2, 59);
  expect(await t.boat.count()).toBe(hits.length + 1);
});

test("in a full store, an entry with tags is not stored, and an invalidation succeeds", async () => {
  await restartWithQuota(t);
  await cache().put("k", "old", { tags: ["a"] });
  const fill = async (bytes: number) => {
    for (let at = 0; ; at++) await t.boat.put(`row/${bytes}/${at}`, "x".repeat(bytes));
  };
  for (const bytes of [10_000, 100]) await errorOf(fill(bytes));
  expect([await cache().put("k", "new", { tags: ["a"] }), await textOf()]).toEqual([
    false,
    undefined,
  ]);
  await cache().invalidate("a");
});

test("a named key needs the rights to a cache's tags", async () => {
  const cacheOf = async (name: string, rights: object) =>
    (await t.cluster.connect({ secret: await t.boat.createKey(name, rights) })).cache("app/c");
  const writer = await cacheOf("writer", { write: "app/" });
  const reader = await cacheOf("reader", { read: "app/" });
  const partial = await cacheOf("partial", { write: "~boat-cache/app/c/:k/" });
  await writer.put("k/1", "1", { tags: ["a"] });
  for (const call of [() => reader.invalidate("a"), () => partial.put("k/2", "", { tags: ["a"] })])
    expect((await errorOf(call)).code).toBe("not-permitted");
  expect((await reader.get("k/1"))?.text()).toBe("1");
  await writer.invalidate("a");
  expect(await reader.get("k/1")).toBeNull();
});

test("a value that looks like one with tags is returned as it was written", async () => {
  await cache().put("tagged", "1", { tags: ["a"] });
  const { bytes } = await t.boat.get("~boat-cache/c/:tagged");
  await cache().put("copy", bytes);
  await cache().put("nested", bytes, { tags: ["b"] });
  await cache().put("cut", bytes.slice(0, 17));
  await cache().invalidate("a");
  const stored = await Promise.all(["copy", "nested", "cut"].map((key) => cache().get(key)));
  expect(stored.map((entry) => entry.bytes)).toEqual([bytes, bytes, bytes.slice(0, 17)]);
});

test("tags count toward the size of a value", async () => {
  const put = (spare: number) =>
    t.boat.cache("large").put("k", "x".repeat(storeLimits.valueBytesMax - spare), { tags: ["a"] });
  expect([await put(19), await put(18), await t.boat.cache("large").get("k")]).toEqual([
    true,
    false,
    null,
  ]);
});

test.each([
  ["sale", "`tags` must be an array of strings"],
  [[7], "`tags[0]` must be a string"],
  [["a", undefined], "`tags[1]`"],
  [[""], "`tags[0]` must be at least 1 byte long"],
  [["é".repeat(513)], "`tags[0]` must be at most 1024 bytes long"],
  [times(257, String), "`tags` must be at most 256 different tags"],
  [undefined, "`tags` is undefined"],
])("bad tags are refused before any work (case %#)", async (tags, text) => {
  const options = { ...minute, tags };
  const calls = [
    cache().put("k", "", options),
    cache().getOrLoad("k", expect.unreachable, options),
  ];
  for (const { message } of await Promise.all(calls.map(errorOf))) expect(message).toContain(text);
});

test("a bad tag from a loader is an error, and the largest tags are accepted", async () => {
  const tags = [];
  const load = cache().getOrLoad("k", () => tags.push(7), { ...minute, tags });
  expect((await errorOf(load)).message).toContain("`tags[0]`");
  await cache().put("k", "1", { tags: times(256, (at) => `${at}`.padEnd(1024)) });
  expect(await textOf()).toBe("1");
});

test("at level 11, writes with tags fail, and `getOrLoad` warns and stores nothing", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(11) });
  for (const call of [() => cache().put("k", "", { tags: ["a"] }), () => cache().invalidate("a")])
    expect((await errorOf(call)).code).toBe("level-too-low");
  expect(await cache().getOrLoad("k", () => 1, { ...minute, tags: ["a"] })).toBe(1);
  await t.cluster.advance("5s");
  expect([await t.boat.count(), warnings]).toMatchObject([0, [{ code: "cache-failing" }]]);
  expect(await cache().put("k", "", { tags: [] })).toBe(true);
});

describe("`lookUp`", () => {
  test("returns an invalidated entry as stale, and its `fill` replaces that entry", async () => {
    await cache().put("k", "old", { tags: fiveTags });
    await other().invalidate("é");
    const stale = await cache().lookUp("k");
    expect([stale.entry.text(), stale.invalidatedTags]).toEqual(["old", ["é"]]);
    expect(await stale.fill("new", { tags: fiveTags })).toBe(true);
    const fresh = await cache().lookUp("k");
    expect([fresh.entry.text(), fresh.invalidatedTags]).toEqual(["new", []]);
  });

  test("refuses a fill whose tag was invalidated after the lookup", async () => {
    const miss = await cache().lookUp("k");
    await other().invalidate("a");
    expect(await miss.fill("old", { tags: ["a"] })).toBe(false);
    expect(await miss.fill("new", { tags: ["b"] })).toBe(true);
  });

  test("can fill after a hit from memory", async () => {
    await cache().put("k", "old", { tags: ["a"] });
    for (let count = 0; count < 2; count++) await textOf();
    expect(await requestsOf(() => cache().lookUp("k"))).toEqual([]);
    const hit = await cache().lookUp("k");
    await other().invalidate("b");
    expect(await hit.fill("new", { tags: ["b"] })).toBe(false);
    expect(await hit.fill("new", { tags: ["a"] })).toBe(true);
  });

  test("does not fill a store that has replaced the one it has read", async () => {
    const miss = await cache().lookUp("k");
    t.cluster.reinstall();
    await t.cluster.leader();
    await t.cluster.advance("10s");
    await cache()
      .get("k")
      .catch(() => null);
    expect(await miss.fill("old", { tags: ["a"] })).toBe(false);
  });
});
