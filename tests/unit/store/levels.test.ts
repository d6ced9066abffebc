/**
 * Tests that the meaning of a released feature level never changes, because existing logs are
 * replayed at that level.
 */
import { describe, expect, test } from "bun:test";
import { featureLevel, logIndex, millis } from "../../../src/base/ids.ts";
import { firstLevel, latestLevel } from "../../../src/machine/feature-level.ts";
import { encodeAuthor, withAuthor } from "../../../src/operations/author-header.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { levelOfOperation, levelTable, limitsAt } from "../../../src/operations/levels.ts";
import { bytesOf, sizeRulesAt } from "../../../src/operations/sizes/size-rules.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const limitsOfBothLevels = {
  ...{ listKeysMax: 1000, listBytesMax: 1_048_576, listSkippedKeysMax: 25_000 },
  ...{ countKeysMax: 25_000, rangeKeysMax: 10_000, deletedKeyBytesMax: 524_288 },
  ...{ changeHeaderBytes: 64, compareDepthMax: 8 },
  ...{ txnRangeKeysMax: 20_000, comparedKeysMax: 200_000 },
  ...{ incrementMax: 281_474_976_710_655, jumpRevisionMax: 263_882_790_666_240 },
  ...{ sessionsMax: 10_000, sessionWindow: 1024, sessionIdleMs: 86_400_000 },
  ...{ sessionReplyBytesMax: 2_097_152, replyBytesMax: 8_388_608 },
  ...{ historyChangesMax: 500_000, historyBytesMax: 33_554_432, retainedBytesMax: 536_870_912 },
  ...{ leasesMax: 100_000, renewedLeasesMax: 1000, leaseMsMin: 100 },
  ...{ expiryLeasesMax: 256, expiryKeysMax: 10_000 },
};

test("level 1 has the same limits as in commit f6f3598a", () => {
  expect(limitsAt(firstLevel)).toMatchObject({
    ...limitsOfBothLevels,
    ...{ keyBytesMax: 1024, valueBytesMax: 1_048_576, requestBytesMax: 1_048_576 },
    ...{ changeBytesMax: 1_170_000, txnReplyBytesMax: 1_114_112 },
    ...{ txnOperationsMax: 512, compareNodesMax: 128, txnDepthMax: 8 },
    ...{ leaseKeysMax: 10_000, leaseKeyBytesMax: 524_288, leaseMsMax: 31_536_000_000 },
  });
});

test("level 2 has the same limits as in commit 10694993", () => {
  expect(limitsAt(featureLevel(2))).toMatchObject({
    ...limitsOfBothLevels,
    ...{ keyBytesMax: 1_572_864, valueBytesMax: 1_572_864, requestBytesMax: 3_145_728 },
    ...{ changeBytesMax: 3_785_728, txnReplyBytesMax: 2_359_296 },
    ...{ txnOperationsMax: 10_000, compareNodesMax: 10_000, txnDepthMax: 130 },
    ...{ leaseKeysMax: Infinity, leaseKeyBytesMax: Infinity, leaseMsMax: 9_000_000_000_000 },
  });
});

test("every supported level has limits", () => {
  expect(levelTable.limits).toHaveLength(latestLevel);
});

/**
 * The operations and commands that each released level introduced, starting with level 1. Members
 * that run such a release cannot decode any others. Add a row when a level is released.
 */
const releasedKinds = [
  `get list history leases put cas incr delete delete-range txn lease-grant lease-revoke
   lease-keep-alive compact noop register request expire`,
  `count lease-keys access-read update abort schedule take admit leases-keep-alive access jump
   keep-history quota client-urls`,
  "sizes identity time restore-begin restore-end store-id time",
  "",
  "queue-query sweep",
  "",
  "",
  "",
  "",
  "cache-check",
  "publish",
];
const declaredLevels = [levelTable.operations, levelTable.commands].flatMap(Object.entries);

test.each(releasedKinds.map((kinds, at) => [at + 1, kinds] as const))(
  "level %d has exactly the operations and commands that it was released with",
  (level, kinds) => {
    const declared = declaredLevels.filter(([, at]) => at === level).map(([kind]) => kind);
    expect(declared.sort()).toEqual((kinds.match(/\S+/g) ?? []).toSorted());
  },
);

test("every operation and command belongs to a level that exists", () => {
  expect(declaredLevels.filter(([, level]) => level < 1 || level > latestLevel)).toEqual([]);
});

