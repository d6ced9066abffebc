/**
 * Tests inputs that are far over a limit. Each must fail after a bounded amount of work, with a
 * short error that names the limit.
 */
import { expect, test } from "bun:test";
import { previewJson, toJson } from "../../../src/library/json-value.ts";
import { describeThrown } from "../../../src/library/queue/job-errors.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const huge = "x".repeat(5_000_000);
const megabyte = new Uint8Array(1_000_000);

/**
 * Returns a value that is small in memory because it shares its children, but has 2^60 leaves as
 * JSON.
 */
function sharing(wrap: (child: unknown) => unknown = (child) => [child, child]): unknown {
  let value: unknown = 0;
  for (let depth = 0; depth < 60; depth++) value = wrap(value);
  return value;
}

/** A large buffer that fails the test if it is serialized to a JSON array. */
const hugeBuffer = Object.assign(Buffer.alloc(5_000_000), { toJSON: () => expect.unreachable() });

/** Returns an array that fails the test if an item at index `readMax` or higher is read. */
const guarded = (length: number, readMax: number, item: unknown) =>
  new Proxy(new Array(length), {
    get(target, key) {
      if (typeof key !== "string" || !/^\d+$/.test(key)) return target[key];
      return Number(key) < readMax ? item : expect.unreachable();
    },
  });

const queue = () => t.boat.queue("q");
const job = "at most 1000000 bytes of JSON";
const keyOrValue = "at most 1572864 bytes";
const txnLimits = "10000 operations, 10000 comparisons";

test.each(
  sampled(
    [
      ["a Buffer in a job", () => queue().add({ file: hugeBuffer }), job],
      ["a string as a job", () => queue().add(huge), job],
      ["a job with multibyte characters", () => queue().add("€".repeat(900_000)), job],
      ["arrays that share their children", () => queue().add(sharing()), job],
      ["objects that share their children", () => queue().add(sharing((a) => ({ a, b: a }))), job],
      ["a sparse array", () => queue().add(new Array(2 ** 32 - 1)), job],
      ["a field name", () => queue().add({ [huge]: 1 }), job],
      ["the data of a schedule", () => queue().repeat("s", sharing(), { everyMs: 100 }), job],
      ["a JSON value", () => t.boat.put("k", sharing()), keyOrValue],
      ["a string value", () => t.boat.put("k", huge), keyOrValue],
      ["a binary value", () => t.boat.put("k", hugeBuffer), keyOrValue],
      ["a key", () => t.boat.get(huge), keyOrValue],
      ["a key with multibyte characters", () => t.boat.get("€".repeat(600_000)), keyOrValue],
      ["a watched prefix", () => t.boat.watch({ prefix: huge }), keyOrValue],
      ["the name of a rate limit", () => t.boat.rateLimit(huge, {}), keyOrValue],
      ["the name of a lock", () => t.boat.lock(huge), "at most 1572846 bytes"],
      ["the name of an election", () => t.boat.leader(huge), "at most 1572845 bytes"],
      ["an observed name", () => t.boat.observe(huge), "at most 1572845 bytes"],
      ["the name of a queue", () => t.boat.queue(huge), "at most 976 bytes"],
      ["a job ID", () => queue().result(huge), "at most 1008 bytes"],
      [
        "a cron expression",
        () => queue().repeat("s", 0, { cron: huge }),
        "at most 1572864 characters",
      ],
      [
        "an invalid cron expression",
        () => queue().repeat("s", 0, { cron: huge.slice(0, 9000) }),
        "is invalid",
      ],
      [
        "a time zone",
        () => queue().repeat("s", 0, { cron: "0 7 * * *", timeZone: huge }),
        "at most 100 characters",
      ],
      [
        "a position",
        () => queue().list({ state: "failed", after: huge }),
        "must be the `next` value",
      ],
      [
        "prefixes",
        () => t.boat.createKey("a", { read: guarded(65, 0, "") }),
        "at most 64 prefixes",
      ],
      ["an unknown option", () => t.boat.get("k", { [huge]: 1 }), "…` is unknown"],
      [
        "a Buffer as options",
        () => queue().add("file", hugeBuffer),
        "the options must be an object",
      ],
      ["a path", () => t.boat.put("k", { [huge.slice(0, 9000)]: new Map() }), "…` is a Map"],
      [
        "a key whose condition fails",
        () => t.boat.put(huge.slice(0, 9000), "", { ifRevision: 5 }),
        '…" does not exist',
      ],
      [
        "large steps",
        () => t.boat.txn({ do: guarded(10_000, 4, { put: "k", value: megabyte }) }),
        txnLimits,
      ],
      [
        "large conditions",
        () =>
          t.boat.txn({
            if: guarded(9000, 3, { key: huge.slice(0, 1.2e6), exists: false }),
            do: [],
          }),
        txnLimits,
      ],
      [
        "many steps",
        () => t.boat.txn({ do: [{ get: "k" }], else: guarded(10_000, 0, 0) }),
        txnLimits,
      ],
      ["many conditions", () => t.boat.txn({ if: guarded(10_001, 0, 0), do: [] }), txnLimits],
    ],
    2,
  ),
)("oversized input causes a short, specific error: %s", async (_, call, limit) => {
  const { message, applied } = await errorOf(call);
  expect(message).toContain(limit);
  expect([message.length < 400, applied]).toEqual([true, "no"]);
});

