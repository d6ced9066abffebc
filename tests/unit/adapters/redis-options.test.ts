/**
 * Tests that each adapter honors or refuses every option of the Redis store that it replaces, and
 * accepts what that store ignores. The lists come from the source of the releases that are named.
 * It also tests the rules that all adapters share, for the options that separate or expire data.
 */
import { describe, expect, test } from "bun:test";
import Keyv5 from "keyv-5";
import { RateLimiterMemory } from "rate-limiter-flexible";
import { Server } from "socket.io";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { BoatThrottlerStorage } from "../../../src/adapters/nestjs-throttler.ts";
import { runCoordinator } from "../../../src/adapters/node-cron.ts";
import { RateLimiterBoat } from "../../../src/adapters/rate-limiter-flexible.ts";
import { createAdapter, Emitter } from "../../../src/adapters/socket.io.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { errorOf, useBench } from "../library/recipe-support.ts";

const t = useBench();
const keys = async () => (await t.boat.list()).map(({ key }) => key).join();
const outcomeOf = (call) => call.catch((result) => result);

type Store = {
  readonly create: (options: object) => unknown;
  /** For each option, a value, a check of its effect, and the other options that it requires. */
  readonly honored: Record<
    string,
    [value: unknown, check: (adapter) => Promise<unknown>, more?: object]
  >;
  readonly refused: object;
  /** Options that change no result, and values that describe what the adapter does anyway. */
  readonly accepted: object;
};

const ioredis = {
  refused: {
    ...{ keyPrefix: "app:", db: 1, host: "redis", port: 6379, path: "/redis.sock", tls: {} },
    ...{ sentinels: [{}], Connector: class {}, username: "app", password: "secret" },
    ...{ commandTimeout: 100, connectTimeout: 100, socketTimeout: 100, maxRetriesPerRequest: 0 },
    ...{ retryStrategy: () => null, enableOfflineQueue: false },
  },
  accepted: {
    ...{ keyPrefix: "", db: 0, password: "", tls: false, enableOfflineQueue: true },
    ...{ family: 6, keepAlive: 1, noDelay: false, connectionName: "app", lazyConnect: true },
    ...{ disableClientInfo: true, clientInfoTag: "app", autoResubscribe: false, readOnly: true },
    ...{ autoResendUnfulfilledCommands: false, reconnectOnError: () => true, monitor: false },
    ...{ blockingTimeout: 1, blockingTimeoutGrace: 1, disconnectTimeout: 1, stringNumbers: false },
    ...{ protocol: 3, replyMapping: "legacy", maintNotifications: "auto", scripts: {} },
    ...{ maintEndpointType: "auto", maintRelaxedCommandTimeout: 1, maintRelaxedSocketTimeout: 1 },
    ...{ maxLoadingRetryTime: 1, enableAutoPipelining: true, autoPipeliningIgnoredCommands: [] },
    ...{ offlineQueue: true, commandQueue: true, enableReadyCheck: false, himportFieldsets: [] },
    showFriendlyErrorStack: true,
    // These apply only together with `sentinels`.
    ...{ name: "main", role: "master", sentinelUsername: "app", sentinelPassword: "secret" },
    ...{ sentinelRetryStrategy: () => 1, sentinelReconnectStrategy: () => 1, preferredSlaves: [] },
    ...{ sentinelCommandTimeout: 1, enableTLSForSentinelMode: true, sentinelTLS: {}, natMap: {} },
    ...{ updateSentinels: false, sentinelMaxConnections: 1, failoverDetector: true },
  },
};

async function throwsInOutage(store) {
  t.cluster.kill(1);
  await errorOf(new Keyv5({ store }).getMany(["k"]));
}

/** Returns the channel and the text of the message that `emit` publishes. */
async function publishedBy(sender) {
  let published = "";
  await t.other.subscribe({ prefix: "" }, ({ channel, text }) => (published ||= channel + text()));
  sender.emit("say");
  await t.cluster.advance("100ms");
  return published;
}

