/**
 * Tests reading journal records for `inspect`, including from files that are still being written.
 */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { nodeId, noIndex } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { recordToSexp } from "../../../src/cli/commands/inspect/format-record.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { describeProblem, describeReadablePart } from "../../../src/storage/errors.ts";
import {
  activeSegmentName,
  closedSegmentName,
  closedSegmentNames,
  segmentRole,
} from "../../../src/storage/file-names.ts";
import { writeBatchHeader } from "../../../src/storage/record.ts";
import {
  fileSource,
  type LocatedRecord,
  type ReadPosition,
} from "../../../src/storage/record-reader.ts";
import { readSegment, type SegmentEnd, scanJournal } from "../../../src/storage/scan.ts";
import { fc } from "../../support/harness/properties.ts";
import { contents, me, open, performRandomStep, scan, Workbench } from "./workbench.ts";

const active = "node1.log";

function readFrom(
  disk: SimDisk,
  position?: ReadPosition,
): { readonly records: readonly LocatedRecord[]; readonly end: SegmentEnd } {
  const source = fileSource(disk, active);
  const reading = readSegment({ name: active, role: "active", source }, position);
  const records: LocatedRecord[] = [];
  for (;;) {
    const next = reading.next();
    if (next.done === true) return { records, end: next.value };
    records.push(next.value);
  }
}

const shown = (records: readonly LocatedRecord[]): readonly string[] =>
  records.map((record) => formatSexp(recordToSexp(record)));

function smallLog(): Workbench {
  const bench = new Workbench();
  bench.recordState(1, me);
  bench.recordEntry(null);
  bench.recordEntry(encodeUtf8("hello"));
  bench.syncAll();
  return bench;
}

describe("a segment file", () => {
  test("is read record by record, with each record's offset", () => {
    const { records, end } = readFrom(smallLog().disk);
    expect(shown(records).slice(1)).toEqual([
      "(batch-header (offset 96) (term 0) (voted-for null) (durable-offset 96) (commit-index 0) (open-count 1) (last (index 0) (term 0)) (overwritten-count 0))",
      "(batch-header (offset 160) (term 0) (voted-for null) (durable-offset 160) (commit-index 0) (open-count 1) (last (index 0) (term 0)) (overwritten-count 0))",
      "(state (offset 224) (term 1) (voted-for 1))",
      "(entry (offset 240) (index 1) (term 1) (time 1001) (noop))",
      '(entry (offset 272) (index 2) (term 1) (time 1002) (unreadable #x"68656c6c6f"))',
    ]);
    expect(records.map(({ offset }) => offset)).toEqual([0, 96, 160, 224, 240, 272]);
    expect(end).toMatchObject({ position: { offset: 312 }, problem: null });
  });

  test("that has grown can be read from where the previous read ended", () => {
    const bench = smallLog();
    const { end } = readFrom(bench.disk);
    bench.recordEntry(encodeUtf8("more"));
    bench.syncAll();
    expect(shown(readFrom(bench.disk, end.position).records)).toEqual([
      "(batch-header (offset 312) (term 1) (voted-for 1) (durable-offset 312) (commit-index 0) (open-count 1) (last (index 2) (term 1)) (overwritten-count 0))",
      '(entry (offset 376) (index 3) (term 1) (time 1003) (unreadable #x"6d6f7265"))',
    ]);
  });

  test("that ends with an incomplete write can be read further once the write completes", () => {
    const bench = smallLog();
    bench.recordEntry(encodeUtf8("more"));
    bench.flush();
    const bytes = bench.disk.read(active, 0, 9999);
    const partial = bench.disk.copy();
    partial.truncate(active, 382);
    const { records, end } = readFrom(partial);
    expect(records.length).toBe(7);
    expect(end.problem).toMatchObject({ kind: "torn-write", offset: 376, reason: "truncated" });
    partial.append(active, bytes.subarray(382));
    const rest = readFrom(partial, end.position);
    expect(rest.records.length).toBe(1);
    expect(rest.end.problem).toBe(null);
  });

  test("with a corrupt record that was durable is reported as damaged, along with the proof", () => {
    const bench = smallLog();
    bench.writeTrailer();
    bench.disk.flipBit(active, 248 * 8);
    const { problem } = readFrom(bench.disk).end;
    expect(problem).toMatchObject({
      kind: "damaged",
      offset: 240,
      proof: { kind: "batch-header" },
    });
    const result = scan(bench.disk);
    expect(result.problem).toMatchObject({ kind: "damaged", offset: 240 });
    expect(describeProblem(must(result.problem, "the journal is damaged"))).toBe(
      "a record's checksum is wrong, and the batch header at byte 312 proves that everything before " +
        "byte 312 was durable",
    );
    expect(describeReadablePart(result)).toBe("no entry yet");
  });
});

