import { expect, test } from "bun:test";
import { createCall } from "../../../../src/client/call.ts";
import { groupEqualReads, resultFor } from "../../../../src/client/window/marker-read.ts";
import { getOperation } from "../../../../src/operations/command.ts";

const getOf = (key, pin?) => createCall(getOperation(key), 0, { pin });
const store = { isReplaced: false };

/** The marker is at revision 7 of `store`. */
function replyFor(get, { revision = 7, readIn = store } = {}) {
  const result = { kind: "committed", reply: { kind: "listed", revision, items: [] } };
  const markerRead = { call: { result, store: readIn } };
  return resultFor(get, { markerRead, marker: { store }, revision: 7 })?.reply ?? null;
}

test("a marker read counts only if it has run before the marker, in the same store", () => {
  expect(replyFor(getOf("k"))).toEqual({ kind: "absent" });
  expect(replyFor(getOf("k"), { revision: 6 })).toEqual({ kind: "absent" });
  expect(replyFor(getOf("k"), { revision: 8 })).toBeNull();
  expect(replyFor(getOf("k"), { readIn: { isReplaced: false } })).toBeNull();
});

test("a marker read pins a `get` to its store, and does not answer one of a replaced store", () => {
  const pin = {};
  expect(replyFor(getOf("k", pin))).toEqual({ kind: "absent" });
  expect(pin.store).toBe(store);
  expect(replyFor(getOf("k", { store: { isReplaced: true } }))).toBeNull();
});

test("only equal reads share a marker read", () => {
  const txnOf = (...keys) =>
    createCall({ kind: "txn", success: keys.map((key) => getOperation(key)) }, 0);
  const reads = [
    getOf("a"),
    txnOf("a"),
    txnOf("a", "b"),
    txnOf("b", "a"),
    txnOf("a,b"),
    getOf("b"),
  ];
  const groups = groupEqualReads([...reads, getOf("a"), txnOf("a", "b")]);
  expect(groups.map(({ length }) => length)).toEqual([2, 1, 2, 1, 1, 1]);
});
