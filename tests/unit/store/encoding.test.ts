/** Tests the limits on operations, and the decoding of malformed commands and replies. */
import { expect, test } from "bun:test";
import {
  type Compare,
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  storeLimits,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand, replySchema } from "../../../src/operations/encoding.ts";
import {
  type InvalidOperationReason,
  validateOperation,
} from "../../../src/operations/validation.ts";
import { entryLimits } from "../../../src/protocol/entry.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";

const longKey = "k".repeat(storeLimits.keyBytesMax);
const longValue = new Uint8Array(storeLimits.valueBytesMax);
const empty = new Uint8Array(0);
const always = { kind: "always" } as const;

const list = (limit: number, prefix = "", after = ""): Operation => ({
  ...listAllKeys,
  ...{ prefix, after, limit },
});

const txn = (
  success: readonly TxnOperation[],
  compare: Compare = { kind: "and", operands: [] },
): Extract<Operation, { kind: "txn" }> => ({
  ...{ kind: "txn", compare, success, failure: [] },
});
const gets = (count: number): readonly TxnOperation[] =>
  Array.from({ length: count }, () => getOperation("k"));
const nestedCompare = (depth: number): Compare =>
  depth === 1 ? { kind: "exists", keys: "k" } : { kind: "not", operand: nestedCompare(depth - 1) };
const compareOf = (operandCount: number): Compare => ({
  kind: "or",
  operands: Array.from({ length: operandCount }, () => ({ kind: "exists", keys: "k" })),
});
const putLeased = (value: Uint8Array, ttlMs: number): Operation => ({
  ...{ kind: "put", key: longKey, value, condition: always },
  expiry: { kind: "ttl", ttlMs },
});

