import { expect, test } from "bun:test";
import { createCall } from "../../../../src/client/call.ts";
import { HistoryBudget } from "../../../../src/client/window/history-budget.ts";
import { getOperation } from "../../../../src/store/operations/command.ts";

const get = (key, role = "keyed-read") => ({ ...createCall(getOperation(key), 0), role });
const put = (key, bytes) => ({ ...createCall({ kind: "put", key }, 0), bytes, lane: "large" });
const expire = (key) => createCall({ kind: "update", key, value: null }, 0);
const absent = { kind: "committed", reply: { kind: "absent" } };

test("a write passes no `get` while the values that it may replace fill the budget", () => {
  const budget = new HistoryBudget();
  const first = put("k", 400_000);
  budget.onSent(first, "large");
  expect(budget.tryToPass(put("k", 200_000), [get("k")], "large")).toBe(false);
  budget.onEnded(first, absent);
  expect(budget.tryToPass(put("k", 200_000), [get("k")], "large")).toBe(true);
});

test.each([
  ["a current read", "keyed-read", absent, true],
  ["a stale read", "free", absent, false],
  ["a failed read", "keyed-read", { kind: "rejected" }, false],
  ["a canceled read", "keyed-read", null, false],
])(
  "an `expire` passes a `get` only if the value's size is known: %s",
  (_, role, result, passes) => {
    const budget = new HistoryBudget();
    budget.onEnded(get("k", role), result);
    expect(budget.tryToPass(expire("k"), [get("k")], "small")).toBe(passes);
  },
);

test("a client that is never idle does not remember every key that it has read", () => {
  const budget = new HistoryBudget();
  for (let at = 0; at < 12_000; at++) budget.onEnded(get(`${at}`), absent);
  expect(budget.valueCount).toBeLessThan(12_000);
});
