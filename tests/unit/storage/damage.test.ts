/**
 * Tests truncated and corrupt journals by truncating a small journal at every byte and flipping
 * each of its bits.
 */
import { describe, expect, test } from "bun:test";
import { bytesEqual, encodeUtf8 } from "../../../src/base/bytes.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { PowerCut, type SimDisk } from "../../../src/simulator/disk.ts";
import { fileSource, RecordReader } from "../../../src/storage/record-reader.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { entryPicture, me, newDisk, open, scan, Workbench } from "./workbench.ts";

const active = "node1.log";

/** Creates a journal with three durable batches of a few records each, and optionally a trailer. */
function threeBatches(end: "trailer" | "no-trailer"): Workbench {
  const bench = new Workbench();
  bench.recordState(1, me);
  bench.recordEntry(null);
  bench.syncAll();
  bench.recordEntry(encodeUtf8("the first command"));
  bench.recordEntry(encodeUtf8("the second"));
  bench.recordPeer(nodeId(2), 0xfeed);
  bench.syncAll();
  bench.commitIndex = logIndex(2);
  bench.recordEntry(encodeUtf8("the third command"));
  bench.recordState(2, null);
  bench.syncAll();
  if (end === "trailer") bench.writeTrailer();
  return bench;
}

/** Returns a fully synced copy of `disk` in which the file `name` has been modified by `change`. */
function withBytes(
  disk: SimDisk,
  name: string,
  change: (bytes: Uint8Array) => Uint8Array,
): SimDisk {
  const changed = newDisk();
  for (const each of disk.list()) {
    const bytes = disk.read(each, 0, disk.size(each));
    changed.create(each, each === name ? change(bytes) : bytes);
    changed.sync(each);
  }
  changed.syncFolder();
  return changed;
}

const flipped = (disk: SimDisk, name: string, bit: number): SimDisk =>
  withBytes(disk, name, (bytes) => {
    bytes[bit >>> 3] = bytes[bit >>> 3]! ^ (1 << (bit & 7));
    return bytes;
  });

type Span = { readonly offset: number; readonly end: number; readonly kind: string };

function spans(disk: SimDisk, name: string): readonly Span[] {
  const reader = new RecordReader(fileSource(disk, name));
  const found: Span[] = [];
  for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
    const { offset, length, record } = next;
    found.push({ offset, end: offset + length, kind: record.kind });
  }
  return found;
}

const lastOf = (records: readonly Span[], kind: string): Span =>
  records.findLast((record) => record.kind === kind)!;

const recordAt = (records: readonly Span[], offset: number): Span =>
  records.find((record) => record.offset <= offset && offset < record.end)!;

type Outcome =
  | { readonly kind: "opened"; readonly entries: string; readonly cutAt: number | null }
  | { readonly kind: "refused"; readonly code: string; readonly exitCode: number; message: string };

function outcomeOf(disk: SimDisk): Outcome {
  try {
    const { recovered } = open(disk);
    const entries = recovered.entries.map(entryPicture).join();
    return { kind: "opened", entries, cutAt: recovered.truncatedTail?.offset ?? null };
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    const { code, exitCode: exit, message: what } = error.details;
    return { kind: "refused", code, exitCode: exit, message: what };
  }
}

const damagedAt = (name: string, offset: number): Outcome => ({
  kind: "refused",
  code: "log-damaged",
  exitCode: 6,
  message: `data/${name} is damaged at byte ${offset}`,
});