const table: readonly (readonly [string, Operation, InvalidOperationReason | null])[] = [
  ["the longest key", getOperation(longKey), null],
  ["a key one byte longer", getOperation(`${longKey}k`), "key-too-long"],
  ["an empty key", { kind: "delete", key: "" }, "key-empty"],
  ["the largest lease ID", { kind: "lease-revoke", lease: 2 ** 48 - 1 }, null],
  ["a lease ID that is too large", { kind: "lease-revoke", lease: 2 ** 48 }, "number-out-of-range"],
  [
    "a comparison with a revision that is too large",
    {
      kind: "txn",
      compare: { kind: "number", field: "revision", keys: "k", relation: "=", operand: 2 ** 48 },
      ...{ success: [], failure: [] },
    },
    "number-out-of-range",
  ],
  ["the longest value", putOperation(longKey, longValue), null],
  [
    "a value one byte longer",
    putOperation("k", new Uint8Array(longValue.length + 1)),
    "value-too-long",
  ],
  ["an empty value", putOperation("k", empty), null],
  [
    "the longest expected value",
    { kind: "cas", key: "k", expected: longValue, value: empty },
    null,
  ],
  [
    "two values and a key that are one byte too long together",
    { kind: "cas", key: "k", expected: longValue, value: longValue },
    "request-too-large",
  ],
  ["a list with the largest limit", list(storeLimits.listKeysMax), null],
  [
    "a list with a limit that is too large",
    list(storeLimits.listKeysMax + 1),
    "limit-out-of-range",
  ],
  ["a list with limit 0", list(0), "limit-out-of-range"],
  ["a list with a fractional limit", list(1.5), "limit-out-of-range"],
  ["a list after a key that is too long", list(1, "", `${longKey}k`), "key-too-long"],
  ["a list from a key that is too long", { ...listAllKeys, from: `${longKey}k` }, "key-too-long"],
  ["a list up to a key that is too long", { ...listAllKeys, to: `${longKey}k` }, "key-too-long"],
  ["a list with a prefix that is too long", list(1, `${longKey}k`), "key-too-long"],
  ["a noop", { kind: "noop" }, null],
  ["the largest decrement", { kind: "incr", key: "k", by: -storeLimits.incrementMax }, null],
  [
    "an increment that is too large",
    { kind: "incr", key: "k", by: storeLimits.incrementMax + 1 },
    "count-out-of-range",
  ],
  ["a fractional increment", { kind: "incr", key: "k", by: 0.5 }, "count-out-of-range"],
  ["an empty transaction", txn([]), null],
  [
    "a transaction with the largest number of operations",
    txn(gets(storeLimits.txnOperationsMax)),
    null,
  ],
  [
    "a transaction with one operation too many",
    txn(gets(storeLimits.txnOperationsMax + 1)),
    "transaction-too-large",
  ],
  [
    "a transaction with the largest number of operations, most of them nested",
    txn([txn(gets(storeLimits.txnOperationsMax - 1))]),
    null,
  ],
  [
    "a transaction with one nested operation too many",
    txn([txn(gets(storeLimits.txnOperationsMax))]),
    "transaction-too-large",
  ],
  [
    "a transaction with too many nested comparisons",
    txn([txn([], compareOf(storeLimits.compareNodesMax - 1))], compareOf(0)),
    "transaction-too-large",
  ],
  [
    "a transaction with nested values that are too large together",
    txn([putOperation(longKey, longValue), txn([putOperation("k", empty)])]),
    "transaction-too-large",
  ],
  ["the largest transaction", txn([putOperation(longKey, longValue)]), null],
  [
    "a transaction that is one byte too large",
    txn([putOperation(longKey, longValue), getOperation("k")]),
    "transaction-too-large",
  ],
  ["a transaction step with an empty key", txn([getOperation("")]), "key-empty"],
  [
    "a conditional put in a transaction",
    txn([putOperation("k", empty, { condition: { kind: "absent" } })]),
    "not-in-transaction",
  ],
  ["a comparison of an empty key", txn([], { kind: "exists", keys: "" }), "key-empty"],
  [
    "a comparison of a key that is too long",
    txn([], { kind: "exists", keys: `${longKey}k` }),
    "key-too-long",
  ],
  [
    "a comparison with the largest depth",
    txn([], nestedCompare(storeLimits.compareDepthMax)),
    null,
  ],
  [
    "a comparison that is nested too deeply",
    txn([], nestedCompare(storeLimits.compareDepthMax + 1)),
    "transaction-too-large",
  ],
  [
    "a comparison with the largest number of nodes",
    txn([], compareOf(storeLimits.compareNodesMax - 1)),
    null,
  ],
  [
    "a comparison with one node too many",
    txn([], compareOf(storeLimits.compareNodesMax)),
    "transaction-too-large",
  ],
  ["the shortest TTL", { kind: "lease-grant", ttlMs: storeLimits.leaseMsMin, lease: 0 }, null],
  [
    "a TTL that is too short",
    { kind: "lease-grant", ttlMs: storeLimits.leaseMsMin - 1, lease: 0 },
    "ttl-out-of-range",
  ],
  ["the longest TTL", { kind: "lease-grant", ttlMs: storeLimits.leaseMsMax, lease: 0 }, null],
  [
    "a TTL that is too long",
    { kind: "lease-grant", ttlMs: storeLimits.leaseMsMax + 1, lease: 0 },
    "ttl-out-of-range",
  ],
  ["a fractional TTL", { kind: "lease-grant", ttlMs: 500.5, lease: 0 }, "ttl-out-of-range"],
  ["the longest key and value with a TTL", putLeased(longValue, storeLimits.leaseMsMax), null],
  ["a put with a TTL that is too short", putLeased(empty, 1), "ttl-out-of-range"],
  [
    "a list of leases with the largest limit",
    { kind: "leases", after: 0, limit: storeLimits.listKeysMax },
    null,
  ],
  ["a renewal of 1,000 leases", { kind: "leases-keep-alive", leases: Array(1000).fill(7) }, null],
  [
    "a renewal of 1,001 leases",
    { kind: "leases-keep-alive", leases: Array(1001).fill(7) },
    "too-many-leases",
  ],
  ["a list of leases with limit 0", { kind: "leases", after: 0, limit: 0 }, "limit-out-of-range"],
];

