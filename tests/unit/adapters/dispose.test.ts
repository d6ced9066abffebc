/** Tests that `dispose` completes each earlier write that was made through an adapter. */
import { expect, test } from "bun:test";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { BoatThrottlerStorage } from "../../../src/adapters/nestjs-throttler.ts";
import { RateLimiterBoat } from "../../../src/adapters/rate-limiter-flexible.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { useBench } from "../library/recipe-support.ts";
import { call, hourMs, lasting, minuteMs } from "./session-support.ts";

const t = useBench();
const warnings = useWarnings();

const keyvWrites = {
  set: (store) => store.set("b", "2"),
  delete: (store) => store.delete("a"),
  clear: (store) => store.clear(),
};
const unstorageWrites = {
  setItem: (driver) => driver.setItem("b", "2"),
  removeItem: (driver) => driver.removeItem("a"),
  clear: (driver) => driver.clear(),
};
const throttle = (storage) => storage.increment("a", hourMs, 1, hourMs, "default");

/** `prepare` stores something under "a". Each write must then change the store. */
const adapters = {
  BoatStore: {
    create: (boat) => new BoatStore(boat),
    prepare: (store) => call(store, "set", "a", lasting(minuteMs)),
    writes: {
      set: (store) => call(store, "set", "b", {}),
      touch: (store) => call(store, "touch", "a", lasting(hourMs)),
      compareAndSet: (store) => call(store, "compareAndSet", "a", "a", { user: "ann" }),
      destroy: (store) => call(store, "destroy", "a"),
      clear: (store) => call(store, "clear"),
    },
  },
  KeyvBoat: {
    create: (boat) => new KeyvBoat(boat),
    prepare: (store) => store.set("a", "1"),
    writes: keyvWrites,
  },
  "KeyvBoat in a cache": {
    create: (boat) => new KeyvBoat(boat, { cache: "c" }),
    prepare: (store) => store.set("a", "1"),
    writes: keyvWrites,
  },
  boatDriver: {
    create: (boat) => boatDriver({ boat }),
    prepare: (driver) => driver.setItem("a", "1"),
    writes: unstorageWrites,
  },
  "boatDriver in a cache": {
    create: (boat) => boatDriver({ boat, cache: "c" }),
    prepare: (driver) => driver.setItem("a", "1"),
    writes: unstorageWrites,
  },
  RateLimitStore: {
    create(boat) {
      const store = new RateLimitStore(boat);
      store.init({ windowMs: hourMs });
      return store;
    },
    prepare: (store) => store.increment("a"),
    writes: {
      increment: (store) => store.increment("a"),
      decrement: (store) => store.decrement("a"),
      resetKey: (store) => store.resetKey("a"),
    },
  },
  BoatThrottlerStorage: {
    create: (boat) => new BoatThrottlerStorage(boat),
    prepare: throttle,
    writes: { "a hit that starts a block": throttle },
  },
  RateLimiterBoat: {
    create: (boat) =>
      new RateLimiterBoat({ storeClient: boat, keyPrefix: "rlflx", points: 5, duration: 3600 }),
    prepare: (limiter) => limiter.consume("a"),
    writes: Object.fromEntries(
      ["consume", "penalty", "reward", "block", "set", "delete"].map((method) => [
        method,
        (limiter) => limiter[method]("a", 2, method === "set" ? 60 : undefined),
      ]),
    ),
  },
};

const revision = async () => (await t.other.list()).revision;

for (const [adapter, { create, prepare, writes }] of Object.entries(adapters))
  for (const [name, write] of Object.entries(writes))
    test(`${adapter}: ${name} completes before the client closes`, async () => {
      const target = create(t.boat);
      await prepare(target);
      const before = await revision();
      const written = write(target).then(() => "done", String);
      await t.boat.dispose();
      expect([await written, warnings]).toEqual(["done", []]);
      expect(await revision()).toBeGreaterThan(before);
    });

test("RateLimiterBoat: a block that a full quota refuses at first completes before the client closes", async () => {
  const secret = await t.boat.createKey("app", { write: "rlflx:", quotaBytes: 100_000 });
  const limiterOf = (storeClient) =>
    new RateLimiterBoat({ storeClient, keyPrefix: "rlflx", points: 5, duration: 60 });
  const boat = await t.cluster.connect({ secret });
  await t.boat.put("rlflx:filler", "x".repeat(100_000));
  const blocking = limiterOf(boat).block("a", 900);
  await Promise.all([blocking, boat.dispose()]);
  expect(warnings).toMatchObject([{ code: "store-full" }]);
  expect(await limiterOf(t.other).get("a")).toMatchObject({ consumedPoints: 6 });
});
