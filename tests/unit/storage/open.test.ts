/**
 * Tests opening a journal: identity checks, missing files, interrupted rotations and disk errors.
 */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { OperatorError, type OperatorErrorDetails } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { writeU16 } from "../../../src/base/little-endian.ts";
import { PowerCut, type SimDisk } from "../../../src/simulator/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import {
  frameBytes,
  payloadBytesAt,
  recordBytes,
  segmentVersions,
  writeChecksums,
} from "../../../src/storage/record.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { cluster, contents, me, newDisk, open, scan, three, Workbench } from "./workbench.ts";

const active = "node1.log";

/** Creates a journal with several closed segments and an active one. */
function severalSegments(): Workbench {
  const bench = new Workbench();
  bench.recordState(1, me);
  for (let count = 0; count < 20; count++) {
    bench.recordEntry(new Uint8Array(900).fill(count));
    bench.syncAll();
  }
  bench.writeTrailer();
  expect(bench.disk.list().length).toBeGreaterThan(3);
  return bench;
}

function openError(
  disk: SimDisk,
  expected: { node?: number; cluster?: number } = {},
): OperatorErrorDetails {
  const before = disk.operationCount;
  try {
    openJournal({
      restore: restoreStore,
      disk,
      node: nodeId(expected.node ?? 1),
      cluster: expected.cluster ?? cluster,
      create: { incarnation: 1, configuration: three },
    });
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    expect(disk.operationCount).toBe(before);
    return error.details;
  }
  throw new Error("the journal was opened");
}

/** Replaces a file durably. */
function put(disk: SimDisk, name: string, bytes: Uint8Array): void {
  if (disk.list().includes(name)) disk.remove(name);
  disk.create(name, bytes);
  disk.sync(name);
  disk.syncFolder();
}

const readAll = (disk: SimDisk, name: string): Uint8Array => disk.read(name, 0, disk.size(name));

describe("opening", () => {
  test("an empty folder creates a journal with the node's identity", () => {
    const disk = newDisk();
    const { recovered } = open(disk);
    expect(disk.list()).toEqual([active]);
    expect(recovered).toMatchObject({
      origin: "created",
      identity: { node: 1, cluster, incarnation: 0xabc },
      openCount: 1,
      hardState: { term: 0, votedFor: null },
      base: { index: 0, term: 0 },
      entries: [],
      configuration: three,
      commitIndex: 0,
      truncatedTail: null,
      segmentCount: 1,
    });
  });

  test("an existing journal keeps its identity and increments the open count", () => {
    const disk = newDisk();
    for (const openCount of [1, 2, 3]) expect(open(disk).recovered.openCount).toBe(openCount);
    const again = openJournal({
      restore: restoreStore,
      disk,
      node: me,
      cluster,
      create: { incarnation: 999, configuration: { ...three, learners: [nodeId(9)] } },
    });
    expect(again.recovered).toMatchObject({ origin: "opened", configuration: three });
    expect(again.recovered.identity.incarnation).toBe(0xabc);
  });

  test("a journal with several segments recovers all records and allows new ones to be appended", () => {
    const bench = severalSegments();
    bench.reopen();
    expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
    expect(bench.recovered.segmentCount).toBe(bench.disk.list().length);
    bench.recordEntry(encodeUtf8("one more"));
    bench.syncAll();
    expect(contents(open(bench.disk).recovered)).toBe(bench.states.at(-1)!);
  });

  test("a journal ignores other nodes' files in the same folder", () => {
    const { disk } = severalSegments();
    for (const node of [11, 2]) {
      const create = { incarnation: node, configuration: three };
      const { recovered } = openJournal({
        restore: restoreStore,
        disk,
        node: nodeId(node),
        cluster,
        create,
      });
      expect(recovered).toMatchObject({ origin: "created", entries: [] });
    }
    expect(open(disk).recovered.entries.length).toBe(20);
  });
});

