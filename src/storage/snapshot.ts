/**
 * Encodes and decodes snapshot files, which hold the state as of one log entry (Raft dissertation
 * 5.1).
 *
 * SNAPSHOT FILE, version 2 at feature level 1, and version 3 at later levels. All integers are
 * little-endian, and u48 is an integer below 2^48. A file is a sequence of blocks. Each block
 * starts at a multiple of 8 bytes and has the same frame as a journal record (record.ts):
 *    0  u32  CRC-32 of the rest of the block including padding, seeded with the previous block's
 *            checksum, or with 0 for the first block
 *    4  u24  payload length
 *    7  u8   kind: 1 header, 2 end, 16 and above sections
 *    8       payload, padded with zeros to a multiple of 8
 *
 * HEADER (kind 1), the first block
 *    0  8 bytes  "RUSTSNAP"
 *    8  u16  format version. The bytes up to here are the same in all versions.
 *   10  u48  cluster
 *   16  u48  index of the last included entry
 *   22  u48  term of that entry
 *   28  u48  cluster time of that entry
 *   34  u16  version 3 only: feature level as of that entry, at least 2
 *   34 (36 in version 3)
 *            configuration as of that entry (protocol/entry.ts)
 *
 * SECTIONS (kinds 16 and above) are the state machine's own blocks. The store defines its sections
 * in store/snapshot-sections.ts.
 *
 * END (kind 2), the last block
 *    0  u48  number of blocks before it
 *
 * A file is valid if all checksums match, the first block is a header, and the last block is an end
 * block with the correct count and no bytes after it. The end block's checksum covers the whole
 * file and is part of the `SnapshotId`. A snapshot contains no node ID, so servers with the same
 * state write identical bytes.
 */

