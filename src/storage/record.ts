/**
 * The journal's file format. This module encodes and decodes all records except entries, which are
 * in protocol/entry.ts.
 *
 * JOURNAL FILE, version 1. A file is a sequence of records, the first of which is a header. Every
 * record starts at a multiple of 8 bytes. All integers are little-endian.
 *
 * FRAME
 *    0  u32  checksum: CRC-32 of the rest of the record including padding, seeded with the
 *            previous record's checksum. The chain continues from one file to the next.
 *    4  u24  payload length
 *    7  u8   kind: 1 header, 2 batch header, 3 entry, 4 state, 5 peer, 6 snapshot.
 *            7 and 8 are reserved.
 *    8       payload, padded with zeros to a multiple of 8
 *
 * HEADER (kind 1) identifies the journal and repeats the state that results from all earlier files,
 * so that each file can be read on its own and old files can be removed. The version is 1 without an
 * active snapshot, 2 if its file ends in .snap, and 3 if it ends in .snapshot.
 *    0  8 bytes  "RUSTBOAT"
 *    8  u16  format version. The frame and the bytes up to here are the same in all versions.
 *   10  u16  node
 *   12  u48  cluster
 *   18  u48  incarnation
 *   24  u48  segment number, starting at 1
 *   30  u32  checksum of the previous segment's last record, 0 in the first segment
 *   34  u48  index of the last entry before this segment, 0 for none
 *   40  u48  term of that entry
 *   46  u48  current term
 *   52  u16  the node's vote in that term, 0 for none
 *   54  u48  commit index: all entries up to it are committed and precede this segment
 *   60  u48  open count (as in a batch header)
 *   66  u16  number of known peers
 *   68  u16  length of the current configuration
 *   70       from version 2: the active snapshot, as in a snapshot record (u48 index, u48 term,
 *            u48 length, u32 checksum)
 *   70 (92 from version 2)
 *            for each peer, in ascending node order: u16 node, u48 incarnation
 *            then the configuration (protocol/entry.ts)
 *
 * A header is valid if its checksum matches when seeded with the value at offset 30, its magic and
 * node are valid, and the peers and configuration fill the payload exactly. A header is made
 * durable before its file gets its final name.
 *
 * BATCH HEADER (kind 2) is the first record of every write. It can be found and verified without
 * reading the records before it.
 *    0  4 bytes  "MARK"
 *    4  u32  CRC-32 of bytes 8..55, seeded with the checksum of this file's header record. It
 *            precedes the bytes it covers; after them, it would cancel out of the record's CRC.
 *    8  u48  offset of this record in its file
 *   14  u48  durable offset: all earlier bytes of this file were durable when this was written
 *   20  u48  commit index: all entries up to it are committed and precede this record
 *   26  u48  open count: number of times the journal has been opened, including this time
 *   32  u48  current term before this batch
 *   38  u16  the node's vote in that term, 0 for none
 *   40  u48  index of the last entry before this batch, 0 for none
 *   46  u48  term of that entry
 *   52  u32  overwritten count: number of times that an entry in this file has overwritten
 *            earlier entries, before this batch
 *
 * If the records before a batch header are damaged, its fields still reveal the vote, the end of
 * the log, and whether the entries before the damage are still valid (scan.ts).
 *
 * ENTRY (kind 3) is described in protocol/entry.ts. An entry overwrites any entry at the same index
 * and all later entries.
 *
 * STATE (kind 4)
 *    0  u48  term
 *    6  u16  the node's vote in this term, 0 for none
 *
 * PEER (kind 5) stores the first known incarnation of a peer. A record for the node itself means
 * that all peers have stored this incarnation.
 *    0  u16  node
 *    2  u48  incarnation
 *
 * SNAPSHOT (kind 6) states that a snapshot's file is durable and replaces the log up to its last
 * entry (snapshot.ts).
 *    0  u48  index of the last included entry
 *    6  u48  term of that entry
 *   12  u48  length of the file
 *   18  u32  checksum of its last block
 *   22  u8   0: the log contains that entry and is kept
 *            1: it does not, so it is discarded and restarts after the snapshot
 *   23  u8   the extension of the file's name: 0 for .snap, 1 for .snapshot. A release that knows
 *            only .snap thus reports a newer format, instead of a missing file.
 *   24       configuration as of that entry (protocol/entry.ts)
 *
 * A record is valid if its checksum matches, its kind is known, and its payload is well formed for
 * that kind. Kind 0 is unused, so a run of zeros is never a valid record.
 */
