/**
 * Tests the mechanisms that keep one application from blocking the others: the reserve, the quotas
 * of named keys, and the cap on the space that rate limits may use.
 */
import { expect, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import type { Operation, TxnOperation } from "../../../src/operations/command.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { waiterKey } from "../../../src/operations/lock-keys.ts";
import { Slices } from "../../../src/store/keys/slices.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { fc } from "../../support/harness/properties.ts";
import { createKey, put, SessionStore } from "./session-store.ts";

const kib = 1024;
const reserveBytes = 256 * kib;

const setQuota = (bench: SessionStore, memoryBytes: number, diskBytes = memoryBytes) =>
  bench.apply({ kind: "quota", quota: { memoryBytes, diskBytes, historyBytes: 1 << 20 } });
const batch = (...success: TxnOperation[]): Operation => ({
  ...{ kind: "txn", compare: { kind: "and", operands: [] } },
  ...{ success, failure: [] },
});
const del = (key: string) => ({ kind: "delete", key }) as const;
const lock = (at: number, prefix = "lock/a/") =>
  put(waiterKey(prefix, at), 20, { expiry: { kind: "ttl", ttlMs: 60_000 } });
const grant = (lease: number) => ({ kind: "lease-grant", ttlMs: 60_000, lease }) as const;
const onLease = (key: string, bytes: number) =>
  put(key, bytes, { expiry: { kind: "lease", lease: 7777 } });
const running = (at: number, queue = "mail") => `queue/${queue}/:running/${at}`;
const fail = (at: number, queue = "mail") =>
  batch(del(running(at, queue)), put(`queue/${queue}/:failed/${at}`, 8 * kib));

/** Returns a store that has running jobs and a lease, and no space left in its quota. */
function fullStore(): SessionStore {
  const bench = new SessionStore();
  for (let at = 0; at < 100; at++) bench.write(put(running(at), 50));
  bench.write(grant(7777));
  bench.write(put("data", 1000 * kib));
  setQuota(bench, usedBytes(bench.store));
  return bench;
}

/** Repeats `write` until the store is full, and returns the number of writes that were accepted. */
function repeatUntilRefused(write: (at: number) => { kind: string }): number {
  for (let at = 0; at < 5000; at++) if (write(at).kind === "store-full") return at;
  throw new Error("no write is refused");
}

test.each<[string, Operation]>([
  ["a lock", lock(1)],
  ["an election", lock(1, "elect/a/")],
  ["a semaphore", lock(1, "semaphore/a/")],
  ["a lease", grant(0)],
  ["an etcd lock", batch(onLease("jobs/694d", 0))],
  ["the failure of a job, with its error", fail(1)],
  ["the completion of a job, with a write", batch(del(running(1)), put("result", 500))],
])(
  "from level 3, a full store accepts %s, even if the quota was lowered far below its size",
  (_, operation) => {
    expect(fullStore().write(operation).kind).not.toBe("store-full");
    const lowered = fullStore();
    setQuota(lowered, 1000 * kib, 0);
    expect(lowered.write(operation).kind).not.toBe("store-full");
    const earlier = fullStore();
    earlier.store.level = featureLevel(2);
    expect(earlier.write(operation).kind).toBe("store-full");
  },
);

test.each<[string, Operation]>([
  ["a plain key under lock/", put("lock/a", 1)],
  ["a large key with a lease", onLease("k", kib)],
  ["a new job", batch(put("queue/mail/:waiting/1", 1))],
  ["data written together with a lock", batch(lock(1), put("k", 1))],
  ["data written together with a job that does not exist", batch(del(running(999)), put("k", 1))],
])("the reserve cannot be used for %s", (_, operation) => {
  expect(fullStore().write(operation).kind).toBe("store-full");
});

test("each kind of write leaves part of the reserve for more important kinds, and a restart does not refill it", () => {
  const bench = fullStore();
  const start = usedBytes(bench.store);
  setQuota(bench, 1000 * kib, 0);
  const uses = [
    (at: number) => batch(del(running(at)), put(`result/${at}`, 8 * kib)),
    (at: number) => fail(50 + at),
    () => grant(0),
    (at: number) => lock(at),
  ];
  for (const [at, operationAt] of uses.entries()) {
    repeatUntilRefused((count) => bench.write(operationAt(count)));
    const leftBytes = start + ((at + 1) / 4) * reserveBytes - usedBytes(bench.store);
    expect(leftBytes).toBeWithin(0, at < 2 ? 9 * kib : kib);
    bench.restart();
  }
  expect(bench.write(lock(9000)).kind).toBe("store-full");
  bench.write(del(waiterKey("lock/a/", 0)));
  expect(bench.write(lock(9000)).kind).toBe("written");
});

test("the reserve is measured from the size that the store has grown to since the reserve was last used", () => {
  const bench = fullStore();
  bench.write(lock(1));
  setQuota(bench, 3000 * kib);
  bench.write(put("more", 1000 * kib));
  setQuota(bench, 3000 * kib, 0);
  expect(bench.write(lock(2)).kind).toBe("written");
});

test("locks can still get leases after other clients have reached the lease limit", () => {
  const bench = new SessionStore();
  const { leases } = bench.store;
  leases.limits = { ...leases.limits, leasesMax: 20 };
  for (let at = 0; at < 20; at++) bench.write(grant(0));
  expect([grant(0), lock(1), lock(2), lock(3)].map((one) => bench.write(one).kind)).toEqual([
    ...["lease-limit", "written", "written", "lease-limit"],
  ]);
});

test("new rate limits may use a fifth of the quota and existing ones a quarter, leaving the rest for other keys", () => {
  const bench = new SessionStore();
  bench.apply({ kind: "time", unixMs: 1.8e12, doubtMs: 0 });
  setQuota(bench, 100_000);
  const admit = (at: number) =>
    bench.write({ kind: "admit", key: `rate-limit/${at}`, limit: 1e6, windowMs: 1e6, cost: 1 });
  const taken = () => usedBytes(bench.store);
  const names = repeatUntilRefused(admit);
  expect(taken()).toBeWithin(19_700, 20_001);
  bench.restart();
  const refusal = { kind: "store-full", resource: "rate-limits" } as const;
  expect(admit(names)).toEqual({ ...refusal, quotaBytes: 20_000 });
  expect(admit(repeatUntilRefused((at) => admit(at % names)) % names).kind).toBe("store-full");
  expect(taken()).toBeWithin(24_900, 25_001);
  expect(bench.write(put("k", 10_000)).kind).toBe("written");
});

test.each<[string, number, Operation]>([
  ["a plain put", 72 + 5 + 5, put("web/b", 5)],
  ["a transaction", 1, batch(del("web/a"), put("web/b", 101))],
  [
    "a compare-and-set",
    1,
    { kind: "cas", key: "web/a", expected: new Uint8Array(100), value: new Uint8Array(101) },
  ],
  ["a job", 72 + 22, put("queue/web/m/:waiting/1", 0)],
])(
  "%s needs %d bytes of the named key's quota, which includes data that existed before the key",
  (_, bytes, operation) => {
    for (const missing of [0, 1]) {
      const bench = new SessionStore();
      for (const key of ["config/a", "web/a", "web0"]) bench.write(put(key, 100));
      const quotaBytes = 177 + bytes - missing;
      const write = createKey(bench, "web", ["web/"], quotaBytes);
      bench.restart();
      const reply = write(operation);
      if (missing === 0) expect(reply.kind).not.toBe("store-full");
      else expect(reply).toEqual({ kind: "store-full", resource: "named-key", quotaBytes });
      expect(bench.write(put("web/by-a-role-key", 5000)).kind).toBe("written");
    }
  },
);

test("a named key that is over its quota can still delete keys, fail its jobs, and acquire a limited number of locks", () => {
  const bench = new SessionStore();
  for (const key of ["web/a", "web/b", running(1, "web/m")]) bench.write(put(key, 500 * kib));
  bench.write(put(running(2, "web/m"), 50));
  const write = createKey(bench, "web", ["web/"], kib);
  const failWithoutError = batch(del(running(2, "web/m")), put("queue/web/m/:failed/2", 50));
  const writes = [del("web/a"), fail(2, "web/m"), failWithoutError, put("web/c", 0)];
  const kinds = writes.map((one) => write(one).kind);
  expect(kinds).toEqual(["deleted", "store-full", "transacted", "store-full"]);
  const large = (at: number) => ({ ...lock(at, "lock/web/a/"), value: new Uint8Array(8 * kib) });
  expect(repeatUntilRefused((at) => write(large(at)))).toBe(31);
});

const setKeyQuota = (name: string, quotaBytes?: number): Operation => ({
  kind: "access",
  change: { kind: "set-key-quota", name, quotaBytes },
});

test("a named key's quota can be raised, lowered, removed and set again during one session", () => {
  const bench = new SessionStore();
  const write = createKey(bench, "web", ["web/"], 300);
  let count = 0;
  const putsWith = (quotaBytes?: number) => {
    bench.write(setKeyQuota("web", quotaBytes));
    bench.restart();
    return [1, 2].map(() => write(put(`web/${count++}`, 100)).kind === "written");
  };
  // Each put uses 177 bytes of the quota.
  expect([300, 531, 500, undefined, 1062].map(putsWith)).toEqual([
    ...[
      [true, false],
      [true, true],
      [false, false],
      [true, true],
      [true, false],
    ],
  ]);
  expect(bench.write(setKeyQuota("other", 1))).toMatchObject({ answer: { kind: "missing" } });
  expect(levelOfOperation(setKeyQuota("web"))).toBe(3);
});

test("the sizes of overlapping prefixes stay correct as keys and quotas are added and removed", async () => {
  const name = fc.stringMatching(/^[ab]{1,3}$/);
  const step = fc.oneof(
    fc.tuple(fc.constant("put"), name, fc.nat(300)),
    fc.tuple(fc.constantFrom("delete", "create", "revoke", "quota", "restart"), name, fc.nat(3)),
  );
  const property = fc.property(fc.array(step, { minLength: 30, maxLength: 60 }), (steps) => {
    const bench = new SessionStore();
    for (const [kind, name, number] of steps) {
      bench.store.slices = new Slices(2);
      const { byName } = bench.store.access;
      if (kind === "put") bench.write(put(name, number));
      else if (kind === "delete") bench.write(del(name));
      else if (kind === "restart") bench.restart();
      else if (kind === "quota") bench.write(setKeyQuota(name, number < 2 ? kib : undefined));
      else if (byName.has(name))
        bench.write({ kind: "access", change: { kind: "revoke-key", name } });
      else createKey(bench, name, [name.slice(number)], kib);
      const { keys, access, slices } = bench.store;
      while (slices.hasWork) slices.advance();
      for (const { grants, quota } of access.byName.values()) {
        const own = [...keys].filter(([key]) => key.startsWith(grants[0]!.from));
        const bytes = own.reduce(
          (sum, [key, { value }]) => sum + 72 + key.length + value.length,
          0,
        );
        if (quota !== null) expect(keys.sizes.bytesIn(quota.intervals)).toBe(bytes);
      }
    }
  });
  await fc.assert(property, { numRuns: 30 });
});
