/**
 * The Disk contract (src/storage/disk.ts). disk.test.ts runs it on the real and the simulated disk.
 */
import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { type Disk, DiskError, type SyncCompleted } from "../../src/storage/disk.ts";

export type DiskUnderTest = {
  readonly disk: Disk;
  /** Resolves when the most recently started sync has completed. */
  readonly nextSynced: () => Promise<SyncCompleted>;
  readonly dispose: () => void;
};

export function diskContract(name: string, make: () => DiskUnderTest): void {
  describe(`${name} fulfills the Disk contract`, () => {
    let under: DiskUnderTest;
    let disk: Disk;
    beforeEach(() => {
      under = make();
      disk = under.disk;
    });
    afterEach(() => under.dispose());
    const text = (file: string): string =>
      new TextDecoder().decode(disk.read(file, 0, disk.size(file)));

    test("an empty folder has no files to list", () => {
      expect(disk.list()).toEqual([]);
    });

    test("created files are listed in sorted order and contain their initial bytes", () => {
      disk.create("b", encodeUtf8("two"));
      disk.create("a", encodeUtf8(""));
      expect(disk.list()).toEqual(["a", "b"]);
      expect(disk.size("a")).toBe(0);
      expect(text("b")).toBe("two");
    });

    test("create does not overwrite an existing file", () => {
      disk.create("a", encodeUtf8("first"));
      expect(failure(() => disk.create("a", encodeUtf8("second")))).toBe("create a: exists");
      expect(text("a")).toBe("first");
    });

    test("appended bytes are readable immediately, and the caller may reuse its buffer", () => {
      disk.create("a", encodeUtf8("one"));
      const bytes = encodeUtf8(" two");
      disk.append("a", bytes);
      bytes.fill(0);
      disk.append("a", encodeUtf8(" three"));
      expect(text("a")).toBe("one two three");
    });

    test("appends overwrite the zeros that extend added, and then grow the file", () => {
      disk.create("a", encodeUtf8("one"));
      disk.extend("a", 8);
      expect(text("a")).toBe("one\0\0\0\0\0");
      disk.append("a", encodeUtf8("two"), 3);
      disk.sync("a");
      expect(text("a")).toBe("onetwo\0\0");
      disk.append("a", encodeUtf8("three"), 6);
      expect(text("a")).toBe("onetwothree");
    });

    test("extend grows a file to exactly the given size, and never shrinks it", () => {
      disk.create("a", encodeUtf8("one"));
      disk.extend("a", 10_000);
      disk.extend("a", 2);
      expect(text("a")).toBe("one".padEnd(10_000, "\0"));
    });

    test("after the zeros are truncated, appends continue at the end of the file", () => {
      disk.create("a", encodeUtf8("one"));
      disk.extend("a", 8192);
      disk.append("a", encodeUtf8("two"), 3);
      disk.truncate("a", 6);
      disk.append("a", encodeUtf8("!"));
      expect(text("a")).toBe("onetwo!");
    });

    test("rewriteTail leaves the file's contents unchanged", () => {
      disk.create("a", encodeUtf8("one two"));
      disk.rewriteTail("a", 3, encodeUtf8(" two"));
      disk.append("a", encodeUtf8(" three"));
      disk.rewriteTail("a", 0, encodeUtf8("one two three"));
      disk.rewriteTail("a", disk.size("a"), new Uint8Array());
      disk.sync("a");
      expect(text("a")).toBe("one two three");
      expect(failure(() => disk.rewriteTail("b", 0, new Uint8Array()))).toBe(
        "rewriteTail b: missing",
      );
    });

    test("alternating appends go to the correct files", () => {
      disk.create("a", encodeUtf8(""));
      disk.create("b", encodeUtf8(""));
      for (const digit of ["1", "2", "3"]) {
        disk.append("a", encodeUtf8(`a${digit}`));
        disk.append("b", encodeUtf8(`b${digit}`));
      }
      expect([text("a"), text("b")]).toEqual(["a1a2a3", "b1b2b3"]);
    });

    test("a read past the end of the file returns fewer bytes than requested", () => {
      disk.create("a", encodeUtf8("0123456789"));
      const read = (offset: number, length: number): string =>
        new TextDecoder().decode(disk.read("a", offset, length));
      expect(read(2, 3)).toBe("234");
      expect(read(8, 100)).toBe("89");
      expect(read(10, 1)).toBe("");
      expect(read(50, 1)).toBe("");
    });

    test("modifying the buffer that a read returned does not change the file", () => {
      disk.create("a", encodeUtf8("kept"));
      disk.read("a", 0, 4).fill(0);
      expect(text("a")).toBe("kept");
    });

    test("after a truncate, appends continue at the new end", () => {
      disk.create("a", encodeUtf8("0123456789"));
      disk.append("a", encodeUtf8("xyz"));
      disk.truncate("a", 4);
      expect(text("a")).toBe("0123");
      disk.append("a", encodeUtf8("!"));
      expect(text("a")).toBe("0123!");
    });

    test("a renamed file keeps its contents and exists only under the new name", () => {
      disk.create("a", encodeUtf8("one"));
      disk.append("a", encodeUtf8(" two"));
      disk.rename("a", "b");
      disk.append("b", encodeUtf8(" three"));
      expect(disk.list()).toEqual(["b"]);
      expect(text("b")).toBe("one two three");
    });

    test("after a rename, the old name can be used for another file", () => {
      disk.create("a", encodeUtf8("old"));
      disk.append("a", encodeUtf8("!"));
      disk.rename("a", "b");
      disk.create("a", encodeUtf8("new"));
      disk.append("a", encodeUtf8("?"));
      expect([text("a"), text("b")]).toEqual(["new?", "old!"]);
    });

    test("rename does not overwrite an existing file", () => {
      disk.create("a", encodeUtf8("from"));
      disk.create("b", encodeUtf8("to"));
      expect(failure(() => disk.rename("a", "b"))).toStartWith("rename");
      expect([text("a"), text("b")]).toEqual(["from", "to"]);
    });

    test("a file keeps its identity when it is written or renamed, but a copy has a different identity", () => {
      disk.create("a", encodeUtf8("bytes"));
      const identity = disk.identity("a");
      disk.append("a", encodeUtf8(" more"));
      disk.sync("a");
      disk.rename("a", "b");
      expect(disk.identity("b")).toEqual(identity);
      disk.create("a", encodeUtf8("bytes more"));
      expect(disk.identity("a")).not.toEqual(identity);
    });

    test("the name of a removed file can be used again", () => {
      disk.create("a", encodeUtf8("old"));
      disk.append("a", encodeUtf8("!"));
      disk.remove("a");
      expect(disk.list()).toEqual([]);
      disk.create("a", encodeUtf8("new"));
      disk.append("a", encodeUtf8("?"));
      expect(text("a")).toBe("new?");
    });

    test("synchronous syncs do not change the contents", () => {
      disk.create("a", encodeUtf8("bytes"));
      disk.sync("a");
      disk.syncFolder();
      expect(text("a")).toBe("bytes");
    });

    test("startSync completes asynchronously with its operation ID, and appends are allowed in the meantime", async () => {
      disk.create("a", encodeUtf8(""));
      disk.append("a", encodeUtf8("one"));
      const synced = under.nextSynced();
      disk.startSync("a", 41);
      disk.append("a", encodeUtf8(" two"));
      expect(await synced).toEqual({
        kind: "synced",
        operationId: 41,
        outcome: { kind: "durable" },
      });
      expect(text("a")).toBe("one two");
    });

    test("startFolderSync completes with its operation ID", async () => {
      disk.create("a", encodeUtf8(""));
      const synced = under.nextSynced();
      disk.startFolderSync(42);
      expect(await synced).toEqual({
        kind: "synced",
        operationId: 42,
        outcome: { kind: "durable" },
      });
    });

    test("every operation on a missing file fails with the error code `missing`", () => {
      const operations: readonly (() => unknown)[] = [
        () => disk.size("x"),
        () => disk.identity("x"),
        () => disk.read("x", 0, 1),
        () => disk.append("x", encodeUtf8("bytes")),
        () => disk.extend("x", 1),
        () => disk.truncate("x", 0),
        () => disk.sync("x"),
        () => disk.startSync("x", 1),
        () => disk.rename("x", "y"),
        () => disk.remove("x"),
      ];
      for (const operation of operations) expect(failure(operation)).toContain("x: missing");
    });
  });
}

function failure(act: () => unknown): string {
  try {
    act();
  } catch (error) {
    if (error instanceof DiskError) return `${error.operation} ${error.file}: ${error.code}`;
    throw error;
  }
  return "no failure";
}
