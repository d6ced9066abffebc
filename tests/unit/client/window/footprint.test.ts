import { expect, test } from "bun:test";
import {
  estimateBytes,
  estimateWorkUs,
  keysWrittenBy,
  overtakingKeyOf,
} from "../../../../src/client/window/footprint.ts";
import {
  getOperation,
  listAllKeys,
  putOperation,
} from "../../../../src/store/operations/command.ts";

const put = (key, bytes = 0) => putOperation(key, new Uint8Array(bytes));
const txn = (success, failure = [], operands = []) => ({
  kind: "txn",
  compare: { kind: "and", operands },
  success,
  failure,
});
const admit = { kind: "admit", key: "rate-limit/a" };
const large = new Uint8Array(1e6);

test.each([
  ["a get", getOperation("a"), [], "a"],
  ["a get in a queue", getOperation("queue/q/:id/1"), [], "queue/"],
  ["a list", listAllKeys, [], null],
  ["a list at a fixed revision", { ...listAllKeys, revision: 5 }, [], ""],
  ["a compaction", { kind: "compact", revision: 5 }, "unknown", null],
  ["a put", put("a"), ["a"], null],
  ["a transaction of one put", txn([put("a")]), ["a"], null],
  ["both branches", txn([put("a"), getOperation("b")], [put("c")]), ["a", "c"], null],
  ["a rate limit", txn([admit]), [admit.key], admit.key],
  ["a rate limit with a write", txn([admit, put("a")]), [admit.key, "a"], null],
  [
    "a conditional rate limit",
    txn([admit], [], [{ kind: "exists", keys: "a" }]),
    [admit.key],
    null,
  ],
  [
    "a queue's steps",
    txn(
      ["schedule", "take", "sweep", "delete-range"].map((kind) => ({ kind, prefix: "queue/q/" })),
    ),
    ["queue/"],
    null,
  ],
  ["a range delete", txn([put("a"), { kind: "delete-range", prefix: "b" }]), "unknown", null],
  ["a revocation", { kind: "lease-revoke", lease: 1 }, "unknown", null],
  ["a grant", { kind: "lease-grant" }, [], null],
  ["a no-op", { kind: "noop" }, [], null],
])("the written keys and the overtaking key of %s", (_, operation, written, overtaking) => {
  expect([keysWrittenBy(operation), overtakingKeyOf(operation)]).toEqual([written, overtaking]);
});

const withLargeValue = [
  put("a", large.length),
  txn([{ kind: "schedule", value: large }]),
  txn([], [put("a", large.length)]),
  txn([], [], [{ kind: "value", keys: "a", value: large }]),
];

test("many steps, large values and ranges weigh far more than a single key", () => {
  const light = [
    getOperation("a"),
    put("a"),
    { ...listAllKeys, limit: 1 },
    txn([{ kind: "take", limit: 1 }]),
    txn(
      [],
      [],
      [
        { kind: "number", keys: "a" },
        { kind: "exists", keys: { prefix: "" } },
      ],
    ),
  ];
  const heavy = [
    ...withLargeValue,
    txn(Array(100).fill(put("a"))),
    txn([], [], [{ kind: "number", keys: { prefix: "" } }]),
    ...["list", "history", "take", "count", "sizes", "queue-query", "delete-range", "sweep"].map(
      (kind) => ({ kind, limit: 1000 }),
    ),
  ];
  expect(Math.min(...light.map(estimateWorkUs))).toBeGreaterThan(0);
  expect(Math.min(...heavy.map(estimateWorkUs))).toBeGreaterThan(
    10 * Math.max(...light.map(estimateWorkUs)),
  );
});

test("a call's memory includes its keys and every value", () => {
  for (const operation of [...withLargeValue, put("k".repeat(large.length))])
    expect(estimateBytes(operation)).toBeWithin(
      large.length + estimateBytes(null),
      1.01 * large.length,
    );
});