const socketIo: Store["honored"] = {
  key: ["chat", async (sender) => expect(await publishedBy(sender)).toStartWith("chat#/#")],
  parser: [
    { encode: () => "custom", decode: () => ({}) },
    async (sender) => expect(await publishedBy(sender)).toBe("socket.io#/#custom"),
  ],
};

const stores: Record<string, Store> = {
  "@keyv/redis 6.3": {
    create: (options) => new KeyvBoat(t.boat, options),
    honored: { throwOnErrors: [true, throwsInOutage], throwOnConnectError: [true, throwsInOutage] },
    refused: {
      ...{ namespace: "users", namespaceSeparator: ":" },
      ...{ noNamespaceAffectsAll: true, connectionTimeout: 100 },
    },
    accepted: {
      ...{ namespace: "", namespaceSeparator: "::", noNamespaceAffectsAll: false },
      ...{ throwOnErrors: false, throwOnConnectError: false },
      ...{ clearBatchSize: 10, useUnlink: false, keyPrefixSeparator: ":" },
    },
  },
  "rate-limiter-flexible 11.10": {
    create: (options) =>
      new RateLimiterBoat({
        storeClient: t.boat,
        keyPrefix: "a",
        points: 1,
        duration: 9,
        ...options,
      }),
    honored: {
      keyPrefix: [
        "login",
        async (one) => expect(await one.consume("k").then(keys)).toContain("/login:k"),
      ],
      points: [5, async (one) => expect((await one.consume("k")).remainingPoints).toBe(4)],
      duration: [0, async (one) => expect((await one.consume("k")).msBeforeNext).toBe(-1)],
      blockDuration: [
        60,
        async (one) => expect((await errorOf(one.consume("k", 2))).msBeforeNext).toBe(60_000),
      ],
      blockOnConsumed: [5, async (one) => expect((await one.block("k", 1)).consumedPoints).toBe(5)],
      // The library applies these by itself, in real time.
      execEvenly: [true, async (one) => expect(one.execEvenly).toBe(true)],
      execEvenlyMinDelayMs: [7, async (one) => expect(one.execEvenlyMinDelayMs).toBe(7)],
      inMemoryBlockDuration: [
        60,
        async (one) => expect((await errorOf(one.consume("k", 2))).msBeforeNext).toBe(60_000),
        { inMemoryBlockOnConsumed: 2 },
      ],
      inMemoryBlockOnConsumed: [
        1,
        async (one) => {
          for (let at = 0; at < 3; at++) await outcomeOf(one.consume("k"));
          expect((await one.get("k")).consumedPoints).toBe(1);
        },
      ],
      insuranceLimiter: [
        new RateLimiterMemory({ points: 3, duration: 0 }),
        async (one) => {
          t.cluster.kill(1);
          expect((await one.consume("k")).remainingPoints).toBe(2);
        },
      ],
      rejectIfRedisNotReady: [
        true,
        async (one) => {
          t.cluster.kill(1);
          await errorOf(one.get("k"));
          expect((await errorOf(one.get("k"))).message).toContain("the call was not sent");
        },
      ],
    },
    refused: { customIncrTtlLuaScript: "return {1, 1}" },
    accepted: {
      ...{ customIncrTtlLuaScript: "", useRedisPackage: true, useRedis3AndLowerPackage: true },
      ...{ storeType: "redis", dbName: "app", tableName: "limits", tableCreated: true },
    },
  },
  "rate-limit-redis 4 to 6.0": {
    create: (options) => new RateLimitStore(t.boat, options),
    honored: {
      prefix: [
        "login:",
        async (one) => expect(await one.increment("k").then(keys)).toContain("/login:k"),
      ],
    },
    refused: { resetExpiryOnChange: true },
    accepted: { resetExpiryOnChange: false, sendCommand() {}, sendCommandCluster() {} },
  },
  "connect-redis 11.0": {
    create: (options) => new BoatStore(t.boat, options),
    honored: {
      prefix: [
        "sess:",
        async (one) =>
          expect(await new Promise((done) => one.set("k", {}, done)).then(keys)).toBe("sess:k"),
      ],
    },
    refused: { client: {}, ttl: 60, serializer: {}, disableTTL: true, disableTouch: true },
    accepted: { scanCount: 10, serializer: JSON, disableTTL: false, disableTouch: false },
  },
  "@nest-lab/throttler-storage-redis 1.2, with ioredis 6.2": {
    create: (options) => new BoatThrottlerStorage(t.boat, options),
    honored: {},
    ...ioredis,
  },
  "unstorage 1.17, with ioredis 6.2": {
    create: (options) => boatDriver({ boat: t.boat, ...options }),
    honored: {
      ttl: [
        60,
        async (one) => {
          await one.setItem("k", "");
          expect(await t.boat.ttl("unstorage/k")).toBeWithin(59_000, 60_001);
        },
      ],
    },
    refused: { ...ioredis.refused, base: "app", url: "redis://redis", cluster: [{}] },
    accepted: { ...ioredis.accepted, base: "", clusterOptions: {}, scanCount: 1, preConnect: true },
  },
  "@node-cron/redis-coordinator 0.1": {
    create: (options) => runCoordinator(t.boat, options),
    honored: {},
    refused: { keyPrefix: "app:" },
    accepted: { clientType: "ioredis", logger: console },
  },
  "@socket.io/redis-adapter 8.3": {
    create: (options) =>
      new Server({ adapter: createAdapter(t.boat, { onError() {}, ...options }) }),
    honored: {
      ...socketIo,
      requestsTimeout: [
        1,
        async (io) => {
          await new Server({ adapter: createAdapter(t.other) }).sockets.adapter.serverCount();
          const startedAt = performance.now();
          expect((await errorOf(io.serverSideEmitWithAck("ask"))).message).toContain("timeout");
          expect(performance.now() - startedAt).toBeLessThan(4900);
        },
      ],
    },
    refused: { channelPrefix: "chat" },
    accepted: { publishOnSpecificResponseChannel: true, subscriptionMode: "dynamic" },
  },
  "@socket.io/redis-emitter 5.1": {
    create: (options) => new Emitter(t.boat, options),
    honored: socketIo,
    refused: {},
    accepted: { requestsTimeout: 100, publishOnSpecificResponseChannel: true },
  },
};

