/**
 * Snapshot files: the state after one log entry (dissertation 5.1).
 *
 * SNAPSHOT FILE, version 2 at feature level 1, version 3 from level 2 on.
 * All integers are little-endian; u48 is an integer below 2^48. A file is a sequence of blocks.
 * Each block begins at a multiple of 8 and has the same frame as a journal record (record.ts):
 *    0  u32  CRC-32 of the rest of the block with its padding, continued from the checksum of the previous block; the
 *            first one continues from 0
 *    4  u24  payload length     7  u8  kind: 1 header, 2 end, from 16 on: sections
 *    8       payload, padded with zeros to a multiple of 8
 *
 * HEADER (kind 1), the first block
 *    0  8 bytes  "RUSTSNAP"
 *    8  u16  format version. The bytes up to here are the same in all versions.
 *   10  u48  cluster
 *   16  u48  index of the last included entry     22  u48  term of that entry
 *   28  u48  cluster time of that entry
 *   34       only in version 3: u16 feature level at that entry, from 2
 *   34 (36)  configuration at that entry (protocol/entry.ts)
 *
 * SECTIONS (kinds from 16 on): the blocks of the state machine (for the store: store/snapshot-sections.ts).
 *
 * END (kind 2), the last block
 *    0  u48  number of blocks before it
 *
 * Valid if all checksums match, the first block is a header, the last one is an end with the correct count, and no bytes
 * follow it. The checksum of the end covers the complete file and is a part of the SnapshotId. A snapshot does not
 * contain a node id: servers with equal state write equal bytes.
 */

import { assert, must } from "../base/assert.ts";
import { concat, emptyBytes, fromBinaryString } from "../base/bytes.ts";
import { type FeatureLevel, featureLevel, logIndex, millis, term } from "../base/ids.ts";
import { readU16, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
import { runAllSteps, type Steps } from "../base/steps.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import type { Restore, SectionLoader, SectionReader } from "../machine/state-machine.ts";
import { type SectionBlock, sectionKindMin } from "../machine/state-machine.ts";
import { configurationBytes, readConfiguration, writeConfiguration } from "../protocol/entry.ts";
import type { SnapshotId, SnapshotMetadata } from "../raft/types.ts";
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

/** A file has the lowest version that can express it, so that older releases can read it. */
export const snapshotVersions = { firstLevel: 2, withLevel: 3 } as const;

export type SnapshotHeader = SnapshotMetadata & {
  readonly cluster: number;
  /** Absent at level 1. */
  readonly level?: FeatureLevel;
};

const blockKinds = { header: 1, end: 2 } as const;
const magic = fromBinaryString("RUSTSNAP");
const levelAt = 34;
const configurationOffset = (hasLevel: boolean): number => (hasLevel ? levelAt + 2 : levelAt);
const endPayloadBytes = 6;

/**
 * Encodes the blocks of one file in order. Returned bytes are views of one buffer that is reused after drain(). So a
 * snapshot produces little garbage, and garbage collection does not pause the server for longer than a slice of the
 * snapshot takes.
 */
export class SnapshotEncoder {
  readonly #last: SnapshotHeader["last"];
  #blocks = 0;
  #bytes = 0;
  #previousChecksum = 0;
  #buffer = new Uint8Array(1 << 17);
  #used = 0;

  /** Encodes the header. */
  constructor(header: SnapshotHeader) {
    this.#last = header.last;
    const { level = firstLevel } = header;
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

  /** Ignores an empty block. */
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

  /** Only valid after end(). */
  id(): SnapshotId {
    const { index, term: lastTerm } = this.#last;
    return {
      last: { index, term: lastTerm },
      bytes: this.#bytes,
      checksum: this.#previousChecksum,
    };
  }

  /** Returns the blocks since the last call. They are valid until the next block is encoded. */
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

/** Encodes a complete snapshot at once. A running server writes it in slices (replica/snapshots/writer.ts). */
export function encodeSnapshot(
  header: SnapshotHeader,
  sections: SectionReader,
): { readonly id: SnapshotId; readonly bytes: Uint8Array } {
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
  /** The checksum matches: a newer release wrote the file, or there is a bug. */
  | "unknown-version"
  | "malformed"
  /** There are bytes after the end. */
  | "trailing-data";

/** Decodes a snapshot from consecutive chunks. An incomplete block is kept until the next chunk. */
export class SnapshotDecoder {
  /** The problem at `offset`. Decoding stops there. */
  problem: SnapshotFormatProblem | null = null;
  /** End of the last valid block. */
  offset = 0;
  #remainder: Uint8Array = emptyBytes;
  #previousChecksum = 0;
  #blocks = 0;
  #header: SnapshotHeader | null = null;
  #isEnded = false;

  get isComplete(): boolean {
    return this.#isEnded && this.problem === null;
  }

  /** Returns the blocks that are complete now. They are views of `bytes` and valid until the next call. */
  push(bytes: Uint8Array): readonly SnapshotPart[] {
    const parts: SnapshotPart[] = [];
    let rest = bytes;
    // Only the block that spans two chunks is copied. Its frame may be incomplete too, which takes a second round.
    while (this.#remainder.length > 0 && rest.length > 0 && this.problem === null) {
      const remainder = this.#remainder;
      const length =
        remainder.length < frameBytes ? frameBytes : recordBytes(payloadBytesAt(remainder, 0));
      const missing = rest.subarray(0, length - remainder.length);
      rest = rest.subarray(missing.length);
      this.#readBlocks(concat([remainder, missing]), parts);
    }
    if (rest.length > 0) this.#readBlocks(rest, parts);
    if (this.#isEnded && this.#remainder.length > 0) this.problem ??= "trailing-data";
    return parts;
  }

  /** Adds the complete blocks to `parts`, and keeps what follows them. */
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
    this.#remainder = data.slice(at);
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
  // The sections of a later level may have other layouts.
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
  /** The file ends before the last block. */
  | "truncated"
  | "unknown-section"
  /** The snapshot is valid, but it is not the expected one. */
  | "id-mismatch";

export type LoadedSnapshot<Content> =
  | {
      readonly kind: "loaded";
      readonly header: SnapshotHeader;
      readonly id: SnapshotId;
      readonly content: Content;
    }
  | SnapshotLoadFailure;

export type SnapshotLoadFailure = {
  readonly kind: "invalid";
  readonly offset: number;
  readonly reason: SnapshotProblem;
};

const chunkBytes = 1 << 20;

/** Gets the bytes of each section and their offset in the file, before they are loaded. */
type SectionObserver = (bytes: Uint8Array, offset: number) => void;

/** For a loader that only verifies the frames and checksums of a snapshot. */
export const skipSections: Restore<true> = () => ({ add: () => "added", finish: () => true });

/** Restores the state from the chunks of a snapshot file. It is returned only if the complete file is valid. */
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

  /** Whether the file has a valid header, but of a later release. */
  get isOfLaterRelease(): boolean {
    return this.#failure?.reason === "unknown-version";
  }

  /** Adds the next chunk. Returns false if the snapshot is invalid. Does not keep `bytes`. */
  push(bytes: Uint8Array): boolean {
    for (const part of this.#decoder.push(bytes)) {
      if (this.#failure === null) this.#addPart(part);
    }
    const { problem, offset } = this.#decoder;
    if (problem !== null) this.#failure ??= { kind: "invalid", offset, reason: problem };
    return this.#failure === null;
  }

  /** Call this after the last chunk. `id` is the expected snapshot; null accepts any. */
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
    return { kind: "loaded", header, id: this.#id, content };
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
    yield;
  }
  return loader.finish(id);
}
