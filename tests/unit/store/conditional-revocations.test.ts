/** Tests the changes of feature level 11, which apply only to what the caller has seen. */
import { expect, test } from "bun:test";
import { putOperation } from "../../../src/operations/command.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { keys, Queue } from "./queue-store.ts";

test("a lease is revoked only if none of its keys is newer than the revision", () => {
  const bench = new Queue();
  const { lease } = bench.write({ kind: "lease-grant", ttlMs: 60_000, lease: 0 });
  const attach = (key) =>
    bench.write(putOperation(key, new Uint8Array(1), { expiry: { kind: "lease", lease } }))
      .revision;
  const [first, second] = [attach("a"), attach("b")];
  const revoke = (untilRevision) => ({ kind: "lease-revoke", lease, untilRevision });
  expect(bench.write(revoke(first))).toEqual({ kind: "condition-failed", revision: second });
  expect(bench.write(revoke(second))).toMatchObject({ kind: "lease-revoked", keys: 2 });
  expect([levelOfOperation(revoke(1)), levelOfOperation(revoke(undefined))]).toEqual([11, 1]);
});

test("revoking a named key by its ID spares a newer key with the same name", () => {
  const bench = new Queue();
  const access = (change) => ({ kind: "access", change });
  const create = (id) => {
    const key = { id: id.repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    return access({ kind: "create-key", name: "temp", grants: [], key });
  };
  const revoke = (id) => access({ kind: "revoke-key-by-id", id: id.repeat(32) });
  const changes = [create("a"), revoke("a"), create("b"), revoke("a"), create("c")];
  expect(changes.map((change) => bench.write(change).answer.kind)).toEqual([
    "changed",
    "changed",
    "changed",
    "missing",
    "exists",
  ]);
  expect(levelOfOperation(revoke("a"))).toBe(11);
});

test("only the key of a delayed job has a delay", () => {
  const bench = new Queue();
  const [due, delayed] = bench.add([{ id: 1 }, { id: 2, delayMs: 1000 }]);
  const isDelayed = (keys) => {
    const compare = { kind: "number", field: "delay", keys, relation: ">", operand: 0 };
    return bench.write({ kind: "txn", compare, success: [], failure: [] }).branch === "then";
  };
  const range = { prefix: keys.waiting, from: "", to: "" };
  const others = [due, `${delayed}0`, keys.clock, "other", range];
  expect([isDelayed(delayed), others.filter(isDelayed)]).toEqual([true, []]);
});
