/** Tests comparisons in transactions, including the lease that they see after a write. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis } from "../../../src/base/ids.ts";
import { type Compare, type Operation, putOperation } from "../../../src/operations/command.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";

const put = (key: string, value: string) => putOperation(key, encodeUtf8(value));

function branchAfter(writes: readonly Operation[], compare: Compare): string | undefined {
  const store = createStore();
  const time = millis(0);
  applyCommand(store, { index: logIndex(1), time }, { kind: "register", nonce: 1 });
  const operations: Operation[] = [...writes, { kind: "txn", compare, success: [], failure: [] }];
  const replies = operations.map((operation, at) =>
    applyCommand(
      store,
      { index: logIndex(at + 2), time },
      { kind: "request", session: 1, sequence: at + 1, acknowledged: 1, operation },
    ),
  );
  const reply = replies.at(-1);
  return reply?.kind === "transacted" ? reply.branch : reply?.kind;
}

test.each([
  ["aa", "b"],
  ["a", "aa"],
])("the value %s compares as less than %s", (less, greater) => {
  const below = (value: string): Compare => ({
    kind: "value",
    keys: "k",
    relation: "<",
    value: encodeUtf8(value),
  });
  expect(branchAfter([put("k", less)], below(greater))).toBe("then");
  expect(branchAfter([put("k", greater)], below(less))).toBe("else");
});

test("a range comparison must hold for every key in the range", () => {
  const keys = { prefix: "k", from: "", to: "" };
  const areNew: Compare = { kind: "number", field: "version", keys, relation: "=", operand: 1 };
  const writes = [put("k1", ""), put("k2", "")];
  expect(branchAfter(writes, areNew)).toBe("then");
  for (const again of writes) expect(branchAfter([...writes, again], areNew)).toBe("else");
});

test("increment and compare-and-swap keep the key's lease, but a put removes it", () => {
  const one = encodeUtf8("1");
  const leased = putOperation("k", one, { expiry: { kind: "ttl", ttlMs: 5000 } });
  const hasLease: Compare = {
    kind: "number",
    field: "lease",
    keys: "k",
    relation: ">",
    operand: 0,
  };
  const increment = { kind: "incr", key: "k", by: 1 } as const;
  const writes: Operation[] = [
    increment,
    { kind: "txn", compare: hasLease, success: [increment], failure: [] },
    { kind: "cas", key: "k", expected: one, value: one },
  ];
  for (const write of writes) expect(branchAfter([leased, write], hasLease)).toBe("then");
  expect(branchAfter([leased, put("k", "2")], hasLease)).toBe("else");
});