describe.each(Object.entries(stores))("in place of %s", (_, { create, ...options }) => {
  for (const [name, [value, check, more]] of Object.entries(options.honored))
    test(`\`${name}\` is honored`, async () =>
      void (await check(create({ ...more, [name]: value }))));

  test("options that cannot be honored are refused by name, unless they have no value", async () => {
    for (const [name, value] of Object.entries(options.refused)) {
      expect(await errorOf(() => create({ [name]: value }))).toMatchObject({
        code: "invalid-argument",
        message: expect.stringContaining(`\`${name}\` is not supported; `),
      });
      for (const missing of [undefined, null]) create({ [name]: missing });
    }
  });

  test("options without an effect, and unknown fields, are accepted", () => {
    create({ ...options.accepted, fieldOfTheApplication: 1 });
  });
});

const dataOptions = {
  ...{ prefix: "app/", key: "app/", keyPrefix: "app/", channelPrefix: "app/", namespace: "app/" },
  ...{ base: "app/", db: 1, ttl: 60, ttlMs: 60_000, duration: 60, cache: "app" },
};

const emit = (sender) => publishedBy(sender);

/** For each adapter, its name for the prefix, and a call that stores or publishes something. */
const writes: Record<string, [prefixName: string, write: (adapter) => Promise<unknown>]> = {
  "@keyv/redis": ["prefix", (one) => one.set("k", "v")],
  "rate-limiter-flexible": ["keyPrefix", (one) => one.consume("k").then(() => {})],
  "rate-limit-redis": ["prefix", (one) => one.increment("k").then(() => {})],
  "connect-redis": ["prefix", (one) => new Promise((done) => one.set("k", {}, done))],
  "@nest-lab/throttler-storage-redis": ["prefix", (one) => one.increment("k", 9000, 1, 0, "a")],
  unstorage: ["prefix", (one) => one.setItem("k", "v")],
  "@node-cron/redis-coordinator": ["prefix", (one) => one.shouldRun("k", 1)],
  "@socket.io/redis-adapter": ["key", emit],
  "@socket.io/redis-emitter": ["key", emit],
};

