/**
 * Tests the simulated disk's fault model, which defines what a power cut or an I/O error may do to
 * files.
 */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { PowerCut, SimDisk } from "../../../src/simulator/disk.ts";
import { DiskError } from "../../../src/storage/disk.ts";

const newDisk = (): SimDisk => new SimDisk({ folder: "data", onSyncStarted: () => {} });

/** Returns a disk with a file "a" that has a durable part followed by an unsynced part. */
function halfSynced(durable: string, unsynced: Uint8Array): SimDisk {
  const disk = newDisk();
  disk.create("a", encodeUtf8(durable));
  disk.sync("a");
  disk.syncFolder();
  disk.append("a", unsynced);
  return disk;
}

const text = (disk: SimDisk, name = "a"): string =>
  new TextDecoder("latin1").decode(disk.read(name, 0, disk.size(name)));

/**
 * Simulates `count` different power cuts on copies of the disk, and returns the contents of "a"
 * after each.
 */
function images(disk: SimDisk, count = 300): readonly string[] {
  const results: string[] = [];
  for (let seed = 0; seed < count; seed++) {
    const copy = disk.copy();
    copy.crash(seededRandom(seed));
    results.push(text(copy));
  }
  return results;
}

describe("after a power cut", () => {
  test("synced data always survives", () => {
    for (const image of images(halfSynced("durable", new Uint8Array(2000).fill(65)))) {
      expect(image).toStartWith("durable");
    }
  });

  test("unsynced data is lost, kept, truncated, or replaced by zeros, random bytes or mixed sectors", () => {
    const results = images(halfSynced("durable", new Uint8Array(2000).fill(65)), 600);
    const tails = results.map((image) => image.slice("durable".length));
    const has = (what: (rest: string) => boolean): void => expect(tails.some(what)).toBe(true);
    has((rest) => rest === "");
    has((rest) => rest === "A".repeat(2000));
    has((rest) => /^A+$/.test(rest) && rest.length % 512 !== 0 && rest.length < 2000);
    has((rest) => rest.length === 2000 && /^\0+$/.test(rest));
    has((rest) => rest.length === 2000 && !/[A\0]{4}/.test(rest));
    has((rest) => /^\0{100,}A{100,}/.test(rest));
    has((rest) => /^A{100,}\0{100,}/.test(rest));
  });

  test("a preallocated file keeps its size, and any subset of the overwritten sectors may survive", () => {
    const disk = halfSynced("durable", new Uint8Array(0));
    disk.extend("a", 4096);
    expect(images(disk).some(({ length }) => length > 7 && length < 4096)).toBe(true);
    disk.startSync("a", 1);
    disk.append("a", new Uint8Array(2000).fill(65), 7);
    disk.finishSync(1);
    const results = images(disk);
    for (const image of results) expect(image).toMatch(/^durable.{2000}\0{2089}$/s);
    for (const tail of [/^durable\0+$/, /^durableA{2000}/, /^durable\0+A+/, /^durableA+\0+A/])
      expect(results.some((image) => tail.test(image))).toBe(true);
    expect(() => disk.append("a", Uint8Array.of(1), 7)).toThrow("overwrites no appended bytes");
    disk.truncate("a", 2007);
    const sizes = images(disk).map(({ length }) => length);
    expect([sizes.includes(2007), sizes.includes(4096)]).toEqual([true, true]);
  });

  test("with lose-all, exactly the synced data survives", () => {
    const disk = halfSynced("durable", encodeUtf8(" and more"));
    disk.create("b", encodeUtf8("never in a synced folder"));
    disk.sync("b");
    disk.crash("lose-all");
    expect(disk.list()).toEqual(["a"]);
    expect(text(disk)).toBe("durable");
  });

  test("an unsynced truncation can be undone", () => {
    const disk = halfSynced("0123456789", encodeUtf8(""));
    disk.truncate("a", 4);
    disk.append("a", encodeUtf8("xy"));
    const results = new Set(images(disk));
    expect(results).toContain("0123456789");
    expect(results).toContain("0123");
    expect(results).toContain("0123xy");
    for (const image of results) expect(image).toStartWith("0123");
  });

  test("any subset of the unsynced renames, creates and removes can survive", () => {
    const disk = halfSynced("one", encodeUtf8(""));
    disk.rename("a", "b");
    disk.create("c", encodeUtf8(""));
    const results = new Set<string>();
    for (let seed = 0; seed < 100; seed++) {
      const copy = disk.copy();
      copy.crash(seededRandom(seed));
      results.add(copy.list().join());
    }
    expect([...results].sort()).toEqual(["a", "a,c", "b", "b,c"]);
  });

  test("the same seed produces the same disk contents", () => {
    const disk = halfSynced("durable", new Uint8Array(3000).fill(65));
    expect(images(disk, 20)).toEqual(images(disk, 20));
  });
});

