/** Tests that the key table behaves like a Map that is copied at every revision. */
import { heapStats } from "bun:jsc";
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { revision as toRevision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { KeyVersion } from "../../../src/operations/command.ts";
import { type StoredValue, storeLimits } from "../../../src/operations/command.ts";
import { HashIndex } from "../../../src/store/keys/hash-index.ts";
import { KeyTable, toVersionView, type VersionScan } from "../../../src/store/keys/key-table.ts";
import {
  byteOffset,
  noRecord,
  SlabAllocator,
  slabIndex,
} from "../../../src/store/keys/slab-allocator.ts";
import { headerBytes } from "../../../src/store/keys/version-layout.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { readVersions } from "./scan.ts";

const key = (text: string): string => toBinaryString(encodeUtf8(text));
const value = (length: number, fill: number): Uint8Array => new Uint8Array(length).fill(fill);
const put = (table: KeyTable, name: string, content: Uint8Array, revision: number): number =>
  table.put(name, content, { revision: toRevision(revision), lease: 0 });

/** Number of records that have been allocated and not yet freed. */
let recordCount = 0;

const { allocate, append, free } = SlabAllocator.prototype;
const counted = (create: typeof allocate) =>
  function (this: SlabAllocator, bytes: number) {
    recordCount += 1;
    return create.call(this, bytes);
  };

/**
 * Frees a record and overwrites its header, so that any use after free gives a wrong result
 * immediately.
 */
function freeAndOverwrite(this: SlabAllocator, record: number): void {
  recordCount -= 1;
  this.bytes[slabIndex(record)]!.fill(0x7f, byteOffset(record), byteOffset(record) + headerBytes);
  free.call(this, record);
}

beforeAll(() => {
  const checked = { allocate: counted(allocate), append: counted(append), free: freeAndOverwrite };
  Object.assign(SlabAllocator.prototype, checked);
});
afterAll(() => {
  Object.assign(SlabAllocator.prototype, { allocate, append, free });
});

/**
 * There are few enough keys that steps often hit the same key, but enough to make the table grow.
 */
const anyKey = fc.integer({ min: 0, max: 40 }).map((number) => key(`k${number}`));
const anyLength = fc.oneof(fc.integer({ min: 0, max: 200 }), fc.integer({ min: 0, max: 20_000 }));
const anyStep = fc.record({
  key: anyKey,
  length: fc.option(anyLength, { nil: null, freq: 3 }),
  /**
   * Number of revisions to skip. Zero lets several changes share a revision, and 2^33 produces
   * revisions above 2^32.
   */
  skipped: fc.oneof(fc.integer({ min: 0, max: 2 }), fc.constant(2 ** 33)),
  lease: fc.integer({ min: 0, max: 2 }),
});
type Step = typeof anyStep extends fc.Arbitrary<infer T> ? T : never;
const anySteps = fc.array(anyStep, { maxLength: 300 });
const anyLimits = fc.record({
  historyChangesMax: fc.constantFrom(1, 10, 1000),
  historyBytesMax: fc.constantFrom(100, 2000, 1 << 30),
});

type Contents = ReadonlyMap<string, StoredValue>;

/** A reference model that keeps a separate copy of a Map for each revision. */
class Model {
  readonly revisions: { readonly revision: number; readonly contents: Contents }[] = [
    { revision: 1, contents: new Map() },
  ];
  readonly changes: string[] = [];
  /** Revision of the entry that is being applied. */
  entry = 1;

  get current(): { readonly revision: number; readonly contents: Contents } {
    return this.revisions.at(-1)!;
  }

  write(name: string, item: StoredValue | null, revision: number): void {
    const contents = new Map(this.current.contents);
    if (item === null) contents.delete(name);
    else contents.set(name, item);
    if (this.current.revision === revision) this.revisions.pop();
    this.revisions.push({ revision, contents });
    this.changes.push(`${revision} ${name} ${item === null ? "-" : item.value.toHex()}`);
  }
}

/**
 * Applies the steps to both the table and the model. A key is written at most once per revision.
 */
function applySteps(table: KeyTable, model: Model, steps: readonly Step[]) {
  for (const [at, step] of steps.entries()) {
    const known = model.current.contents.get(step.key);
    const isTaken = model.changes.some((one) => one.startsWith(`${model.entry} ${step.key} `));
    if (isTaken || step.skipped > 0 || model.entry === 1) {
      // Like the store, the test limits the history only between revisions.
      table.limitHistory();
      if (step.lease === 2) table.reclaim();
      model.entry += 1 + step.skipped;
    }
    const revision = model.entry;
    const before = known?.lease ?? 0;
    if (step.length === null) {
      const result = table.delete(step.key, toRevision(revision));
      expect(result).toBe(known === undefined ? null : before);
      if (known !== undefined) model.write(step.key, null, revision);
    } else {
      const content = value(step.length, at);
      const { lease } = step;
      expect(table.put(step.key, content, { revision: toRevision(revision), lease })).toBe(before);
      const created = known?.created ?? toRevision(revision);
      const item = {
        ...{ value: content.slice(), revision: toRevision(revision), created },
        ...{ version: (known?.version ?? 0) + 1, lease },
      };
      model.write(step.key, item, revision);
      content.fill(0xee);
    }
  }
}

const contentsAt = (table: KeyTable, revision: number): Map<string, unknown> =>
  new Map(
    [...table.readableKeysFrom("")].flatMap((name) => {
      const stored = table.peekAt(name, toRevision(revision));
      return stored === undefined ? [] : [[name, stored] as const];
    }),
  );

function changesOf(table: KeyTable, after: number, prefix = ""): string[] {
  const changes: string[] = [];
  for (let at = table.findChange(toRevision(after)); at < table.changesEnd; at++) {
    const change = table.changeAt(at);
    if (!table.keyAt(at).startsWith(prefix)) continue;
    const content = change.value === null ? "-" : change.value.toHex();
    changes.push(`${table.revisionAt(at)} ${change.key} ${content}`);
  }
  return changes;
}

function expectEqual(table: KeyTable, model: Model): void {
  const { contents, revision } = model.current;
  expect(table.size).toBe(contents.size);
  const sizes = [...contents].map(([name, item]) => 64 + name.length + item.value.length);
  expect(table.liveBytes).toBe(sizes.reduce((sum, bytes) => sum + bytes, 0));
  expect([...table.keysFrom("")]).toEqual([...contents.keys()].sort());
  expect(Number(table.revision)).toBe(revision);
  for (let number = 0; number <= 40; number++) {
    const name = key(`k${number}`);
    const item = contents.get(name);
    expect(table.has(name)).toBe(item !== undefined);
    expect(Number(table.revisionOf(name))).toBe(item?.revision ?? 0);
    expect(table.leaseOf(name)).toBe(item?.lease ?? 0);
  }
  for (const { revision: earlier, contents: then } of model.revisions) {
    if (earlier < table.compactRevision) continue;
    expect(contentsAt(table, earlier)).toEqual(new Map([...then].sort()));
  }
  const after = Number(table.compactRevision);
  const changes = model.changes.filter((change) => Number(change.split(" ")[0]) > after);
  expect(changesOf(table, after)).toEqual(changes);
  // The prefix matches k1 and k10 to k19.
  expect(changesOf(table, after, key("k1"))).toEqual(changes.filter((one) => one.includes(" k1")));
}

/** Returns all versions in snapshot order, and calls `between` after each slice. */
function scan(table: KeyTable, bytesMin: number, between: () => void = () => undefined) {
  const progress = table.beginScan();
  const versions: KeyVersion[] = [];
  for (;;) {
    const next = readVersions(table, progress, bytesMin);
    if (next.length === 0) break;
    versions.push(...next);
    between();
  }
  table.endScan();
  return versions;
}

test("the table matches a Map at every revision that has not been compacted", async () => {
  await fc.assert(
    fc.property(anySteps, anyLimits, (steps, limits) => {
      const [table, model] = [new KeyTable(limits), new Model()];
      applySteps(table, model, steps);
      expectEqual(table, model);
    }),
    { numRuns: sweep({ sample: 40, whole: 150 }) },
  );
});

test("a scan returns the versions that existed when it began, and a table restored from them equals the original", async () => {
  await fc.assert(
    fc.property(anySteps, anySteps, anyLimits, (before, during, limits) => {
      const [table, model] = [new KeyTable(limits), new Model()];
      applySteps(table, model, before);
      model.entry += 1;
      const expected = scan(table, 1 << 30);
      const { compactRevision, revision, contentHash, historyBytes } = table;
      const after = new Model();
      Object.assign(after, {
        revisions: [...model.revisions],
        changes: [...model.changes],
        entry: model.entry,
      });
      const remaining = [...during];
      const versions = scan(table, 50, () => applySteps(table, after, remaining.splice(0, 7)));
      expect(versions).toEqual(expected);
      const restored = new KeyTable(limits);
      restored.beginRestore(compactRevision, revision);
      for (const version of versions) expect(restored.restore(toVersionView(version))).toBe(true);
      restored.endRestore();
      expect([restored.contentHash, restored.historyBytes]).toEqual([contentHash, historyBytes]);
      expectEqual(restored, model);
      // The restored table must also match the model after further changes.
      applySteps(restored, model, during);
      expectEqual(restored, model);
    }),
    { numRuns: sweep({ sample: 40, whole: 150 }) },
  );
});

test("consecutive scans each return the right versions, and every record is freed afterwards [slow]", async () => {
  // With only a few keys, each key is often deleted and created again.
  const step = fc.tuple(anyStep, fc.nat(5), fc.constantFrom(null, 1, 2, 100));
  const steps = fc.array(
    step.map(([one, number, length]) => ({ ...one, key: key(`k${number}`), length })),
    { maxLength: 40, size: "max" },
  );
  await fc.assert(
    fc.property(fc.array(steps, { maxLength: 6 }), anyLimits, (rounds, limits) => {
      const [table, model] = [new KeyTable(limits), new Model()];
      recordCount = 0;
      for (const during of rounds) {
        model.entry += 1;
        const expected = scan(table, 1 << 30);
        const progress = table.beginScan();
        applySteps(table, model, during);
        expect(readVersions(table, progress)).toEqual(expected);
        table.endScan();
      }
      expectEqual(table, model);
      let revision = model.entry + 1;
      for (const name of [...table.keysFrom("")]) table.delete(name, toRevision(revision));
      for (let count = 0; count < 150; count++) {
        table.compact(table.revision);
        put(table, key("last"), value(1, 1), ++revision);
      }
      // Only the latest version and its predecessor remain.
      expect(recordCount).toBe(2);
    }),
    { numRuns: sweep({ sample: 80, whole: 300 }) },
  );
});

test("any of a key's thousands of versions can be found, even while old versions are being freed during a scan [slow]", () => {
  const table = new KeyTable({ historyChangesMax: 4000, historyBytesMax: 1 << 30 });
  const random = seededRandom(5);
  const valueAt = (revision: number) => value(1, revision % 251);
  let progress: VersionScan | null = null;
  for (let revision = 2; revision < 20_000; revision++) {
    // Some versions are deletions.
    if (revision % 7 === 0) table.delete(key("k"), toRevision(revision));
    else put(table, key("k"), valueAt(revision), revision);
    table.limitHistory();
    if (revision === 6000) progress = table.beginScan();
    if (revision === 15_000 && progress !== null) {
      const versions = readVersions(table, progress);
      expect(versions.map((version) => Number(version.revision))).toEqual(
        versions.map((_, at) => 6001 - versions.length + at),
      );
      for (const one of versions)
        expect(one.value).toEqual(one.revision % 7 === 0 ? null : valueAt(one.revision));
      table.endScan();
    }
    if (revision % 100 !== 0) continue;
    const earliest = Number(table.compactRevision);
    const earlier = earliest + random.below(revision + 1 - earliest);
    const stored = table.peekAt(key("k"), toRevision(earlier));
    if (earlier % 7 === 0 || earlier === 1) expect(stored).toBeUndefined();
    else expect(stored).toMatchObject({ revision: toRevision(earlier), value: valueAt(earlier) });
    const [first] = table.versionsOf(key("k"), toRevision(Math.max(2, earlier)));
    expect(Number(first?.revision)).toBe(Math.max(2, earlier));
  }
});

function reclaimAll(table: KeyTable): void {
  for (let calls = 0; table.canReclaim; calls++) {
    expect(calls).toBeLessThan(1000);
    table.reclaim();
  }
}

test("versions that have been moved to fuller slabs can still be read at every revision [slow]", () => {
  const table = new KeyTable({ historyChangesMax: 1500, historyBytesMax: 1 << 30 });
  const random = seededRandom(7);
  const versions: { name: string; revision: number; isDeletion: boolean }[] = [];
  const write = (name: string, isDeletion: boolean): void => {
    const revision = table.revision + 1;
    if (!isDeletion) put(table, name, value(1000, revision), revision);
    else if (table.delete(name, toRevision(revision)) === null) return;
    versions.push({ name, revision, isDeletion });
    table.limitHistory();
  };
  for (let at = 0; at < 6000; at++) write(`k${at}`, false);
  const progress = table.beginScan();
  for (let at = 0; at < 6000; at++) if (at % 10 > 0) write(`k${at}`, true);
  for (let at = 0; at < 600; at++) write(`new${random.below(200)}`, at % 7 === 0);
  reclaimAll(table);
  let scanned = 0;
  while (!table.isScanComplete(progress)) scanned += readVersions(table, progress).length;
  expect(scanned).toBe(6000);
  table.endScan();
  // These writes fill freed slots, so their versions will be moved too.
  for (let at = 0; at < 50; at++) write(`late${at % 20}`, false);
  const expected = new KeyTable(table.limits);
  for (const { name, revision, isDeletion } of versions) {
    if (isDeletion) expected.delete(name, toRevision(revision));
    else put(expected, name, value(1000, revision), revision);
  }
  reclaimAll(table);
  expect(table.allocatedBytes).toBeLessThan(1.2 * (table.liveBytes + table.historyBytes));
  for (const { name, revision } of versions) {
    const at = toRevision(Math.max(revision, table.compactRevision));
    if (!Bun.deepEquals(table.peekAt(name, at), expected.peekAt(name, at)))
      throw new Error(`${name} differs at revision ${at}`);
  }
  expect(changesOf(table, table.revision - 700)).toEqual(changesOf(expected, table.revision - 700));
  table.compact(table.revision);
  reclaimAll(table);
  expect(contentsAt(table, table.revision)).toEqual(contentsAt(expected, table.revision));
});

test("recent versions can still be read as changes and at earlier revisions after they are moved", () => {
  const table = new KeyTable();
  const write = (name: string) => put(table, name, value(1000, table.revision), table.revision + 1);
  const deleteOld = (step: number): void => {
    const revision = toRevision(table.revision + 1);
    for (let at = 0; at < 1200; at += step) table.delete(`old${at}`, revision);
  };
  for (let at = 0; at < 1200; at++) write(`old${at}`);
  deleteOld(30);
  table.compact(table.revision);
  reclaimAll(table);
  deleteOld(1);
  const deletedAt = table.revision;
  // Each new version is stored among the old keys, and is almost alone in its slab once they are
  // freed.
  for (let at = 0; at < 40; at++) write(`new${at % 10}`);
  const read = () => [
    changesOf(table, deletedAt),
    contentsAt(table, deletedAt + 1)
      .keys()
      .toArray(),
  ];
  table.compact(deletedAt);
  const before = read();
  reclaimAll(table);
  expect(table.allocatedBytes).toBeLessThan(4 << 16);
  expect(read()).toEqual(before);
});

test("thousands of keys stay sorted while they are added, resized, deleted and scanned", () => {
  const table = new KeyTable({ historyChangesMax: 3000, historyBytesMax: 1 << 30 });
  const random = seededRandom(3);
  const live = new Set<string>();
  const anyName = () => `${"\xffa".slice(random.below(3))}${random.below(2000)}`;
  const change = (count: number, deletedShare: number) => {
    for (let step = 0; step < count; step++) {
      const name = anyName();
      const isDeletion = random.below(100) < 100 * deletedShare;
      if (isDeletion) table.delete(name, toRevision(table.revision + 1));
      else put(table, name, value(random.below(40), 1), table.revision + 1);
      live[isDeletion ? "delete" : "add"](name);
      table.limitHistory();
      if (step % 100 === 0) table.reclaim();
    }
  };
  for (const deletedShare of [0, 0.5, 0.98, 0.1]) {
    change(12_000, deletedShare);
    const sorted = [...live].sort();
    expect([...table.keysFrom("")]).toEqual(sorted);
    for (const bound of ["", "a", "a1\u0100", "\xff", "\u0100", anyName(), anyName()]) {
      const before = sorted.filter((name) => name < bound);
      expect([...table.keysFrom(bound)]).toEqual(sorted.slice(before.length));
      expect(table.countBetween("", bound)).toBe(before.length);
      expect([...table.readableKeysBefore(bound, table.revision)]).toEqual(before.reverse());
    }
    table.compact(table.revision);
    const progress = table.beginScan();
    const scanned: string[] = [];
    while (!table.isScanComplete(progress)) {
      change(2500, deletedShare);
      scanned.push(...readVersions(table, progress, 30_000).map((version) => version.key));
    }
    table.endScan();
    expect(scanned).toEqual(sorted);
  }
});

test("every field of a version keeps its largest value, in the table and in a restored copy", () => {
  const table = new KeyTable();
  const name = "k".repeat(storeLimits.keyBytesMax);
  const content = value(storeLimits.valueBytesMax, 1);
  const created = toRevision(2 ** 48 - 2 ** 33 - 7);
  const options = { lease: 2 ** 48 - 3, leaseTag: 0xfffe, expiresAt: 2 ** 46 + 5 };
  table.author = 0xfedcba;
  table.put(name, value(0, 0), { revision: created, lease: 0 });
  table.put(name, content, { ...options, revision: toRevision(2 ** 48 - 1) });
  const restored = new KeyTable();
  restored.beginRestore(table.compactRevision, table.revision);
  const progress = table.beginScan();
  while (!table.isScanComplete(progress))
    table.readScan(progress, 1, (version) => expect(restored.restore(version)).toBe(true));
  const tooHigh = { ...table.changeAt(1), key: "other", authorNumber: 2 ** 24 };
  expect(restored.restore(toVersionView(tooHigh))).toBe(false);
  restored.endRestore();
  for (const one of [table, restored]) {
    const [newest, oldest] = one.versionsOf(name, table.revision);
    const { key: readKey, value: readValue, ...metadata } = newest!;
    expect([readKey === name, Bun.deepEquals(readValue, content)]).toEqual([true, true]);
    const common = { created, authorNumber: 0xfedcba };
    expect(metadata).toEqual({ ...options, ...common, revision: table.revision, version: 2 });
    expect(oldest).toMatchObject({ ...common, revision: created, version: 1, lease: 0 });
  }
});

describe("the key table's memory", () => {
  test("holds each key once, with at most 90 bytes of overhead, even after most are deleted [slow]", () => {
    const table = new KeyTable();
    const random = seededRandom(1);
    const names = Array.from({ length: 60_000 }, () => `${random.below(2 ** 30)}`.padEnd(40, "x"));
    const overheadBytes = () => (table.allocatedBytes + table.indexBytes) / table.size - 40;
    for (const name of names) put(table, name, value(0, 0), table.revision + 1);
    expect(overheadBytes()).toBeLessThan(70);
    for (const name of names.slice(12_000)) table.delete(name, toRevision(table.revision + 1));
    table.compact(table.revision);
    reclaimAll(table);
    // The allocator keeps 1 MiB of spare slabs.
    expect(overheadBytes() - 2 ** 20 / table.size).toBeLessThan(90);
  });

  test("does not grow when half of the values change their size", () => {
    const table = new KeyTable();
    for (let at = 0; at < 4000; at++) put(table, `key-${at}`, value(1000, 1), at + 2);
    for (let at = 0; at < 4000; at += 2) put(table, `key-${at}`, value(900, 1), at + 5000);
    table.compact(table.revision);
    reclaimAll(table);
    expect(table.allocatedBytes).toBeLessThan(1.1 * table.liveBytes);
  });

  test("has at most 10% overhead for 4 KiB values, and is released without further writes", () => {
    const table = new KeyTable();
    for (let at = 0; at < 1500; at++) put(table, `key-${at}`, value(4096, 1), at + 2);
    expect(table.allocatedBytes).toBeLessThan(1.1 * 1500 * 4096);
    for (let at = 0; at < 1500; at++) table.delete(`key-${at}`, toRevision(2000));
    table.compact(table.revision);
    reclaimAll(table);
    expect(table.allocatedBytes).toBeLessThanOrEqual(2 << 16);
  });

  test("is released for keys that are deleted while other keys are being moved", () => {
    const table = new KeyTable();
    for (let at = 0; at < 1500; at++) put(table, `key-${at}`, value(4096, 1), at + 2);
    for (const end of [200, 1000, 1500]) {
      for (let at = 0; at < end; at++)
        if (at % 10 > 0) table.delete(`key-${at}`, toRevision(2000 + end));
      table.compact(table.revision);
      table.reclaim();
    }
    reclaimAll(table);
    expect(table.allocatedBytes).toBeLessThan(1.5 * table.liveBytes);
  });

  test("for the hash index shrinks as keys are removed", () => {
    const index = new HashIndex(() => true);
    const hashOf = (record: number): number => Math.imul(record, 0x9e3779b1);
    for (let record = 0; record < 50_000; record++)
      index.set(hashOf(record), { previous: noRecord, record });
    const full = index.allocatedBytes;
    for (let record = 100; record < 50_000; record++) index.remove(hashOf(record), record);
    expect(index.allocatedBytes).toBeLessThan(full / 10);
    for (let record = 0; record < 100; record++)
      expect(index.firstCandidate(hashOf(record))).toBe(record);
  });

  const bytesAfter = (writes: number, write: (table: KeyTable, revision: number) => void) => {
    const table = new KeyTable({ historyChangesMax: 100, historyBytesMax: 1 << 20 });
    for (let revision = 2; revision <= writes + 1; revision++) {
      write(table, revision);
      table.limitHistory();
    }
    return table.allocatedBytes;
  };

  test("is reused when versions are replaced", () => {
    const write = (table: KeyTable, revision: number) =>
      put(table, key(`k${revision % 10}`), value(100, revision), revision);
    expect(bytesAfter(10_000, write)).toBe(bytesAfter(1000, write));
  });

  test("contains no per-key objects for the garbage collector to visit [slow]", () => {
    const countObjects = (): number => {
      Bun.gc(true);
      return heapStats().objectCount;
    };
    const table = new KeyTable();
    const before = countObjects();
    for (let at = 0; at < 100_000; at++) put(table, `key-${at}`, value(1, 1), at + 2);
    expect(countObjects() - before).toBeLessThan(table.size / 10);
  });

  test("is reused when keys are deleted", () => {
    const write = (table: KeyTable, revision: number) =>
      revision % 2 === 1
        ? put(table, key(`k${revision}`), value(100, revision), revision)
        : table.delete(key(`k${revision - 1}`), toRevision(revision));
    expect(bytesAfter(10_000, write)).toBe(bytesAfter(1000, write));
  });

  test("stays small if only a few of many writes replace versions that a scan still needs", () => {
    const table = new KeyTable({ historyChangesMax: 10, historyBytesMax: 1 << 20 });
    let revision = 1;
    for (let at = 0; at < 100; at++) put(table, `cold-${at}`, value(64, 1), ++revision);
    table.beginScan();
    for (let at = 0; at < 40_000; at++) {
      put(table, at % 400 === 0 ? `cold-${at / 400}` : "hot", value(64, at), ++revision);
      table.limitHistory();
    }
    // The writes add up to 5 MiB.
    expect(table.allocatedBytes).toBeLessThan(1 << 19);
  });

  test("stays bounded if the same key keeps changing during a scan", () => {
    const table = new KeyTable({ historyChangesMax: 10, historyBytesMax: 1 << 20 });
    let revision = 1;
    const write = (count: number) => {
      for (let at = 0; at < count; at++) {
        put(table, key("k"), value(1000, at), ++revision);
        table.limitHistory();
      }
    };
    write(1000);
    const before = table.allocatedBytes;
    table.beginScan();
    write(5000);
    // The scan needs only the versions that existed when it began.
    expect(table.allocatedBytes).toBeLessThan(3 * before);
    table.endScan();
    write(5000);
    expect(table.allocatedBytes).toBeLessThan(2 * before);
  });
});

test("each write compacts only a few changes, even after many keys have been created", () => {
  const table = new KeyTable({ historyChangesMax: 1 << 20, historyBytesMax: 1 << 16 });
  let revision = 1;
  const write = (name: string): number => {
    const before = table.findChange(table.compactRevision);
    put(table, key(name), value(100, revision), ++revision);
    table.limitHistory();
    return table.findChange(table.compactRevision) - before;
  };
  for (let at = 0; at < 5000; at++) write(`k${at}`);
  for (let at = 0; at < 5000; at++) expect(write(`k${at}`)).toBeLessThanOrEqual(4);
});

test("a key that is too long is not found", () => {
  const table = new KeyTable(storeLimits);
  put(table, key("k"), value(1, 1), 2);
  expect(table.has("k".repeat(5000))).toBe(false);
  expect(table.get("k".repeat(5000))).toBeUndefined();
});

test("a value returned by get is a copy that later writes do not change", () => {
  const table = new KeyTable({ historyChangesMax: 0, historyBytesMax: 0 });
  put(table, key("k"), value(1000, 1), 2);
  const before = table.get(key("k"));
  for (let revision = 3; revision < 10; revision++) {
    put(table, key("k"), value(1000, revision), revision);
    table.limitHistory();
  }
  expect(before).toMatchObject({ value: value(1000, 1), revision: toRevision(2) });
});

test("a key's version number saturates at 2^32 - 1", () => {
  const table = new KeyTable();
  table.beginRestore(toRevision(2), toRevision(2));
  const [signedMax, max] = [2 ** 31 - 1, 2 ** 32 - 1];
  for (const [name, version] of [
    ["signed", signedMax],
    ["max", max - 1],
  ] as const) {
    const metadata = { revision: toRevision(2), created: toRevision(1), version, lease: 0 };
    expect(table.restore(toVersionView({ key: key(name), value: value(1, 1), ...metadata }))).toBe(
      true,
    );
  }
  table.endRestore();
  put(table, key("signed"), value(1, 2), 3);
  expect(table.peek(key("signed"))?.version).toBe(signedMax + 1);
  for (const revision of [4, 5]) {
    put(table, key("max"), value(1, 2), revision);
    expect(table.peek(key("max"))?.version).toBe(max);
  }
});

test("200,000 keys stay distinct even though some have the same hash [slow]", () => {
  const table = new KeyTable(storeLimits);
  const random = seededRandom(1);
  const names = new Set<string>();
  while (names.size < 200_000)
    names.add(
      random
        .below(2 ** 32)
        .toString(36)
        .padStart(7, "0"),
    );
  let revision = 1;
  for (const name of names) put(table, name, value(0, 0), ++revision);
  expect(table.size).toBe(200_000);
  revision = 1;
  for (const name of names) {
    if (table.revisionOf(name) !== ++revision) throw new Error(`${name} is another key`);
  }
});

test("the history is compacted to its byte limit even if it has only a few changes", () => {
  const table = new KeyTable({ historyChangesMax: 1000, historyBytesMax: 3500 });
  for (let revision = 2; revision <= 10; revision++) put(table, "k", value(1000, 1), revision);
  table.limitHistory();
  expect(table.compactRevision).toBe(toRevision(7));
});
