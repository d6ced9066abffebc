/** The calls of `measure app-cost`, for rusty-boat and for its peers on Valkey. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
// Later versions of connect-redis do not accept an ioredis client.
import { RedisStore } from "connect-redis-8";
import type { SessionData, Store } from "express-session";
import { connectBoat, connectValkey } from "../bursts/clients.ts";
import type { Target } from "../bursts/plan.ts";
import type { CallName } from "./plan.ts";

export type MakeCall = (at: number) => Promise<unknown>;
type Calls = Record<CallName, MakeCall>;

const keyCount = 1000;
const ttlMs = 1_800_000;
const rate = { limit: 1_000_000, windowMs: 1000 } as const;
const busyRate = { limit: 1_000_000, windowMs: 60_000 } as const;
const keyAt = (at: number, prefix = "key"): string => `${prefix}/${at % keyCount}`;

const scripts = {
  swap: "if (redis.call('get', KEYS[1]) or '0') == ARGV[1] then redis.call('set', KEYS[1], ARGV[2]) end",
  hit: "local hits = redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], ARGV[1], 'NX') return { hits, redis.call('pttl', KEYS[1]) }",
  unlock: "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end",
};

export const openCalls = (target: Target, value: string): Promise<Calls> =>
  target.kind === "valkey" ? openValkey(target, value) : openBoat(target, value);

async function openBoat(
  target: Exclude<Target, { kind: "valkey" }>,
  value: string,
): Promise<Calls> {
  const adapter = (name: string) =>
    import(pathToFileURL(join(target.library, "adapters", `${name}.js`)).href);
  const boat = await connectBoat(target);
  await boat.put("session", value, { timeoutMs: 60_000 });
  const queue = boat.queue("q");
  const limiter = new (await adapter("express-rate-limit")).RateLimitStore(boat);
  await limiter.init({ windowMs: busyRate.windowMs });
  return {
    get: async () => (await boat.get("session"))?.text(),
    put: (at) => boat.put(keyAt(at), value),
    "put with a TTL": (at) => boat.put(keyAt(at, "ttl"), value, { ttlMs }),
    increment: (at) => boat.increment(keyAt(at, "counter")),
    transact: (at) =>
      boat.transact(async (tx) => {
        const key = keyAt(at, "sum");
        tx.put(key, ((await tx.get(key))?.json<number>() ?? 0) + 1);
      }),
    add: (at) => queue.add({ at, value }),
    rateLimit: (at) => boat.rateLimit(keyAt(at, "user"), rate),
    "rateLimit, 10 busy keys": (at) => boat.rateLimit(`busy/${at % 10}`, busyRate),
    "express-rate-limit": (at) => limiter.increment(keyAt(at, "hits")),
    ...(await openSessions(new (await adapter("express-session")).BoatStore(boat), value)),
    "lock and release": async (at) => (await boat.lock(`lock/${at}`)).release(),
  };
}

async function openValkey(
  target: Extract<Target, { kind: "valkey" }>,
  value: string,
): Promise<Calls> {
  const { redis, queue } = connectValkey(target);
  await redis.set("session", value);
  for (const [name, lua] of Object.entries(scripts))
    redis.defineCommand(name, { numberOfKeys: 1, lua });
  const count = (key: string, windowMs: number) =>
    redis.multi().incr(key).pexpire(key, windowMs).exec();
  return {
    get: () => redis.get("session"),
    put: (at) => redis.set(keyAt(at), value),
    "put with a TTL": (at) => redis.set(keyAt(at, "ttl"), value, "PX", ttlMs),
    increment: (at) => redis.incr(keyAt(at, "counter")),
    // WATCH would need a connection for each caller, so a script compares the value.
    async transact(at) {
      const old = Number(await redis.get(keyAt(at, "sum")));
      await redis.swap(keyAt(at, "sum"), old, old + 1);
    },
    add: (at) => queue.add("job", { at, value }),
    rateLimit: (at) => count(keyAt(at, "user"), rate.windowMs),
    "rateLimit, 10 busy keys": (at) => count(`busy/${at % 10}`, busyRate.windowMs),
    "express-rate-limit": (at) => redis.hit(keyAt(at, "hits"), busyRate.windowMs),
    ...(await openSessions(new RedisStore({ client: redis }), value)),
    async "lock and release"(at) {
      await redis.set(`lock/${at}`, at, "PX", 10_000, "NX");
      await redis.unlock(`lock/${at}`, at);
    },
  };
}

/** Saves a session for each key, and returns the calls on these sessions. */
async function openSessions(
  store: Store,
  user: string,
): Promise<Pick<Calls, `session ${"set" | "get" | "touch"}`>> {
  const session = (): SessionData => {
    const cookie = { originalMaxAge: ttlMs, expires: new Date(Date.now() + ttlMs) };
    return { cookie, user } as SessionData;
  };
  // connect-redis also returns promises, for which `promisify` would print a warning.
  const call = (method: "set" | "get" | "touch") =>
    promisify((...args: unknown[]) => void Reflect.apply(store[method]!, store, args)) as (
      ...args: unknown[]
    ) => Promise<unknown>;
  const set = call("set");
  const get = call("get");
  const touch = call("touch");
  await Promise.all(Array.from({ length: keyCount }, (_, at) => set(keyAt(at), session())));
  return {
    "session set": (at) => set(keyAt(at), session()),
    "session get": (at) => get(keyAt(at)),
    "session touch": (at) => touch(keyAt(at), session()),
  };
}