for (const [description, operation, problem] of table) {
  test(`validation result for ${description}: ${problem ?? "valid"}`, () => {
    expect(validateOperation(operation)).toBe(problem);
    const command = {
      kind: "request",
      session: 1,
      sequence: 1,
      acknowledged: 0,
      operation,
    } as const;
    if (problem !== null) {
      const nested = (step: Operation): Operation => ({
        kind: "txn",
        compare: { kind: "and", operands: [] },
        success: [],
        failure: [step as TxnOperation],
      });
      for (const sent of [operation, nested(operation), nested(nested(operation))])
        expect(decodeCommand(encodeCommand({ ...command, operation: sent }))).toBeNull();
      return;
    }
    const encoded = encodeCommand(command);
    expect(encoded.length).toBeLessThanOrEqual(entryLimits.bodyBytesMax);
    expect(decodeCommand(encoded)).toEqual(command);
  });
}

const key = new Uint8Array([0x6b]);
const tooLong = new Uint8Array(storeLimits.keyBytesMax + 1);

const tooManyLeases = Array.from({ length: 256 + 4000 + 1 }, (_, at) => at + 1);

/** The operation kinds in declaration order, which determines their codes. */
const operations = [
  ...["noop", "put", "delete", "delete-range", "cas", "get", "list", "history", "incr", "txn"],
  ...["compact", "lease-grant", "lease-revoke", "lease-keep-alive", "leases"],
];
const compares = ["exists", "number", "value", "not", "and", "or"];

/** Returns the encoded form of an operation: the code of its kind, followed by its fields. */
const operation = (kind: string, ...fields: readonly unknown[]) => [
  operations.indexOf(kind),
  ...fields,
];
const compare = (kind: string, ...fields: readonly unknown[]) => [
  compares.indexOf(kind),
  ...fields,
];
const request = (kind: string, ...fields: readonly unknown[]) => [
  ...[1, 1, 1, 0, operation(kind, ...fields)],
];
const unconditional = [0];
const isTrue = compare("and", []);
const one = [0, key];

/**
 * Valid commands. They show that the malformed commands below are rejected only because of the
 * defect that each one introduces.
 */
const valid: readonly (readonly [string, unknown])[] = [
  ["a put with a lease", request("put", key, key, unconditional, [1, 12])],
  ["a list", request("list", empty, empty, empty, empty, 10, true, 0)],
  ["a transaction", request("txn", isTrue, [operation("delete", key)], [])],
  ["a comparison", request("txn", compare("number", 0, one, 0, 3), [], [])],
];

for (const [description, fields] of valid) {
  test(`the encoded form of ${description} is accepted`, () => {
    expect(decodeCommand(packValue(fields))).not.toBeNull();
  });
}

