/** Tests lease expiry, renewal and revocation, and the keys that are attached to leases. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, noDeadline, revision } from "../../../src/base/ids.ts";
import {
  firstLevelLimits,
  type Operation,
  putOperation,
  type Reply,
  type StoreCommand,
} from "../../../src/operations/command.ts";
import { ExpiryHeap } from "../../../src/store/leases/expiry-heap.ts";
import {
  createLease,
  createLeases,
  expiredLeases,
  ttlsOf,
} from "../../../src/store/leases/leases.ts";
import { applyCommand, createStore, type Store } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";

/** A store with one session. Each method applies a command at the given cluster time. */
class Bench {
  readonly store: Store = createStore();
  #index = 1;
  #sequence = 0;

  constructor() {
    const at = { index: logIndex(1), time: millis(0) };
    applyCommand(this.store, at, { kind: "register", nonce: 1 });
  }

  at(time: number, operation: Operation): Reply {
    this.#sequence += 1;
    const name = { session: 1, sequence: this.#sequence, acknowledged: this.#sequence };
    return this.apply(time, { kind: "request", ...name, operation });
  }

  apply(time: number, command: StoreCommand): Reply {
    this.#index += 1;
    return applyCommand(this.store, { index: logIndex(this.#index), time: millis(time) }, command);
  }

  expire(time: number, ...leases: readonly number[]): Reply {
    return this.apply(time, { kind: "expire", leases });
  }

  grant(time: number, ttlMs: number): number {
    const reply = this.at(time, { kind: "lease-grant", ttlMs, lease: 0 });
    if (reply.kind !== "lease-granted") throw new Error(reply.kind);
    return reply.lease;
  }

  put(time: number, key: string, lease: number | null): Reply {
    const expiry = lease === null ? null : ({ kind: "lease", lease } as const);
    return this.at(time, putOperation(key, encodeUtf8("v"), { expiry }));
  }

  putFor(time: number, key: string, ttlMs: number): Reply {
    const expiry = { kind: "ttl", ttlMs } as const;
    return this.at(time, putOperation(key, encodeUtf8("v"), { expiry }));
  }

  get keys(): readonly string[] {
    return [...this.store.keys.keysFrom("")];
  }

  get leases(): readonly number[] {
    return [...this.store.leases.byId.keys()];
  }
}

describe("a lease", () => {
  test("expires with its keys if the expiry is applied at its deadline, but not a millisecond earlier", () => {
    const bench = new Bench();
    const lease = bench.grant(100, 500);
    bench.put(110, "a", lease);
    bench.put(120, "b", lease);
    bench.put(120, "c", null);
    expect(bench.expire(599, lease)).toEqual({ kind: "expired", leases: [], keys: 0 });
    expect(bench.keys).toEqual(["a", "b", "c"]);
    expect(bench.expire(600, lease)).toEqual({ kind: "expired", leases: [lease], keys: 2 });
    expect(bench.keys).toEqual(["c"]);
  });

  test("survives if its renewal comes before its expiry in the log", () => {
    const bench = new Bench();
    const lease = bench.grant(100, 500);
    bench.put(110, "a", lease);
    // Even after its deadline, a lease can be renewed until the expiry is applied.
    expect(bench.at(700, { kind: "lease-keep-alive", lease })).toEqual({
      ...{ kind: "lease-renewed", lease, ttlMs: 500 },
    });
    expect(bench.expire(700, lease)).toEqual({ kind: "expired", leases: [], keys: 0 });
    expect(bench.keys).toEqual(["a"]);
  });

  test("can be renewed in a batch with other leases, even if some of them are unknown", () => {
    const bench = new Bench();
    const [a, b, c] = [bench.grant(100, 500), bench.grant(100, 500), bench.grant(100, 500)];
    expect(bench.at(400, { kind: "leases-keep-alive", leases: [c, 99, a] })).toEqual({
      ...{ kind: "leases-renewed", unknown: [99], ttlsMs: [500, 500] },
    });
    expect(bench.expire(899, a, b, c)).toMatchObject({ leases: [b] });
    expect(bench.expire(900, a, c)).toMatchObject({ leases: [a, c] });
  });

  test("is unknown after it has expired, and a duplicate expiry has no effect", () => {
    const bench = new Bench();
    const lease = bench.grant(100, 500);
    bench.put(110, "a", lease);
    bench.expire(600, lease);
    bench.put(610, "a", null);
    expect(bench.expire(2000, lease)).toEqual({ kind: "expired", leases: [], keys: 0 });
    expect(bench.keys).toEqual(["a"]);
    for (const kind of ["lease-keep-alive", "lease-revoke"] as const) {
      expect(bench.at(2000, { kind, lease })).toEqual({ kind: "lease-unknown", lease });
    }
    expect(bench.put(2000, "b", lease)).toEqual({ kind: "lease-unknown", lease });
    expect(bench.keys).toEqual(["a"]);
  });

  test("is deleted immediately with its keys when it is revoked", () => {
    const bench = new Bench();
    const lease = bench.grant(0, 500);
    bench.put(0, "a", lease);
    expect(bench.at(1, { kind: "lease-revoke", lease })).toEqual({
      ...{ kind: "lease-revoked", revision: revision(3), lease, keys: 1 },
    });
    expect(bench.keys).toEqual([]);
    expect(Number(bench.store.leases.expiryHeap.firstDeadline)).toBe(Number(noDeadline));
  });
});

describe("a key", () => {
  test("has the lease of its last put, or no lease if that put had none", () => {
    const bench = new Bench();
    const [first, second] = [bench.grant(0, 500), bench.grant(0, 5000)];
    bench.put(0, "a", first);
    bench.put(0, "b", first);
    bench.put(1, "a", second);
    bench.put(1, "b", null);
    expect(bench.expire(500, first)).toEqual({ kind: "expired", leases: [first], keys: 0 });
    expect(bench.keys).toEqual(["a", "b"]);
    expect(bench.expire(5000, second)).toEqual({ kind: "expired", leases: [second], keys: 1 });
    expect(bench.keys).toEqual(["b"]);
  });

  test("stops counting toward a lease's limits when it is detached from the lease", () => {
    const bench = new Bench();
    const lease = bench.grant(0, 500);
    const key = "k".repeat(firstLevelLimits.keyBytesMax);
    const timesMax = firstLevelLimits.deletedKeyBytesMax / key.length;
    for (let times = 0; times <= timesMax; times++) {
      expect(bench.put(0, key, lease).kind).toBe("written");
      bench.put(0, key, null);
    }
    expect(bench.store.leases.byId.get(lease)).toMatchObject({ keyBytes: 0 });
  });

  test("keeps its lease when it is changed by a compare-and-swap", () => {
    const bench = new Bench();
    const lease = bench.grant(0, 500);
    bench.put(0, "a", lease);
    const [expected, value] = [encodeUtf8("v"), encodeUtf8("w")];
    expect(bench.at(1, { kind: "cas", key: "a", expected, value }).kind).toBe("written");
    bench.expire(500, lease);
    expect(bench.keys).toEqual([]);
  });

  test("has no lease after it is deleted and written again", () => {
    const bench = new Bench();
    const lease = bench.grant(0, 500);
    bench.put(0, "a", lease);
    bench.at(1, { kind: "delete", key: "a" });
    bench.put(2, "a", null);
    bench.expire(500, lease);
    expect(bench.keys).toEqual(["a"]);
  });

  test("with a TTL has its own lease, whose ID is returned by the write", () => {
    const bench = new Bench();
    const reply = bench.putFor(100, "a", 500);
    if (reply.kind !== "written") throw new Error(reply.kind);
    expect(bench.leases).toEqual([reply.lease]);
    bench.at(400, { kind: "lease-keep-alive", lease: reply.lease });
    bench.expire(899, reply.lease);
    expect(bench.keys).toEqual(["a"]);
    bench.expire(900, reply.lease);
    expect([bench.keys, bench.leases]).toEqual([[], []]);
  });

  test("with a TTL ends its own lease when it is overwritten or deleted", () => {
    const bench = new Bench();
    bench.putFor(0, "a", 500);
    bench.putFor(1, "a", 500);
    expect(bench.leases).toHaveLength(1);
    bench.at(2, { kind: "delete", key: "a" });
    expect(bench.leases).toEqual([]);
    bench.putFor(3, "b", 500);
    bench.put(4, "b", null);
    expect(bench.leases).toEqual([]);
  });

  test("can share another key's lease, which then lasts as long as either key exists", () => {
    const bench = new Bench();
    const reply = bench.putFor(0, "a", 500);
    if (reply.kind !== "written") throw new Error(reply.kind);
    bench.put(1, "b", reply.lease);
    bench.at(2, { kind: "delete", key: "a" });
    expect(bench.leases).toEqual([reply.lease]);
    bench.expire(500, reply.lease);
    expect(bench.keys).toEqual([]);
  });
});

test("a key keeps its own lease if it is written again with that lease", () => {
  const bench = new Bench();
  const reply = bench.putFor(0, "a", 500);
  if (reply.kind !== "written") throw new Error(reply.kind);
  expect(bench.put(1, "a", reply.lease).kind).toBe("written");
  expect(bench.leases).toEqual([reply.lease]);
  bench.expire(500, reply.lease);
  expect([bench.keys, bench.leases]).toEqual([[], []]);
});

test("a put whose condition fails does not create a lease", () => {
  const bench = new Bench();
  bench.put(0, "a", null);
  const expiry = { kind: "ttl", ttlMs: 500 } as const;
  const condition = { kind: "absent" } as const;
  const operation = {
    kind: "put",
    key: "a",
    value: encodeUtf8("w"),
    condition,
    expiry,
  } as const;
  expect(bench.at(1, operation).kind).toBe("condition-failed");
  expect(bench.leases).toEqual([]);
});

test("a retried grant returns the same lease", () => {
  const store = createStore();
  const operation = { kind: "lease-grant", ttlMs: 500, lease: 0 } as const;
  const name = { session: 1, sequence: 1, acknowledged: 1 };
  const command: StoreCommand = { kind: "request", ...name, operation };
  const at = (index: number, one: StoreCommand) =>
    applyCommand(store, { index: logIndex(index), time: millis(index) }, one);
  at(1, { kind: "register", nonce: 1 });
  const granted = { kind: "lease-granted", revision: revision(1), lease: 2 } as const;
  expect(at(2, command)).toEqual(granted);
  expect(at(3, command)).toEqual(granted);
  expect(store.leases.byId.size).toBe(1);
});

test("the number of leases and the number of keys per lease are limited", () => {
  const bench = new Bench();
  const tight = {
    ...bench.store,
    leases: createLeases({ leasesMax: 2, leaseKeysMax: 2 }, bench.store.keys),
  };
  Object.assign(bench, { store: tight });
  const lease = bench.grant(0, 500);
  bench.put(0, "a", lease);
  bench.put(0, "b", lease);
  expect(bench.put(0, "c", lease)).toEqual({ kind: "lease-limit", of: "keys" });
  expect(bench.put(0, "b", lease).kind).toBe("written");
  bench.grant(0, 500);
  expect(bench.putFor(0, "c", 500)).toEqual({ kind: "lease-limit", of: "leases" });
  expect(bench.at(0, { kind: "lease-grant", ttlMs: 500, lease: 0 })).toEqual({
    ...{ kind: "lease-limit", of: "leases" },
  });
  expect(bench.keys).toEqual(["a", "b"]);
});

test("a single expiry lists only a limited number of leases", () => {
  const leases = createStore().leases;
  const many = firstLevelLimits.expiryLeasesMax + 10;
  for (let id = 1; id <= many; id++) {
    createLease(leases, { id, origin: "grant", ttlMs: 500, now: millis(0) });
  }
  expect(expiredLeases(leases, millis(499))).toEqual([]);
  expect(expiredLeases(leases, millis(500))).toHaveLength(firstLevelLimits.expiryLeasesMax);
});

test.each([
  { keysPerLease: 0.6 * firstLevelLimits.expiryKeysMax, keyBytes: 10 },
  { keysPerLease: 300, keyBytes: firstLevelLimits.keyBytesMax },
])(
  "a single expiry is limited in the number and size of keys it deletes, even if they were attached after it was proposed",
  ({ keysPerLease, keyBytes }) => {
    const bench = new Bench();
    const leases = [1, 2, 3].map(() => bench.grant(0, 500));
    for (const lease of leases) {
      for (let key = 0; key < keysPerLease; key++)
        bench.put(0, `${lease}/${key}`.padEnd(keyBytes), lease);
    }
    for (const lease of leases) {
      const expired = { kind: "expired", leases: [lease], keys: keysPerLease } as const;
      expect(bench.expire(500, ...leases)).toEqual(expired);
    }
    expect(bench.keys).toEqual([]);
  },
);

test("the expiry heap returns the earliest deadline after any sequence of changes", async () => {
  const change = fc.tuple(fc.integer({ min: 1, max: 20 }), fc.option(fc.nat(100), { nil: null }));
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 80, size: "max" }), (changes) => {
      const deadlines = new ExpiryHeap();
      const plain = new Map<number, number>();
      for (const [lease, at] of changes) {
        if (at !== null) {
          deadlines.set(lease, millis(at));
          plain.set(lease, at);
        } else if (plain.delete(lease)) deadlines.remove(lease);
        expect(Number(deadlines.firstDeadline)).toBe(Math.min(...plain.values()));
        const due: number[] = [];
        deadlines.visitExpired(millis(50), (one) => {
          due.push(one);
          return "next";
        });
        const expected = [...plain].filter(([, moment]) => moment <= 50).map(([one]) => one);
        expect(due.sort((a, b) => a - b)).toEqual(expected.sort((a, b) => a - b));
      }
    }),
    { numRuns: 200 },
  );
});

