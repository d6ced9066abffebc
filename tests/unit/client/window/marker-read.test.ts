import { expect, test } from "bun:test";
import { createCall } from "../../../../src/client/call.ts";
import { mayBePassed, resultFor } from "../../../../src/client/window/marker-read.ts";
import { getOperation } from "../../../../src/store/operations/command.ts";

const getOf = (key, pin?) => createCall(getOperation(key), 0, { pin });
const store = { isReplaced: false };

/** The marker is at revision 7 of `store`. */
function replyFor(get, { revision = 7, readIn = store } = {}) {
  const result = { kind: "committed", reply: { kind: "listed", revision, items: [] } };
  const read = { call: { result, store: readIn } };
  return resultFor(get, { read, marker: { store }, revision: 7 })?.reply ?? null;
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

test("a write passes any number of `get` calls, but on at most 16 keys", () => {
  const getsOn = (keyCount) => Array.from({ length: 100 }, (_, at) => getOf(`${at % keyCount}`));
  expect([[], getsOn(1), getsOn(16), getsOn(17)].map(mayBePassed)).toEqual([
    false,
    true,
    true,
    false,
  ]);
});