import { assert } from "../base/assert.ts";
import { fromBinaryString } from "../base/bytes.ts";
import { crc32OfRange } from "../base/checksum.ts";
import {
  isNodeId,
  type LogIndex,
  logIndex,
  type NodeId,
  nodeId,
  type Term,
  term,
} from "../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU32, writeU48 } from "../base/little-endian.ts";
import {
  configurationBytes,
  entryEnd,
  readConfiguration,
  readEntry,
  writeConfiguration,
} from "../protocol/entry.ts";
import type { Configuration, Entry, EntryId, HardState, SnapshotId } from "../raft/types.ts";
import type { SnapshotExtension, StoredSnapshotId } from "./file-names.ts";

export const frameBytes = 8;
export const recordAlignment = 8;
const payloadBytesMax = 2 ** 24 - 1;

export const recordKinds = {
  header: 1,
  batchHeader: 2,
  entry: 3,
  state: 4,
  peer: 5,
  snapshot: 6,
} as const;

export type BatchHeader = {
  readonly kind: "batch-header";
  readonly offset: number;
  readonly durableOffset: number;
  readonly commitIndex: LogIndex;
  readonly openCount: number;
  /** The term and vote before this batch. */
  readonly hardState: HardState;
  readonly last: EntryId;
  /** How many times log entries were overwritten in this file before this batch. */
  readonly overwrittenCount: number;
};

/**
 * A record stating that the node will restart from this snapshot. `log` indicates whether the
 * existing log entries were kept or discarded.
 */
export type SnapshotRecord = {
  readonly kind: "snapshot";
  readonly id: StoredSnapshotId;
  readonly log: "kept" | "discarded";
  readonly configuration: Configuration;
};

/** Any record other than the segment header. */
export type BodyRecord =
  | BatchHeader
  | SnapshotRecord
  | { readonly kind: "entry"; readonly entry: Entry }
  | { readonly kind: "state"; readonly hardState: HardState }
  | { readonly kind: "peer"; readonly node: NodeId; readonly incarnation: number };

const batchHeaderPayloadBytes = 56;
/**
 * The batch header's magic number, "MARK" in ASCII. `batchHeaderMagicAt` is its offset in the
 * record.
 */
export const batchHeaderMagic = 0x4b52414d;
export const batchHeaderMagicAt = frameBytes;
const batchHeaderChecksumAt = 4;
const batchHeaderFieldsAt = 8;
const statePayloadBytes = 8;
const peerPayloadBytes = 8;
/** Encoded size of a `SnapshotId`, in both snapshot records and segment headers. */
const snapshotIdBytes = 22;
const snapshotHeaderBytes = 24;

/** Returns a record's total size, including its frame and padding. */
export const recordBytes = (payloadBytes: number): number =>
  (frameBytes + payloadBytes + recordAlignment - 1) & ~(recordAlignment - 1);

export const batchHeaderRecordBytes = recordBytes(batchHeaderPayloadBytes);
export const stateRecordBytes = recordBytes(statePayloadBytes);
export const peerRecordBytes = recordBytes(peerPayloadBytes);

export const payloadBytesAt = (bytes: Uint8Array, at: number): number =>
  readU32(bytes, at + 4) & payloadBytesMax;

