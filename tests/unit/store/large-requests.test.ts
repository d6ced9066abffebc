/**
 * Tests the parts of feature level 2 that match etcd's limits: long keys, unbounded changes, lease
 * tags, and time-based history retention.
 */
import { describe, expect, test } from "bun:test";
import { featureLevel, logIndex, millis } from "../../../src/base/ids.ts";
import {
  firstLevelLimits,
  getOperation,
  listAllKeys,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { joinLeaseId, splitLeaseId } from "../../../src/operations/lease-tags.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { OrderedKeys } from "../../../src/store/keys/ordered-keys.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { applyCommand, createStore, readStore, setLevel } from "../../../src/store/store.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";
import { fc } from "../../support/harness/properties.ts";

const bytes = (length) => new Uint8Array(length);
const all = { prefix: "", from: "", to: "" };
const txn = (success, more = {}) => ({
  ...{ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] },
  ...more,
});

function bench(limits = {}) {
  const state = { store: createStore(), index: 0, time: 0 };
  setLevel(state.store, featureLevel(2), { ...storeLimits, ...limits });
  const apply = (command) =>
    applyCommand(
      state.store,
      { index: logIndex(++state.index), time: millis(state.time) },
      command,
    );
  apply({ kind: "register", nonce: 1 });
  const run = (operation, sequence = state.index) =>
    apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  /** Replaces the store with one that is loaded from its snapshot. */
  const restart = () => {
    const [reader, loader] = [storeSections(state.store), restoreStore(featureLevel(2))];
    for (let block = reader.next(); block !== null; block = reader.next())
      if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
    state.store = loader.finish();
    setLevel(state.store, featureLevel(2), { ...storeLimits, ...limits });
  };
  return { state, apply, run, restart, read: (operation) => readStore(state.store, operation) };
}

test("keys that are longer than an index block stay sorted", async () => {
  const key = fc.tuple(fc.nat(9), fc.constantFrom(1, 3000, 5000, 9000));
  await fc.assert(
    fc.property(fc.array(key, { maxLength: 30, size: "max" }), (drawn) => {
      const [index, expected] = [new OrderedKeys(), new Set<string>()];
      for (const one of drawn.map(([digit, length]) => `${digit}`.padEnd(length))) {
        if (expected.delete(one)) index.remove(one);
        else {
          expected.add(one);
          index.add(one);
        }
      }
      expect([...index.keysFrom("")].join() === [...expected].sort().join()).toBe(true);
    }),
    { numRuns: 30 },
  );
});

test("a snapshot preserves keys of any length and the tags of revoked leases", () => {
  const { run, read, restart } = bench();
  const keys = [65_535, 65_536, 100_000].map((length) => "k".repeat(length));
  for (const key of keys) run(putOperation(key, bytes(1)));
  for (const lease of [7, 8]) {
    run({ kind: "lease-grant", ttlMs: 1000, lease, leaseTag: 0xff00 + lease });
    run(putOperation(`l${lease}`, bytes(1), { expiry: { kind: "lease", lease } }));
  }
  const { revision } = run({ kind: "lease-revoke", lease: 7 });
  restart();
  run(putOperation("m", bytes(1), { expiry: { kind: "lease", lease: 8 } }));
  expect(keys.map((key) => read(getOperation(key)).kind)).toEqual(["found", "found", "found"]);
  expect(read(getOperation("l7", revision - 1))).toMatchObject({ lease: 7, leaseTag: 0xff07 });
  expect(read(getOperation("m"))).toMatchObject({ lease: 8, leaseTag: 0xff08 });
});

test("a 64-bit lease ID is split and joined without loss, and IDs that differ only in their high bits stay distinct", () => {
  const ids = [
    1n,
    2n ** 48n - 1n,
    2n ** 48n,
    2n ** 48n + 1n,
    2n ** 62n,
    2n ** 63n - 1n,
    -1n,
    -(2n ** 63n),
  ];
  expect(ids.map(splitLeaseId).map(joinLeaseId)).toEqual(ids);
  expect(new Set([0, ...ids.map((id) => splitLeaseId(id).lease)]).size).toBe(ids.length + 1);
});