test("in a transaction, incr keeps a key's lease and put removes it, just as outside a transaction", () => {
  const bench = new Bench();
  const lease = bench.grant(0, 1000);
  const one = encodeUtf8("1");
  const expiry = { kind: "lease", lease } as const;
  const condition = { kind: "always" } as const;
  for (const key of ["counted", "put"]) {
    bench.at(1, { kind: "put", key, value: one, condition, expiry });
  }
  bench.at(2, {
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [{ kind: "incr", key: "counted", by: 1 }, putOperation("put", one, { condition })],
    failure: [],
  });
  bench.expire(1000, lease);
  expect(bench.keys).toEqual(["put"]);
});

test("an automatic lease ID is never issued twice, even if clients have already chosen the next IDs", () => {
  const bench = new Bench();
  for (const lease of [5, 6, 7]) bench.at(0, { kind: "lease-grant", ttlMs: 1000, lease });
  const ids: number[] = [];
  for (let count = 0; count < 10; count++) {
    ids.push(bench.grant(0, 1000));
    bench.at(0, { kind: "lease-revoke", lease: ids.at(-1)! });
  }
  expect(new Set(ids).size).toBe(ids.length);
});

test("if a lease ID was used twice, a backup gets the TTL of the later lease", () => {
  const bench = new Bench();
  for (const ttlMs of [1000, 2000]) {
    bench.at(0, { kind: "lease-grant", ttlMs, lease: 77 });
    bench.at(0, { kind: "lease-revoke", lease: 77 });
  }
  expect(ttlsOf(bench.store.leases, [77])).toEqual([{ lease: 77, ttlMs: 2000 }]);
});
