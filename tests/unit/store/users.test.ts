/**
 * Tests how the store keeps the users and roles of etcd's Auth API. Their rights are tested in
 * tests/unit/gateway/etcd-auth.test.ts.
 */
import { expect, test } from "bun:test";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { operationToSexp } from "../../../src/operations/sexpr.ts";
import { type UserChange, userLimits } from "../../../src/operations/user-commands.ts";
import { AccessTable } from "../../../src/store/access/access-table.ts";
import { applyUserChange } from "../../../src/store/access/user-operations.ts";
import { StoreDeserializer, StoreSerializer } from "../../../src/store/snapshot-sections.ts";
import { createStore, setLevel } from "../../../src/store/store.ts";

const grant = (key: string): UserChange => ({
  kind: "grant-permission",
  role: "team",
  permission: { access: "read", key, rangeEnd: "" },
});

function applyAll(table: AccessTable, changes: readonly UserChange[]) {
  return changes.map((change, at) => applyUserChange(table, at + 1, change));
}

test("a snapshot preserves users, roles and the state that keeps tokens valid", () => {
  const [store, loaded] = [createStore(), createStore()];
  for (const one of [store, loaded]) setLevel(one, 2);
  applyAll(store.access, [
    { kind: "add-user", name: "root", passwordHash: "hash" },
    { kind: "add-user", name: "machine", passwordHash: null },
    { kind: "add-role", role: "team" },
    ...Array.from({ length: 300 }, (_, at) => grant(`\xff${at}`)),
    { kind: "grant-role", name: "root", role: "root" },
    { kind: "grant-role", name: "machine", role: "team" },
    ...(["enable-auth", "disable-auth", "enable-auth"] as const).map((kind) => ({ kind })),
  ]);
  const [reader, loader] = [new StoreSerializer(store, 4096), new StoreDeserializer(loaded)];
  for (let block = reader.next(); block !== null; block = reader.next())
    expect(loader.add(block)).toBe("added");
  expect(loaded.access.users.isEnabled).toBe(true);
  expect(loaded.access).toEqual(store.access);
});

test("a role's permissions have a size limit, and deleting the role frees their space", () => {
  const table = new AccessTable();
  const keys = Array.from({ length: 64 }, (_, at) => `${at}`.padEnd(userLimits.boundBytesMax));
  const answers = applyAll(table, [{ kind: "add-role", role: "team" }, ...keys.map(grant)]);
  expect(answers.slice(-2)).toEqual([
    { kind: "changed" },
    { kind: "refused", refusal: "tooManyPermissions" },
  ]);
  applyAll(table, [{ kind: "delete-role", role: "team" }]);
  expect(table.users.permissionBytes).toBe(0);
});

test("password hashes are omitted when a log is printed", () => {
  const change = { kind: "add-user", name: "alice", passwordHash: "hash" } as const;
  const printed = operationToSexp({ kind: "access", change: { kind: "users", change } });
  expect(formatSexp(printed)).toBe('(add-user "alice")');
});
