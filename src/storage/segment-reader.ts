/**
 * Reads the records of one segment, and decides what an invalid record means: the end of the log, a torn write, or damage.
 * Opening a journal, `inspect` and the repair all use it.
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

/** A closed file is durable up to its end. The active file can end with zeros, or in a write. */
export type SegmentFile = {
  readonly name: string;
  readonly role: "closed" | "active";
  readonly source: ByteSource;
  /** The same file with confirmed reads (confirmed-reads.ts). `inspect` has none, because a node may be writing. */
  readonly confirmed?: ByteSource;
};

export type RecordProblem =
  /** The last write was interrupted. It was never acknowledged, so it can be truncated. */
  | { readonly kind: "torn-write"; readonly reason: BadRecordReason }
  /** The record was durable and is invalid now. */
  | {
      readonly kind: "damaged";
      readonly reason: BadRecordReason;
      readonly proof: DurabilityProof;
      /** Whether it looks like the hole in a copy of a running node's log: zeros, and later records after them. */
      readonly isHole: boolean;
    }
  /** The record is intact, but this version cannot decode it. */
  | { readonly kind: "incompatible"; readonly reason: BadRecordReason };

/** Why an invalid record must have been durable. */
type DurabilityProof =
  | { readonly kind: "batch-header"; readonly batchHeader: BatchHeader }
  /** The file was synced before it was closed. */
  | { readonly kind: "closed" }
  /** A header is durable before its file gets its final name. */
  | { readonly kind: "header" };

export type SegmentStep =
  | LocatedRecord
  /** The file ends here, or has only the zeros of its extension left. This is the only result that needs no report. */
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

  /** The position after the last valid record. */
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
    // The first read may have been wrong. Or a running node has replaced the zeros since, and
    // written the proof too. So the record is read again, after the proof.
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

/** Programs that copy files read multiples of this size. */
const copyBlockBytes = 512;
/** Longer than any run of zeros in the fixed fields of a record. */
const holeBytesMin = 64;
/** Only a small batch extends the file, so a hole begins near the first invalid record. */
const holeSearchBytes = 1 << 20;

/**
 * A copying program reads the zeros after the last record, and later continues after records that have replaced them. So the hole
 * ends at one of its blocks. It begins at a record, or inside one if the node was writing at that time.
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