/** Returns the checksum stored in the record at `at`. */
export const readChecksum = (bytes: Uint8Array, at: number): number => readU32(bytes, at);

/**
 * Writes a record's frame and padding, but not its checksum. The caller writes the payload at
 * `at + frameBytes`.
 */
export function writeFrame(
  target: Uint8Array,
  at: number,
  frame: { readonly kind: number; readonly payloadBytes: number },
): void {
  assert(frame.payloadBytes <= payloadBytesMax, "the payload length fits into three bytes");
  writeU32(target, at + 4, frame.payloadBytes);
  target[at + 7] = frame.kind;
  const end = at + recordBytes(frame.payloadBytes);
  for (let padding = at + frameBytes + frame.payloadBytes; padding < end; padding++) {
    target[padding] = 0;
  }
}

export const computeChecksum = (
  bytes: Uint8Array,
  at: number,
  end: number,
  previousChecksum: number,
): number => crc32OfRange({ bytes, from: at + 4, to: end }, previousChecksum);

/** Fills in the checksums of all records in `bytes`, and returns the last checksum. */
export function writeChecksums(bytes: Uint8Array, previousChecksum: number): number {
  let last = previousChecksum;
  let at = 0;
  while (at < bytes.length) {
    const end = at + recordBytes(payloadBytesAt(bytes, at));
    last = computeChecksum(bytes, at, end, last);
    writeU32(bytes, at, last);
    at = end;
  }
  assert(at === bytes.length, "the records fill the batch exactly");
  return last;
}

/**
 * Writes a batch header, except for the checksum in its frame. `headerChecksum` is the checksum of
 * the segment header.
 */
export function writeBatchHeader(
  target: Uint8Array,
  at: number,
  header: Omit<BatchHeader, "kind"> & { readonly headerChecksum: number },
): void {
  assert(header.durableOffset <= header.offset, "the durable offset is not after the batch header");
  writeFrame(target, at, { kind: recordKinds.batchHeader, payloadBytes: batchHeaderPayloadBytes });
  const payload = at + frameBytes;
  writeU32(target, payload, batchHeaderMagic);
  writeU48(target, payload + 8, header.offset);
  writeU48(target, payload + 14, header.durableOffset);
  writeU48(target, payload + 20, header.commitIndex);
  writeU48(target, payload + 26, header.openCount);
  writeHardState(target, payload + 32, header.hardState);
  writeU48(target, payload + 40, header.last.index);
  writeU48(target, payload + 46, header.last.term);
  writeU32(target, payload + 52, header.overwrittenCount);
  writeU32(
    target,
    payload + batchHeaderChecksumAt,
    batchHeaderChecksum(target, payload, header.headerChecksum),
  );
}

/**
 * Decodes the batch header at index `at` of `bytes`. That index corresponds to `position.offset` in
 * the file. Returns null if the bytes are not a valid batch header. The record's frame is ignored,
 * so that batch headers can still be found after a damaged record.
 */
export function readBatchHeader(
  bytes: Uint8Array,
  at: number,
  position: { readonly offset: number; readonly headerChecksum: number },
): BatchHeader | null {
  const payload = at + frameBytes;
  if (payload + batchHeaderPayloadBytes > bytes.length) return null;
  if (readU32(bytes, payload) !== batchHeaderMagic) return null;
  if (readU48(bytes, payload + 8) !== position.offset) return null;
  const checksum = readU32(bytes, payload + batchHeaderChecksumAt);
  if (checksum !== batchHeaderChecksum(bytes, payload, position.headerChecksum)) return null;
  const durable = readU48(bytes, payload + 14);
  if (durable > position.offset) return null;
  return {
    kind: "batch-header",
    offset: position.offset,
    durableOffset: durable,
    commitIndex: logIndex(readU48(bytes, payload + 20)),
    openCount: readU48(bytes, payload + 26),
    hardState: readHardState(bytes, payload + 32),
    last: {
      index: logIndex(readU48(bytes, payload + 40)),
      term: term(readU48(bytes, payload + 46)),
    },
    overwrittenCount: readU32(bytes, payload + 52),
  };
}

