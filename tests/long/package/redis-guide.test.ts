/** Copies data from a real Valkey server, as docs/guides/redis.md describes. */
import { beforeEach, describe, expect, onTestFinished, test } from "bun:test";
import { once } from "node:events";
import fastifyCookie from "@fastify/cookie";
import fastifySession from "@fastify/session";
// Later versions of connect-redis do not accept an ioredis client.
import { RedisStore } from "connect-redis-8";
import express from "express";
import session from "express-session";
import fastify from "fastify";
import earlierFastifySession from "fastify-session-11.1";
import { blocksIn, sectionOf } from "../../../scripts/shared/manual.ts";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { storeLimits } from "../../../src/operations/limits.ts";
import { lacksProgram } from "../../support/harness/skip.ts";
import { AsyncFunction, errorOf, hourMs, useServers } from "./bullmq-support.ts";

const isSkipped = lacksProgram("valkey-server");
const s = isSkipped ? null : useServers();
const [script] = blocksIn("guides/redis.md#Copying existing data", "js");

/** Runs the script, and returns the lines that it prints. */
async function copy(redis, boat = s.boat, code = script): Promise<string[]> {
  const lines = [];
  const console = { log: (text) => lines.push(...text.split("\n")) };
  await AsyncFunction("redis", "boat", "console", code)(redis, boat, console);
  return lines;
}

function clientWith(keyPrefix: string) {
  const redis = s.redis.duplicate({ keyPrefix });
  onTestFinished(() => redis.disconnect());
  return redis;
}

const sessionOptions = () => ({
  secret: "s".repeat(32),
  saveUninitialized: false,
  cookie: { maxAge: hourMs, secure: false },
});

function visit({ params, session }): string {
  if (params.page === "login") session.user = "ann";
  session.visits = (session.visits ?? 0) + 1;
  return `${session.user} ${session.visits}`;
}

const frameworks = {
  async Express(store) {
    const app = express().use(session({ ...sessionOptions(), store, resave: false }));
    app.get("/:page", (request, response) => response.send(visit(request)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    return server;
  },
  async Fastify(store) {
    const app = fastify().register(fastifyCookie);
    // connect-redis has no `compareAndSet`, so the move includes an upgrade of @fastify/session.
    const plugin = store instanceof RedisStore ? earlierFastifySession : fastifySession;
    app.register(plugin, { ...sessionOptions(), store });
    await app.get("/:page", visit).listen({ port: 0, host: "127.0.0.1" });
    return app.server;
  },
};

/** Starts a site on which `/login` logs Ann in. Returns a function that requests a path. */
async function startSite(framework: string, store) {
  const server = await frameworks[framework](store);
  onTestFinished(() => void server.close());
  return (path, cookie = "") =>
    fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
}

describe.skipIf(isSkipped)("the script that copies Redis's data", () => {
  beforeEach(async () => {
    await s.redis.flushall();
    await s.boat.delete({ prefix: "" }, { inParts: true });
  });

  test("the matching strings are copied with their bytes and TTLs", async () => {
    const { redis, boat } = s;
    await redis.mset(Array.from({ length: 2500 }, (_, at) => [`app:n${at}`, at]).flat());
    await redis.mset("app:bytes", Buffer.from([0, 255]), "app:empty", "", "other", "v");
    await redis.set("app:tökén", "v", "PX", hourMs);
    await redis.hset("app:hash", "field", "v");
    const printed = await copy(redis, boat, script.replace('"*"', '"app:*"'));
    expect(printed).toEqual(["copied 2503, skipped 1", "app:hash (hash)"]);
    expect(await boat.count({ prefix: "" })).toBe(2503);
    expect([...(await boat.get("app:bytes")).bytes]).toEqual([0, 255]);
    expect(await boat.increment("app:n41")).toBe(42);
    expect(await boat.ttl("app:empty")).toBe(Infinity);
    expect((await boat.ttl("app:tökén")) / hourMs).toBeCloseTo(1, 1);
  });

  test.each(["app:", "[é]*?\\:"])("the `keyPrefix` %s selects the keys", async (keyPrefix) => {
    const redis = clientWith(keyPrefix);
    await redis.set("user:7", "v", "PX", hourMs);
    await redis.sadd("online", "ann");
    await s.redis.mset("other:user:8", "v", "é-x:user:9", "v");
    expect(await copy(redis)).toEqual(["copied 1, skipped 1", "online (set)"]);
    expect((await s.boat.list()).map(({ key }) => key)).toEqual(["user:7"]);
    expect((await s.boat.ttl("user:7")) / hourMs).toBeCloseTo(1, 1);
  });

  test("large values and names that are not UTF-8 are skipped and listed", async () => {
    const largest = "x".repeat(storeLimits.valueBytesMax);
    await s.redis.mset("fits", largest, "large", `${largest}x`, Buffer.from([255]), "v");
    const [counts, ...skipped] = await copy(s.redis);
    expect(counts).toBe("copied 1, skipped 2");
    expect(skipped.toSorted()).toEqual(["large (string)", "\uFFFD (none)"]);
  });

  test("a failed write stops the script", async () => {
    await s.redis.set("k", "v");
    const boat = { put: () => Promise.reject(new Error("full")) };
    expect((await errorOf(copy(s.redis, boat))).message).toBe("full");
  });

  test("keys that expire during the copy do not become permanent", async () => {
    const redis = {
      options: { keyPrefix: "" },
      scanStream: () => [["expired", "expiring"]],
      type: () => "string",
      pttl: (key) => (key === "expired" ? -2 : 0),
      getBuffer: (key) => (key === "expired" ? null : Buffer.from("v")),
    };
    await copy(redis);
    expect(await s.boat.get("expired")).toBeNull();
    expect((await s.boat.ttl("expiring")) ?? 0).toBeLessThanOrEqual(100);
  });

  test.each([
    ["Express", ""],
    ["Express", "app:"],
    ["Fastify", ""],
  ])("%s keeps its logins, with the `keyPrefix` %j", async (framework, keyPrefix) => {
    const client = clientWith(keyPrefix);
    const login = await (await startSite(framework, new RedisStore({ client })))("/login");
    await login.text();
    const [cookie] = login.headers.get("set-cookie").split(";");
    expect(await copy(client)).toEqual(["copied 1, skipped 0"]);
    for (const [at, page] of ["guides/redis.md", "guides/sessions.md"].entries()) {
      const [, prefix] = /`prefix: "(.*?)"`/.exec(sectionOf(page));
      const request = await startSite(framework, new BoatStore(s.boat, { prefix }));
      expect(await (await request("/profile", cookie)).text()).toBe(`ann ${at + 2}`);
    }
  });
});