describe("a pending sync", () => {
  test("covers only the data that was written before it started", () => {
    const disk = halfSynced("one", encodeUtf8(" two"));
    disk.startSync("a", 1);
    disk.append("a", encodeUtf8(" three"));
    disk.finishSync(1);
    disk.crash("lose-all");
    expect(text(disk)).toBe("one two");
  });

  test("of the folder covers only the name changes that were made before it started", () => {
    const disk = halfSynced("one", encodeUtf8(""));
    disk.rename("a", "b");
    disk.startFolderSync(1);
    disk.rename("b", "c");
    expect([...disk.durableFiles.keys()]).toEqual(["a"]);
    disk.finishSync(1);
    disk.crash("lose-all");
    expect(disk.list()).toEqual(["b"]);
  });

  test("guarantees nothing if a power cut interrupts it", () => {
    const disk = halfSynced("one", encodeUtf8(" two"));
    disk.startSync("a", 1);
    disk.crash("lose-all");
    expect(text(disk)).toBe("one");
  });

  test("that fails reports the failure, and later syncs do not write the lost data", () => {
    const disk = halfSynced("one", encodeUtf8(" two"));
    disk.faults = ({ kind }) => (kind === "startSync" ? { kind: "sync-lost" } : null);
    disk.startSync("a", 1);
    expect(disk.finishSync(1).outcome.kind).toBe("failed");
    disk.faults = () => null;
    expect(text(disk)).toBe("one two");
    disk.append("a", encodeUtf8(" three"));
    disk.sync("a");
    disk.crash("lose-all");
    expect(text(disk)).toBe("one\0\0\0\0 three");
  });
});

describe("an injected fault", () => {
  test("can reject an operation without any effect", () => {
    const disk = halfSynced("one", encodeUtf8(""));
    disk.faults = ({ kind }) => (kind === "append" ? { kind: "refused", code: "io" } : null);
    expect(() => disk.append("a", encodeUtf8("two"))).toThrow(DiskError);
    expect(text(disk)).toBe("one");
  });

  test("can simulate a full disk by writing part of the data and then failing", () => {
    const disk = halfSynced("one", encodeUtf8(""));
    disk.faults = () => ({ kind: "partial-write", code: "disk-full", bytes: 2 });
    expect(() => disk.append("a", encodeUtf8("two"))).toThrow("append a: disk-full");
    expect(text(disk)).toBe("onetw");
  });

  test("can cut the power before a given operation", () => {
    const disk = newDisk();
    disk.faults = ({ count }) => (count === 3 ? { kind: "power-cut" } : null);
    disk.create("a", encodeUtf8(""));
    disk.append("a", encodeUtf8("one"));
    expect(() => disk.append("a", encodeUtf8("two"))).toThrow(PowerCut);
    expect(text(disk)).toBe("one");
  });
});

test("a flipped bit is visible and survives a power cut", () => {
  const disk = halfSynced("A", encodeUtf8(""));
  disk.flipBit("a", 1);
  expect(text(disk)).toBe("C");
  disk.crash("lose-all");
  expect(text(disk)).toBe("C");
});