describe("a journal is rejected and left unchanged", () => {
  test("if it belongs to another node", () => {
    const { disk } = new Workbench();
    put(disk, "node2.log", readAll(disk, active));
    expect(openError(disk, { node: 2 })).toMatchObject({
      code: "wrong-folder",
      exitCode: 6,
      reason: "it belongs to node 1, not to node 2",
    });
  });

  test("if it belongs to a different cluster, and the error suggests the matching --cluster-id", () => {
    const { disk } = new Workbench();
    const error = openError(disk, { cluster: 0x999 });
    expect(error?.suggestions[0]).toEndWith("--cluster-id 000000001234");
    expect(error).toMatchObject({
      code: "wrong-folder",
      exitCode: 6,
      reason: "it belongs to cluster 000000001234, not to 000000000999",
    });
    const create = { incarnation: 1, configuration: three };
    const { recovered } = openJournal({
      restore: restoreStore,
      disk,
      node: me,
      cluster: 0,
      create,
    });
    expect(recovered.identity.cluster).toBe(cluster);
  });

  test("if it was written by a newer version", () => {
    const { disk } = new Workbench();
    const bytes = readAll(disk, active);
    writeU16(bytes, frameBytes + 8, segmentVersions.snapshot + 1);
    const header = bytes.subarray(0, recordBytes(payloadBytesAt(bytes, 0)));
    writeChecksums(header, 0);
    put(disk, active, bytes);
    expect(openError(disk)).toMatchObject({ code: "log-incompatible", exitCode: 6 });
  });

  test("if the file is not a journal", () => {
    const disk = newDisk();
    put(
      disk,
      active,
      encodeUtf8("dear diary, today I wrote a file that is longer than a header is\n".repeat(3)),
    );
    expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
  });

  test("if any of its segments is missing, even if the last write is torn", () => {
    const bench = severalSegments();
    const torn = bench.disk.copy();
    torn.append(active, new Uint8Array(5));
    for (const { disk: before } of [bench, { disk: torn }]) {
      for (const name of before.list()) {
        const disk = before.copy();
        disk.remove(name);
        expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
      }
    }
  });

  test("if a closed segment is truncated, even at a record boundary", () => {
    const bench = severalSegments();
    const closed = bench.disk.list()[1]!;
    const bytes = readAll(bench.disk, closed);
    for (let at = 0; at < bytes.length; at += recordBytes(payloadBytesAt(bytes, at))) {
      const disk = bench.disk.copy();
      disk.truncate(closed, at);
      expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
    }
  });

  test("if it contains a segment from another journal of the same node", () => {
    const bench = severalSegments();
    const other = new Workbench();
    other.recordState(1, me);
    for (let count = 0; count < 20; count++) {
      other.recordEntry(new Uint8Array(900).fill(99));
      other.syncAll();
    }
    expect(other.disk.list()).toEqual(bench.disk.list());
    for (const name of bench.disk.list()) {
      const disk = bench.disk.copy();
      put(disk, name, readAll(other.disk, name));
      expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
    }
  });

  test("if the active segment is missing and a leftover .new file does not continue the log", () => {
    const bench = severalSegments();
    for (const bytes of [encodeUtf8("RUSTBOAT"), readAll(new Workbench().disk, active)]) {
      const disk = bench.disk.copy();
      disk.remove(active);
      put(disk, "node1.log.new", bytes);
      expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
    }
  });
});

test("a journal is rejected if only the .new file from a later rotation remains", () => {
  const bench = severalSegments();
  const second = readAll(bench.disk, bench.disk.list()[1]!);
  const disk = newDisk();
  put(disk, "node1.log.new", second);
  expect(openError(disk)).toMatchObject({ code: "log-damaged", exitCode: 6 });
});

describe("a .new file left behind by a crash", () => {
  test("is removed if there is an active segment", () => {
    const bench = severalSegments();
    put(bench.disk, "node1.log.new", encodeUtf8("half a hea"));
    bench.reopen();
    expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
    expect(bench.disk.list()).not.toContain("node1.log.new");
  });

  test("becomes the active segment if the crash happened between the two renames of a rotation", () => {
    const bench = severalSegments();
    const { disk } = bench;
    disk.faults = ({ kind, file }) =>
      kind === "rename" && file.endsWith(".new") ? { kind: "power-cut" } : null;
    expect(() => {
      for (let count = 0; count < 10; count++) {
        bench.recordEntry(new Uint8Array(900));
        bench.syncAll();
      }
    }).toThrow(PowerCut);
    disk.faults = () => null;
    disk.crash("lose-all");
    expect(disk.list()).not.toContain(active);
    expect(scan(disk).problem).toBeNull();
    expect(open(disk).recovered.entries.length).toBe(JSON.parse(bench.states.at(-2)!)[1].length);
    expect(disk.list()).toContain(active);
    expect(disk.list()).not.toContain("node1.log.new");
  });
});

describe("a disk error while opening the journal", () => {
  test("is reported with its cause, and the next start succeeds", () => {
    const bench = severalSegments();
    bench.recordEntry(encodeUtf8("torn"));
    bench.flush();
    bench.disk.truncate(active, bench.disk.size(active) - 5);
    for (let at = 1; ; at++) {
      const disk = bench.disk.copy();
      let failed: "failed" | "not reached" = "not reached";
      disk.faults = ({ count, kind }) => {
        if (count !== at) return null;
        failed = "failed";
        if (kind === "sync") return { kind: "sync-lost" };
        if (kind === "append" || kind === "create")
          return { kind: "partial-write", code: "disk-full", bytes: 3 };
        return { kind: "refused", code: "permission" };
      };
      let code = "";
      try {
        open(disk);
      } catch (error) {
        if (!(error instanceof OperatorError)) throw error;
        expect(error.details.exitCode).toBe(7);
        code = error.details.code;
      }
      if (failed === "not reached") {
        expect(at).toBeGreaterThan(7);
        break;
      }
      expect(["disk-full", "disk-failed", "permission"]).toContain(code);
      disk.faults = () => null;
      expect(open(disk).recovered.entries.length).toBe(20);
    }
  });
});
