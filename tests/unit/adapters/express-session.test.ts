/** Tests the session store on a simulated cluster, alone and with the real session packages. */
import { describe, expect, test } from "bun:test";
import { once } from "node:events";
import { promisify } from "node:util";
import fastifyCookie from "@fastify/cookie";
import fastifySession from "@fastify/session";
import express from "express";
import session from "express-session";
import fastify from "fastify";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, gate, times, useBench } from "../library/recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const [minuteMs, hourMs, dayMs] = [60_000, 3_600_000, 86_400_000];
const key = "express-session/a";

const call = (target: object, method: string, ...args: unknown[]) =>
  promisify(target[method]).apply(target, args);
const lasting = (ms: number, originalMaxAge: number | null = ms) => ({
  cookie: { expires: new Date(Date.now() + ms), originalMaxAge },
});
const minutesLeft = async (name = key) => Math.round((await t.boat.ttl(name))! / minuteMs);

test.each([
  ["no cookie", () => ({}), {}, 24 * 60],
  ["no expiry", () => ({ cookie: { expires: null } }), { ttlMs: hourMs }, 60],
  ["only `expires`", () => lasting(hourMs, null), { ttlMs: 100 }, 60],
  ["an outdated `expires`", () => lasting(-dayMs, hourMs), {}, 60],
  ["an extended `expires`", () => lasting(hourMs, minuteMs), {}, 60],
  ["an expired cookie", () => lasting(-dayMs), {}, 0],
  ["an endless cookie", () => lasting(1e15), {}, 9e12 / minuteMs],
])("a session with %s gets the right TTL", async (_, create, options, minutes) => {
  await call(new BoatStore(t.boat, options), "set", "a", create());
  expect(await minutesLeft()).toBe(minutes);
});

test("`touch` does not wait behind the application's burst", async () => {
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
  await t.cluster.advance(100);
  t.other.close();
  expect((await errorOf(call(store, "get", "a"))).code).toBe("closed");
  store.destroy("a");
  await t.cluster.advance(100);
  expect(warnings).toMatchObject([
    { code: "session-store", text: expect.stringContaining("closed") },
  ]);
});

test("bad arguments are rejected at once", () => {
  for (const boat of [undefined, { client: t.boat }, Promise.resolve(t.boat)])
    expect(() => new BoatStore(boat)).toThrow("BoatStore: the first argument must be a client");
  for (const prefix of ["", 7])
    expect(() => new BoatStore(t.boat, { prefix })).toThrow("BoatStore: `prefix` must be");
  for (const ttlMs of [99, "1000", Number.NaN])
    expect(() => new BoatStore(t.boat, { ttlMs })).toThrow("BoatStore: `ttlMs` must be");
  expect(() => new BoatStore(t.boat, { ttl: 60 })).toThrow(
    "BoatStore: `ttl` is unknown; use `ttlMs: ttl * 1000`",
  );
});

const sessionOptions = () => ({
  store: new BoatStore(t.boat),
  secret: "s".repeat(32),
  saveUninitialized: false,
  cookie: { maxAge: hourMs, secure: false },
});

const expressWith = (options: object) => async (handle) => {
  const app = express().use(session({ ...sessionOptions(), ...options }));
  app.get("/:id", async (request, response) => response.send(await handle(request)));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return server;
};

async function withFastify(handle) {
  const app = fastify().register(fastifyCookie).register(fastifySession, sessionOptions());
  await app.get("/:id", handle).listen({ port: 0, host: "127.0.0.1" });
  return app.server;
}

describe.each([
  ["express-session", expressWith({ resave: false })],
  ["express-session with `resave`", expressWith({ resave: true })],
  ["@fastify/session", withFastify],
])("%s", (_, listen) => {
  /** Starts a server and logs in. `visit` runs an action in a request, and returns the user. */
  async function logIn() {
    const actions = [];
    const server = await listen(async (request) => {
      await actions[request.params.id](request);
      return request.session?.user ?? "guest";
    });
    let cookie = "";
    async function visit(action = (_request): unknown => undefined): Promise<string> {
      const url = `http://127.0.0.1:${server.address().port}/${actions.push(action) - 1}`;
      const response = await fetch(url, { headers: { cookie, connection: "close" } });
      expect(response.status).toBe(200);
      cookie ||= response.headers.get("set-cookie")!.split(";")[0];
      return response.text();
    }
    await visit(async (request) => {
      await call(request.session, "regenerate");
      request.session.user = "ann";
    });
    return { visit, [Symbol.dispose]: () => void server.close() };
  }

  test("a session keeps its changes while it is used, and expires when it is idle", async () => {
    using site = await logIn();
    await site.visit((request) => Object.assign(request.session, { user: "bob" }));
    for (const user of ["bob", "bob", "guest"]) {
      await t.cluster.skip(user === "guest" ? "61m" : "50m");
      expect(await Promise.all(times(5, () => site.visit()))).toEqual(times(5, () => user));
    }
    expect([await t.boat.count({ prefix: "express-session/" }), warnings]).toEqual([0, []]);
  });

  test.each([
    ["destroy", {}],
    ["destroy", { cart: 1 }],
    ["regenerate", { cart: 1 }],
  ])("`%s` is not undone by a request in flight that changes %j", async (method, changes) => {
    using site = await logIn();
    const [started, loggedOut] = [gate(), gate()];
    const slow = site.visit((request) => {
      Object.assign(request.session, changes);
      started.open();
      return loggedOut.opened;
    });
    await started.opened;
    await site.visit((request) => call(request.session, method));
    loggedOut.open();
    expect([await slow, await site.visit()]).toEqual(["ann", "guest"]);
  });
});
