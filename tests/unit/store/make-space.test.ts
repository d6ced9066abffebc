/** Tests when the store drops the data of completed jobs, and which jobs lose it. */
import { expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { StoreUses } from "../../../src/store/facts/limit-uses.ts";
import { mustDropPayloads } from "../../../src/store/old-levels/level-5-payloads.ts";
import { reportedKeyBytes, reportedStoreBytes } from "../../../src/store/space/reported-usage.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { Queue, times } from "./queue-store.ts";
import { createKey, put } from "./session-store.ts";

const dataBytes = 1000;
/** The number of bytes that dropping one job's data frees. */
const freedBytes = `,"data":""`.length + dataBytes;
const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

function completed(queue, finishedAt, fields = {}) {
  // The IDs sort in a different order than the finish times.
  const id = `${(finishedAt * 7) % 10}/${finishedAt}`;
  const record = { id, failures: 0, expiries: 0, end: { finishedAt } };
  const value = { ...record, data: "d".repeat(dataBytes), result: finishedAt, ...fields };
  return putOperation(`queue/${queue}/:id/${id}`, encodeUtf8(JSON.stringify(value)));
}

function settle(bench, reply) {
  while (bench.store.slices.hasWork) bench.store.slices.advance();
  return reply;
}

/** Returns the finish times of the completed jobs that have lost their data. */
const dropped = (bench) =>
  bench
    .keysBelow("queue/")
    .filter((key) => key.includes("/:id/"))
    .map((key) => JSON.parse(decodeUtf8(bench.store.keys.peek(key).value)))
    .filter(({ data, result }) => data === undefined && result !== undefined)
    .map(({ end }) => end.finishedAt)
    .sort((a, b) => a - b);

const setQuota = (bench, memoryBytes) =>
  bench.apply({ kind: "quota", quota: { memoryBytes, diskBytes: 1e12, historyBytes: 1 << 20 } });

/** A store with 20 completed jobs in two queues, and the key "web/grows". */
function withJobs(level?: number) {
  const bench = new Queue(level);
  for (let at = 1; at <= 20; at++) bench.write(completed(at % 2 ? "web/a" : "web/b", at));
  bench.write(put("web/grows", 0));
  return bench;
}

const keyBytes = (bench, name = "web") =>
  bench.store.keys.sizes.bytesIn(bench.store.access.byName.get(name).quota.intervals);

/** Each function leaves `freeBytes` of a quota free, and returns a writer that is subject to it. */
const quotas = {
  "the store's quota"(bench, freeBytes) {
    setQuota(bench, usedBytes(bench.store) + freeBytes);
    return (operation) => settle(bench, bench.write(operation));
  },
  "a named key's quota"(bench, freeBytes) {
    const write = createKey(bench, "web", ["web/"], 1e9);
    const quotaBytes = keyBytes(bench) + freeBytes;
    bench.write({ kind: "access", change: { kind: "set-key-quota", name: "web", quotaBytes } });
    return (operation) => settle(bench, write(operation));
  },
};

const growths = {
  "a plain put": (bytes) => put("web/grows", bytes),
  "a conditional put": (bytes) =>
    put("web/grows", bytes, { condition: { kind: "revision", revision: 22 } }),
  "a transaction": (bytes) => txn(put("web/grows", bytes)),
  "a compare-and-set": (bytes) => ({
    kind: "cas",
    key: "web/grows",
    expected: new Uint8Array(0),
    value: new Uint8Array(bytes),
  }),
};

for (const [quota, limit] of Object.entries(quotas)) {
  test.each(Object.keys(growths))(
    `%s drops exactly the oldest data that it needs under ${quota}`,
    (name) => {
      const cases = [
        [100, "accepted", 0],
        [101, "accepted", 1],
        [100 + 3 * freedBytes, "accepted", 3],
        [101 + 3 * freedBytes, "accepted", 4],
        [100 + 20 * freedBytes, "accepted", 20],
        [101 + 20 * freedBytes, "store-full", 0],
      ];
      for (const [bytes, outcome, jobs] of cases) {
        const bench = withJobs();
        const write = limit(bench, 100);
        bench.restart();
        const { revision } = bench.store.keys;
        const { kind } = write(growths[name](bytes));
        expect([bytes, kind === "store-full" ? kind : "accepted", dropped(bench)]).toEqual([
          bytes,
          outcome,
          times(jobs, (at) => at + 1),
        ]);
        expect(bench.store.keys.revision).toBe(revision + Number(outcome === "accepted"));
        expect(bench.store.queues.droppable.dropped).toEqual({ jobs, bytes: jobs * freedBytes });
      }
    },
  );

  test(`a write does not count on the data of a job that it deletes itself, under ${quota}`, () => {
    const { key, value } = completed("web/a", 1);
    const bench = withJobs();
    const write = limit(bench, 0);
    const shrink = putOperation(key, encodeUtf8("{}"));
    const bytes = value.length - 2 + 19 * freedBytes;
    expect(write(txn(shrink, put("web/grows", bytes + 1))).kind).toBe("store-full");
    expect(write(txn(shrink, put("web/grows", bytes))).kind).toBe("transacted");
    expect(dropped(bench)).toEqual(times(19, (at) => at + 2));
  });

  test(`a write rewrites a bounded number of bytes, and later writes drop the rest, under ${quota} [slow]`, () => {
    const bench = new Queue();
    for (let at = 1; at <= 20; at++)
      bench.write(completed("web/a", at, { result: "r".repeat(250_000) }));
    bench.write(put("web/grows", 0));
    const write = limit(bench, 0);
    expect(write(put("web/grows", 8 * freedBytes)).kind).toBe("written");
    expect(dropped(bench)).toHaveLength(5);
    expect(write(put("web/grows", 9 * freedBytes)).kind).toBe("written");
    expect(dropped(bench)).toHaveLength(9);
  });

  test(`writes succeed after ${quota} has been lowered by less than the data that can be dropped [slow]`, () => {
    const bench = new Queue();
    for (let at = 1; at <= 200; at++)
      bench.write(completed("web/a", at, { data: "d".repeat(16_000) }));
    const write = limit(bench, -3_000_000);
    const kinds = times(4, (at) => write(put(`web/${at}`, 10)).kind);
    expect([new Set(kinds), dropped(bench).length]).toEqual([new Set(["written"]), 188]);
  });
}

test("a write is refused if the data that it cannot drop at once is larger than the reserve", () => {
  const bench = new Queue();
  for (let at = 1; at <= 30; at++)
    bench.write(completed("web/a", at, { result: "r".repeat(250_000) }));
  for (let at = 31; at <= 100; at++)
    bench.write(completed("web/a", at, { data: "d".repeat(16_000) }));
  const write = quotas["the store's quota"](bench, 0);
  const reserveBytes = reserveBytesOf(bench.store.quota.memoryBytes);
  expect([write(put("a", reserveBytes + 50_000)).kind, dropped(bench)]).toEqual(["store-full", []]);
  expect(write(put("a", reserveBytes - 1000)).kind).toBe("written");
});

test("a lock and a lease use the reserve, and drop data only when the reserve is used up", () => {
  const bench = withJobs();
  const write = quotas["the store's quota"](bench, 0);
  const grant = () => write({ kind: "lease-grant", ttlMs: 1e6, lease: 0 });
  let leases = 0;
  for (; dropped(bench).length === 0; leases++) expect(grant().kind).toBe("lease-granted");
  expect([leases, dropped(bench)]).toEqual([(0.75 * reserveBytesOf(0)) / 512 + 1, [1]]);
  const lock = put("lock/a/000000000001", 100, { expiry: { kind: "ttl", ttlMs: 1e6 } });
  expect([write(lock).kind, dropped(bench)]).toEqual(["written", [1]]);
});

test("a named key's quota drops only the data under that key's prefixes", () => {
  const bench = withJobs();
  for (let at = 21; at <= 30; at++) bench.write(completed("shop/q", at));
  bench.write(put("shop/grows", 0));
  const write = createKey(bench, "shop", ["shop/"], 1e9);
  const quotaBytes = keyBytes(bench, "shop");
  bench.write({ kind: "access", change: { kind: "set-key-quota", name: "shop", quotaBytes } });
  expect(write(put("shop/grows", 10 * freedBytes + 1)).kind).toBe("store-full");
  write(put("shop/grows", 2 * freedBytes));
  expect(dropped(bench)).toEqual([21, 22]);
  // An import or a worker with a slow clock adds a job that is older than the previous search found.
  bench.write(completed("shop/q", 0));
  write(put("shop/grows", 2 * freedBytes + 1));
  expect(dropped(bench)).toEqual([0, 21, 22, 23]);
});

test("data that is dropped for a named key's quota also counts toward the store's shortage", () => {
  const bench = withJobs();
  bench.write(completed("other", 0));
  const write = quotas["a named key's quota"](bench, 2 * freedBytes);
  quotas["the store's quota"](bench, 0);
  write(put("web/grows", 4 * freedBytes));
  expect(dropped(bench)).toEqual([0, 1, 2, 3]);
  const [version] = bench.store.keys.versionsOf(completed("other", 0).key, 1e6);
  expect(version.authorNumber).toBeUndefined();
});

test("a transaction that fails drops nothing", () => {
  const bench = withJobs();
  const write = quotas["the store's quota"](bench, 0);
  const reply = write(txn(put("web/grows", 5000), { kind: "abort" }));
  expect([reply.kind, dropped(bench)]).toEqual(["txn-refused", []]);
});

test.each([
  [4, 0],
  [5, 20],
  [6, 0],
])("at level %d, an idle store at its quota drops the data of %d jobs", (level, jobs) => {
  const bench = withJobs(level);
  quotas["the store's quota"](bench, 0);
  expect(mustDropPayloads(bench.store)).toBe(jobs > 0);
  settle(bench, bench.apply({ kind: "expire", leases: [] }));
  expect(dropped(bench)).toHaveLength(jobs);
});

test.each([4, 5])("at level %d, a write drops no data to make space for itself", (level) => {
  const bench = withJobs(level);
  const write = quotas["the store's quota"](bench, 0);
  expect([write(put("web/grows", 1)).kind, dropped(bench)]).toEqual(["store-full", []]);
  expect(reportedStoreBytes(bench.store)).toBe(usedBytes(bench.store));
});

test("the reported usage counts data that can be dropped only up to three quarters of the quota", () => {
  const bench = withJobs();
  const used = usedBytes(bench.store);
  const reportedAt = (quotaBytes) => {
    setQuota(bench, quotaBytes);
    return reportedStoreBytes(bench.store);
  };
  expect([2 * used, 20_000, 100].map(reportedAt)).toEqual([used, 15_000, used - 20 * freedBytes]);
  setQuota(bench, 1e9);
  quotas["a named key's quota"](bench, 0);
  const { quota } = bench.store.access.byName.get("web");
  expect(reportedKeyBytes(bench.store, quota)).toBe(Math.floor(0.75 * quota.bytes));
});

test.each([
  ["bytes", "the store's quota"],
  ["named-key", "a named key's quota"],
])("a warning about %s shows no queue that is larger than the usage", (limit, quota) => {
  const bench = new Queue();
  for (let at = 1; at <= 20; at++) bench.write(completed("web/a", at));
  quotas[quota](bench, 0);
  const uses = new StoreUses().measure(bench.store, null, 0);
  const { used, findTop } = uses.find((use) => use.limit === limit);
  const top = findTop();
  expect(top.queue ?? top).toMatchObject({ name: expect.stringContaining("web/a"), used });
});

test("a named key can drop the data in a range that another key's quota once split", () => {
  const bench = withJobs();
  const write = quotas["a named key's quota"](bench, 0);
  createKey(bench, "inner", ["web/b/"], 1e9);
  bench.write({ kind: "access", change: { kind: "revoke-key", name: "inner" } });
  expect(write(put("web/grows", 20 * freedBytes)).kind).toBe("written");
});

test("the index entries of the jobs that lose their data count as freed space [slow]", () => {
  const bench = withJobs();
  bench.add(times(4500, (id) => ({ id, group: `g${id}` })));
  const write = quotas["the store's quota"](bench, 0);
  write(put("web/grows", 3 * freedBytes + 100));
  expect(dropped(bench)).toEqual([1, 2, 3]);
  expect(usedBytes(bench.store)).toBeLessThanOrEqual(bench.store.quota.memoryBytes);
});