describe.each(Object.entries(stores))("the adapter for %s", (title, { create }) => {
  const [prefixName, write] = writes[title.split(" ")[0]];

  test.each(Object.entries(dataOptions))("honors or refuses `%s`", async (name, value) => {
    let adapter: unknown;
    try {
      adapter = create({ [name]: value });
    } catch ({ code, message }) {
      expect([code, name === prefixName]).toEqual(["invalid-argument", false]);
      expect(message).toContain(`\`${name}\` is not supported; `);
      if (/^(prefix|key|keyPrefix|base|db)$/.test(name))
        expect(message).toContain(`\`${prefixName}\``);
      for (const missing of [undefined, null]) create({ [name]: missing });
      return;
    }
    const published = await write(adapter);
    if (write === emit) return expect(published).toStartWith(value);
    if (name === "cache") return expect(await t.boat.cache("app").get("k")).not.toBeNull();
    const [{ key }] = await t.boat.list();
    if (typeof value === "string") expect(key).toContain(value);
    else expect(await t.boat.ttl(key)).toBeWithin(59_000, 60_001);
  });
});

test("unstorage's `setItem` refuses `ttlMs`", async () => {
  const error = await errorOf(boatDriver({ boat: t.boat }).setItem("k", "v", { ttlMs: 1000 }));
  expect([error.message, await keys()]).toEqual([expect.stringContaining("use `ttl`"), ""]);
});

describe.each([
  ["KeyvBoat", (boat, options) => new KeyvBoat(boat, options)],
  ["boatDriver", (boat, options) => boatDriver({ boat, ...options })],
  ["BoatStore", (boat, options) => new BoatStore(boat, options)],
])("the `clear` of %s", (name, create) => {
  test.each(["queue/", "queue/mail/", "lock/", "elect/", "rate-limit/", "rate-"])(
    "reaches the library's keys under %p only with `widePrefixes`",
    (prefix) => {
      expect(() => create(t.boat, { prefix })).toThrow("keys that rusty-boat keeps under");
      create(t.boat, { prefix, widePrefixes: true });
      create(t.boat.namespace("shop/"), { prefix });
    },
  );

  test("does not reach the library's keys through a namespace", () => {
    expect(() => create(t.boat.namespace("queue/"), {})).toThrow("`{ widePrefixes: true }`");
  });

  test("does not get an empty prefix", () => {
    for (const boat of [t.boat, t.boat.namespace("shop/")])
      for (const more of [{}, { widePrefixes: false }])
        expect(() => create(boat, { prefix: "", ...more })).toThrow("`prefix`");
  });

  if (name !== "BoatStore")
    test("accepts an empty prefix in a cache, or with `widePrefixes`", async () => {
      await t.boat.put("order", "paid");
      for (const prefix of ["", "queue/"]) await create(t.boat, { prefix, cache: "pages" }).clear();
      expect(await keys()).toBe("order");
      await create(t.boat, { prefix: "", widePrefixes: true }).clear();
      expect(await keys()).toBe("");
    });
});

test.each([
  ["BoatStore", (options) => new BoatStore(t.boat, options)],
  ["KeyvBoat", (options) => new KeyvBoat(t.boat, options)],
  ["boatDriver", (options) => boatDriver({ boat: t.boat, ...options })],
  ["RateLimitStore", (options) => new RateLimitStore(t.boat, options)],
  ["BoatThrottlerStorage", (options) => new BoatThrottlerStorage(t.boat, options)],
  ["runCoordinator", (options) => runCoordinator(t.boat, options)],
])("%s does not turn a `prefix` of null into text", (_, create) => {
  expect(() => create({ prefix: null })).toThrow(
    expect.objectContaining({ code: "invalid-argument" }),
  );
});