const argument = { call: "put", name: "value" };

test("fields that JSON omits do not count toward the limit [slow]", () => {
  const empty = Object.fromEntries(times(1000, (at) => [`f${at}`, undefined]));
  const json = toJson(new Array(5001).fill(empty), argument, { lengthMax: 1e6, rule: "" });
  expect(json).toHaveLength(3 * 5001 + 1);
});

test.each([
  [{ a: [1, -0, 1e21, undefined, null, true], 'q"\n': "\ud800\u0000é", none: undefined, b: {} }],
  [[new Date(0), Object("text"), Object(5), Object(false), [[]]]],
  [{ field: { toJSON: (key) => key }, items: [{ toJSON: (key) => [key] }] }],
  [{ gone: { toJSON: () => undefined }, method() {}, raw: JSON.rawJSON("1e1000") }],
  [Object.assign(Object.create(null), { 2: "b", 1: "a" })],
  ["text"],
  [['"', "\\", "\x1f", "\ud800", "\udfff", "😀", " !#[]é"]],
])(
  "toJson matches JSON.stringify, and accepts a limit of exactly the output length (case %#)",
  (value) => {
    const json = JSON.stringify(value);
    const encode = (lengthMax: number) => toJson(value, argument, { lengthMax, rule: "short" });
    expect(encode(json.length)).toBe(json);
    expect(() => encode(json.length - 1)).toThrow("put: `value` must be short");
  },
);

test("a huge result or progress value does not stop the worker", async () => {
  let progressError = "";
  await queue().work(async (_, { progress }) => {
    progressError = (await errorOf(() => progress(sharing()))).message;
    return { file: hugeBuffer };
  });
  const { id } = await queue().add(0);
  expect([await errorOf(queue().result(id)), progressError]).toMatchObject([
    { code: "result-not-kept", message: expect.stringContaining("262144 characters of JSON") },
    "progress: `value` must be at most 10000 characters of JSON",
  ]);
});

test.each([
  [sharing(), "[[[["],
  [{ detail: sharing() }, '{"detail":[[[['],
  [hugeBuffer, "an object"],
  [new AggregateError(new Array(1e6).fill(new Error(huge)), huge), "xxxx"],
])("a job stores only the beginning of a huge thrown value (case %#)", (thrown, start) => {
  const error = describeThrown(thrown, 1, 0);
  expect(error.message).toStartWith(start);
  expect(JSON.stringify(error).length).toBeLessThan(10_000);
});

test("the stack of an error with a huge message is not read", () => {
  expect(describeThrown(new Error(huge), 1, 0).stack).toBeUndefined();
});

test("a preview continues past a value that JSON cannot represent", () => {
  expect(previewJson({ seen: new Set(), status: 500 })).toBe('{"seen":"(a Set)","status":500}');
});

test("a secret is redacted before a message is truncated", async () => {
  const key = `${"k".repeat(150)} peer:${"ab".repeat(32)}`;
  expect((await errorOf(t.boat.put(key, "", { ifRevision: 5 }))).message).not.toContain("abab");
});

test.each([
  ["reads", 500_001, (tx) => tx.get("k"), "500000 pending reads"],
  ["cancels", 100_001, (tx, at, q) => tx.cancel(q, `${at}`), "100000 pending `cancel` calls"],
])(
  "too many concurrent %s fail a transaction before any of them is sent",
  async (_, count, read, limit) => {
    const jobs = queue();
    const requests = await requestsOf(async () => {
      const error = await errorOf(
        t.boat.transact((tx) => Promise.all(times(count, (at) => read(tx, at, jobs)))),
      );
      expect([error.code, error.message]).toEqual([
        "transaction-too-large",
        expect.stringContaining(limit),
      ]);
    });
    expect(requests).toEqual([]);
  },
);

test("a transaction may read its own writes any number of times [slow]", async () => {
  await t.boat.transact(async (tx) => {
    tx.put("total", 0);
    for (let row = 0; row < 120_000; row++) tx.put("total", (await tx.get("total")).json() + 1);
  });
  expect((await t.boat.get("total")).json()).toBe(120_000);
});

test.each([[new Date()], [new Map()], [Promise.resolve({})]])(
  "a Date, Map or Promise is rejected as options rather than silently ignored (case %#)",
  async (options) => {
    for (const call of [() => queue().add(1, options), () => t.boat.put("k", "v", options)])
      expect((await errorOf(call)).message).toContain("the options must be an object");
  },
);