describe("verification", () => {
  test("works on each segment individually", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    for (let count = 0; count < 20; count++) {
      bench.recordEntry(new Uint8Array(700));
      bench.syncAll();
    }
    for (const name of bench.disk.list()) {
      const source = fileSource(bench.disk, name);
      const file = { name, role: segmentRole(name), source };
      const { problem, first } = scanJournal([file], { from: "any-segment", keep: "nothing" });
      expect(problem).toBeNull();
      expect(first!.identity.node).toBe(me);
    }
    expect(scan(bench.disk)).toMatchObject({
      problem: null,
      state: { last: { index: 20, term: 1 } },
    });
  });

  test("ignores a batch header that is embedded in a command's body", () => {
    const bench = smallLog();
    const headerChecksum = new DataView(bench.disk.read(active, 0, 4).buffer).getUint32(0, true);
    const start = bench.disk.size(active);
    for (let shift = 0; shift < 8; shift++) {
      const body = new Uint8Array(72);
      // If this fake header were accepted, it would prove that the record that is corrupted below
      // was durable.
      const position = { offset: 100_000, durableOffset: start + 8, headerChecksum };
      const { hardState, base: last } = bench.recovered;
      const fields = { commitIndex: noIndex, openCount: 1, hardState, last, overwrittenCount: 0 };
      writeBatchHeader(body, shift, { ...position, ...fields });
      bench.recordEntry(body);
    }
    bench.flush();
    bench.disk.flipBit(active, (start + 20) * 8);
    expect(scan(bench.disk).problem?.kind).toBe("torn-write");
  });
});

test("all records of a random workload are recovered", async () => {
  await fc.assert(
    fc.property(fc.nat(), fc.integer({ min: 1, max: 120 }), (seed, steps) => {
      const bench = new Workbench();
      const random = seededRandom(seed);
      for (let step = 0; step < steps; step++) performRandomStep(bench, random);
      bench.syncAll();
      expect(contents(open(bench.disk).recovered)).toBe(bench.states.at(-1)!);
    }),
    { numRuns: 60 },
  );
});

describe("segment file names", () => {
  test("sort in log order, with the active segment last", () => {
    const names = [
      closedSegmentName(me, 7),
      closedSegmentName(me, 12345),
      closedSegmentName(me, 2 ** 48 - 1),
    ];
    const listed = [activeSegmentName(me), ...names].sort();
    expect(listed).toEqual([...names, activeSegmentName(me)]);
    expect(listed.map(segmentRole)).toEqual(["closed", "closed", "closed", "active"]);
  });

  test("that belong to other nodes or other kinds of file are ignored", () => {
    const others = [
      closedSegmentName(nodeId(11), 7),
      "node1.7.log",
      "node1.log.new",
      "node01.000000000000007.log",
      `${closedSegmentName(me, 7)}.truncated-8`,
    ];
    expect(closedSegmentNames(me, [...others, closedSegmentName(me, 7)])).toEqual([
      closedSegmentName(me, 7),
    ]);
  });
});