const malformed: readonly (readonly [string, unknown])[] = [
  ["an unknown kind", [99, 1, 1, 0, [0]]],
  ["no fields", []],
  ["a number in place of the fields", 1],
  ["expired leases out of order", [2, [15, 12]]],
  ["a duplicate expired lease", [2, [12, 12]]],
  ["expired lease 0", [2, [0]]],
  ["too many expired leases", [2, tooManyLeases]],
  ["a put with a lease and without a condition", request("put", key, key, [1, 12])],
  ["an unknown condition", request("put", key, key, [3], [1, 12])],
  ["an unconditional put with a revision", request("put", key, key, [0, 7], [1, 12])],
  ["a TTL that is too long", request("lease-grant", storeLimits.leaseMsMax + 1, 0)],
  ["a revocation without a lease", request("lease-revoke")],
  ["a keep-alive with an extra field", request("lease-keep-alive", 12, 1)],
  ["a list of leases without a limit", request("leases", 0)],
  ["a register without a nonce", [0]],
  ["a register with an extra field", [0, 1, 1]],
  ["session 0", [1, 0, 1, 0, [0]]],
  ["sequence 0", [1, 1, 0, 0, [0]]],
  ["no operation", [1, 1, 1, 0]],
  ["an unknown operation", [1, 1, 1, 0, [99, key]]],
  ["an increment without an amount", request("incr", key)],
  ["a fractional increment", request("incr", key, 0.5)],
  ["an increment that is too large", request("incr", key, 2 ** 48)],
  ["a transaction without fields", request("txn")],
  ["a transaction without its failure branch", request("txn", isTrue, [])],
  ["a transaction with an extra field", request("txn", isTrue, [], [], [])],
  ["a noop in a transaction", request("txn", isTrue, [operation("noop")], [])],
  [
    "a conditional put in a transaction",
    request("txn", isTrue, [operation("put", key, key, [1], null)], []),
  ],
  [
    "a read at an earlier revision in a transaction",
    request("txn", isTrue, [operation("get", key, 3)], []),
  ],
  ["an unknown comparison", request("txn", [9, one], [], [])],
  ["an unknown comparison operator", request("txn", compare("number", 0, one, 6, 3), [], [])],
  ["a comparison of a value with a number", request("txn", compare("value", one, 0, 3), [], [])],
  [
    "too many comparisons",
    request(
      "txn",
      compare("or", new Array(storeLimits.compareNodesMax).fill(compare("exists", one))),
      [],
      [],
    ),
  ],
  [
    "too many operations",
    request(
      "txn",
      isTrue,
      new Array(storeLimits.txnOperationsMax + 1).fill(operation("delete", key)),
      [],
    ),
  ],
  ["a noop with an extra field", request("noop", key)],
  ["a key that is a string", request("get", "k", 0)],
  ["an empty key", request("get", empty, 0)],
  ["a key that is too long", request("get", tooLong, 0)],
  ["a put without a value", request("put", key)],
  ["a put with an extra field", request("put", key, key, unconditional, null, 0)],
  [
    "a value that is too long",
    request("put", key, new Uint8Array(storeLimits.valueBytesMax + 1), unconditional, null),
  ],
  ["a conditional put without its revision", request("put", key, key, [2], null)],
  ["an unconditional put in the short form with an extra field", [1, 1, 1, 0, 1, key, key, 0]],
  ["a cas with one value", request("cas", key, key)],
  ["a list with a number as a flag", request("list", empty, empty, empty, empty, 10, 1, 0)],
  ["a list whose `to` is nil", request("list", empty, key, null, empty, 10, true, 0)],
  ["a list without a limit", request("list", empty, empty, empty, empty, null, true, 0)],
];

for (const [description, fields] of malformed) {
  test(`a command with ${description} is rejected`, () => {
    expect(decodeCommand(packValue(fields))).toBeNull();
  });
}

test("a key with a character above 0xff cannot be encoded", () => {
  const key = "k\u0100";
  const operations: readonly Operation[] = [getOperation(key), putOperation(key, empty)];
  for (const operation of operations) {
    const request = { kind: "request", session: 1, sequence: 1, acknowledged: 0 } as const;
    expect(() => encodeCommand({ ...request, operation })).toThrow("one character per byte");
  }
});

/** The reply kinds in declaration order, which determines their codes. */
const replies = [
  ...["absent", "written", "deleted", "range-deleted", "found", "listed", "incremented"],
  ...["transacted", "registered", "history", "done", "compacted", "condition-failed"],
  ...["session-unknown", "already-acknowledged", "window-exceeded", "not-incremented"],
  ...["txn-refused", "revision-unavailable", "range-too-large", "lease-granted", "lease-exists"],
  ...["lease-renewed", "lease-revoked", "lease-unknown", "lease-limit", "leases-listed", "expired"],
];
const reply = (kind: string, ...fields: readonly unknown[]) => [replies.indexOf(kind), ...fields];
const item = [key, 3, 2, 1, 0, null];

test("correctly encoded replies are accepted", () => {
  const valid = [reply("listed", 3, [item], key), reply("transacted", 1, 0, [reply("absent")])];
  for (const fields of valid) expect(replySchema.decode(packValue(fields))).not.toBeNull();
});

