import { expect, test } from "bun:test";
import { createCall } from "../../../../src/client/call.ts";
import { createLink } from "../../../../src/client/link.ts";
import { HistoryBudget } from "../../../../src/client/window/history-budget.ts";
import { getOperation } from "../../../../src/store/operations/command.ts";

const get = (key, role = "keyed-read") => ({ ...createCall(getOperation(key), 0), role });
const put = (key, bytes) => ({ ...createCall({ kind: "put", key }, 0), bytes, lane: "large" });
const expire = (key) => createCall({ kind: "update", key, value: null }, 0);
const absent = { kind: "committed", reply: { kind: "absent" } };
const found = (bytes) => ({
  kind: "committed",
  reply: { kind: "found", value: { length: bytes } },
});

test("a write passes no `get` while the values that it may replace fill the budget", () => {
  const budget = new HistoryBudget();
  const first = put("k", 400_000);
  budget.onSent(first, "large");
  expect(budget.tryToPass(put("k", 200_000), [get("k")], "large")).toBe(false);
  budget.onEnded(first, absent);
  expect(budget.tryToPass(put("k", 200_000), [get("k")], "large")).toBe(true);
});

/**
 * Returns how many `get` calls behind the operations can be passed at once, up to ten. Null stands
 * for a write that has not reached the core.
 */
function countPasses(budget, ...operations) {
  const gets = Array.from({ length: 10 }, () => {
    const after = operations.map((operation) => ({
      ...createLink("write"),
      request: operation && createCall(operation, 0),
    }));
    return { ...get("k"), link: { ...createLink("read"), after } };
  });
  const passed = gets.filter((one) => budget.tryToPass(put("k", 1), [one, { ...one }], "small"));
  return passed.length;
}

test.each([
  ["a put", { kind: "put", key: "k", condition: { kind: "always" } }, 10],
  ["an increment", { kind: "incr", key: "k" }, 10],
  ["a delete", { kind: "delete", key: "k" }, 10],
  ["a range delete", { kind: "delete-range" }, 10],
  ["a conditional put", { kind: "put", key: "k", condition: { kind: "absent" } }, 4],
  ["an expire", { kind: "update", key: "k", value: null, condition: { kind: "always" } }, 4],
  ["a transaction", { kind: "txn" }, 4],
])("behind %s, the replies for an unread key fit into the node's limit", (_, operation, count) => {
  expect(countPasses(new HistoryBudget(), operation)).toBe(count);
});

test.each([
  ["no write", []],
  ["an unsent write", [null]],
  ["a delete and a transaction", [{ kind: "delete", key: "k" }, { kind: "txn" }]],
])("behind %s, an unread key may have the largest value", (_, operations) => {
  expect(countPasses(new HistoryBudget(), ...operations)).toBe(4);
});

test("a small write is not remembered", () => {
  const budget = new HistoryBudget();
  const operation = { kind: "put", key: "k", condition: { kind: "always" } };
  budget.onSent({ ...put("k", 10), operation }, "small");
  expect(budget.valueCount).toBe(0);
});

test.each([
  ["a current read", "keyed-read", absent, 10],
  ["a read of 1 MB", "keyed-read", found(1_000_000), 6],
  ["a stale read", "free", absent, 4],
  ["a failed read", "keyed-read", { kind: "rejected" }, 4],
  ["a canceled read", "keyed-read", null, 4],
])("a reply counts with its value's size only if that is known: %s", (_, role, result, count) => {
  const budget = new HistoryBudget();
  budget.onEnded(get("k", role), result);
  expect(countPasses(budget, expire("k").operation)).toBe(count);
});

test.each([
  ["an unread value", null, "absent", 4],
  ["a larger value", 1_000_000, "absent", 6],
  ["a smaller value", 0, "absent", 8],
  ["a larger value", 1_000_000, "always", 8],
])(
  "a put of 750 kB to %s (%p) with the condition %p leaves space for %i replies",
  (_, bytes, kind, count) => {
    const budget = new HistoryBudget();
    if (bytes !== null) budget.onEnded(get("k"), found(bytes));
    const operation = { kind: "put", key: "k", condition: { kind } };
    budget.onSent({ ...put("k", 750_000), operation }, "large");
    expect(countPasses(budget, operation)).toBe(count);
  },
);

test("a `get` that has ended gives the space of its reply back", () => {
  const budget = new HistoryBudget();
  for (let round = 0; round < 10; round++) {
    const passed = get("k");
    expect(budget.tryToPass(expire("k"), [passed], "small")).toBe(true);
    budget.onEnded(passed, null);
  }
});

test("a client that is never idle does not remember every key that it has read", () => {
  const budget = new HistoryBudget();
  for (let at = 0; at < 12_000; at++) budget.onEnded(get(`${at}`), absent);
  expect(budget.valueCount).toBeLessThan(12_000);
});
