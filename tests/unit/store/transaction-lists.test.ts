/** Tests that the lists in a transaction share the size limit of its reply. */
import { expect, test } from "bun:test";
import { listAllKeys } from "../../../src/operations/command.ts";
import { put, SessionStore } from "./session-store.ts";

test("a list is deferred to a later request if the lists before it have filled the reply", () => {
  const session = new SessionStore();
  session.write(put("k", Math.floor(0.4 * session.store.keys.limits.valueBytesMax)));
  const success = Array(3).fill({ ...listAllKeys, includeValues: true });
  const compare = { kind: "and", operands: [] };
  const { replies } = session.write({
    kind: "txn",
    compare,
    success,
    failure: [],
    isUnbounded: true,
  });
  expect(replies.map(({ items, continueAfter }) => [items.length, continueAfter])).toEqual([
    [1, null],
    [1, null],
    [0, ""],
  ]);
});