import { assert, must } from "../base/assert.ts";
import { emptyBytes, fromBinaryString } from "../base/bytes.ts";
import { type FeatureLevel, featureLevel, logIndex, millis, term } from "../base/ids.ts";
import { readU16, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
import { runAllSteps, type Steps } from "../base/steps.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import type { Restore, SectionLoader, SectionReader } from "../machine/state-machine.ts";
import { type SectionBlock, sectionKindMin } from "../machine/state-machine.ts";
import { configurationBytes, readConfiguration, writeConfiguration } from "../protocol/entry.ts";
import type { SnapshotId, SnapshotMetadata } from "../raft/types.ts";
import {
  type SnapshotExtension,
  type StoredSnapshotId,
  snapshotExtensionAt,
} from "./file-names.ts";
import {
  computeChecksum,
  frameBytes,
  payloadBytesAt,
  readChecksum,
  recordBytes,
  writeChecksums,
  writeFrame,
} from "./record.ts";
import type { ByteSource } from "./record-reader.ts";

/**
 * The snapshot format versions. Each file uses the lowest version that can represent its contents,
 * so that older releases can read the file.
 */
export const snapshotVersions = { firstLevel: 2, withLevel: 3 } as const;

export type SnapshotHeader = SnapshotMetadata & {
  readonly cluster: number;
  /** The feature level as of the snapshot's last entry. Absent at level 1. */
  readonly level?: FeatureLevel;
};

const blockKinds = { header: 1, end: 2 } as const;
const magic = fromBinaryString("RUSTSNAP");
const levelAt = 34;
const configurationOffset = (hasLevel: boolean): number => (hasLevel ? levelAt + 2 : levelAt);
const endPayloadBytes = 6;

/** Returns true if a file that starts with these bytes is a snapshot. No text has the version's zero byte. */
export const isSnapshotStart = (bytes: Uint8Array): boolean =>
  magic.every((byte, at) => bytes[frameBytes + at] === byte) &&
  bytes[frameBytes + magic.length + 1] === 0;

/**
 * Encodes the blocks of one snapshot file, in order. The returned bytes are views into a single
 * buffer that is reused after `drain()`, so writing a snapshot creates little garbage. A server
 * writes snapshots in short slices to stay responsive, and long garbage collection pauses would
 * defeat that purpose.
 */
export class SnapshotEncoder {
  readonly #last: SnapshotHeader["last"];
  readonly #extension: SnapshotExtension;
  #blocks = 0;
  #bytes = 0;
  #previousChecksum = 0;
  #buffer = new Uint8Array(1 << 17);
  #used = 0;

  /** Starts a snapshot by encoding its header block. */
  constructor(header: SnapshotHeader) {
    this.#last = header.last;
    const { level = firstLevel } = header;
    this.#extension = snapshotExtensionAt(level);
    const hasLevel = level > firstLevel;
    const configurationAt = configurationOffset(hasLevel);
    const payload = new Uint8Array(configurationAt + configurationBytes(header.configuration));
    payload.set(magic);
    writeU16(payload, 8, hasLevel ? snapshotVersions.withLevel : snapshotVersions.firstLevel);
    writeU48(payload, 10, header.cluster);
    writeU48(payload, 16, header.last.index);
    writeU48(payload, 22, header.last.term);
    writeU48(payload, 28, header.time);
    if (hasLevel) writeU16(payload, levelAt, level);
    writeConfiguration(header.configuration, payload, configurationAt);
    this.#writeBlock(blockKinds.header, payload);
  }

  /**
   * Encodes one section block and returns its bytes. Returns an empty array if the block has no
   * content.
   */
  section({ kind, bytes }: SectionBlock): Uint8Array {
    assert(kind >= sectionKindMin, "the kind of a section is not reserved");
    if (bytes.length === 0) return emptyBytes;
    return this.#writeBlock(kind, bytes);
  }

  end(): Uint8Array {
    const payload = new Uint8Array(endPayloadBytes);
    writeU48(payload, 0, this.#blocks);
    return this.#writeBlock(blockKinds.end, payload);
  }

  /** Returns the snapshot's ID. It is valid only after `end()` has been called. */
  id(): StoredSnapshotId {
    const { index, term: lastTerm } = this.#last;
    return {
      last: { index, term: lastTerm },
      bytes: this.#bytes,
      checksum: this.#previousChecksum,
      extension: this.#extension,
    };
  }

  /**
   * Returns the bytes encoded since the last call. They stay valid until the next block is encoded.
   */
  drain(): Uint8Array {
    const written = this.#buffer.subarray(0, this.#used);
    this.#used = 0;
    return written;
  }

  #reserve(count: number): Uint8Array {
    const at = this.#used;
    this.#used += count;
    if (this.#used > this.#buffer.length) {
      const larger = new Uint8Array(Math.max(this.#used, this.#buffer.length * 2));
      larger.set(this.#buffer.subarray(0, at));
      this.#buffer = larger;
    }
    return this.#buffer.subarray(at, this.#used);
  }

  #writeBlock(kind: number, payload: Uint8Array): Uint8Array {
    const block = this.#reserve(recordBytes(payload.length));
    writeFrame(block, 0, { kind, payloadBytes: payload.length });
    block.set(payload, frameBytes);
    this.#previousChecksum = writeChecksums(block, this.#previousChecksum);
    this.#blocks += 1;
    this.#bytes += block.length;
    return block;
  }
}

/**
 * Encodes a whole snapshot in one go. A running server writes its snapshots in slices instead
 * (replica/snapshots/writer.ts).
 */
export function encodeSnapshot(
  header: SnapshotHeader,
  sections: SectionReader,
): { readonly id: StoredSnapshotId; readonly bytes: Uint8Array } {
  const encoder = new SnapshotEncoder(header);
  for (let block = sections.next(); block !== null; block = sections.next()) encoder.section(block);
  encoder.end();
  return { id: encoder.id(), bytes: encoder.drain() };
}

export type SnapshotPart = { readonly offset: number; readonly length: number } & (
  | { readonly kind: "header"; readonly header: SnapshotHeader }
  | { readonly kind: "section"; readonly block: SectionBlock }
  | { readonly kind: "end"; readonly id: SnapshotId }
);

type SnapshotFormatProblem =
  | "checksum"
  /**
   * The version is unknown even though the checksum matches. Either a newer release wrote the file,
   * or there is a bug.
   */
  | "unknown-version"
  | "malformed"
  /** There are extra bytes after the end block. */
  | "trailing-data";

/**
 * Decodes a snapshot from consecutive chunks. An incomplete block is buffered until the next chunk
 * arrives.
 */
export class SnapshotDecoder {
  /** The problem that stopped decoding at `offset`, or null if there has been none. */
  problem: SnapshotFormatProblem | null = null;
  /** File offset just past the last valid block. */
  offset = 0;
  /**
   * Space for the block that continues in the next chunk, or for its frame if the block's length is
   * not known yet. The first `#filledBytes` have arrived.
   */
  #remainder: Uint8Array = emptyBytes;
  #filledBytes = 0;
  #previousChecksum = 0;
  #blocks = 0;
  #header: SnapshotHeader | null = null;
  #isEnded = false;

  get isComplete(): boolean {
    return this.#isEnded && this.problem === null;
  }

  /**
   * Adds the next chunk and returns the blocks that the chunk completes. The returned blocks may be
   * views into `bytes` and stay valid until the next call.
   */
  push(bytes: Uint8Array): readonly SnapshotPart[] {
    const parts: SnapshotPart[] = [];
    let rest = bytes;
    // Copy only a block that spans several chunks. If the block's frame is itself split, the loop
    // runs twice: first to read the block's length, and then to complete the block.
    while (this.#remainder.length > 0 && rest.length > 0 && this.problem === null) {
      const remainder = this.#remainder;
      const missing = rest.subarray(0, remainder.length - this.#filledBytes);
      rest = rest.subarray(missing.length);
      remainder.set(missing, this.#filledBytes);
      this.#filledBytes += missing.length;
      if (this.#filledBytes === remainder.length) this.#readBlocks(remainder, parts);
    }
    if (rest.length > 0) this.#readBlocks(rest, parts);
    if (this.#isEnded && this.#remainder.length > 0) this.problem ??= "trailing-data";
    return parts;
  }

  /** Adds the complete blocks in `data` to `parts`, and buffers the remaining bytes. */
  #readBlocks(data: Uint8Array, parts: SnapshotPart[]): void {
    let at = 0;
    while (this.problem === null && at + frameBytes <= data.length) {
      const length = recordBytes(payloadBytesAt(data, at));
      if (at + length > data.length) break;
      const part = this.#readBlock(data, at, length);
      if (part === null) break;
      parts.push(part);
      at += length;
    }
    this.#filledBytes = data.length - at;
    this.#remainder = emptyBytes;
    if (this.#filledBytes === 0 || this.problem !== null) return;
    const hasFrame = this.#filledBytes >= frameBytes;
    this.#remainder = new Uint8Array(hasFrame ? recordBytes(payloadBytesAt(data, at)) : frameBytes);
    this.#remainder.set(data.subarray(at));
  }

  #readBlock(data: Uint8Array, at: number, length: number): SnapshotPart | null {
    const checksum = readChecksum(data, at);
    if (checksum !== computeChecksum(data, at, at + length, this.#previousChecksum))
      return this.#fail("checksum");
    if (this.#isEnded) return this.#fail("trailing-data");
    this.#previousChecksum = checksum;
    const payload = data.subarray(at + frameBytes, at + frameBytes + payloadBytesAt(data, at));
    const part = this.#part(data[at + 7] ?? 0, payload, length);
    if (part === null) return this.#fail("malformed");
    if (part === "unknown-version") return this.#fail(part);
    this.#blocks += 1;
    this.offset += length;
    return part;
  }

  #part(
    kind: number,
    payload: Uint8Array,
    length: number,
  ): SnapshotPart | "unknown-version" | null {
    const { offset } = this;
    const header = this.#header;
    if (header === null) {
      const read = kind === blockKinds.header ? readHeader(payload) : null;
      if (read === null || read === "unknown-version") return read;
      this.#header = read;
      return { offset, length, kind: "header", header: read };
    }
    if (kind >= sectionKindMin) {
      return { offset, length, kind: "section", block: { kind, bytes: payload } };
    }
    const isEnd = kind === blockKinds.end && payload.length === endPayloadBytes;
    if (!isEnd || readU48(payload, 0) !== this.#blocks) return null;
    this.#isEnded = true;
    const id = { last: header.last, bytes: offset + length, checksum: this.#previousChecksum };
    return { offset, length, kind: "end", id };
  }

  #fail(problem: SnapshotFormatProblem): null {
    this.problem = problem;
    return null;
  }
}

function readHeader(payload: Uint8Array): SnapshotHeader | "unknown-version" | null {
  if (!magic.every((byte, at) => payload[at] === byte)) return null;
  const version = readU16(payload, 8);
  const hasLevel = version === snapshotVersions.withLevel;
  if (!hasLevel && version !== snapshotVersions.firstLevel) return "unknown-version";
  const configurationAt = configurationOffset(hasLevel);
  if (payload.length < configurationAt) return null;
  const level = hasLevel ? readU16(payload, levelAt) : firstLevel;
  if (hasLevel && level <= firstLevel) return null;
  // This release cannot read a snapshot from an unknown feature level, because that level may have
  // changed the layout of the sections.
  if (level > latestLevel) return "unknown-version";
  const configuration = readConfiguration(payload, configurationAt, payload.length);
  const last = { index: logIndex(readU48(payload, 16)), term: term(readU48(payload, 22)) };
  if (configuration === null || last.index === 0 || last.term === 0) return null;
  const time = millis(readU48(payload, 28));
  const header = { cluster: readU48(payload, 10), last, time, configuration };
  return hasLevel ? { ...header, level: featureLevel(level) } : header;
}

export const snapshotIdsEqual = (a: SnapshotId, b: SnapshotId): boolean =>
  a.last.index === b.last.index &&
  a.last.term === b.last.term &&
  a.bytes === b.bytes &&
  a.checksum === b.checksum;

export type SnapshotProblem =
  | SnapshotFormatProblem
  | "missing"
  /** The file ends before its end block. */
  | "truncated"
  | "unknown-section"
  /** The snapshot is valid, but is not the one that was expected. */
  | "id-mismatch";

export type LoadedSnapshot<Content> =
  | {
      readonly kind: "loaded";
      readonly header: SnapshotHeader;
      readonly id: StoredSnapshotId;
      readonly content: Content;
    }
  | SnapshotLoadFailure;

export type SnapshotLoadFailure = {
  readonly kind: "invalid";
  readonly offset: number;
  readonly reason: SnapshotProblem;
};

const chunkBytes = 1 << 20;

/** Called with each section's bytes and their file offset, before the section is loaded. */
type SectionObserver = (bytes: Uint8Array, offset: number) => void;

/**
 * A `Restore` that discards all sections. Use it to verify only a snapshot's frames and checksums.
 */
export const skipSections: Restore<true> = () => ({ add: () => "added", finish: () => true });

/**
 * Restores the state from the chunks of a snapshot file. The state is returned only if the whole
 * file is valid.
 */
export class SnapshotLoader<Content> {
  readonly #decoder = new SnapshotDecoder();
  readonly #restore: Restore<Content>;
  readonly #onSection: SectionObserver | undefined;
  #sections: SectionLoader<Content> | null = null;
  #header: SnapshotHeader | null = null;
  #id: SnapshotId | null = null;
  #failure: SnapshotLoadFailure | null = null;

  constructor(restore: Restore<Content>, onSection?: SectionObserver) {
    this.#restore = restore;
    this.#onSection = onSection;
  }

  /** Whether loading failed because the header is intact but was written by a later release. */
  get isOfLaterRelease(): boolean {
    return this.#failure?.reason === "unknown-version";
  }

  /**
   * Adds the next chunk. Returns false if the snapshot is invalid. Does not keep a reference to
   * `bytes`.
   */
  push(bytes: Uint8Array): boolean {
    for (const part of this.#decoder.push(bytes)) {
      if (this.#failure === null) this.#addPart(part);
    }
    const { problem, offset } = this.#decoder;
    if (problem !== null) this.#failure ??= { kind: "invalid", offset, reason: problem };
    return this.#failure === null;
  }

  /**
   * Returns the loaded snapshot or the reason for failure. Call this after the last chunk. `id` is
   * the expected snapshot, or null to accept any.
   */
  finish(id: SnapshotId | null): LoadedSnapshot<Content> {
    const header = this.#header;
    const { offset } = this.#decoder;
    if (this.#failure !== null) return this.#failure;
    if (header === null || this.#id === null)
      return { kind: "invalid", offset, reason: "truncated" };
    if (id !== null && !snapshotIdsEqual(id, this.#id)) {
      return { kind: "invalid", offset: 0, reason: "id-mismatch" };
    }
    const content = this.#sections?.finish() ?? null;
    if (content === null) return { kind: "invalid", offset, reason: "malformed" };
    const extension = snapshotExtensionAt(header.level ?? firstLevel);
    return { kind: "loaded", header, id: { ...this.#id, extension }, content };
  }

  #addPart(part: SnapshotPart): void {
    if (part.kind === "header") {
      this.#header = part.header;
      this.#sections = this.#restore(part.header.level ?? firstLevel);
    } else if (part.kind === "end") this.#id = part.id;
    else {
      this.#onSection?.(part.block.bytes, part.offset + frameBytes);
      const reason = must(this.#sections, "the header is the first block").add(part.block);
      if (reason !== "added") this.#failure = { kind: "invalid", offset: part.offset, reason };
    }
  }
}

export const loadSnapshot = <Content>(
  source: ByteSource,
  id: SnapshotId | null,
  restore: Restore<Content>,
  onSection?: SectionObserver,
): LoadedSnapshot<Content> => runAllSteps(loadSnapshotInSteps(source, id, restore, onSection));

export function* loadSnapshotInSteps<Content>(
  source: ByteSource,
  id: SnapshotId | null,
  restore: Restore<Content>,
  onSection?: SectionObserver,
): Steps<LoadedSnapshot<Content>> {
  const loader = new SnapshotLoader(restore, onSection);
  for (let at = 0; at < source.size; at += chunkBytes) {
    const bytes = source.read(at, Math.min(chunkBytes, source.size - at));
    if (!loader.push(bytes)) break;
    yield { activity: "loading its snapshot", done: at + bytes.length, total: source.size };
  }
  return loader.finish(id);
}
