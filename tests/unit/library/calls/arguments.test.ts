/**
 * Checks the full error message for each invalid argument. A message names the call, the argument
 * and the rule that was broken.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Boat } from "../../../../src/index.ts";
import { checkArgument } from "../../../../src/library/arguments.ts";
import { keyNameRule } from "../../../../src/protocol/named-keys.ts";
import { type TestCluster, testCluster } from "../../../../src/testing.ts";
import { errorOf, times } from "../recipe-support.ts";

let cluster: TestCluster;
let boat: Boat;
beforeAll(async () => {
  cluster = await testCluster({ nodes: 1 });
  boat = await cluster.connect();
});
afterAll(() => cluster.close());

const only = (what: string, fields: string) =>
  `\`x\` is unknown; ${what} must be an object with only these fields: ${fields}`;
const x = { x: 1 };
const step = (one) => boat.txn({ do: [one] });
const condition = (one) => boat.txn({ if: [one], do: [] });
const inTx = (use) => boat.transact(use);

async function expectError(call, message: string, code = "invalid-argument") {
  const error = await errorOf(call);
  expect([error.message, error.code, error.applied]).toEqual([message, code, "no"]);
}

const take = { take: "a/", into: "b/" };
const schedule = { schedule: "a/", value: "" };
const rate = { limit: 1, windowMs: 1000 };

const keyPlaces = {
  "get: `key`": (key) => boat.get(key),
  "put: `key`": (key) => boat.put(key, ""),
  "increment: `key`": (key) => boat.increment(key),
  "history: `key`": (key) => boat.history(key),
  "readClock: `key`": (key) => boat.readClock(key),
  "namespace: `prefix`": (prefix) => boat.namespace("n/").namespace(prefix),
  "ttl: `key`": (key) => boat.ttl(key),
  "txn: `if[0].key`": (key) => condition({ key, exists: true }),
  "txn: `do[0].put`": (put) => step({ put, value: "" }),
  "txn: `do[0].get`": (get) => step({ get }),
  "txn: `else[1].get`": (get) => boat.txn({ do: [], else: [{ get: "k" }, { get }] }),
  "txn: `do[0].increment`": (increment) => step({ increment }),
  "txn: `do[0].admit`": (admit) => step({ admit, ...rate }),
  "txn: `do[0].take`": (key) => step({ ...take, take: key }),
  "txn: `do[0].into`": (into) => step({ ...take, into }),
  "txn: `do[0].clock`": (clock) => step({ ...take, clock }),
  "txn: `do[0].schedule`": (key) => step({ ...schedule, schedule: key }),
  "txn: `do[0].unique`": (unique) => step({ ...schedule, unique }),
  "tx.get: `key`": (key) => inTx((tx) => tx.get(key)),
  "tx.put: `key`": (key) => inTx((tx) => tx.put(key, "")),
  "tx.delete: `key`": (key) => inTx((tx) => tx.delete(key)),
  "tx.increment: `key`": (key) => inTx((tx) => tx.increment(key)),
};

test.each(Object.entries(keyPlaces))(
  "%s must be a non-empty, well-formed string",
  async (place, call) => {
    await expectError(() => call(""), `${place} must be at least 1 byte long, not ""`, "key-empty");
    await expectError(() => call(5), `${place} must be a string, not 5`);
    await expectError(
      () => call("\ud800"),
      `${place} must be a string without lone surrogates, not "\\ud800"`,
    );
  },
);

const textPlaces = {
  "delete: `key`": (key) => boat.delete(key),
  "delete: `from`": (from) => boat.delete({ from }),
  "list: `prefix`": (prefix) => boat.list({ prefix }),
  "pages: `from`": (from) => boat.pages({ from }),
  "count: `to`": (to) => boat.count({ to }),
  "mirror: `prefix`": (prefix) => boat.mirror({ prefix }),
  "tx.list: `prefix`": (prefix) => inTx((tx) => tx.list({ prefix })),
  "createKey: `read`": (read) => boat.createKey("a", { read }),
  "childKey: `write`": (write) => boat.childKey({ write: ["a/", write] }),
  "rateLimit: `rate-limit/NAME`": (name) => boat.rateLimit(name, rate),
  "refundRateLimit: `rate-limit/NAME`": (name) => boat.refundRateLimit(name, rate),
  "resetRateLimit: `rate-limit/NAME`": (name) => boat.resetRateLimit(name),
  "txn: `if[0].prefix`": (prefix) => condition({ prefix, count: 0 }),
  "txn: `do[0].delete`": (key) => step({ delete: key }),
  "txn: `do[0].delete.to`": (to) => step({ delete: { to } }),
  "txn: `do[0].list.from`": (from) => step({ list: { from } }),
  "txn: `do[0].ranked`": (ranked) => step({ ...take, ranked }),
  "txn: `do[0].label`": (label) => step({ ...take, label }),
  "txn: `do[0].group`": (group) => step({ ...schedule, group }),
  "txn: `do[0].arrival`": (arrival) => step({ ...schedule, arrival }),
};

test.each(Object.entries(textPlaces))("%s must not contain lone surrogates", (place, call) =>
  expectError(
    () => call("\ud800"),
    `${place} must be a string without lone surrogates, not "${place.includes("NAME") ? "rate-limit/" : ""}\\ud800"`,
  ),
);

const valuePlaces = {
  "put: `value`": (value) => boat.put("k", value),
  "txn: `if[0].value`": (value) => condition({ key: "k", value }),
  "txn: `do[0].value`": (value) => step({ put: "k", value }),
  "txn: `do[1].value`": (value) => boat.txn({ do: [{ get: "k" }, { ...schedule, value }] }),
  "elect: `candidate`": (value) => boat.elect("e", value),
  "tx.put: `value`": (value) => inTx((tx) => tx.put("k", value)),
};

test.each(Object.entries(valuePlaces))(
  "%s must fit the value size limit and contain no lone surrogates",
  async (place, call) => {
    const tooLong = (value, size) =>
      expectError(
        () => call(value),
        `${place} must be at most 1572864 bytes long; received ${size}`,
        "value-too-long",
      );
    await tooLong("a".repeat(1_572_865), "1572865 characters");
    await tooLong("ä".repeat(786_433), "1572866 bytes");
    await tooLong(new SharedArrayBuffer(1_572_865), "1572865 bytes");
    const rule = "text without lone surrogates, which UTF-8 cannot represent";
    await expectError(() => call("\ud800"), `${place} must be ${rule}: pass value.toWellFormed()`);
  },
);

const revision = ["a revision (an integer from 0 to 2^48 - 1), not -1", "number-out-of-range"];
const ttl = ["a duration in milliseconds from 100ms to 2500000h, not -1", "ttl-out-of-range"];
const moment = [
  "a Date or a Unix timestamp in milliseconds, between the years 1974 and 3999, not -1",
];
const flag = ["true or false, not -1"];
const count = (range = "of at least 1") => [`an integer ${range}, not -1`];
const uint48 = count("from 1 to 281474976710655");

test.each([
  ["get: `at`", (at) => boat.get("k", { at }), revision],
  ["compact: `revision`", (at) => boat.compact(at), revision],
  ["semaphore: `limit`", (limit) => boat.semaphore("s", limit), [...count(), "invalid-limit"]],
  ["health: `check`", (check) => boat.health({ check }), ['"ready", "alive" or "serving", not -1']],
  ["count: `at`", (at) => boat.count({}, { at }), revision],
  ["leader: `at`", (at) => boat.leader("e", { at }), revision],
  ["put: `ifRevision`", (ifRevision) => boat.put("k", "", { ifRevision }), revision],
  ["delete: `ifRevision`", (ifRevision) => boat.delete("k", { ifRevision }), revision],
  ["txn: `if[0].revision`", (revision) => condition({ key: "k", revision }), revision],
  ["txn: `if[0].maxRevision`", (maxRevision) => condition({ to: "k", maxRevision }), revision],
  ["txn: `do[0].ttlMs`", (ttlMs) => step({ put: "k", value: "", ttlMs }), ttl],
  ["txn: `do[0].windowMs`", (windowMs) => step({ admit: "k", limit: 1, windowMs }), ttl],
  ["tx.increment: `ttlMs`", (ttlMs) => inTx((tx) => tx.increment("k", 1, { ttlMs })), ttl],
  ["createKey: `ttlMs`", (ttlMs) => boat.createKey("a", { read: "", ttlMs }), ttl],
  ["increment: `expiresAt`", (expiresAt) => boat.increment("k", 1, { expiresAt }), moment],
  ["txn: `do[0].expiresAt`", (expiresAt) => step({ increment: "k", expiresAt }), moment],
  ["txn: `do[0].runAt`", (runAt) => step({ ...schedule, runAt }), moment],
  ["pages: `reverse`", (reverse) => boat.pages({}, { reverse }), flag],
  ["leader: `linearizable`", (linearizable) => boat.leader("e", { linearizable }), flag],
  ["txn: `if[0].exists`", (exists) => condition({ key: "k", exists }), flag],
  ["history: `limit`", (limit) => boat.history("k", { limit }), count()],
  ["tx.list: `limit`", (limit) => inTx((tx) => tx.list({}, { limit })), count()],
  ["txn: `do[0].limit`", (limit) => step({ list: {}, limit }), count("from 1 to 1000")],
  ["txn: `do[0].limit`", (limit) => step({ ...take, limit }), count("from 1 to 1000")],
  ["txn: `do[0].cost`", (cost) => step({ admit: "k", ...rate, cost }), count("from 1 to 1")],
  ["txn: `if[0].count`", (count) => condition({ prefix: "k", count }), uint48],
  ["rateLimit: `limit`", (limit) => boat.rateLimit("r", { ...rate, limit }), uint48],
])("%s rejects -1", (place, call, [rule, code]) =>
  expectError(() => call(-1), `${place} must be ${rule}`, code),
);

const range = "prefix, from, to";
const limits = "signal, timeoutMs";

test.each([
  ["list", () => boat.list(x), "the range", range],
  ["tx.list", () => inTx((tx) => tx.list(x)), "the range", range],
  ["tx.list", () => inTx((tx) => tx.list({}, x)), "the options", "limit"],
  ["tx.put", () => inTx((tx) => tx.put("k", "", x)), "the options", "ttlMs, expiresAt, lease"],
  ["tx.increment", () => inTx((tx) => tx.increment("k", 1, x)), "the options", "ttlMs"],
  ["observe", () => boat.observe("e", x), "the options", "signal"],
  ...["ttl", "revokeKey", "resetRateLimit"].map((call) => [
    call,
    () => boat[call]("k", x),
    "the options",
    limits,
  ]),
  ...["now", "namedKeys", "identity"].map((call) => [
    call,
    () => boat[call](x),
    "the options",
    limits,
  ]),
  [
    "childKey",
    () => boat.childKey(x),
    "the options",
    `read, write, ttlMs, widePrefixes, ${limits}`,
  ],
  ["txn", () => boat.txn(x), "the transaction", "if, do, else"],
  ["txn", () => condition({ key: "k", value: "", ...x }), "`if[0]`", "key, value"],
  ["txn", () => condition({ count: 0, ...x }), "`if[0]`", `${range}, count`],
  ["txn", () => step({ list: x }), "`do[0].list`", range],
  ...[
    [{ put: "k" }, "put, value, ttlMs, expiresAt, lease"],
    [{ delete: "k" }, "delete"],
    [{ get: "k" }, "get"],
    [{ list: {} }, "list, limit"],
    [{ increment: "k" }, "increment, by, ttlMs, expiresAt"],
    [{ admit: "k" }, "admit, limit, windowMs, cost, mode, claimAgeMs"],
    [
      take,
      "take, clock, into, delayMs, limit, ranked, label, time, withGroups, rate, suspects, freeSlots",
    ],
    [
      schedule,
      "schedule, clock, value, delayMs, unique, rank, arrival, time, runAt, group, coalesce",
    ],
  ].map(([one, fields]) => ["txn", () => step({ ...one, ...x }), "`do[0]`", fields]),
])("%s rejects an unknown field and lists the valid ones (%#)", (name, call, what, fields) =>
  expectError(call, `${name}: ${only(what, fields)}`),
);

const lease = { id: 1 };
const explicit =
  "must be a key or a range with only the string fields `prefix`, `from` and `to`, not";
const unsetBound = "is undefined; pass a string, so that the call is not wider than you intend";
const keepLease = "put: `keepLease` excludes `ifAbsent`, `ttlMs`, `expiresAt` and `lease`";
const noLease = "must be a lease returned by `await boat.lease({ ttlMs })`, not";
const quota = (quotaBytes) => () => boat.createKey("a", { write: "", quotaBytes });
const quotaRule = "createKey: `quotaBytes` must be a whole number from 1 to 2^44, not";
const put = (options) => () => boat.put("k", "", options);

test.each(
  [
    [keepLease, put({ keepLease: true, ifAbsent: true })],
    [keepLease, put({ keepLease: true, ttlMs: 1000 })],
    [
      "put: `ifAbsent` and `ifRevision` are mutually exclusive",
      put({ ifAbsent: true, ifRevision: 1 }),
    ],
    ["put: `ttlMs` and `expiresAt` are mutually exclusive", put({ ttlMs: 1000, expiresAt: 2e12 })],
    ["put: `ttlMs` and `lease` are mutually exclusive", put({ ttlMs: 1000, lease })],
    [
      "txn: `do[0].expiresAt` and `do[0].lease` are mutually exclusive",
      () => step({ put: "k", value: "", expiresAt: 2e12, lease }),
    ],
    [`put: \`lease\` ${noLease} an object with the field "id"`, put({ lease: { id: 0 } })],
    [`put: \`lease\` ${noLease} 7`, put({ lease: 7 })],
    [
      `delete: \`keys\` ${explicit} an object with the field "from"`,
      () => boat.delete({ from: "" }),
    ],
    [`delete: \`to\` ${unsetBound}`, () => boat.delete({ prefix: "a", to: undefined })],
    [`delete: \`prefix\` ${unsetBound}`, () => boat.delete({ prefix: undefined })],
    [`txn: \`do[0].delete.prefix\` ${unsetBound}`, () => step({ delete: { prefix: undefined } })],
    [
      "tx.delete: there are no options. To delete the key only at some revision, compare the `revision` that `tx.get` returns",
      () => inTx((tx) => tx.delete("k", { ifRevision: 1 })),
    ],
    [
      "tx.add: expected at most three arguments. To name a job, call `tx.add(queue, data, { name, ...options })`",
      () => inTx((tx) => tx.add(boat.queue("q"), "welcome", { id: "7" }, { delayMs: 1000 })),
    ],
    [`delete: \`keys\` ${explicit} undefined`, () => boat.delete(undefined)],
    [`txn: \`do[0].delete\` ${explicit} an object`, () => step({ delete: {} })],
    [
      "delete: `ifRevision` needs a single key, not a range",
      () => boat.delete({ prefix: "" }, { ifRevision: 1 }),
    ],
    ["list: `to`, the end of a range, is empty", () => boat.list({ to: "" }), "key-empty"],
    ["txn: `do` must be an array, not undefined", () => boat.txn({})],
    ['txn: `do[0]` must be an object, not "put"', () => step("put")],
    ["txn: `if[0]` must be an object, not null", () => condition(null)],
    [
      'txn: `if[0]` must be an object with one of the fields exists, value, revision, maxRevision or count, not an object with the field "key"',
      () => condition({ key: "k" }),
    ],
    [
      'txn: `if[0]` must be an object with one of the fields key, prefix, from or to, not an object with the field "exists"',
      () => condition({ exists: true }),
    ],
    [
      "txn: `if[0].exists` must be true or false, not null",
      () => condition({ to: "k", exists: undefined }),
    ],
    [
      "txn: `if[0].count` must be an integer from 1 to 281474976710655, not NaN",
      () => condition({ to: "k", count: undefined }),
    ],
    [
      "txn: `do[0]` must be an object with one of the fields put, delete, get, list, increment, schedule, take or admit, not an object",
      () => step({}),
    ],
    ["txn: `do[0].limit` is required", () => step({ admit: "k" })],
    ["txn: `do[0].windowMs` is required", () => step({ admit: "k", limit: 1 })],
    [
      'txn: `do[0].mode` must be one of count, look, refund, not "x"',
      () => step({ admit: "k", mode: "x" }),
    ],
    [
      'txn: `do[0].delayMs` must be a duration in milliseconds of at most 100 years, not "1"',
      () => step({ ...schedule, delayMs: "1" }),
    ],
    ["rateLimit: `name` is empty", () => boat.rateLimit("", rate), "name-empty"],
    ["get: `timeoutMs` must be a number, not NaN", () => boat.get("k", { timeoutMs: Number.NaN })],
    ["get: `signal` must be an AbortSignal, not an object", () => boat.get("k", { signal: {} })],
    ['lock: `waitMs` must be a number, not "1"', () => boat.lock("l", { waitMs: "1" })],
    [
      'mirror: `schema` must be a Standard Schema (from Zod or Valibot, for example), not an object with the field "~standard"',
      () => boat.mirror({ schema: { "~standard": {} } }),
    ],
    [
      'createKey: `read` or `write` must specify a prefix; "" means all keys',
      () => boat.createKey("a", {}),
    ],
    [
      "createKey: `quotaBytes` needs `write`",
      () => boat.createKey("a", { read: "", quotaBytes: 1 }),
    ],
    [`${quotaRule} 0`, quota(0)],
    [`${quotaRule} 1.5`, quota(1.5)],
    [`${quotaRule} ${2 ** 44 + 1}`, quota(2 ** 44 + 1)],
    ["childKey: `ttlMs` is required", () => boat.childKey({ read: "" })],
    [
      "childKey: only a named key can have child keys; connect with a key from `rusty-boat cluster key create NAME --write PREFIX --nodes HOST:PORT --secret-file OPERATOR_KEY_FILE`",
      () => boat.childKey({ read: "", ttlMs: 1000 }),
      "not-permitted",
    ],
    ["lease: `ttlMs` is required", () => boat.lease({}), "ttl-out-of-range"],
    ["lock: `name` is empty", () => boat.namespace("n/").lock(""), "name-empty"],
    [
      "lock: `work` must be a single function; received 2 functions",
      () => boat.lock("l", put, put),
    ],
    [
      "lock: `work` must be a function and `options` a single object; received an object and an object",
      () => boat.lock("l", {}, {}),
    ],
    [
      "lock: `work` must be a function, not the promise that it returns",
      () => boat.lock("l", Promise.resolve()),
    ],
    ["elect: `candidate` must be a string, not a function", () => boat.elect("e", put)],
    ["transact: `work` must be a function, not undefined", () => boat.transact()],
    [
      'delete: `key` must be at least 1 byte long, not ""',
      () => boat.delete("", { ifRevision: 1 }),
      "key-empty",
    ],
    [
      `namespace: \`prefix\` must be at most 1572864 bytes long; received "${"/".repeat(40)}…" (1572865 characters)`,
      () => boat.namespace("/").namespace("/".repeat(1_572_864)),
      "key-too-long",
    ],
    ...["lock", "leader", "observe", "rateLimit"].map((call) => [
      `${call}: \`name\` must be a string without lone surrogates, not 5`,
      () => boat.namespace("n/")[call](5),
    ]),
    ...["elect", "leader", "observe"].map((call) => [
      `${call}: \`name\` must be at most 1572845 bytes long; received "${"n".repeat(40)}…" (1572846 characters)`,
      () => boat[call]("n".repeat(1_572_846)),
      "key-too-long",
    ]),
    ...["createKey", "revokeKey"].map((call) => [
      `${call}: \`name\` must be a name, not 5: ${keyNameRule}`,
      () => boat[call](5),
    ]),
    ["a rule", () => checkArgument(false, "a rule")],
  ].map(([message, call, code]) => ({ message, call, code })),
)("$message", ({ message, call, code }) => expectError(call, message, code));

test.each([
  ["increment: `by`", (by) => boat.increment("k", by)],
  ["txn: `do[0].by`", (by) => step({ increment: "k", by })],
  ["tx.increment: `by`", (by) => inTx((tx) => tx.increment("k", by))],
])("%s must be an integer", async (place, call) => {
  const { message, code } = await errorOf(() => call(0.5));
  expect([message.replaceAll(/\d{9,}/g, "N"), code]).toEqual([
    `${place} must be an integer from -N to N, not 0.5`,
    "count-out-of-range",
  ]);
});

test.each(["get", "list", "put", "delete", "increment", "add", "cancel"])(
  "tx.%s throws after the transaction has ended",
  async (call) => {
    const tx = await inTx((tx) => tx);
    const rule = "the transaction has ended; use `tx` only until its function returns";
    await expectError(() => tx[call]("k"), `tx.${call}: ${rule}`);
  },
);

test("options may be a class instance or an object without a prototype", async () => {
  for (const options of [new (class {})(), Object.create(null)])
    expect(await boat.get("k", options)).toBeNull();
});

test("a named key keeps the limits it was created with, and a duplicate name is rejected", async () => {
  const options = { read: "r/", write: "w/", ttlMs: 60_000, timeoutMs: 5000 };
  await boat.createKey("largest", { ...options, quotaBytes: 2 ** 44 });
  await boat.createKey("smallest", { write: "s/", quotaBytes: 1 });
  const [largest, smallest] = await boat.namedKeys();
  expect(largest).toMatchObject({ read: ["r/"], write: ["w/"], quotaBytes: 2 ** 44 });
  expect(largest.expiresAt - largest.createdAt).toBe(60_000);
  expect(smallest).toMatchObject({ expiresAt: null, quotaBytes: 1, usedBytes: 0 });
  const message = 'createKey: the key "largest" already exists; revoke it first';
  await expectError(() => boat.createKey("largest", options), message, "key-exists");
  expect((await errorOf(boat.namedKeys({ signal: AbortSignal.abort() }))).code).toBe("aborted");
});

test("childKey rejects prefixes that are too long to fit in the credential", async () => {
  const parent = await cluster.connect({ secret: await boat.createKey("parent", { read: "" }) });
  const read = times(5, (at) => `${at}`.repeat(100));
  const message =
    "childKey: the prefixes are too long; their total length is limited to about 350 bytes";
  await expectError(() => parent.childKey({ read, ttlMs: 1000, widePrefixes: true }), message);
});
