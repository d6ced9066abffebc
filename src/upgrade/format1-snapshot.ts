/**
 * Reads format 1 snapshots. The frame, header and end block are the same as in storage/snapshot.ts,
 * but with version 1. The sections appear in this order:
 *
 * KEYS (kind 16)
 *   key        u16 key length, u32 value length, u48 revision, key, value
 *
 * SESSIONS (kind 17), least recently used first, each followed by its replies
 *   session    u8 1, u48 id, u48 time of last use, u48 acknowledged
 *   reply      u8 2, u48 sequence, u32 length, reply (format1-commands.ts)
 *
 * LEASES (kind 18)
 *   time       u8 1, u48 cluster time of the last command
 *   lease      u8 2, u48 id, u8 origin (0 grant, 1 put), u48 TTL, u48 deadline
 *   lease key  u8 3, u48 lease, u16 length, key
 */
import { toBinaryString } from "../base/bytes.ts";
import { logIndex, millis, revision, term } from "../base/ids.ts";
import { readU16, readU32, readU48 } from "../base/little-endian.ts";
import { noLease } from "../operations/command.ts";
import { readConfiguration } from "../protocol/entry.ts";
import type { SnapshotId } from "../raft/types.ts";
import {
  computeChecksum,
  frameBytes,
  payloadBytesAt,
  readChecksum,
  recordBytes,
} from "../storage/record.ts";
import type { ByteSource } from "../storage/record-reader.ts";
import {
  type SnapshotLoadFailure,
  type SnapshotPart,
  type SnapshotProblem,
  snapshotIdsEqual,
} from "../storage/snapshot.ts";
import { decodeFormat1Reply, format1Limits } from "./format1-commands.ts";
import { createFormat1Store, type Format1Session, type Format1Store } from "./format1-store.ts";

type Header = Extract<SnapshotPart, { kind: "header" }>["header"];

export type Format1Snapshot = {
  readonly kind: "loaded";
  readonly header: Header;
  readonly id: SnapshotId;
  readonly format1Store: Format1Store;
};

type Block = {
  readonly kind: number;
  readonly payload: Uint8Array;
  readonly length: number;
  readonly checksum: number;
};

function readBlock(
  source: ByteSource,
  { offset, checksum: previous }: { readonly offset: number; readonly checksum: number },
): Block | "truncated" | "checksum" {
  const frame = source.read(offset, frameBytes);
  if (frame.length < frameBytes) return "truncated";
  const payloadBytes = payloadBytesAt(frame, 0);
  const length = recordBytes(payloadBytes);
  const bytes = source.read(offset, length);
  if (bytes.length < length) return "truncated";
  const checksum = readChecksum(bytes, 0);
  if (checksum !== computeChecksum(bytes, 0, length, previous)) return "checksum";
  const payload = bytes.subarray(frameBytes, frameBytes + payloadBytes);
  return { kind: bytes[7]!, payload, length, checksum };
}

/**
 * Returns the format version of a snapshot file, or null if the file's first block is not a valid
 * header. The file does not have to be in format 1.
 */
export function readSnapshotVersion(source: ByteSource): number | null {
  const block = readBlock(source, { offset: 0, checksum: 0 });
  if (typeof block === "string" || block.kind !== 1) return null;
  const { payload } = block;
  return toBinaryString(payload.subarray(0, 8)) === "RUSTSNAP" ? readU16(payload, 8) : null;
}

export const isFormat1Snapshot = (source: ByteSource): boolean => readSnapshotVersion(source) === 1;

const invalid = (offset: number, reason: SnapshotProblem): SnapshotLoadFailure => ({
  kind: "invalid",
  offset,
  reason,
});

/**
 * Yields the blocks of a format 1 snapshot in order. The last item is either the end block or a
 * failure.
 */
export function* readFormat1Blocks(
  source: ByteSource,
): Generator<SnapshotPart | SnapshotLoadFailure> {
  let header: Header | null = null;
  let position = { offset: 0, checksum: 0 };
  for (let count = 0; ; count++) {
    const { offset } = position;
    const block = readBlock(source, position);
    if (typeof block === "string") return yield invalid(offset, block);
    const { kind, payload, length, checksum } = block;
    position = { offset: offset + length, checksum };
    if (header === null) {
      header = isFormat1Snapshot(source) ? readHeader(payload) : null;
      if (header === null) return yield invalid(offset, "malformed");
      yield { kind: "header", offset, length, header };
    } else if (kind === 2) {
      if (readU48(payload, 0) !== count) return yield invalid(offset, "malformed");
      if (position.offset < source.size) return yield invalid(position.offset, "trailing-data");
      const id = { last: header.last, bytes: position.offset, checksum };
      return yield { kind: "end", offset, length, id };
    } else yield { kind: "section", offset, length, block: { kind, bytes: payload } };
  }
}

