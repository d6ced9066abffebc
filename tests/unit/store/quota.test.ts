/** Tests how the store's size is computed, and which writes are rejected by its quota. */

import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { featureLevel, logIndex, term } from "../../../src/base/ids.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { put, SessionStore } from "./session-store.ts";

const quotaOf = (memoryBytes: number, diskBytes = memoryBytes, historyBytes = 1 << 20) =>
  ({ kind: "quota", quota: { memoryBytes, diskBytes, historyBytes } }) as const;
const ttl = { expiry: { kind: "ttl", ttlMs: 5000 } } as const;
const batch = (...success: TxnOperation[]): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const grant = (lease: number) => ({ kind: "lease-grant", ttlMs: 5000, lease }) as const;

/**
 * The size of the store that `filledStore` returns, which has three keys and two leases. That store
 * is at level 5. compact-quota.test.ts tests the charges of level 6.
 */
const filledBytes = 160 + 2 + 10 + (160 + 2 + 1) + (160 + 8 + 10) + 2 * 512;

function filledStore(quotaBytes: number): SessionStore {
  const bench = new SessionStore(featureLevel(5));
  for (const write of [put("a", 10), putOperation("n", encodeUtf8("9")), put("lock", 10, ttl)])
    bench.write(write);
  bench.write(grant(77));
  bench.apply(quotaOf(quotaBytes));
  return bench;
}

test.each<[string, number, Operation]>([
  ["a new key", 167, put("b", 5)],
  ["a longer value", 1, put("a", 11)],
  ["a put with a condition", 167, put("b", 5, { condition: { kind: "absent" } })],
  ["adding a TTL to a key", 512, put("a", 10, ttl)],
  ["an update", 2, { ...put("a", 12), kind: "update" }],
  [
    "a compare-and-set",
    3,
    { kind: "cas", key: "a", expected: new Uint8Array(10), value: new Uint8Array(13) },
  ],
  ["an increment that adds a digit", 1, { kind: "incr", key: "n", by: 1 }],
  ["an increment with a TTL", 163 + 512, { kind: "incr", key: "m", by: 1, ttlMs: 5000 }],
  ["a transaction", 512 + 1, batch({ kind: "delete", key: "a" }, put("b", 11, ttl))],
])(
  "%s needs %d bytes of quota, and has no effect if they are not available",
  (_, bytes, operation) => {
    const quotaBytes = filledBytes + bytes - 1;
    const bench = filledStore(quotaBytes);
    const state = () => [bench.machine.describe(), usedBytes(bench.store)];
    const before = state();
    expect(bench.write(operation)).toEqual({ kind: "store-full", resource: "memory", quotaBytes });
    expect(state()).toEqual(before);
    bench.apply(quotaOf(quotaBytes + 1));
    expect(bench.write(operation).kind).not.toBe("store-full");
    expect(usedBytes(bench.store)).toBe(quotaBytes + 1);
  },
);

test.each<[string, Operation, string]>([
  ["a value of the same size", put("a", 10), "written"],
  ["a new TTL for a key that already has one", put("lock", 10, ttl), "written"],
  ["a delete", { kind: "delete", key: "lock" }, "deleted"],
  ["a renewal", { kind: "lease-keep-alive", lease: 77 }, "lease-renewed"],
  ["a revocation", { kind: "lease-revoke", lease: 77 }, "lease-revoked"],
  ["a move", batch({ kind: "delete", key: "a" }, put("b", 10)), "transacted"],
])("%s is accepted even if the store is far above its quota", (_, operation, kind) => {
  expect<string>(filledStore(0).write(operation).kind).toBe(kind);
});

test("a store that is above its quota still rejects writes after a restart from a snapshot, until a delete frees space", () => {
  const bench = filledStore(filledBytes);
  for (const write of [put("a", 3), { kind: "delete", key: "n" } as const, put("n", 1)])
    bench.write(write);
  bench.apply(quotaOf(5000, 1200));
  const refusal = { kind: "store-full", resource: "disk", quotaBytes: 1200 } as const;
  expect(bench.write(put("b", 0))).toEqual(refusal);
  bench.restart();
  expect(usedBytes(bench.store)).toBe(filledBytes - 7);
  expect(bench.write(put("b", 0))).toEqual(refusal);
  bench.write({ kind: "delete", key: "lock" });
  expect(bench.write(put("b", 0)).kind).toBe("written");
});

test("the quota limits the history and the cached replies, even after a restart from a snapshot", () => {
  const bench = new SessionStore();
  bench.apply(quotaOf(10_000, 10_000, 3000));
  bench.restart();
  for (let count = 0; count < 10; count++) bench.write(put("a", 1000));
  bench.write({ kind: "noop" });
  expect(bench.store.keys.revision - bench.store.keys.compactRevision).toBe(2);
  expect(bench.store.sessions.limits.replyBytesMax).toBe(1500);
});

test("a client cannot set the quota", () => {
  expect(
    storeDefinition()
      .create()
      .validate(encodeCommand(quotaOf(1))),
  ).toBeNull();
});

test.each(["memory", "disk", "named-key", "rate-limits"] as const)(
  "a store-full reply for the %s quota reaches the client",
  (resource) => {
    const reply = { kind: "store-full", resource, quotaBytes: 2 ** 40 } as const;
    const outcome = { kind: "replied", reply, index: logIndex(7), term: term(2) } as const;
    const [body] = storeCodec.packResponses([{ id: 1, outcome }], 1200);
    expect(storeCodec.decodeResponses(body!)).toEqual([{ id: 1, outcome }]);
  },
);

test("an increment keeps a lease that exceeds its limits, as leases from format 1 can", () => {
  const bench = new SessionStore();
  bench.write(grant(77));
  bench.write(putOperation("n", encodeUtf8("9"), { expiry: { kind: "lease", lease: 77 } }));
  const { leases } = bench.store;
  leases.limits = { ...leases.limits, deletedKeyBytesMax: 0 };
  expect(bench.write({ kind: "incr", key: "n", by: 1 })).toMatchObject({ value: 10 });
  expect(bench.store.keys.peek("n")?.lease).toBe(77);
});

test.each<[Operation, boolean]>([
  [{ kind: "lease-keep-alive", lease: 7 }, true],
  [{ kind: "leases-keep-alive", leases: [7] }, true],
  [{ kind: "lease-revoke", lease: 7 }, true],
  [{ kind: "delete", key: "a" }, true],
  [batch(getOperation("a"), { kind: "delete-range", prefix: "a", from: "", to: "" }), true],
  [batch({ kind: "delete", key: "a" }, put("b", 1)), false],
  [batch(getOperation("a")), false],
  [put("a", 1), false],
  [grant(7), false],
])("whether %j is exempt when the leader throttles writes: %p", (operation, isUpkeep) => {
  const id = { session: 1, sequence: 1, acknowledged: 1 };
  const command = encodeCommand({ kind: "request", ...id, operation });
  expect(new SessionStore().machine.validate(command)?.isUpkeep === true).toBe(isUpkeep);
});
