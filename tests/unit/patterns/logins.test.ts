/** Runs docs/patterns/logins.md with the real packages, and cache-manager with the Keyv adapter. */
import { describe, expect, mock, test } from "bun:test";
import fastifyRateLimit from "@fastify/rate-limit";
import { betterAuth } from "better-auth";
import { memoryAdapter } from "better-auth/adapters/memory";
import { magicLink } from "better-auth/plugins/magic-link";
import { createCache } from "cache-manager";
import fastify from "fastify";
import { Hono } from "hono";
import { rateLimiter } from "hono-rate-limiter";
import Keyv from "keyv";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { requestsOf, useBench } from "../library/recipe-support.ts";
import { fillStore, loadRecipe, restartWithQuota } from "./support.ts";

const t = useBench();
const { authStorage, limiterStore, limiter } = await loadRecipe("logins", {
  rateLimiter,
  RateLimitStore,
});

/** Sends requests to two instances in turn, and returns the statuses. */
async function statusesOf(instances, count: number, path: string): Promise<number[]> {
  const statuses = [];
  for (let at = 0; at < count; at++) statuses.push(await instances[at % 2](path));
  return statuses;
}

describe("Better Auth", () => {
  function startInstances() {
    const tables = { user: [], session: [], account: [], verification: [] };
    const links: string[] = [];
    const instances = [t.boat, t.other].map((boat) => {
      const { handler } = betterAuth({
        baseURL: "http://localhost",
        secret: "0123456789abcdefghijklmnopqrstuvwxyz",
        database: memoryAdapter(tables),
        secondaryStorage: authStorage(boat.namespace("auth/")),
        rateLimit: { enabled: true, window: 10, max: 3, customRules: { "/get-session": false } },
        plugins: [magicLink({ sendMagicLink: ({ url }) => void links.push(url) })],
        logger: { disabled: true },
        telemetry: { enabled: false },
      });
      const common = { origin: "http://localhost", "x-forwarded-for": "192.0.2.7" };
      return (path: string, { cookie = "", body }: { cookie?: string; body?: object } = {}) =>
        handler(
          new Request(new URL(path, "http://localhost/api/auth/"), {
            method: body === undefined ? "GET" : "POST",
            headers: { ...common, cookie, "content-type": "application/json" },
            body: body && JSON.stringify(body),
          }),
        );
    });
    return { instances, links };
  }

  test("a magic link logs in once, and its session is shared until the logout", async () => {
    const { instances, links } = startInstances();
    const [one, two] = instances;
    await one("sign-in/magic-link", { body: { email: "ada@example.com" } });
    const responses = await Promise.all(instances.map((send) => send(links[0])));
    const cookies = responses.flatMap(({ headers }) => headers.getSetCookie());
    expect(cookies).toHaveLength(1);
    const [cookie] = cookies[0].split(";");
    const emailAt = async (send) =>
      (await (await send("get-session", { cookie })).json())?.user.email;
    expect([await emailAt(one), await emailAt(two)]).toEqual([
      "ada@example.com",
      "ada@example.com",
    ]);
    expect(new Set(await requestsOf(() => emailAt(one)))).toEqual(new Set(["get"]));
    await two("sign-out", { cookie, body: {} });
    expect(await emailAt(one)).toBeUndefined();
  });

  test("the instances share a limit, even in a full store", async () => {
    await restartWithQuota(t);
    await fillStore(t.boat);
    const instances = startInstances().instances.map(
      (send) => async (path) => (await send(path)).status,
    );
    expect(await statusesOf(instances, 4, "ok")).toEqual([200, 200, 200, 429]);
    await t.cluster.advance("11s");
    expect(await statusesOf(instances, 1, "ok")).toEqual([200]);
  });
});

test("Fastify's instances share their limits, and a route can have its own", async () => {
  async function start(boat) {
    const app = fastify();
    await app.register(fastifyRateLimit, { max: 2, timeWindow: "1m", store: limiterStore(boat) });
    app.get("/", async () => "");
    app.get("/login", { config: { rateLimit: { max: 1 } } }, async () => "");
    return app;
  }
  const apps = [await start(t.boat), await start(t.other)];
  const instances = apps.map((app) => async (path) => (await app.inject(path)).statusCode);
  expect(await statusesOf(instances, 3, "/")).toEqual([200, 200, 429]);
  expect(await statusesOf(instances, 2, "/login")).toEqual([200, 429]);
  await t.cluster.advance(20_500);
  expect((await apps[0].inject("/")).headers["retry-after"]).toBe("40");
  await t.cluster.advance("41s");
  expect(await statusesOf(instances, 1, "/")).toEqual([200]);
  t.cluster.kill(1);
  expect(await statusesOf(instances, 1, "/")).toEqual([500]);
});

test("Hono's instances share a limit for each key", async () => {
  const instances = [t.boat, t.other].map((boat) => {
    const app = new Hono().use(limiter(boat, ({ req }) => req.path));
    app.get("*", (context) => context.text(""));
    return async (path) => (await app.request(path)).status;
  });
  expect(await statusesOf(instances, 6, "/ada")).toEqual([200, 200, 200, 200, 200, 429]);
  expect(await statusesOf(instances, 1, "/bob")).toEqual([200]);
  await t.cluster.advance("61s");
  expect(await statusesOf(instances, 1, "/ada")).toEqual([200]);
});

test("cache-manager's instances share a cache through Keyv", async () => {
  const [one, two] = [t.boat, t.other].map((boat) =>
    createCache({ stores: [new Keyv({ store: new KeyvBoat(boat, { cache: "pages" }) })] }),
  );
  const load = mock(async () => ({ id: 7 }));
  for (const cache of [one, two]) expect(await cache.wrap("k", load, 60_000)).toEqual({ id: 7 });
  await two.del("k");
  expect([load.mock.calls.length, await one.get("k")]).toEqual([1, undefined]);
});