test.each([
  ["a key", putOperation("k".repeat(1025), bytes(1))],
  ["a value", putOperation("k", bytes(firstLevelLimits.valueBytesMax + 1))],
  ["a compare-and-set", { kind: "cas", key: "k", expected: bytes(600_000), value: bytes(600_000) }],
  ["a TTL", { kind: "lease-grant", ttlMs: firstLevelLimits.leaseMsMax + 1, lease: 0 }],
  ["a tag", { kind: "lease-grant", ttlMs: 1000, lease: 1, leaseTag: 1 }],
  ["a transaction", txn(Array(513).fill(getOperation("k")))],
  ["a nested flag", txn([{ kind: "delete-range", ...all, isUnbounded: true }])],
  [
    "a compared tag",
    txn([], {
      compare: {
        kind: "not",
        operand: {
          kind: "number",
          field: "lease",
          keys: "k",
          relation: "=",
          operand: 1,
          leaseTag: 1,
        },
      },
    }),
  ],
])("%s that the first releases cannot decode requires level 2", (_, operation) => {
  expect(levelOfOperation(operation)).toBe(2);
});

test.each([
  ["a deletion", (more) => ({ kind: "delete-range", ...all, ...more })],
  ["a transaction", (more) => txn([{ kind: "delete-range", ...all }], more)],
])(
  "%s may exceed the limits only if it is marked as unbounded, and then uses a single revision",
  (_, operation) => {
    const { run, state } = bench({ rangeKeysMax: 2, txnRangeKeysMax: 2, changeBytesMax: 100 });
    for (const key of "abc") run(putOperation(key, bytes(1)));
    expect(run(operation({}))).toEqual({ kind: "range-too-large" });
    expect(run(operation({ isUnbounded: true }))).toMatchObject({ revision: 5 });
    expect(state.store.keys.size).toBe(0);
  },
);

test("lists in an unbounded transaction are truncated to fit the size limits of the reply and of the cached reply", () => {
  const { run } = bench();
  run(putOperation("k", bytes(1_000_000)));
  const list = { ...listAllKeys, includeValues: true };
  const operation = txn([list, list, putOperation("l", bytes(1))], { isUnbounded: true });
  const pages = ({ replies }) =>
    replies.slice(0, 2).map((one) => [one.items.length, one.continueAfter]);
  expect(pages(run(operation, 9))).toEqual([
    [1, null],
    [0, ""],
  ]);
  expect(pages(run(operation, 9))).toEqual([
    [0, ""],
    [0, ""],
  ]);
});

test("a backup reads a large revision in parts, and only the last part completes the revision", () => {
  const { run, state } = bench();
  const { revision } = run(txn([..."abc"].map((key) => putOperation(key, bytes(400_000)))));
  const page = (skip) => {
    const answer = readChangePage(state.store, {
      kind: "changes",
      from: revision,
      to: revision,
      skip,
    });
    const { to, items } = changePageSchema.decode(answer.bytes);
    return [to, items.map(({ key }) => key).join("")];
  };
  expect([page(0), page(2)]).toEqual([
    [revision - 1, "ab"],
    [revision, "c"],
  ]);
});

describe("with keep-history", () => {
  function retaining() {
    const parts = bench({ historyChangesMax: 2, historyBytesMax: 1000, retainedBytesMax: 100_000 });
    parts.run({ kind: "keep-history", durationMs: 32_000 });
    const write = (length = 1) => parts.run(putOperation("k", bytes(length))).revision;
    return { ...parts, write, first: () => parts.state.store.keys.compactRevision };
  }

  test("a revision is retained for the configured duration, even across a restart, and is compacted soon afterwards", () => {
    const { state, write, first, restart } = retaining();
    const current = [];
    for (let second = 0; second < 80; second++) {
      state.time = 1000 * second;
      current.push(write());
      if (second === 50) restart();
      expect(first()).toBeLessThanOrEqual(current[second - 32] ?? 1);
      expect(first()).toBeGreaterThanOrEqual(current[second - 34] ?? 1);
    }
  });

  test("the history has a size limit, and shrinks to leave space for keys within the quota", () => {
    const { state, apply, run, write } = retaining();
    const settledBytes = () => run({ kind: "noop" }) && state.store.keys.historyBytes;
    for (let count = 0; count < 200; count++) write(1000);
    expect(settledBytes()).toBeWithin(98_000, 100_001);
    apply({ kind: "quota", quota: { memoryBytes: 50_000, diskBytes: 50_000, historyBytes: 1000 } });
    expect(settledBytes()).toBeWithin(48_000, 51_000);
    run(putOperation("large", bytes(45_000)));
    expect(settledBytes()).toBeWithin(3000, 6000);
    const { revision } = run({ kind: "delete-range", ...all });
    expect([settledBytes() > 45_000, state.store.keys.compactRevision < revision]).toEqual([
      true,
      true,
    ]);
  });
});
