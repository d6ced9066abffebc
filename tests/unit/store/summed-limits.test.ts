/**
 * Tests limits that are reached only by the sum of several items. Each is tested exactly at the
 * limit and just above it.
 */

import { describe, expect, test } from "bun:test";
import { logIndex, millis } from "../../../src/base/ids.ts";
import {
  type Compare,
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  type StoreCommand,
  type StoreLimits,
  storeLimits,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { limitsAt } from "../../../src/operations/levels.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";

const always: Compare = { kind: "and", operands: [] };
const txn = (
  success: readonly TxnOperation[],
  { compare = always, failure = [] }: { compare?: Compare; failure?: readonly TxnOperation[] } = {},
) => ({ kind: "txn", compare, success, failure }) as const;
const put = (key: string, bytes = 0) => putOperation(key, new Uint8Array(bytes));
const putOn = (lease: number, key: string) =>
  putOperation(key, new Uint8Array(0), { expiry: { kind: "lease", lease } });
const times = <Item>(count: number, item: Item): Item[] => Array(count).fill(item);

/** Returns a store with the given limits and one session. */
function storeWith(limits: Partial<StoreLimits>) {
  const store = createStore(limits);
  let index = 0;
  const apply = (command: StoreCommand, time = 0) =>
    applyCommand(store, { index: logIndex(++index), time: millis(time) }, command);
  apply({ kind: "register", nonce: 1 });
  let sequence = 0;
  const run = (operation: Operation) => {
    sequence += 1;
    return apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  };
  const grant = (lease: number) => run({ kind: "lease-grant", lease, ttlMs: 1000 });
  return { store, apply, run, grant };
}

describe.each([1, 2])("at level %d, the limits on a transaction apply to the sum of", (level) => {
  const limits = limitsAt(level);
  const { requestBytesMax, txnOperationsMax, compareNodesMax } = limits;
  const exists: Compare = { kind: "exists", keys: "k" };
  /** Returns a condition that consists of `count` comparisons and operators in total. */
  const nodes = (count: number): Compare => ({ kind: "and", operands: times(count - 1, exists) });
  /** The value size that, with a one-byte key, uses exactly half of the request limit. */
  const half = requestBytesMax / 2 - 1;

  const sums: Record<string, (excess: number) => Operation> = {
    "its values": (excess) => txn([put("a", half), put("b", half + excess)]),
    "its keys and values": (excess) => txn([put("a", half), put("b".repeat(1 + excess), half)]),
    "the values of both branches": (excess) =>
      txn([put("a", half)], { failure: [put("b", half + excess)] }),
    "its own values and those of a nested transaction": (excess) =>
      txn([put("a", half), txn([put("b", half + excess)])]),
    "a compared and a written value": (excess) =>
      txn([put("a", half + excess)], {
        compare: { kind: "value", keys: "b", relation: "=", value: new Uint8Array(half) },
      }),
    "a value and the bounds of a range": (excess) =>
      txn([
        put("a", half),
        put("b", half - 3 + excess),
        { kind: "delete-range", prefix: "p", from: "p", to: "q" },
      ]),
    "the operations of both branches": (excess) =>
      txn(times(txnOperationsMax - 10, put("a")), { failure: times(10 + excess, put("a")) }),
    "its own operations and those of a nested transaction": (excess) =>
      txn([...times(txnOperationsMax - 11, put("a")), txn(times(10 + excess, put("a")))]),
    "its own comparisons and those of a nested transaction": (excess) =>
      txn([txn([], { compare: nodes(10 + excess) })], { compare: nodes(compareNodesMax - 10) }),
  };

  test.each(Object.entries(sums))("%s", (_, create) => {
    expect(validateOperation(create(0), limits)).toBeNull();
    expect(validateOperation(create(1), limits)).toBe("transaction-too-large");
  });
});

describe("a transaction has no effect if it exceeds the limit on the total of", () => {
  test("its changes", () => {
    const { run, store } = storeWith({ changeBytesMax: 3 * (storeLimits.changeHeaderBytes + 11) });
    const three = (excess: number) => txn([put("a", 10), put("b", 10), put("c", 10 + excess)]);
    expect(run(three(1))).toEqual({ kind: "range-too-large" });
    expect(store.keys.size).toBe(0);
    expect(run(three(0)).kind).toBe("transacted");
  });

  test("the keys in its ranges", () => {
    const { run, store } = storeWith({ txnRangeKeysMax: 6 });
    run(txn(["a", "b", "c"].map((key) => put(key))));
    const rest = { ...listAllKeys, from: "c" };
    expect(run(txn([listAllKeys, txn([listAllKeys])])).kind).toBe("transacted");
    expect(run(txn([listAllKeys, txn([listAllKeys]), rest, put("d")])).kind).toBe(
      "range-too-large",
    );
    expect(store.keys.size).toBe(3);
  });

  test("its replies, including those of a nested transaction", () => {
    const { run, store } = storeWith({ txnReplyBytesMax: 25_000 });
    run(put("k", 10_000));
    const get = getOperation("k");
    expect(run(txn([get, txn([get])])).kind).toBe("transacted");
    expect(run(txn([put("other"), get, txn([get]), get]))).toMatchObject({
      reason: "reply-too-large",
    });
    expect(store.keys.size).toBe(1);
  });
});

describe.each([
  ["number", { leaseKeysMax: 3 }],
  ["total length", { leaseKeyBytesMax: 6 }],
])("the limit on the %s of a lease's keys", (_, limits) => {
  const full = { kind: "lease-limit", of: "keys" } as const;

  test("includes the keys of all earlier puts, and counts an overwritten key only once", () => {
    const { run, grant } = storeWith(limits);
    grant(7);
    for (const key of ["k1", "k1", "k2", "k3", "k3"])
      expect(run(putOn(7, key)).kind).toBe("written");
    expect(run(putOn(7, "k"))).toEqual(full);
  });

  test("includes all puts in a transaction as well as the earlier puts", () => {
    const { run, grant, store } = storeWith(limits);
    grant(7);
    run(putOn(7, "k1"));
    expect(run(txn([putOn(7, "k2"), putOn(7, "k3"), txn([putOn(7, "k")])]))).toEqual(full);
    expect(store.keys.size).toBe(1);
    expect(run(txn([putOn(7, "k2"), putOn(7, "k3")])).kind).toBe("transacted");
  });

  test("excludes keys that were deleted or moved to another lease", () => {
    const { run, grant } = storeWith(limits);
    for (const lease of [7, 8]) grant(lease);
    for (const key of ["k1", "k2", "k3"]) run(putOn(7, key));
    run({ kind: "delete", key: "k1" });
    run(putOn(8, "k2"));
    expect(run(txn([putOn(7, "k4"), putOn(7, "k5")])).kind).toBe("transacted");
    expect(run(putOn(7, "k"))).toEqual(full);
  });
});

test("granted leases and the leases of puts with a TTL count toward the same limit", () => {
  const { run, grant } = storeWith({ leasesMax: 2 });
  const withTtl = (key: string) =>
    run(putOperation(key, new Uint8Array(0), { expiry: { kind: "ttl", ttlMs: 1000 } }));
  expect([grant(7).kind, withTtl("a").kind]).toEqual(["lease-granted", "written"]);
  expect([grant(8), withTtl("b")]).toEqual(times(2, { kind: "lease-limit", of: "leases" }));
});

test.each([
  ["number", { expiryKeysMax: 4 }],
  ["total length", { deletedKeyBytesMax: 8 }],
])("a single entry expires leases until the %s of their keys reaches the limit", (_, limits) => {
  const { run, grant, apply } = storeWith(limits);
  const leases = [5, 6, 7];
  for (const lease of leases) {
    grant(lease);
    run(txn([putOn(lease, `a${lease}`), putOn(lease, `b${lease}`)]));
  }
  const expire = () => apply({ kind: "expire", leases }, 5000);
  expect(expire()).toEqual({ kind: "expired", leases: [5, 6], keys: 4 });
  expect(expire()).toEqual({ kind: "expired", leases: [7], keys: 2 });
});