const batchHeaderChecksum = (bytes: Uint8Array, payload: number, headerChecksum: number): number =>
  crc32OfRange(
    { bytes, from: payload + batchHeaderFieldsAt, to: payload + batchHeaderPayloadBytes },
    headerChecksum,
  );

export function writeHardStateRecord(target: Uint8Array, at: number, state: HardState): void {
  writeFrame(target, at, { kind: recordKinds.state, payloadBytes: statePayloadBytes });
  writeHardState(target, at + frameBytes, state);
}

export function writePeerRecord(
  target: Uint8Array,
  at: number,
  peer: { readonly node: NodeId; readonly incarnation: number },
): void {
  writeFrame(target, at, { kind: recordKinds.peer, payloadBytes: peerPayloadBytes });
  writePeerFields(target, at + frameBytes, peer);
}

export const snapshotPayloadBytes = ({ configuration }: SnapshotRecord): number =>
  snapshotHeaderBytes + configurationBytes(configuration);

export function writeSnapshotRecord(target: Uint8Array, at: number, record: SnapshotRecord): void {
  const payload = at + frameBytes;
  const payloadBytes = snapshotPayloadBytes(record);
  writeFrame(target, at, { kind: recordKinds.snapshot, payloadBytes });
  writeSnapshotId(target, payload, record.id);
  target[payload + snapshotIdBytes] = record.log === "kept" ? 0 : 1;
  target[payload + snapshotIdBytes + 1] = record.id.extension === "snapshot" ? 1 : 0;
  // Limit the view to this payload, because the bytes after it belong to the next records in the
  // batch.
  const fields = target.subarray(payload + snapshotHeaderBytes, payload + payloadBytes);
  writeConfiguration(record.configuration, fields, 0);
}

function readSnapshotRecord(
  bytes: Uint8Array,
  payload: number,
  end: number,
): SnapshotRecord | null {
  if (end - payload < snapshotHeaderBytes) return null;
  const extension = bytes[payload + snapshotIdBytes + 1];
  const id = readSnapshotId(bytes, payload, extension === 1 ? "snapshot" : "snap");
  const log = bytes[payload + snapshotIdBytes];
  const configuration = readConfiguration(bytes, payload + snapshotHeaderBytes, end);
  if (id === null || configuration === null) return null;
  if ((log !== 0 && log !== 1) || (extension !== 0 && extension !== 1)) return null;
  return { kind: "snapshot", id, log: log === 0 ? "kept" : "discarded", configuration };
}

function writeSnapshotId(target: Uint8Array, at: number, id: SnapshotId): void {
  writeU48(target, at, id.last.index);
  writeU48(target, at + 6, id.last.term);
  writeU48(target, at + 12, id.bytes);
  writeU32(target, at + 18, id.checksum);
}

/** Decodes a snapshot ID. Returns null if the index is 0, which means there is no snapshot. */
function readSnapshotId(
  bytes: Uint8Array,
  at: number,
  extension: SnapshotExtension,
): StoredSnapshotId | null {
  const index = readU48(bytes, at);
  if (index === 0) return null;
  const last = { index: logIndex(index), term: term(readU48(bytes, at + 6)) };
  return { last, bytes: readU48(bytes, at + 12), checksum: readU32(bytes, at + 18), extension };
}

/**
 * Decodes the record payload in [payload, end). Returns null if it is malformed or its kind is
 * unknown.
 */