describe("a single flipped bit", () => {
  test("in a log with a trailer is reported with its offset, unless it is in the trailer, which is then truncated", () => {
    const { disk, entries } = threeBatches("trailer");
    const records = spans(disk, active);
    const trailer = records.at(-1)!;
    expect(trailer.kind).toBe("batch-header");
    for (let bit = 0; bit < disk.size(active) * 8; bit += sweep({ sample: 7, whole: 1 })) {
      const { offset } = recordAt(records, bit >>> 3);
      const outcome = outcomeOf(flipped(disk, active, bit));
      const expected: Outcome =
        offset === trailer.offset
          ? { kind: "opened", entries: entries.map(entryPicture).join(), cutAt: trailer.offset }
          : damagedAt(active, offset);
      expect({ bit, outcome }).toEqual({ bit, outcome: expected });
    }
  });

  test("in a log without a trailer is reported, unless it is in the last batch, which is then truncated", () => {
    const { disk } = threeBatches("no-trailer");
    const records = spans(disk, active);
    const lastWrite = lastOf(records, "batch-header").offset;
    for (let bit = 0; bit < disk.size(active) * 8; bit += sweep({ sample: 7, whole: 1 })) {
      const { offset } = recordAt(records, bit >>> 3);
      const outcome = outcomeOf(flipped(disk, active, bit));
      if (offset < lastWrite)
        expect({ bit, outcome }).toEqual({ bit, outcome: damagedAt(active, offset) });
      else
        expect({ bit, outcome }).toMatchObject({ bit, outcome: { kind: "opened", cutAt: offset } });
    }
  });

  test("in a closed segment is reported with its offset", () => {
    const bench = threeBatches("no-trailer");
    for (let count = 0; count < 6; count++) {
      bench.recordEntry(new Uint8Array(900).fill(count));
      bench.syncAll();
    }
    const closed = bench.disk.list()[0]!;
    expect(closed).not.toBe(active);
    const records = spans(bench.disk, closed);
    for (let bit = 0; bit < bench.disk.size(closed) * 8; bit += 37) {
      const { offset } = recordAt(records, bit >>> 3);
      const outcome = outcomeOf(flipped(bench.disk, closed, bit));
      expect({ bit, outcome }).toEqual({ bit, outcome: damagedAt(closed, offset) });
    }
  });

  test("is found at the same offset by a scan, which does not modify the files", () => {
    const { disk } = threeBatches("trailer");
    const records = spans(disk, active);
    for (let bit = 0; bit < disk.size(active) * 8; bit += 11) {
      const damaged = flipped(disk, active, bit);
      const before = damaged.operationCount;
      const { problem } = scan(damaged);
      expect(damaged.operationCount).toBe(before);
      expect(problem?.offset).toBe(recordAt(records, bit >>> 3).offset);
      const isTorn = problem?.offset === records.at(-1)!.offset;
      expect(problem?.kind).toBe(isTorn ? "torn-write" : "damaged");
    }
  });
});

describe("if the end of the file is", () => {
  test("cut off anywhere after the header, complete records are kept and the remaining bytes are backed up", () => {
    const { disk, entries } = threeBatches("trailer");
    const records = spans(disk, active);
    const size = disk.size(active);
    for (let left = records[0]!.end; left < size; left++) {
      const shorter = withBytes(disk, active, (bytes) => bytes.slice(0, left));
      const { recovered } = open(shorter);
      const complete = records.filter((record) => record.end <= left);
      const count = complete.filter((record) => record.kind === "entry").length;
      const offset = complete.at(-1)!.end;
      expect(recovered.entries.map(entryPicture)).toEqual(
        entries.slice(0, count).map(entryPicture),
      );
      if (offset === left) {
        expect(recovered.truncatedTail).toBe(null);
        continue;
      }
      const savedAs = `node1.log.truncated-${offset}`;
      expect(recovered.truncatedTail).toEqual({
        file: active,
        offset,
        bytes: left - offset,
        savedAs,
      });
      expect(shorter.read(savedAs, 0, 9999)).toEqual(disk.read(active, offset, left - offset));
    }
  });

  test("cut off inside the header, it is reported as damage, because a crash cannot cause that", () => {
    const { disk } = threeBatches("trailer");
    for (let left = 0; left < spans(disk, active)[0]!.end; left++) {
      const shorter = withBytes(disk, active, (bytes) => bytes.slice(0, left));
      expect(outcomeOf(shorter)).toEqual(damagedAt(active, 0));
    }
  });

  const random = seededRandom(7);
  const patterns: readonly (readonly [string, (byte: number) => number])[] = [
    ["zeros", () => 0],
    ["random bytes", (byte) => byte ^ (1 + random.below(255))],
  ];
  for (const [name, replace] of patterns) {
    for (const end of ["trailer", "no-trailer"] as const) {
      test(`overwritten with 1 to 64 bytes of ${name}, the node starts and reports a truncation (${end})`, () => {
        const { disk, entries } = threeBatches(end);
        for (let count = 1; count <= 64; count++) {
          const from = disk.size(active) - count;
          const changed = withBytes(disk, active, (bytes) =>
            bytes.map((byte, at) => (at < from ? byte : replace(byte))),
          );
          // Skip this case if the last bytes were already zeros, because the file has not changed.
          if (bytesEqual(changed.read(active, 0, 9999), disk.read(active, 0, 9999))) continue;
          const { recovered } = open(changed);
          expect(recovered.truncatedTail!.offset + recovered.truncatedTail!.bytes).toBe(
            disk.size(active),
          );
          const kept = recovered.entries.map(entryPicture);
          expect(kept).toEqual(entries.slice(0, kept.length).map(entryPicture));
          expect(open(changed).recovered.truncatedTail).toBe(null);
        }
      });
    }
  }

  test("extended with zeros or garbage, only the extra bytes are truncated", () => {
    for (const fill of [0, 0xa5]) {
      const { disk, entries } = threeBatches("no-trailer");
      const size = disk.size(active);
      const grown = withBytes(disk, active, (bytes) => {
        const longer = new Uint8Array(size + 5000).fill(fill);
        longer.set(bytes);
        return longer;
      });
      const { recovered } = open(grown);
      expect(recovered.truncatedTail).toMatchObject({ offset: size, bytes: 5000 });
      expect(recovered.entries.length).toBe(entries.length);
    }
  });
});

