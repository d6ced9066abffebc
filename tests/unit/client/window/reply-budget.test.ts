import { expect, test } from "bun:test";
import { createCall } from "../../../../src/client/call.ts";
import { createLink } from "../../../../src/client/link.ts";
import { payloadBytes } from "../../../../src/client/window/cost.ts";
import { ReplyBudget } from "../../../../src/client/window/reply-budget.ts";
import { getOperation, putOperation } from "../../../../src/operations/command.ts";

const mib = 1 << 20;
const [largestValue, largestTransaction] = [1.5 * mib, 2.25 * mib];
const createBudget = (replyBytesMax = 64 * mib) => new ReplyBudget({ replyBytesMax });

const put = (key, bytes, kind = "always") =>
  putOperation(key, new Uint8Array(bytes), { condition: { kind } });
const expire = { kind: "update", key: "k", value: null, condition: { kind: "always" } };
const txn = (success, failure = []) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure,
});
const writeOf = (operation) => ({ ...createCall(operation, 0), bytes: payloadBytes(operation) });

/** A `get` of one key, or a transaction of several keys, behind these writes. */
function readOf(keys, ...writes) {
  const operation = Array.isArray(keys)
    ? txn(keys.map((key) => getOperation(key)))
    : getOperation(keys);
  const after = writes.map((one) => ({ ...createLink("write"), request: createCall(one, 0) }));
  return {
    ...createCall(operation, 0),
    role: "keyed-read",
    link: { ...createLink("read"), after },
  };
}

const found = (length) =>
  length === 0 ? { kind: "absent" } : { kind: "found", value: { length } };
const transacted = (...lengths) => ({ kind: "transacted", replies: lengths.map(found) });

test.each([
  ["a put", put("k", 1), 0],
  ["an increment", { kind: "incr", key: "k" }, 0],
  ["a delete", { kind: "delete", key: "k" }, 0],
  ["a conditional put", put("k", 1, "absent"), largestValue],
  ["an expire", expire, largestValue],
  ["a transaction", txn([put("k", 1)]), largestValue],
])("behind %s, an unread key counts with the largest size that it can have", (_, write, bytes) => {
  expect(createBudget().estimate(readOf("k", write))).toBe(bytes);
});

test.each([
  [0, 0],
  [1024, 0],
  [1025, 1025],
])("a value of %i bytes that the client has read counts as %i", (length, bytes) => {
  const budget = createBudget();
  budget.onRead(readOf("k"), found(length), false);
  expect(budget.estimate(readOf("k", expire))).toBe(bytes);
  budget.forgetValues();
  expect(budget.estimate(readOf("k", expire))).toBe(largestValue);
});

test.each([
  ["a conditional put", null, largestValue, put("k", 5000, "absent")],
  ["a conditional put", 9000, 9000, put("k", 5000, "absent")],
  ["a conditional put", 0, 5000, put("k", 5000, "absent")],
  ["a put", 9000, 5000, put("k", 5000)],
  ["a put", null, 5000, put("k", 5000)],
  ["a small put", null, largestValue, put("k", 10)],
  ["a transaction", 0, 5000, txn([put("k", 5000)])],
  ["a transaction", 9000, 9000, txn([put("k", 5000)])],
  ["the other branch of a transaction", 0, 5000, txn([expire], [put("k", 5000)])],
])("after %s on a value of %p bytes, the value counts as %i", (_, length, bytes, operation) => {
  const budget = createBudget();
  if (length !== null) budget.onRead(readOf("k"), found(length), false);
  budget.onWriteSent(writeOf(operation));
  expect(budget.estimate(readOf("k", expire))).toBe(bytes);
});

test.each([
  [true, 9000],
  [false, 2000],
])("a read replaces the size from a write, unless that has passed it (%p)", (wasPassed, bytes) => {
  const budget = createBudget();
  budget.onWriteSent(writeOf(put("k", 9000)));
  budget.onRead(readOf("k"), found(2000), wasPassed);
  expect(budget.estimate(readOf("k", expire))).toBe(bytes);
});

test("a transaction counts with the sum of its values, or like the last one on one of its keys", () => {
  const budget = createBudget();
  const estimate = (keys, ...writes) => budget.estimate(readOf(keys, ...writes));
  budget.onRead(readOf("hot"), found(2000), false);
  expect(estimate(["hot", "user/1"])).toBe(largestTransaction);
  expect(estimate(["hot", "user/1"], put("user/1", 1))).toBe(2000);
  budget.onRead(readOf(["hot", "user/1"]), transacted(2000, 7000), false);
  expect(["hot", "user/1", "user/2"].map((key) => estimate(key))).toEqual([
    2000,
    7000,
    largestValue,
  ]);
  expect(estimate(["user/1", "user/1"])).toBe(14_000);
  expect(estimate(["user/2", "hot"])).toBe(9000);
  expect(estimate(["user/2", "user/3"])).toBe(largestTransaction);
  budget.onWriteSent(writeOf(put("hot", 20_000)));
  expect(estimate(["user/2", "hot"])).toBe(20_000);
  budget.forgetValues();
  expect(estimate(["user/2", "hot"])).toBe(largestTransaction);
});

test("a transaction with a condition shows no sizes, because its other branch may have run", () => {
  const budget = createBudget();
  const read = readOf(["k"]);
  read.operation.compare = { kind: "exists", keys: "other" };
  budget.onRead(read, transacted(0), false);
  expect(budget.estimate(readOf("k", expire))).toBe(largestValue);
});

test.each([
  [64 * mib, 20],
  [8 * mib, 10],
  [2 * mib, 2],
  [null, 1],
])("if a node has %p bytes for replies, %i values of 300 kB are read at once", (bytes, count) => {
  const budget = createBudget(bytes);
  const countReserved = () =>
    Array.from({ length: 30 }, () => budget.tryToReserve(300_000)).filter(Boolean).length;
  expect(countReserved()).toBe(count);
  budget.release(300_000);
  expect(countReserved()).toBe(1);
});

test("a reply of any size fits into an empty budget, and a negligible one into a full budget", () => {
  const host = { replyBytesMax: 2 * mib };
  const budget = new ReplyBudget(host);
  expect(budget.tryToReserve(budget.estimate(readOf("k", expire)))).toBe(true);
  expect(budget.tryToReserve(2000)).toBe(false);
  // The next leader has less space.
  host.replyBytesMax = mib;
  expect(budget.tryToReserve(0)).toBe(true);
});

test("a client that is never idle does not remember every key that it has read", () => {
  const budget = createBudget();
  for (let at = 0; at < 12_000; at++) budget.onRead(readOf(`${at}`), found(0), false);
  expect(["0", "11999"].map((key) => budget.estimate(readOf(key)))).toEqual([largestValue, 0]);
});