function readHeader(payload: Uint8Array): Header | null {
  const configuration = readConfiguration(payload, 34, payload.length);
  if (configuration === null) return null;
  return {
    cluster: readU48(payload, 10),
    last: { index: logIndex(readU48(payload, 16)), term: term(readU48(payload, 22)) },
    time: millis(readU48(payload, 28)),
    configuration,
  };
}

/** Loads a format 1 snapshot. `expected` is the ID that it must have, or null to accept any. */
export function loadFormat1Snapshot(
  source: ByteSource,
  expected: SnapshotId | null,
): Format1Snapshot | SnapshotLoadFailure {
  let reader: SectionReader | null = null;
  for (const part of readFormat1Blocks(source)) {
    if (part.kind === "invalid") return part;
    if (part.kind === "header") reader = new SectionReader(part.header);
    else if (reader === null) break;
    else if (part.kind === "section") {
      if (!reader.add(part.block)) return invalid(part.offset, "malformed");
    } else {
      const { id } = part;
      if (expected !== null && !snapshotIdsEqual(expected, id)) return invalid(0, "id-mismatch");
      return { kind: "loaded", header: reader.header, id, format1Store: reader.store };
    }
  }
  return invalid(0, "malformed");
}

/**
 * Loads section blocks into a format 1 store. Each `#read…` method parses the item at `at` and
 * returns its end offset, or null if the item is malformed.
 */
class SectionReader {
  readonly header: Header;
  readonly store = createFormat1Store();
  #session: Format1Session | null = null;

  constructor(header: Header) {
    this.header = header;
  }

  /** Loads one section block. Returns false if it is malformed. */
  add({ kind, bytes }: { readonly kind: number; readonly bytes: Uint8Array }): boolean {
    let at: number | null = 0;
    while (at !== null && at < bytes.length) {
      if (kind === 16) at = this.#readKey(bytes, at);
      else if (kind === 17) at = this.#readSessionItem(bytes, at);
      else at = kind === 18 ? this.#readLeaseItem(bytes, at) : null;
    }
    return at === bytes.length;
  }

  #readKey(bytes: Uint8Array, at: number): number | null {
    const keyAt = at + 12;
    if (keyAt > bytes.length) return null;
    const valueAt = keyAt + readU16(bytes, at);
    const end = valueAt + readU32(bytes, at + 2);
    const key = toBinaryString(bytes.subarray(keyAt, valueAt));
    const written = revision(readU48(bytes, at + 6));
    if (key === "" || key.length > format1Limits.keyBytesMax) return null;
    if (written === 0 || written > this.header.last.index) return null;
    const value = bytes.subarray(valueAt, end);
    this.store.keys.set(key, { value, revision: written, lease: noLease });
    return end;
  }

  #readSessionItem(bytes: Uint8Array, at: number): number | null {
    if (bytes[at] === 1 && at + 19 <= bytes.length) {
      const lastUsed = millis(readU48(bytes, at + 7));
      this.#session = { lastUsed, acknowledged: readU48(bytes, at + 13), replies: new Map() };
      this.store.sessions.set(readU48(bytes, at + 1), this.#session);
      return at + 19;
    }
    if (bytes[at] !== 2 || at + 11 > bytes.length || this.#session === null) return null;
    const end = at + 11 + readU32(bytes, at + 7);
    const current = revision(this.header.last.index);
    const reply = decodeFormat1Reply(bytes.subarray(at + 11, end), current);
    if (reply === null) return null;
    this.#session.replies.set(readU48(bytes, at + 1), reply);
    return end;
  }

  #readLeaseItem(bytes: Uint8Array, at: number): number | null {
    const { keys, leases } = this.store;
    // Skip the item that holds the cluster time. The snapshot's header has the same time or a later
    // one.
    if (bytes[at] === 1) return at + 7;
    if (bytes[at] === 2 && at + 20 <= bytes.length) {
      leases.set(readU48(bytes, at + 1), {
        origin: bytes[at + 7] === 0 ? "grant" : "put",
        ttlMs: readU48(bytes, at + 8),
        deadline: millis(readU48(bytes, at + 14)),
        keys: new Set(),
      });
      return at + 20;
    }
    if (bytes[at] !== 3 || at + 9 > bytes.length) return null;
    const id = readU48(bytes, at + 1);
    const end = at + 9 + readU16(bytes, at + 7);
    const key = toBinaryString(bytes.subarray(at + 9, end));
    const item = keys.get(key);
    const lease = leases.get(id);
    if (item === undefined || lease === undefined) return null;
    keys.set(key, { ...item, lease: id });
    lease.keys.add(key);
    return end;
  }
}
