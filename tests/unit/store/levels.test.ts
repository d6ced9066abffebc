/** What a released feature level means must never change: a log is replayed with it. */
import { expect, test } from "bun:test";
import { firstLevel, latestLevel } from "../../../src/machine/feature-level.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { putOperation, storeLimits } from "../../../src/store/operations/command.ts";
import { levelOfOperation, limitsAt } from "../../../src/store/operations/levels.ts";

test("the limits of level 1 are those of the release that has only this level", () => {
  expect(limitsAt(firstLevel)).toMatchObject({
    ...{ keyBytesMax: 1024, valueBytesMax: 1_048_576, incrementMax: 281_474_976_710_655 },
    ...{ listKeysMax: 1000, listBytesMax: 1_048_576, listSkippedKeysMax: 25_000 },
    ...{ rangeKeysMax: 10_000, deletedKeyBytesMax: 524_288 },
    ...{ changeBytesMax: 1_170_000, changeHeaderBytes: 64 },
    ...{ txnOperationsMax: 512, compareNodesMax: 128, compareDepthMax: 8, txnDepthMax: 8 },
    ...{ txnRangeKeysMax: 20_000, txnReplyBytesMax: 1_114_112 },
    ...{ sessionsMax: 10_000, sessionWindow: 1024, sessionIdleMs: 86_400_000 },
    ...{ sessionReplyBytesMax: 2_097_152, replyBytesMax: 8_388_608 },
    ...{ historyChangesMax: 500_000, historyBytesMax: 33_554_432 },
    ...{ leasesMax: 100_000, leaseKeysMax: 10_000, leaseMsMin: 100, leaseMsMax: 31_536_000_000 },
    ...{ expiryLeasesMax: 256, expiryKeysMax: 10_000 },
  });
});

test("clients and encodings have the limits of the latest level", () => {
  expect(limitsAt(latestLevel)).toEqual(storeLimits);
});

test("a transaction needs the highest level in its branches, also in a nested one", () => {
  const put = putOperation("k", new Uint8Array());
  const txn = (success, failure) =>
    ({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure }) as const;
  expect<number>(levelOfOperation(txn([put], [txn([put], [])]))).toBe(1);
  expect<number>(levelOfOperation(txn([put], [txn([], [{ ...put, kind: "update" }])]))).toBe(2);
});

test("a TTL needs level 2 in an increment and in a transaction, but not in a put", () => {
  const put = putOperation("k", new Uint8Array(), { expiry: { kind: "ttl", ttlMs: 500 } });
  const incr = { kind: "incr", key: "k", by: 1 } as const;
  const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success: [] } as const;
  const operations = [put, incr, { ...incr, ttlMs: 500 }, { ...txn, failure: [put] }];
  expect<number[]>(operations.map(levelOfOperation)).toEqual([1, 1, 2, 2]);
});

test("a store has the limits of its level as soon as the level is raised", () => {
  const limitsAt = (level: number) => ({ ...storeLimits, historyChangesMax: 100 * level });
  const machine = storeDefinition({ limitsAt }).create();
  machine.setLevel(latestLevel);
  expect(machine.store.keys.limits.historyChangesMax).toBe(100 * latestLevel);
});
