/**
 * Corrupts byte ranges in small journals. A durable vote or entry may be lost only if the damage is
 * indistinguishable from a torn write, which means that no surviving batch header proves that the
 * changed bytes were durable (docs/internals/file-format.md, "Undetected damage").
 *
 * By default, the ranges start and end near record boundaries. Set ALL_RANGES=1 to try every start
 * and end offset.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex } from "../../../src/base/ids.ts";
import { frameBytes } from "../../../src/storage/record.ts";
import type { LocatedRecord } from "../../../src/storage/record-reader.ts";
import { readSegment, type SegmentFile, scanJournal } from "../../../src/storage/scan.ts";
import { me, Workbench } from "./workbench.ts";

const name = "node1.log";
const isExhaustive = process.env["ALL_RANGES"] === "1";

const fileOf = (bytes: Uint8Array): SegmentFile => ({
  ...{ name, role: "active" },
  source: { size: bytes.length, read: (at, length) => bytes.slice(at, at + length) },
});

const scan = (bytes: Uint8Array, policy: "strict" | "salvage") =>
  scanJournal([fileOf(bytes)], { from: "first-segment", keep: "entries", policy });

type Journal = { readonly bytes: Uint8Array; readonly records: readonly LocatedRecord[] };

/**
 * Builds a journal from space-separated steps. A "batch" writes a vote and an entry. An "overwrite"
 * does the same, but its entry replaces the whole log.
 */
function journalOf(steps: string): Journal {
  const bench = new Workbench();
  for (const [at, step] of steps.split(" ").entries()) {
    if (step === "trailer") bench.writeTrailer();
    else if (step === "restart") bench.reopen();
    else {
      bench.recordState(at + 1, me);
      bench.recordEntry(null, logIndex(step === "overwrite" ? 1 : bench.lastIndex + 1));
      bench.syncAll();
    }
  }
  const bytes = bench.disk.read(name, 0, bench.disk.size(name));
  return { bytes, records: [...readSegment(fileOf(bytes))] };
}

/**
 * Opens or salvages the damaged journal, and returns a description of what went wrong, or null if
 * no provably durable data was lost.
 */
function findViolation({ bytes, records }: Journal, damaged: Uint8Array): string | null {
  const firstChange = (from: number): number => {
    let at = from;
    while (at < bytes.length && bytes[at] === damaged[at]) at++;
    return at;
  };
  let proven = records[0]!.length;
  for (const { record, offset, length } of records) {
    if (record.kind === "batch-header" && firstChange(offset + frameBytes) >= offset + length)
      proven = record.durableOffset;
  }
  const opened = scan(damaged, "strict");
  const isDamaged = opened.problem?.kind === "damaged";
  if (isDamaged !== firstChange(0) < proven) return `opening reports ${opened.problem?.kind}`;
  const { state, log, problem } = isDamaged ? scan(damaged, "salvage") : opened;
  if (state === null || log === null || (problem !== null && problem.kind !== "torn-write"))
    return firstChange(0) < records[0]!.length ? null : "the repair is refused";
  const end = problem?.offset ?? bytes.length;
  const mayBeTornAt = firstChange(proven);
  if (records.some(({ offset, length }) => offset >= end && offset + length <= mayBeTornAt))
    return `durable records from byte ${end} on are forgotten`;
  const intact = scan(bytes.subarray(0, end), "strict");
  const intactLog = must(intact.log, "the header is intact");
  if (!Bun.deepEquals(state.hardState, intact.state?.hardState)) return "wrong vote";
  if (!Bun.deepEquals(log.last, intactLog.last)) return "wrong end of the log";
  const isWrong = intactLog.entries.some(
    (entry) => !Bun.deepEquals(log.entryAt(entry.index) ?? entry, entry),
  );
  return isWrong ? "wrong entry" : null;
}

const journals = [
  "batch trailer restart batch",
  "batch overwrite trailer",
  ...(isExhaustive
    ? [
        "batch batch",
        "batch trailer batch",
        "batch restart restart overwrite",
        "batch trailer restart",
      ]
    : []),
];

test.each(journals)(
  "a provably durable record is never silently lost, whichever byte range is damaged: %s",
  (steps) => {
    const journal = journalOf(steps);
    const { bytes, records } = journal;
    const bounds = isExhaustive
      ? [...bytes.keys()]
      : records.flatMap(({ offset }) => [offset, offset + frameBytes]);
    bounds.push(bytes.length);
    const fills = {
      zeros: bytes.map(() => 0),
      garbage: bytes.map((byte, at) => byte ^ (1 + (at % 251))),
    };
    for (const [fill, source] of Object.entries(fills)) {
      for (const start of bounds) {
        for (const end of bounds.filter((end) => end > start)) {
          const damaged = bytes.slice();
          damaged.set(source.subarray(start, end), start);
          expect(findViolation(journal, damaged), `${fill} in ${start}..${end}`).toBeNull();
        }
      }
    }
  },
);

test.each(journals)(
  "a provably durable record is never silently lost, whichever checksums are damaged: %s",
  (steps) => {
    const journal = journalOf(steps);
    const offsets = journal.records.slice(isExhaustive ? 1 : -6).map(({ offset }) => offset);
    for (let set = 0; set < 2 ** offsets.length; set++) {
      const chosen = offsets.filter((_, at) => (set >> at) & 1);
      const damaged = journal.bytes.slice();
      for (const offset of chosen) damaged[offset]! ^= 1;
      expect(findViolation(journal, damaged), `bytes ${chosen}`).toBeNull();
    }
  },
);
