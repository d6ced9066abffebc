/**
 * A missing value never widens a call, or makes it write something else. This test takes every option
 * and positional parameter from the public types, and passes `undefined` for it. It fails for an option
 * that has no decision in missing-values.ts, and for an argument that its tables do not try.
 */
import { afterAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { moveQueue } from "../../../src/adapters/bullmq.ts";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { BoatThrottlerStorage } from "../../../src/adapters/nestjs-throttler.ts";
import { createCacheHandler } from "../../../src/adapters/next.ts";
import { runCoordinator } from "../../../src/adapters/node-cron.ts";
import { RateLimiterBoat } from "../../../src/adapters/rate-limiter-flexible.ts";
import { createAdapter, Emitter } from "../../../src/adapters/socket.io.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { acceptCopiedData, open } from "../../../src/embedded.ts";
import { connect, SnoozeError } from "../../../src/index.ts";
import { decisionOf } from "../../../src/library/missing-values.ts";
import { testCluster } from "../../../src/testing.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { listArguments } from "../../support/harness/public-options.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";

const cluster = await testCluster({ nodes: 1 });
const boat = await cluster.connect();
afterAll(() => cluster.close());

const folder = temporaryFolder();
const address = `127.0.0.1:${await freePorts()}`;
const [queue, cache] = [boat.queue("q"), boat.cache("c")];
const ttl = { ttlMs: 60_000 };
const rate = { limit: 100, windowMs: 1000 };
const jobRate = { jobs: 100, windowMs: 1000 };
const range = { prefix: "a/", from: "a/1", to: "a/2" };
const selector = { group: "g", olderThanMs: 1 };
const ignore = () => {};
let count = 0;
const unique = () => `name-${++count}`;
const step = (branch, one) => boat.txn({ do: [], [branch]: [one] });
const dispose = async (resource) => {
  const opened = await resource;
  await (opened[Symbol.asyncDispose] ?? opened[Symbol.dispose] ?? opened.close).call(opened);
};

/**
 * How to pass each argument: a function that makes the call, valid fields for the argument, and the
 * scope of its exceptions in missing-values.ts.
 */
const calls = {
  "Boat#get(2)": [(o) => boat.get("k", o)],
  "Boat#put(3)": [(o) => boat.put("k", "v", o)],
  "Boat#delete(1)": [(o) => boat.delete(o), range, "explicit range"],
  "Boat#delete(2)": [(o) => boat.delete("k", o)],
  "Boat#list(1)": [(o) => boat.list(o)],
  "Boat#list(2)": [(o) => boat.list({}, o)],
  "Boat#pages(1)": [(o) => Array.fromAsync(boat.pages(o))],
  "Boat#pages(2)": [(o) => Array.fromAsync(boat.pages({}, o))],
  "Boat#count(1)": [(o) => boat.count(o)],
  "Boat#count(2)": [(o) => boat.count({}, o)],
  "Boat#history(2)": [(o) => boat.history("k", o)],
  "Boat#ttl(2)": [(o) => boat.ttl("k", o)],
  "Boat#expire(2)": [(o) => boat.expire("k", o), ttl],
  "Boat#increment(3)": [(o) => boat.increment("n", 1, o)],
  "Boat#txn(1)": [(o) => boat.txn(o), { do: [] }],
  "Boat#txn(2)": [(o) => boat.txn({ do: [] }, o)],
  "Boat#txn(1).if[key]": [(o) => step("if", o), { key: "k", exists: true }],
  ...Object.fromEntries(
    Object.entries({ exists: true, value: "v", revision: 1, maxRevision: 1, count: 1 }).map(
      ([name, value]) => [
        `Boat#txn(1).if[${name}]`,
        [(o) => step("if", o), { ...range, [name]: value }, "explicit range"],
      ],
    ),
  ),
  ...Object.fromEntries(
    ["do", "else"].flatMap((branch) => {
      const path = `Boat#txn(1).${branch}`;
      const steps = [
        { put: "k", value: "v" },
        { delete: "k" },
        { get: "k" },
        { increment: "n" },
        { list: {} },
        { schedule: "due/", value: "v" },
        { take: "due/", into: "taken/" },
        { admit: "rate", ...rate },
      ];
      return [
        ...steps.map((one) => [`${path}[${Object.keys(one)[0]}]`, [(o) => step(branch, o), one]]),
        [`${path}[delete].delete`, [(o) => step(branch, { delete: o }), range, "explicit range"]],
        [`${path}[list].list`, [(o) => step(branch, { list: o })]],
      ];
    }),
  ),
  "Boat#now(1)": [(o) => boat.now(o)],
  "Boat#readClock(2)": [(o) => boat.readClock("clock", o)],
  "Boat#transact(2)": [(o) => boat.transact(ignore, o)],
  "Boat#mirror(1)": [(o) => dispose(boat.mirror(o))],
  "Boat#publish(3)": [(o) => boat.publish("c", "m", o)],
  "Boat#subscribe(1)": [(o) => dispose(boat.subscribe(o, ignore)), { prefix: "c/" }],
  "Boat#subscribe(2)": [(o) => dispose(boat.subscribe("c", o))],
  "Boat#subscribe(3)": [(o) => dispose(boat.subscribe("c", ignore, o))],
  "Boat#queue(2)": [(o) => boat.queue("q", o)],
  "Boat#queue(2).defaults": [(o) => boat.queue("q", { defaults: o }).add(1), {}, "queue"],
  "Boat#queues(1)": [(o) => boat.queues(o)],
  "Boat#rateLimit(2)": [(o) => boat.rateLimit("r", o), rate],
  "Boat#refundRateLimit(2)": [(o) => boat.refundRateLimit("r", o), rate],
  "Boat#resetRateLimit(2)": [(o) => boat.resetRateLimit("r", o)],
  "Boat#incrementWindow(2)": [(o) => boat.incrementWindow("r", o), { windowMs: 1000 }],
  "Boat#namespace(2)": [(o) => boat.namespace("n/", o)],
  "Boat#watch(1)": [(o) => boat.watch(o).return()],
  "Boat#lock(2)": [(o) => dispose(boat.lock("l", o))],
  "Boat#lock(3)": [(o) => boat.lock("l", ignore, o)],
  "Boat#semaphore(3)": [(o) => dispose(boat.semaphore("s", 2, o))],
  "Boat#semaphore(4)": [(o) => boat.semaphore("s", 2, ignore, o)],
  "Boat#elect(3)": [(o) => dispose(boat.elect("e", "me", o))],
  "Boat#elect(4)": [(o) => boat.elect("e", "me", ignore, o)],
  "Boat#leader(2)": [(o) => boat.leader("e", o)],
  "Boat#observe(2)": [async (o) => (await boat.observe("e", o).next()).value],
  "Boat#lease(1)": [(o) => dispose(boat.lease(o)), ttl],
  "Boat#compact(2)": [async (o) => boat.compact((await boat.put("k", "v")).revision, o)],
  "Boat#createKey(2)": [
    (o) => boat.createKey(unique(), o),
    { read: "a/", write: "b/" },
    "createKey",
  ],
  "Boat#revokeKey(2)": [(o) => boat.revokeKey("none", o)],
  "Boat#namedKeys(1)": [(o) => boat.namedKeys(o)],
  "Boat#childKey(1)": [(o) => named.childKey(o), { read: "a/", write: "b/", ...ttl }],
  "Boat#identity(1)": [(o) => boat.identity(o)],
  "Boat#status(1)": [(o) => boat.status(o)],
  "Boat#metrics(1)": [(o) => boat.metrics(o)],
  "Boat#health(1)": [(o) => boat.health(o)],
  "Boat#dispose(1)": [async (o) => (await cluster.connect()).dispose(o)],
  "Cache#getOrLoad(3)": [(o) => cache.getOrLoad("k", () => 1, o), ttl],
  "Cache#get(2)": [(o) => cache.get("k", o)],
  "Cache#put(3)": [(o) => cache.put("k", "1", o)],
  "Cache#delete(2)": [(o) => cache.delete("k", o)],
  "Cache#invalidate(2)": [(o) => cache.invalidate("tag", o)],
  "Cache#clear(1)": [(o) => cache.clear(o)],
  "SnoozeError(1)": [(o) => void new SnoozeError(o), { delayMs: 1 }],
  "Queue#add(2)": [(o) => queue.add(1, o), {}, "add"],
  "Queue#add(2).failedWith": [(o) => queue.add(1, { failedWith: o }), { message: "no" }],
  "Queue#addMany(1)": [(o) => queue.addMany([o]), { data: 1 }, "addMany"],
  "Queue#addMany(2)": [(o) => queue.addMany([{ data: 1 }], o)],
  "Queue#work(2)": [(o) => dispose(boat.queue("idle").work(ignore, o))],
  "Queue#work(2).limit": [(o) => dispose(boat.queue("idle").work(ignore, { limit: o })), jobRate],
  "Queue#get(2)": [(o) => queue.get("id", o)],
  "Queue#list(1)": [(o) => queue.list(o), { state: "waiting" }],
  "Queue#result(2)": [(o) => boat.queue("done").result("id", o)],
  "Queue#cancel(1)": [(o) => queue.cancel(o), selector],
  "Queue#cancel(2)": [(o) => queue.cancel({ all: true }, o)],
  "Queue#retry(1)": [(o) => queue.retry(o), selector],
  "Queue#retry(2)": [(o) => queue.retry({ all: true }, o)],
  "Queue#discard(1)": [(o) => queue.discard(o), selector],
  "Queue#discard(2)": [(o) => queue.discard({ all: true }, o)],
  "Queue#remove(1)": [(o) => boat.queue("removed").remove(o)],
  "Queue#reschedule(2)": [(o) => queue.reschedule("id", o), { delayMs: 1 }],
  "Queue#pause(1)": [(o) => queue.pause(o)],
  "Queue#resume(1)": [(o) => queue.resume(o)],
  "Queue#setLimits(1)": [(o) => queue.setLimits(o), { running: 5, rate: jobRate }],
  "Queue#setLimits(1).rate": [(o) => queue.setLimits({ rate: o }), jobRate],
  "Queue#setLimits(2)": [(o) => queue.setLimits({ running: 5 }, o)],
  "Queue#limits(1)": [(o) => queue.limits(o)],
  "Queue#repeat(3)": [(o) => queue.repeat("s", 1, o), { everyMs: 60_000 }, "repeat"],
  "Queue#schedules(1)": [(o) => queue.schedules(o)],
  "Queue#removeSchedule(2)": [(o) => queue.removeSchedule("s", o)],
  "Queue#summary(1)": [(o) => queue.summary(o)],
  "Queue#groups(1)": [(o) => queue.groups(o)],
  "Queue#counts(1)": [(o) => queue.counts(o)],
  "Queue#failed(1)": [(o) => queue.failed(o)],
  "Worker#stop(1)": [async (o) => (await boat.queue("idle").work(ignore)).stop(o)],
  "Tx#list(1)": [(o) => boat.transact((tx) => tx.list(o))],
  "Tx#list(2)": [(o) => boat.transact((tx) => tx.list({}, o))],
  "Tx#put(3)": [(o) => boat.transact((tx) => tx.put("k", "v", o))],
  "Tx#increment(3)": [(o) => boat.transact((tx) => tx.increment("n", 1, o))],
  "Tx#add(3)": [(o) => boat.transact((tx) => tx.add(queue, 1, o)), {}, "tx.add"],
  "connect(1)": [(o) => dispose(connect(o)), { nodes: address }],
  "open(1)": [(o) => dispose(open(o)), { data: join(folder, "store") }],
  "acceptCopiedData(1)": [(o) => acceptCopiedData(o), { data: join(folder, "store") }],
  "testCluster(1)": [(o) => dispose(testCluster(o)), {}, "testCluster"],
  "TestCluster#connect(1)": [(o) => dispose(cluster.connect(o))],
  "moveQueue(3)": [(o) => moveQueue({}, queue, o)],
  "RateLimitStore(2)": [(o) => new RateLimitStore(boat, o), {}, "adapter"],
  "BoatStore(2)": [(o) => new BoatStore(boat, o), {}, "adapter"],
  "KeyvBoat(2)": [(o) => new KeyvBoat(boat, o), {}, "adapter"],
  "BoatThrottlerStorage(2)": [(o) => new BoatThrottlerStorage(boat, o), {}, "adapter"],
  "createCacheHandler(2)": [(o) => createCacheHandler(() => boat, o), {}, "adapter"],
  "runCoordinator(2)": [(o) => runCoordinator(boat, o), {}, "adapter"],
  "RateLimiterBoat(1)": [
    (o) => new RateLimiterBoat({ points: 1, duration: 1, ...o }),
    { storeClient: boat, keyPrefix: "a" },
  ],
  "Emitter(2)": [(o) => new Emitter(boat, o), {}, "adapter"],
  "createAdapter(2)": [(o) => createAdapter(boat, o), {}, "adapter"],
  "boatDriver(1)": [(o) => boatDriver(o), {}, "adapter"],
};

/** These objects are data, or come from another library. */
const notOptions =
  /^(Tx#(add|cancel)\(1\)|moveQueue\(1\)|RateLimitStore#init|BoatStore#|.*\.parser$)/;

const named = await cluster.connect({ secret: await boat.createKey("parent", { write: "" }) });
await boat.queue("done").add(1, { id: "id" });
await boat.queue("done").work(() => 1);

async function outcomeOf(call, fields): Promise<string> {
  try {
    await call(fields);
    return "succeeds";
  } catch (error) {
    return `${error.code}: ${error.message}`;
  }
}

const missing = (names) => Object.fromEntries(names.map((name) => [name, undefined]));
const without = (fields, name) =>
  Object.fromEntries(Object.entries(fields).filter(([other]) => other !== name));
const { options, positionals } = await listArguments();
const publicOptions = [...options].filter(([path]) => !notOptions.test(path));

test("every argument with options is tried", () => {
  expect(Object.keys(calls).sort()).toEqual(publicOptions.map(([path]) => path).sort());
});

test.each(publicOptions)("each option of %s has a decision, and follows it", async (path, all) => {
  const [call, valid = {}, scope] = calls[path];
  const optional = Object.keys(all).filter((name) => all[name]);
  expect(optional.filter((name) => decisionOf(name, scope) === undefined)).toEqual([]);
  // `moveQueue` checks its options first, and then finds that it has no Redis.
  const usual = await outcomeOf(call, valid);
  if (path !== "moveQueue(3)") expect(usual).toBe("succeeds");

  for (const name of optional.filter((name) => typeof decisionOf(name, scope) === "object"))
    for (const value of [undefined, null])
      expect(await outcomeOf(call, { ...valid, [name]: value })).toMatch(
        new RegExp(`^invalid-argument: .*[.\`]${name}\` is ${value}; `),
      );

  const accepted = optional.filter((name) => decisionOf(name, scope) === "accepted");
  expect(await outcomeOf(call, { ...missing(accepted), ...valid })).toBe(usual);
  for (const name of accepted.filter((name) => name in valid))
    expect(await outcomeOf(call, { ...valid, [name]: undefined })).toBe(
      await outcomeOf(call, without(valid, name)),
    );

  // A job's data and error can be anything.
  const required = Object.keys(all).filter((name) => !all[name] && name in valid);
  for (const name of /addMany|failedWith/.test(path) ? [] : required)
    expect([name, await outcomeOf(call, { ...valid, [name]: undefined })]).not.toContain(
      "succeeds",
    );
});

test("the options that widen a call are refused, and those that wrappers pass through are not", () => {
  const widening = `prefix to key group state olderThanMs forMs if ifAbsent ifRevision lease keepLease
    schema dryRun peers join nodes listen clusterId bootstrap learner secret secretFile quotaBytes
    by cost mode`;
  const passed = "ttlMs delayMs id limit after from timeoutMs waitMs signal";
  expect(widening.split(/\s+/).filter((name) => decisionOf(name).advice === undefined)).toEqual([]);
  expect(passed.split(" ").filter((name) => decisionOf(name) !== "accepted")).toEqual([]);
  expect(decisionOf("ttlMs", "createKey")).toHaveProperty("advice");
});

const methodsOf = (type, run, samples) =>
  Object.entries(samples).map(([name, valid]) => [
    `${type}#${name}`,
    [(values) => run((object) => object[name](...values)), valid],
  ]);
const on = (object) => (use) => use(object);
const mirror = await boat.mirror({ prefix: "mirrored/" });
const all = { all: true };

/** How to make each call that has positional parameters, and valid arguments for it. */
const positionalCalls = Object.fromEntries([
  ...methodsOf("Boat", on(boat), {
    ...Object.fromEntries(
      `get delete history ttl readClock cache queue resetRateLimit leader revokeKey`
        .split(" ")
        .map((name) => [name, ["k"]]),
    ),
    put: ["k", "v"],
    list: [range],
    pages: [range],
    count: [range],
    expire: ["k", ttl],
    increment: ["n", 2, ttl],
    txn: [{ do: [] }],
    transact: [ignore],
    publish: ["c", "m"],
    subscribe: ["c", ignore],
    rateLimit: ["r", rate],
    refundRateLimit: ["r", rate],
    incrementWindow: ["r", { windowMs: 1000 }],
    namespace: ["n/"],
    lock: ["l", {}, ignore],
    semaphore: ["s", 2, {}, ignore],
    elect: ["e", "me", {}, ignore],
    createKey: ["positional", { read: "a/" }],
  }),
  ...methodsOf("Boat", (use) => use(boat).next(), { observe: ["e"] }),
  [
    "Boat#compact",
    [async ([given]) => boat.compact(given && (await boat.put("k", "v")).revision), [1]],
  ],
  ...methodsOf("Cache", on(cache), {
    getOrLoad: ["k", () => 1, ttl],
    get: ["k"],
    put: ["k", "1"],
    delete: ["k"],
    invalidate: ["tag"],
  }),
  ...methodsOf("Queue", on(queue), {
    add: [1],
    addMany: [[{ data: 1 }]],
    get: ["id"],
    cancel: [all],
    retry: [all],
    discard: [all],
    reschedule: ["id", { delayMs: 1 }],
    setLimits: [{ running: 5 }],
    repeat: ["s", 1, { everyMs: 60_000 }],
    removeSchedule: ["s"],
  }),
  ...methodsOf("Queue", on(boat.queue("done")), { result: ["id"], work: [ignore] }),
  ...methodsOf("Mirror", on(mirror), { get: ["mirrored/k"], onChange: [ignore] }),
  ...methodsOf("Tx", (use) => boat.transact(use), {
    get: ["k"],
    list: [range],
    put: ["k", "v"],
    delete: ["k"],
    increment: ["n", 2, ttl],
    add: [queue, 1],
    cancel: [queue, "id"],
  }),
  ...methodsOf("Emitter", on(new Emitter(boat)), { of: ["/shop"] }),
  ["Emitter", [(values) => new Emitter(...values), [boat, {}, "/shop"]]],
  ["SnoozeError", [(values) => new SnoozeError(...values), [{ delayMs: 1 }]]],
]);

/**
 * Another library passes these arguments or defines their meaning, or they only set up an adapter or
 * control a test cluster.
 */
const foreignPositionals =
  /^(RateLimitStore|BoatStore|KeyvBoat|BoatThrottlerStorage|createCacheHandler|runCoordinator|createAdapter|moveQueue|TestCluster|Emitter#(?!of))/;

/** The missing arguments that a call accepts. */
const acceptedPositionals = {
  // Wrappers pass on an optional range, callback or options. The emitter's
  // constructor has the signature of Redis's.
  undefined: `Boat#list(1) Boat#pages(1) Boat#count(1) Tx#list(1) Boat#lock(2) Boat#lock(3)
    Boat#semaphore(3) Boat#semaphore(4) Boat#elect(3) Boat#elect(4) Boat#subscribe(2) Emitter(3)`,
  // JSON's null is a value.
  null: `Boat#put(2) Boat#elect(2) Boat#publish(2) Cache#put(2) Tx#put(2) Queue#add(1) Queue#repeat(2) Tx#add(2)`,
};

test("no other positional argument may be missing", async () => {
  const paths = [...positionals].filter((path) => !foreignPositionals.test(path));
  const accepted = { undefined: [], null: [] };
  for (const [name, ofCall] of Map.groupBy(paths, (path) => path.split("(")[0])) {
    expect(positionalCalls).toContainKey(name);
    const [call, valid] = positionalCalls[name];
    for (const path of ofCall) {
      const at = Number(path.at(-2)) - 1;
      expect(at).toBeLessThan(valid.length);
      for (const value of [undefined, null]) {
        const outcome = await outcomeOf(async () => {
          const result = await call(valid.with(at, value));
          await result?.release?.();
        });
        if (outcome === "succeeds") accepted[`${value}`].push(path);
      }
    }
    expect([name, await outcomeOf(call, valid)]).toEqual([name, "succeeds"]);
  }
  for (const value of ["undefined", "null"])
    expect(accepted[value].sort()).toEqual(acceptedPositionals[value].split(/\s+/).sort());
});

test("a cursor may be undefined in both directions", async () => {
  const keys = ["cursor/1", "cursor/2", "cursor/3"];
  const space = boat.namespace("space/");
  for (const key of keys) await space.put(key, "");
  const [forward, backward] = [{ from: undefined }, { to: undefined }];
  const keysOf = (entries) => entries.map(({ key }) => key);
  for (const cursor of [forward, backward]) {
    const range = { prefix: "cursor/", ...cursor };
    expect(await space.count(range)).toBe(3);
    for (const entries of [
      await space.list(range),
      (await Array.fromAsync(space.pages(range))).flat(),
      (await space.txn({ do: [{ list: range }] })).results[0],
      await space.transact((tx) => tx.list(range).finally(() => tx.delete("other"))),
    ])
      expect(keysOf(entries)).toEqual(keys);
    expect(await outcomeOf(() => space.delete(range))).toContain("` is undefined");
  }
  const reverse = { reverse: true };
  expect(keysOf(await space.list(forward))).toEqual(keys);
  expect(keysOf(await space.list(backward, reverse))).toEqual(keys.toReversed());
  expect(keysOf((await space.pages(backward, reverse).next()).value)).toEqual(keys.toReversed());
  expect(await outcomeOf(() => space.list({ ...backward, prefix: undefined }, reverse))).toContain(
    "is undefined",
  );
});

test("an option may be undefined if another one takes its place", async () => {
  await boat.watch({ key: "k", prefix: undefined }).return();
  await boat.watch({ key: undefined, prefix: "k/" }).return();
  const secret = await boat.createKey(unique(), { read: "" });
  await dispose(connect({ nodes: address, secret, secretFile: undefined }));
  const secretFile = join(folder, "named.key");
  writeFileSync(secretFile, secret, { mode: 0o600 });
  await dispose(connect({ nodes: address, secret: undefined, secretFile }));
  const start = (options) => outcomeOf(open, { data: folder, ...options });
  expect(await start({ peers: undefined, join: "a:1" })).toEndWith("`join` needs `id`");
  expect(await start({ peers: "1=a:1", join: undefined })).toEndWith("`peers` needs `id`");
  expect(await start({ peers: undefined, join: undefined })).toContain("`peers` is undefined");
});

test.each([
  ["open", { peers: "" }],
  ["open", { join: "" }],
  ["open", { join: [] }],
  ["open", { join: [undefined] }],
  ["connect", { nodes: "" }],
  ["connect", { nodes: [] }],
  ["connect", { nodes: [undefined] }],
])("%s refuses %j", async (name, peers) => {
  const node = { data: folder, id: 2, listen: address, insecure: true };
  const outcome = await (name === "open"
    ? outcomeOf(open, { ...node, ...peers })
    : outcomeOf(connect, peers));
  expect(outcome).toMatch(/^invalid-(argument|address): .*(peers|join|nodes)/);
});

test.each(["backupKey", "backupKeyFile", "backupRecipients"])(
  "an undefined `%s` does not leave a backup unencrypted",
  async (name) => {
    const options = { data: join(folder, "store"), backup: join(folder, "backup") };
    expect(await outcomeOf(open, { ...options, [name]: undefined })).toContain(
      `\`${name}\` is undefined`,
    );
  },
);

test("if `setLimits` replaces all limits, only null removes one", async () => {
  const replace = (limits) => queue.setLimits({ running: 5, ...limits }, { merge: false });
  for (const name of Object.keys(new Map(publicOptions).get("Queue#setLimits(1)"))) {
    expect(await outcomeOf(replace, { [name]: undefined })).toContain(`\`${name}\` is undefined`);
    expect(await outcomeOf(replace, { [name]: null })).toBe("succeeds");
  }
});

test("a getter of a class counts as a field", async () => {
  class Options {
    get lease() {
      return undefined;
    }
  }
  expect(await outcomeOf(calls["Boat#put(3)"][0], new Options())).toContain("`lease` is undefined");
});

test("in a cache, an adapter's `prefix` must not be undefined", async () => {
  for (const path of ["KeyvBoat(2)", "boatDriver(1)"])
    expect(await outcomeOf(calls[path][0], { cache: "c", prefix: undefined })).toContain(
      "`prefix` is undefined",
    );
});