describe("a trailer that never reached the disk", () => {
  test("is not treated as damage if only the next batch was written", () => {
    const bench = threeBatches("trailer");
    const trailerAt = spans(bench.disk, active).at(-1)!.offset;
    bench.recordEntry(encodeUtf8("after the trailer"));
    bench.flush();
    const torn = withBytes(bench.disk, active, (bytes) => bytes.fill(0, trailerAt, trailerAt + 40));
    expect(outcomeOf(torn)).toMatchObject({ kind: "opened", cutAt: trailerAt });
  });

  test("is treated as damage once a second batch proves that it was synced", () => {
    const bench = threeBatches("trailer");
    const trailerAt = spans(bench.disk, active).at(-1)!.offset;
    for (const text of ["after the trailer", "and one more"]) {
      bench.recordEntry(encodeUtf8(text));
      bench.syncAll();
    }
    const corrupted = withBytes(bench.disk, active, (bytes) =>
      bytes.fill(0, trailerAt, trailerAt + 40),
    );
    expect(outcomeOf(corrupted)).toEqual(damagedAt(active, trailerAt));
  });
});

describe("truncated bytes", () => {
  test("are ignored if they reappear on the disk", () => {
    const bench = threeBatches("trailer");
    const trailerAt = spans(bench.disk, active).at(-1)!.offset;
    bench.recordEntry(encodeUtf8("after the trailer"));
    bench.flush();
    const torn = withBytes(bench.disk, active, (bytes) => bytes.fill(0, trailerAt, trailerAt + 40));
    const old = torn.read(active, 0, torn.size(active));
    expect(open(torn).recovered.truncatedTail!.offset).toBe(trailerAt);
    const again = withBytes(torn, active, (bytes) => {
      const longer = old.slice();
      longer.set(bytes);
      return longer;
    });
    expect(outcomeOf(again)).toMatchObject({ kind: "opened", cutAt: torn.size(active) });
  });

  test("are backed up once if they are identical, and under a new name if different bytes are cut at the same offset", () => {
    const { disk } = threeBatches("no-trailer");
    const size = disk.size(active);
    const grown =
      (byte: number): ((bytes: Uint8Array) => Uint8Array) =>
      (bytes) =>
        new Uint8Array([...bytes.slice(0, size), byte, byte, byte]);
    let folder = disk;
    for (const byte of [1, 1, 2, 3]) {
      folder = withBytes(folder, active, grown(byte));
      open(folder);
    }
    const kept = folder.list().filter((name) => name.includes(".truncated-"));
    expect(kept).toEqual(
      [1, 2, 3].map((n) => `node1.log.truncated-${size}${n === 1 ? "" : `-${n}`}`),
    );
    expect(kept.map((name) => folder.read(name, 0, 1)[0])).toEqual([1, 2, 3]);
  });

  test("are either still in the journal or in their backup after a power cut at any point", () => {
    const { disk } = threeBatches("no-trailer");
    const size = disk.size(active);
    const torn = withBytes(disk, active, (bytes) => new Uint8Array([...bytes, 7, 8, 9]));
    for (let cutAt = 1; ; cutAt++) {
      const left = torn.copy();
      left.faults = ({ count }) => (count === cutAt ? { kind: "power-cut" } : null);
      let isOpen = true;
      try {
        open(left);
      } catch (error) {
        if (!(error instanceof PowerCut)) throw error;
        isOpen = false;
      }
      left.faults = () => null;
      left.crash("lose-all");
      const backup = `${active}.truncated-${size}`;
      const places = [left.read(active, size, 3)];
      if (left.list().includes(backup)) places.push(left.read(backup, 0, 3));
      expect(places.map(String), `power cut ${cutAt}`).toContain("7,8,9");
      if (isOpen) break;
    }
  });
});
