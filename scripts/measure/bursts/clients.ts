/** The calls of `measure bursts`, for rusty-boat and for ioredis with BullMQ. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Boat } from "../../../src/index.ts";
import type { BurstName, Plan, Target } from "./plan.ts";

export type BurstClient = {
  /** Each function makes the call at the given position in its burst. */
  readonly calls: Readonly<Record<BurstName, (at: number) => Promise<unknown>>>;
  /** Serves a visitor of the website: reads a session, and then counts the visit. */
  readonly visit: () => Promise<unknown>;
  readonly hasLostLock: () => boolean;
};

const value = "x".repeat(100);
const sessionKey = "session";
const userRate = { limit: 10, windowMs: 60_000 } as const;
const visitRate = { limit: 1_000_000, windowMs: 1000 } as const;

const keyAt = (at: number): string => `row/${at}`;

/** Creates the items of one transaction or one bulk addition. */
const batchOf = <Item>(create: (at: number) => Item): Item[] =>
  Array.from({ length: 1000 }, (_, at) => create(at));

type BoatTarget = Exclude<Target, { kind: "valkey" }>;
type ValkeyTarget = Extract<Target, { kind: "valkey" }>;

export async function connectBoat(
  { kind, library, ...location }: BoatTarget,
  timeoutMs?: number,
): Promise<Boat> {
  const load = (file: string) => import(pathToFileURL(join(library, file)).href);
  const options = timeoutMs === undefined ? location : { ...location, timeoutMs };
  return kind === "embedded"
    ? await (await load("embedded.js")).open(options)
    : await (await load("index.js")).connect(options);
}

async function openBoat(target: BoatTarget, { timeoutMs, lockTtlMs }: Plan): Promise<BurstClient> {
  const boat = await connectBoat(target, timeoutMs);
  await boat.put(sessionKey, value);
  const lock = await boat.lock("burst", { ttlMs: lockTtlMs });
  const queue = boat.queue("q");
  return {
    calls: {
      get: () => boat.get(sessionKey),
      put: (at) => boat.put(keyAt(at), value),
      async getThenPut(at) {
        await boat.get(keyAt(at));
        await boat.put(keyAt(at), value);
      },
      add: (at) => queue.add({ at, value }),
      rateLimit: (at) => boat.rateLimit(keyAt(at), userRate),
      transact: () =>
        boat.transact((tx) => {
          for (const key of batchOf(keyAt)) tx.put(key, value);
        }),
      addMany: () => queue.addMany(batchOf(() => ({ data: value }))),
    },
    async visit() {
      await boat.get(sessionKey);
      await boat.rateLimit("visits", visitRate);
    },
    hasLostLock: () => lock.signal.aborted,
  };
}

/** The peer's packages are installed at run time, so they have no types here. */
type Untyped = ReturnType<NodeJS.Require>;

export function connectRedis({ module, port }: ValkeyTarget): Untyped {
  const { Redis } = createRequire(module)("ioredis");
  // Connecting fails until the server has started, and ioredis retries by itself.
  return new Redis({ host: "127.0.0.1", port }).on("error", () => {});
}

export function connectValkey(target: ValkeyTarget): Record<"redis" | "queue", Untyped> {
  const { Queue } = createRequire(target.module)("bullmq");
  const redis = connectRedis(target);
  return { redis, queue: new Queue("q", { connection: redis }) };
}

async function openValkey(target: ValkeyTarget): Promise<BurstClient> {
  const { redis, queue } = connectValkey(target);
  await redis.set(sessionKey, value);
  return {
    calls: {
      get: () => redis.get(sessionKey),
      put: (at) => redis.set(keyAt(at), value),
      async getThenPut(at) {
        await redis.get(keyAt(at));
        await redis.set(keyAt(at), value);
      },
      add: (at) => queue.add("job", { at, value }),
      rateLimit: (at) => redis.multi().incr(keyAt(at)).pexpire(keyAt(at), userRate.windowMs).exec(),
      transact: () => redis.multi(batchOf((at) => ["set", keyAt(at), value])).exec(),
      addMany: () => queue.addBulk(batchOf(() => ({ name: "job", data: value }))),
    },
    async visit() {
      await redis.get(sessionKey);
      await redis.incr("visits");
    },
    hasLostLock: () => false,
  };
}

export const openClient = (plan: Plan): Promise<BurstClient> =>
  plan.target.kind === "valkey" ? openValkey(plan.target) : openBoat(plan.target, plan);
