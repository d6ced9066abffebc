import { expect, test } from "bun:test";
import {
  estimateHeapBytes,
  estimateWorkUs,
  payloadBytes,
} from "../../../../src/client/window/cost.ts";
import { getOperation, listAllKeys, putOperation } from "../../../../src/operations/command.ts";

const put = (key, bytes = 0) => putOperation(key, new Uint8Array(bytes));
const txn = (success, failure = [], operands = []) => ({
  kind: "txn",
  compare: { kind: "and", operands },
  success,
  failure,
});
const large = new Uint8Array(1e6);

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

test("a call's size includes its keys and every value, and its heap only the keys", () => {
  const withLargeKey = put("k".repeat(large.length));
  for (const operation of [...withLargeValue, withLargeKey]) {
    expect(payloadBytes(operation)).toBeWithin(large.length, 1.01 * large.length);
    expect(estimateHeapBytes(operation) > large.length).toBe(operation === withLargeKey);
  }
});