test("the released levels charge what they were released with", () => {
  const totals = {
    keys: 1,
    keyLengths: 1e3,
    valueLengths: 1e4,
    ttls: 1e5,
    leases: 1e8,
    attachedBytes: 1e11,
    authors: 1e12,
  };
  const before = 160 + 2e3 + 1e4 + 40e5 + 512e8;
  expect([1, 2, 3, 4, 5, 6, 7, 8].map((level) => bytesOf(totals, sizeRulesAt(level)))).toEqual([
    ...Array(5).fill(before),
    ...Array(3).fill(72 + 1e3 + 1e4 + 80e5 + 512e8 + 1e11 + 160e12),
  ]);
});

describe("a hypothetical new level", () => {
  // The new level introduces "noop", "abort" and values larger than 1.2 MB.
  const [below, invented] = [latestLevel, featureLevel(latestLevel + 1)];
  const earlier = levelTable.limits.map((limits) => ({
    ...limits,
    valueBytesMax: Math.min(limits.valueBytesMax, 1_200_000),
  }));
  const levels = {
    ...levelTable,
    limits: [...earlier, storeLimits],
    operations: { ...levelTable.operations, noop: invented, abort: invented },
  };
  const author = encodeAuthor({ serial: 1, name: "app", child: null, isOnBehalf: false });
  const encode = (operation) =>
    encodeCommand({ kind: "request", session: 1, sequence: 1, acknowledged: 1, operation });
  const large = putOperation("k", new Uint8Array(1_200_001));
  const txn = (success, more = {}) =>
    ({
      kind: "txn",
      compare: { kind: "and", operands: [] },
      success,
      failure: [],
      ...more,
    }) as const;
  const longKey = putOperation("k".repeat(1025), new Uint8Array());

  function isApplied(level, bytes): boolean {
    const machine = storeDefinition({ levels }).create();
    machine.setLevel(level);
    return machine.apply(bytes, { index: logIndex(1), time: millis(1) }, null) !== null;
  }

  for (const [name, operation] of Object.entries({
    "a new operation": { kind: "noop" },
    "a large put": large,
    "a large operation of level 2": { ...large, kind: "update" },
    "a large put in a transaction": txn([large]),
    "a new step combined with a key that is too long for level 1": txn([
      longKey,
      { kind: "abort" },
    ]),
    "a new step in an unbounded transaction": txn([{ kind: "abort" }], { isUnbounded: true }),
  }))
    test(`is required for ${name}, with or without an author`, () => {
      const bytes = encode(operation);
      expect(storeDefinition({ levels }).create().validate(bytes)?.level).toBe(invented);
      for (const command of [bytes, withAuthor(author, bytes)])
        expect([isApplied(below, command), isApplied(invented, command)]).toEqual([false, true]);
    });

  test("does not raise the level that large and authored level 2 commands require", () => {
    const small = encode({ kind: "delete", key: "k" });
    for (const command of [encode(longKey), withAuthor(author, small)])
      expect([1, 2].map((level) => isApplied(level, command))).toEqual([false, true]);
  });
});

test("clients and encodings use the limits of the latest level", () => {
  expect(limitsAt(latestLevel)).toEqual(storeLimits);
});

test("a transaction requires the highest level of any step in its branches, including nested ones", () => {
  const put = putOperation("k", new Uint8Array());
  const txn = (success, failure) =>
    ({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure }) as const;
  expect<number>(levelOfOperation(txn([put], [txn([put], [])]))).toBe(1);
  expect<number>(levelOfOperation(txn([put], [txn([], [{ ...put, kind: "update" }])]))).toBe(2);
});

test("a transaction with a term requires level 12", () => {
  const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [] };
  expect<number[]>([txn, { ...txn, term: 0 }].map(levelOfOperation)).toEqual([1, 12]);
});

test("a TTL requires level 2 in an increment or a transaction, but not in a put", () => {
  const put = putOperation("k", new Uint8Array(), { expiry: { kind: "ttl", ttlMs: 500 } });
  const incr = { kind: "incr", key: "k", by: 1 } as const;
  const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success: [] } as const;
  const operations = [put, incr, { ...incr, ttlMs: 500 }, { ...txn, failure: [put] }];
  expect<number[]>(operations.map(levelOfOperation)).toEqual([1, 1, 2, 2]);
});

test("a store uses the new limits as soon as its level is raised", () => {
  const limitsAt = (level: number) => ({ ...storeLimits, historyChangesMax: 100 * level });
  const machine = storeDefinition({ limitsAt }).create();
  machine.setLevel(latestLevel);
  expect(machine.store.keys.limits.historyChangesMax).toBe(100 * latestLevel);
});