export function readBodyRecord(
  bytes: Uint8Array,
  kind: number,
  position: {
    readonly payload: number;
    readonly end: number;
    offset: number;
    headerChecksum: number;
  },
): BodyRecord | null {
  const { payload, end } = position;
  switch (kind) {
    case recordKinds.batchHeader:
      return end - payload === batchHeaderPayloadBytes
        ? readBatchHeader(bytes, payload - frameBytes, position)
        : null;
    case recordKinds.entry: {
      const entry = readEntry(bytes, payload, end);
      return entry !== null && entryEnd(bytes, payload) === end ? { kind: "entry", entry } : null;
    }
    case recordKinds.state:
      return end - payload === statePayloadBytes
        ? { kind: "state", hardState: readHardState(bytes, payload) }
        : null;
    case recordKinds.snapshot:
      return readSnapshotRecord(bytes, payload, end);
    case recordKinds.peer: {
      const node = readU16(bytes, payload);
      if (end - payload !== peerPayloadBytes || !isNodeId(node)) return null;
      return { kind: "peer", node, incarnation: readU48(bytes, payload + 2) };
    }
    default:
      return null;
  }
}

/**
 * Writes the term and vote as 8 bytes. State records and both kinds of header use this encoding.
 */
function writeHardState(target: Uint8Array, at: number, state: HardState): void {
  writeU48(target, at, state.term);
  writeU16(target, at + 6, state.votedFor ?? 0);
}

function readHardState(bytes: Uint8Array, at: number): HardState {
  const voted = readU16(bytes, at + 6);
  const current: Term = term(readU48(bytes, at));
  return { term: current, votedFor: voted === 0 ? null : nodeId(voted) };
}

/**
 * Writes a peer's ID and incarnation as 8 bytes. Peer records and segment headers use this
 * encoding.
 */
function writePeerFields(
  target: Uint8Array,
  at: number,
  peer: { readonly node: NodeId; readonly incarnation: number },
): void {
  writeU16(target, at, peer.node);
  writeU48(target, at + 2, peer.incarnation);
}

/**
 * The segment format versions. Each segment header uses the lowest version that can represent its
 * contents, so that older releases can read the segment. With a snapshot, the version depends on
 * the extension of its file.
 */
export const segmentVersions = { withoutSnapshot: 1, snap: 2, snapshot: 3 } as const;

/**
 * Identifies the node that owns a journal. `cluster` and `incarnation` are less than 2^48, and 0
 * means unknown.
 */
export type JournalIdentity = {
  readonly cluster: number;
  readonly node: NodeId;
  readonly incarnation: number;
};

export type SegmentHeader = {
  readonly kind: "header";
  /** Format version of the file. */
  readonly version: number;
  readonly identity: JournalIdentity;
  readonly segment: number;
  readonly previousChecksum: number;
  /** The last entry before this segment. */
  readonly previous: EntryId;
  readonly hardState: HardState;
  readonly commitIndex: LogIndex;
  readonly openCount: number;
  readonly snapshot: StoredSnapshotId | null;
  readonly peers: ReadonlyMap<NodeId, number>;
  readonly configuration: Configuration;
};

/** The reason why a record with a valid checksum is not a valid segment header. */
type InvalidHeaderReason = "not-a-header" | "unknown-version";

const magic = fromBinaryString("RUSTBOAT");
const snapshotAt = 70;
const peerBytes = 8;
const chainAt = 30;

