/**
 * Reads the records of one segment, and decides whether an invalid record means the end of the log,
 * a torn write, or damage. Opening a journal, `inspect` and repair all use this reader.
 */
import { type BatchHeader, frameBytes } from "./record.ts";
import {
  type BadRecordReason,
  type ByteSource,
  findDurabilityHeader,
  findStartOfZeros,
  type LocatedRecord,
  type ReadPosition,
  RecordReader,
} from "./record-reader.ts";

/**
 * A segment to read. A closed segment is durable up to its end. The active segment may end in zero
 * padding or in an incomplete write.
 */
export type SegmentFile = {
  readonly name: string;
  readonly role: "closed" | "active";
  readonly source: ByteSource;
  /**
   * A reader for the same file that repeats each read until it gets the same bytes twice in a row
   * (confirmed-reads.ts). This only works if the file does not change. `inspect` omits this field,
   * since a node may be writing to the file.
   */
  readonly confirmed?: ByteSource;
};

export type RecordProblem =
  /** The last write was interrupted. It was never acknowledged, so it is safe to truncate. */
  | { readonly kind: "torn-write"; readonly reason: BadRecordReason }
  /** The record was once durable but has since become invalid. */
  | {
      readonly kind: "damaged";
      readonly reason: BadRecordReason;
      readonly proof: DurabilityProof;
      /**
       * True if the damage is a run of zeros followed by later records, which is typical of a copy
       * made while the node was running.
       */
      readonly isHole: boolean;
    }
  /** The record is intact, but this release cannot decode it. */
  | { readonly kind: "incompatible"; readonly reason: BadRecordReason };

/** The evidence that an invalid record was once durable. */
type DurabilityProof =
  | { readonly kind: "batch-header"; readonly batchHeader: BatchHeader }
  /** The record is in a closed segment, which was synced before it was closed. */
  | { readonly kind: "closed" }
  /** The record is the segment header, which was synced before the file got its final name. */
  | { readonly kind: "header" };

export type SegmentStep =
  | LocatedRecord
  /**
   * The segment ends normally: either the file ends here, or only zero padding remains. Any other
   * ending is reported as a problem.
   */
  | { readonly kind: "end-of-log" }
  | RecordProblem;

const endOfLog: SegmentStep = { kind: "end-of-log" };

export class SegmentReader {
  readonly #file: SegmentFile;
  #records: RecordReader;

  constructor(file: SegmentFile, position?: ReadPosition) {
    this.#file = file;
    this.#records = new RecordReader(file.source, position);
  }

  /** The position just past the last valid record. */
  get position(): ReadPosition {
    return this.#records.position;
  }

  next(): SegmentStep {
    const next = this.#records.next();
    if (next.kind === "record") return next;
    return next.kind === "end" && next.offset > 0 ? endOfLog : this.#examineInvalidRecord();
  }

  #examineInvalidRecord(): SegmentStep {
    const { role, source: plain, confirmed: source = plain } = this.#file;
    const { position } = this;
    const { offset } = position;
    if (role === "active" && offset > 0 && findStartOfZeros(source, offset) === offset)
      return endOfLog;
    const proof = findDurabilityProof({ role, source }, position);
    // Read the invalid record again, in case the first read returned bad data. This must happen
    // after the search above, which looks for a batch header proving that the record was durable. A
    // running node may finish writing the record and append such a header at any time. If both
    // reads came before the search, a write that was merely in progress could be reported as
    // damage.
    this.#records = new RecordReader(source, position);
    const again = this.#records.next();
    if (again.kind === "record") return again;
    const reason = again.kind === "end" ? "truncated" : again.reason;
    if (reason === "unknown-version" || reason === "unknown-kind" || reason === "malformed")
      return { kind: "incompatible", reason };
    if (proof === null) return { kind: "torn-write", reason };
    const isHole =
      proof.kind === "batch-header" &&
      hasHole(source, { from: offset, to: proof.batchHeader.offset });
    return { kind: "damaged", reason, proof, isHole };
  }
}

function findDurabilityProof(
  { role, source }: Pick<SegmentFile, "role" | "source">,
  position: ReadPosition,
): DurabilityProof | null {
  if (position.offset === 0) return { kind: "header" };
  if (role === "closed") return { kind: "closed" };
  const batchHeader = findDurabilityHeader(source, position);
  return batchHeader === null ? null : { kind: "batch-header", batchHeader };
}

/** We assume that programs that copy files read them in multiples of this block size. */
const copyBlockBytes = 512;
/**
 * The shortest run of zeros that counts as a hole left by copying the file. It is longer than any
 * run of zeros in a record's fixed fields.
 */
const holeBytesMin = 64;
/**
 * How many bytes to scan when looking for a hole, starting at the first invalid record. A hole is a
 * run of zero padding that was captured when a running node's journal was copied. Padding is only
 * added after small batches, so a hole always starts close to the invalid record.
 */
const holeSearchBytes = 1 << 20;

/**
 * Returns true if the range contains a hole, which is a run of zeros caused by copying a running
 * node's journal.
 *
 * First, the copying program reads the zero padding after the last record. Before the program's
 * next read, the node writes records over that padding and beyond. The copy then has zeros followed
 * by records, and the zeros end on one of the program's block boundaries. The hole starts at a
 * record boundary, or inside a record if the node was in the middle of a write.
 */
function hasHole(
  source: ByteSource,
  range: { readonly from: number; readonly to: number },
): boolean {
  const bytes = source.read(range.from, Math.min(range.to - range.from, holeSearchBytes));
  const isZero = (from: number, to: number): boolean =>
    from >= 0 && bytes.subarray(from, to).every((byte) => byte === 0);
  if (isZero(0, frameBytes)) return true;
  const firstBlockEnd = copyBlockBytes - (range.from % copyBlockBytes);
  for (let end = firstBlockEnd; end <= bytes.length; end += copyBlockBytes)
    if (isZero(end - holeBytesMin, end)) return true;
  return false;
}