test("level 2 operations and their replies have stable codes", () => {
  expect(decodeCommand(packValue([1, 1, 1, 0, [17, key, empty, empty, empty, 3]]))).toMatchObject({
    operation: { kind: "count", prefix: "k", revision: 3 },
  });
  expect(replySchema.decode(packValue([29, 3, 7, key]))).toMatchObject({
    kind: "counted",
    revision: 3,
    keys: 7,
    continueAfter: "k",
  });
  expect(decodeCommand(packValue([1, 1, 1, 0, [18, key, 2, 500]]))).toMatchObject({
    operation: { kind: "incr", key: "k", by: 2, ttlMs: 500 },
  });
  expect(decodeCommand(packValue([1, 1, 1, 0, [16, [15, 12]]]))).toMatchObject({
    operation: { kind: "leases-keep-alive", leases: [15, 12] },
  });
  expect(replySchema.decode(packValue([28, [12], [500]]))).toEqual({
    ...{ kind: "leases-renewed", unknown: [12], ttlsMs: [500] },
  });
  expect(decodeCommand(packValue([1, 1, 1, 0, [21, 12, key]]))).toMatchObject({
    operation: { kind: "lease-keys", lease: 12, after: "k" },
  });
  expect(replySchema.decode(packValue([32, [key], true]))).toEqual({
    ...{ kind: "lease-keys-listed", keys: ["k"], hasMore: true },
  });
});

const malformedReplies: readonly (readonly [string, readonly unknown[]])[] = [
  ["no kind", []],
  ["an unknown kind", [99]],
  ["an increment without its value", reply("incremented", 1)],
  ["an unknown increment error", reply("not-incremented", 2, 1)],
  ["an unknown transaction error", reply("txn-refused", 9, 1)],
  ["an unknown branch", reply("transacted", 1, 2, [])],
  ["a truncated operation reply", reply("transacted", 1, 0, [reply("found", 1)])],
  ["a reply that no transaction step can return", reply("transacted", 1, 0, [reply("done")])],
  ["an extra number", reply("absent", 1)],
  ["a missing number", reply("deleted")],
  ["a value that is nil", reply("found", 3, 2, 1, 0, null)],
  ["a list whose last item is truncated", reply("listed", 3, [[key, 1]], null)],
  ["a list with a value that is a string", reply("listed", 3, [[key, 3, 2, 1, 0, "v"]], null)],
  ["a page that continues after a number", reply("listed", 3, [], 2)],
  ["more items than fit in a page", reply("listed", 3, new Array(1001).fill(item), null)],
  ["a renewed lease without a TTL", reply("lease-renewed", 12)],
  ["an unknown lease limit", reply("lease-limit", 2)],
  ["a list of leases without the time", reply("leases-listed", [], false)],
  ["a truncated lease", reply("leases-listed", 9, [[12, 0, 500, 700]], false)],
  ["expired leases out of order", reply("expired", [15, 12], 0)],
];

for (const [description, fields] of malformedReplies) {
  test(`a reply with ${description} is rejected`, () => {
    expect(replySchema.decode(packValue(fields))).toBeNull();
  });
}

test.each(
  [
    ["a cache entry with tags", "~boat-cache/c/:k", ["a", "b"], true],
    ["no tags", "~boat-cache/c/:k", [], false],
    ["a repeated tag", "~boat-cache/c/:k", ["a", "a"], false],
    ["a key outside all caches", "k", ["a"], false],
    ["a tag key", "~boat-cache/c/:\xffa", ["a"], false],
    ["tag keys that are too large", `~boat-cache/${"c".repeat(1 << 20)}/:k`, ["a", "b"], false],
  ].map(([name, key, tags, isValid]) => ({ name, key, tags, isValid })),
)("a tagged put of $name can be decoded: $isValid", ({ key, tags, isValid }) => {
  const command = [
    1,
    2,
    1,
    1,
    [130, Buffer.from(key, "latin1"), empty, [0], null, tags.map((tag) => Buffer.from(tag))],
  ];
  expect(decodeCommand(packValue(command)) !== null).toBe(isValid);
});