export function encodeSegmentHeader(header: Omit<SegmentHeader, "kind" | "version">): Uint8Array {
  const configurationLength = configurationBytes(header.configuration);
  const { snapshot } = header;
  const peersAt = snapshot === null ? snapshotAt : snapshotAt + snapshotIdBytes;
  const configurationAt = peersAt + peerBytes * header.peers.size;
  const payloadBytes = configurationAt + configurationLength;
  assert(configurationLength <= 0xffff, "the configuration fits into the header");
  const record = new Uint8Array(recordBytes(payloadBytes));
  writeFrame(record, 0, { kind: recordKinds.header, payloadBytes });
  const payload = record.subarray(frameBytes);
  payload.set(magic);
  writeU16(payload, 8, segmentVersions[snapshot?.extension ?? "withoutSnapshot"]);
  writeU16(payload, 10, header.identity.node);
  writeU48(payload, 12, header.identity.cluster);
  writeU48(payload, 18, header.identity.incarnation);
  writeU48(payload, 24, header.segment);
  writeU32(payload, chainAt, header.previousChecksum);
  writeU48(payload, 34, header.previous.index);
  writeU48(payload, 40, header.previous.term);
  writeHardState(payload, 46, header.hardState);
  writeU48(payload, 54, header.commitIndex);
  writeU48(payload, 60, header.openCount);
  writeU16(payload, 66, header.peers.size);
  writeU16(payload, 68, configurationLength);
  if (snapshot !== null) writeSnapshotId(payload, snapshotAt, snapshot);
  writePeers(payload, peersAt, header.peers);
  writeConfiguration(header.configuration, payload, configurationAt);
  writeChecksums(record, header.previousChecksum);
  return record;
}

/**
 * Reads the segment header field that holds the previous segment's last checksum. The header record
 * has not been verified at this point. Returns null if the record is too short to be a segment
 * header.
 */
export const readPreviousChecksum = (
  bytes: Uint8Array,
  payload: number,
  end: number,
): number | null => (end - payload < snapshotAt ? null : readU32(bytes, payload + chainAt));

/**
 * Decodes the segment header in [payloadAt, end). The caller must have verified the record's
 * checksum.
 */
export function readSegmentHeader(
  bytes: Uint8Array,
  payloadAt: number,
  end: number,
): SegmentHeader | InvalidHeaderReason {
  const payload = bytes.subarray(payloadAt, end);
  if (!magic.every((byte, at) => payload[at] === byte)) return "not-a-header";
  const version = readU16(payload, 8);
  if (version < segmentVersions.withoutSnapshot || version > segmentVersions.snapshot) {
    return "unknown-version";
  }
  const node = readU16(payload, 10);
  const hasSnapshot = version !== segmentVersions.withoutSnapshot;
  const extension = version === segmentVersions.snapshot ? "snapshot" : "snap";
  const peersAt = hasSnapshot ? snapshotAt + snapshotIdBytes : snapshotAt;
  const configurationAt = peersAt + peerBytes * readU16(payload, 66);
  const fits = configurationAt + readU16(payload, 68) === payload.length;
  if (!isNodeId(node) || !fits) return "not-a-header";
  const configuration = readConfiguration(payload, configurationAt, payload.length);
  const peers = readPeers(payload, peersAt, configurationAt);
  if (configuration === null || peers === null) return "not-a-header";
  return {
    kind: "header",
    version,
    identity: { node, cluster: readU48(payload, 12), incarnation: readU48(payload, 18) },
    segment: readU48(payload, 24),
    previousChecksum: readU32(payload, chainAt),
    previous: { index: logIndex(readU48(payload, 34)), term: term(readU48(payload, 40)) },
    hardState: readHardState(payload, 46),
    commitIndex: logIndex(readU48(payload, 54)),
    openCount: readU48(payload, 60),
    snapshot: hasSnapshot ? readSnapshotId(payload, snapshotAt, extension) : null,
    peers,
    configuration,
  };
}

function writePeers(payload: Uint8Array, from: number, peers: ReadonlyMap<NodeId, number>): void {
  let at = from;
  for (const [node, incarnation] of [...peers].sort(([a], [b]) => a - b)) {
    writePeerFields(payload, at, { node, incarnation });
    at += peerBytes;
  }
}

function readPeers(payload: Uint8Array, from: number, end: number): Map<NodeId, number> | null {
  const peers = new Map<NodeId, number>();
  let previousNode = 0;
  for (let at = from; at < end; at += peerBytes) {
    const node = readU16(payload, at);
    if (!isNodeId(node) || node <= previousNode) return null;
    peers.set(node, readU48(payload, at + 2));
    previousNode = node;
  }
  return peers;
}
