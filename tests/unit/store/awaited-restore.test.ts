/** Tests which requests wait while `restoreIfEmpty` has yet to decide about a node's store. */
import { expect, test } from "bun:test";
import {
  getOperation,
  listAllKeys,
  putOperation,
  readRevisionOperation,
} from "../../../src/operations/command.ts";
import { restoringCaller } from "../../../src/operations/identity.ts";
import { StoreAccess } from "../../../src/store/access/store-access.ts";
import { createStore } from "../../../src/store/store.ts";

const operator = { role: "operator" };
const bytes = new Uint8Array(1);
const request = (operation) => ({ kind: "request", operation });
const writes = {
  put: [operator, null],
  lock: [operator, request(putOperation("lock", bytes))],
  register: [operator, { kind: "register" }],
  begin: [operator, request({ kind: "restore-begin" })],
  restore: [{ ...operator, onBehalfOf: restoringCaller }, null],
};
const reads = {
  get: [operator, getOperation("a")],
  list: [operator, { ...listAllKeys, includeValues: true }],
  prefix: [operator, { ...listAllKeys, prefix: "a" }],
  named: [{ role: "named", keyInfo: { id: "0", name: "n", child: null } }, { kind: "identity" }],
  check: [operator, { ...listAllKeys, limit: 100 }],
  revision: [operator, readRevisionOperation],
  probe: [operator, getOperation("\0")],
  identity: [operator, { kind: "identity" }],
};

test.each([
  ["is new", "put lock get list prefix named", {}],
  ["once had keys", "put lock named", { revision: 5 }],
  ["has no ID", "get list prefix named", { id: 0 }],
  ["is being restored", "put lock get list prefix named check", { restoreMark: "mark" }],
  ["has keys", "", { revision: 5, size: 1 }],
  ["needs no restore", "", { mayRestore: false }],
])("if the store %s, these requests wait: '%s'", (_, expected, given) => {
  const { id = 7, restoreMark = null, revision = 1, size = 0, mayRestore = true } = given;
  const store = createStore();
  store.identity = { ...store.identity, id, restoreMark };
  store.keys.advanceTo(revision);
  Object.defineProperty(store.keys, "size", { value: size });
  const access = new StoreAccess(store, () => mayRestore);
  const context = { leaderTime: null, unixMs: 0 };
  const waiting = [
    ...Object.entries(writes).filter(
      ([, [caller, command]]) => access.admit(caller, 0, bytes, command) === "wait",
    ),
    ...Object.entries(reads).filter(
      ([, [caller, read]]) => access.query(caller, read, context) === "wait",
    ),
  ];
  expect(waiting.map(([name]) => name).join(" ")).toBe(expected);
});
