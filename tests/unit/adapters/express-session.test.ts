/** Tests the session store's methods on a simulated cluster. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import session from "express-session";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { call, dayMs, hourMs, lasting, minuteMs } from "./session-support.ts";

const t = useBench();
const warnings = useWarnings();
const key = "express-session/a";

const minutesLeft = async (name = key) => Math.round((await t.boat.ttl(name))! / minuteMs);

test.each([
  ["no cookie", () => ({}), {}, 24 * 60],
  ["no expiry", () => ({ cookie: { expires: null } }), { ttlMs: hourMs }, 60],
  ["only `expires`", () => lasting(hourMs, null), { ttlMs: 100 }, 60],
  ["an outdated `expires`", () => lasting(-dayMs, hourMs), {}, 60],
  ["an extended `expires`", () => lasting(hourMs, minuteMs), {}, 60],
  ["an endless cookie", () => lasting(1e15), {}, 9e12 / minuteMs],
])("a session with %s gets the right TTL", async (_, create, options, minutes) => {
  await call(new BoatStore(t.boat, options), "set", "a", create());
  expect(await minutesLeft()).toBe(minutes);
});

test("`touch` does not wait behind the application's burst [slow]", async () => {
  const store = new BoatStore(t.boat);
  await call(store, "set", "a", lasting(minuteMs));
  const burst = Promise.all(times(4000, () => t.boat.put("row", "")));
  const last = t.boat.put("last", "");
  await call(store, "touch", "a", lasting(hourMs));
  await burst;
  expect(await minutesLeft()).toBe(60);
  expect((await t.boat.get(key)).revision).toBeLessThan((await last).revision);
});

test.each([
  [hourMs, 36_000],
  [dayMs, minuteMs],
])("with a TTL of %d ms, `touch` writes only after %d ms", async (ttlMs, afterMs) => {
  const store = new BoatStore(t.boat);
  await call(store, "set", "a", { ...lasting(ttlMs), user: "ann" });
  for (const [waitMs, versions] of [
    [afterMs - 5000, 1],
    [6000, 2],
    [1000, 2],
  ]) {
    await t.cluster.skip(waitMs);
    await call(store, "touch", "a", lasting(ttlMs));
    expect(await t.boat.history(key)).toHaveLength(versions);
  }
  await call(store, "touch", "a", lasting(minuteMs));
  expect(await call(store, "get", "a")).toMatchObject({ user: "ann" });
  await t.cluster.skip("2m");
  await call(store, "touch", "a", lasting(ttlMs));
  expect(await call(store, "get", "a")).toBeNull();
});

test("`all`, `length` and `clear` cover any number of sessions, and only their prefix", async () => {
  const store = new BoatStore(t.boat, { prefix: "s/" });
  const ids = times(600, (at) => `${1000 + at}`.padEnd(1000, "x"));
  await Promise.all(ids.map((id) => call(store, "set", id, { user: "ann" })));
  for (const other of ["s", "s0"]) await t.boat.put(other, "");
  expect((await errorOf(call(store, "destroy", { prefix: "" }))).message).toContain("a string");
  expect(await call(store, "length")).toBe(600);
  expect(await call(store, "all")).toEqual(ids.map((id) => ({ id, user: "ann" })));
  await call(store, "clear");
  expect(await t.boat.list()).toMatchObject([{ key: "s" }, { key: "s0" }]);
});

test("a session without Fastify's metadata has its ID as its generation", async () => {
  const store = new BoatStore(t.boat);
  await call(store, "set", "a", {});
  expect((await errorOf(call(store, "compareAndSet", "a", "b", {}))).code).toBe("ENOENT");
  await call(store, "compareAndSet", "a", "a", { user: "ann" });
  expect(await call(store, "get", "a")).toEqual({ user: "ann" });
});

test("an error goes to the callback, or else becomes a warning", async () => {
  const store = new BoatStore(t.other);
  store.destroy("a");
  store.get("a");
  await t.cluster.advance(100);
  t.other.close();
  expect((await errorOf(call(store, "get", "a"))).code).toBe("closed");
  store.destroy("a");
  await t.cluster.advance(100);
  expect(warnings).toMatchObject([
    { code: "session-store", text: expect.stringContaining("closed") },
  ]);
});

test("a prefix whose `clear` would delete its neighbors' keys needs `widePrefixes`", () => {
  expect(() => new BoatStore(t.boat, { prefix: "sess" })).toThrow('the prefix "sess" also covers');
  expect(new BoatStore(t.boat, { prefix: "sess", widePrefixes: true })).toBeDefined();
});

test("bad arguments are rejected at once", () => {
  for (const boat of [undefined, { client: t.boat }, Promise.resolve(t.boat)])
    expect(() => new BoatStore(boat)).toThrow("BoatStore: the first argument must be a client");
  for (const prefix of ["", 7])
    expect(() => new BoatStore(t.boat, { prefix })).toThrow("BoatStore: `prefix` must be");
  for (const ttlMs of [99, "1000", Number.NaN])
    expect(() => new BoatStore(t.boat, { ttlMs })).toThrow("BoatStore: `ttlMs` must be");
  expect(() => new BoatStore(t.boat, { ttl: 60 })).toThrow(
    "BoatStore: `ttl` is not supported; use `ttlMs: ttl * 1000`",
  );
});

test.each(sampled([0, -dayMs, null, undefined], 4))(
  "a past `expires` with an `originalMaxAge` of %p deletes the session",
  async (originalMaxAge) => {
    const store = new BoatStore(t.boat);
    const expired = { cookie: { expires: new Date(), originalMaxAge } };
    for (const [method, ...args] of [["set"], ["touch"], ["compareAndSet", "a"]]) {
      await call(store, "set", "a", lasting(hourMs));
      await call(store, method, "a", ...args, expired);
      expect([method, await call(store, "length")]).toEqual([method, 0]);
    }
  },
);

test("an expired session whose key remains is neither returned nor renewed", async () => {
  const store = new BoatStore(t.boat);
  await t.boat.put(key, JSON.stringify(lasting(0)), { ttlMs: minuteMs });
  await call(store, "touch", "a", lasting(hourMs));
  expect((await errorOf(call(store, "compareAndSet", "a", "a", {}))).code).toBe("ENOENT");
  expect(await call(store, "get", "a")).toBeNull();
  expect([await call(store, "all"), await minutesLeft()]).toEqual([[], 1]);
});

test("a session that only `touch` has kept alive is returned after its stored `expires`", async () => {
  const store = new BoatStore(t.boat);
  await call(store, "set", "a", { ...lasting(-dayMs, hourMs), user: "ann" });
  expect(await call(store, "get", "a")).toMatchObject({ user: "ann" });
  expect(await call(store, "all")).toHaveLength(1);
});

test("`touch` can move a fixed expiry, and leaves any other stored cookie alone", async () => {
  const store = new BoatStore(t.boat);
  const sessions = { fixed: lasting(minuteMs, null), sliding: lasting(minuteMs), none: {} };
  const later = lasting(hourMs, null);
  for (const [id, stored] of Object.entries(sessions)) {
    await call(store, "set", id, { ...stored, user: "ann" });
    await call(store, "touch", id, { ...later, user: "bob" });
    const expected = { ...(id === "fixed" ? later : stored), user: "ann" };
    expect(JSON.stringify(await call(store, "get", id))).toBe(JSON.stringify(expected));
    expect(await minutesLeft(`express-session/${id}`)).toBe(60);
  }
});

test("a `touch` that moves a fixed expiry does not undo a logout", async () => {
  const [store, other] = [new BoatStore(t.boat), new BoatStore(t.other)];
  for (let delayMs = 0; delayMs < 8; delayMs++) {
    await call(store, "set", "a", lasting(minuteMs, null));
    await Promise.all([
      call(store, "touch", "a", lasting(hourMs, null)),
      t.cluster.advance(delayMs).then(() => call(other, "destroy", "a")),
    ]);
    expect(await call(store, "length")).toBe(0);
  }
});

test.each([
  [10, 0],
  [11, 1],
])("if Fastify would reject a session in %d ms, %d sessions are returned", async (ms, count) => {
  const now = spyOn(Date, "now").mockReturnValue(Date.now());
  onTestFinished(() => now.mockRestore());
  const store = new BoatStore(t.boat);
  await call(store, "set", "a", { ...lasting(ms, hourMs), __fastifySessionMetadata: {} });
  expect([await call(store, "get", "a")].filter(Boolean)).toHaveLength(count);
  expect(await call(store, "all")).toHaveLength(count);
});

const newSession = (sessionStore) => new session.Session({ sessionID: "a", sessionStore });

test.each([
  ["the middleware's object", newSession, "a", 0],
  ["the middleware's object under another ID", newSession, "b", 1],
  ["a plain object", () => ({}), "a", 1],
  ["a plain object with fields of the same names", () => ({ id: "a", save: true }), "a", 1],
])(
  "after a logout, only a plain object creates its session again: %s",
  async (_, create, id, count) => {
    const store = new BoatStore(t.boat);
    const saved = create(store);
    await call(store, "set", id, saved);
    await call(store, "destroy", id);
    await call(store, "set", id, saved);
    expect(await call(store, "length")).toBe(count);
  },
);

test("if the first save of a session fails, the next save creates it", async () => {
  const saved = Object.assign(newSession(new BoatStore(t.boat)), { data: "x".repeat(2 << 20) });
  expect((await errorOf(call(saved, "save"))).applied).toBe("no");
  saved.data = "";
  await call(saved, "save");
  expect(await t.boat.get(key)).not.toBeNull();
});
