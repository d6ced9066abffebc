/**
 * How the key table (key-table.ts) lays out versions and changes in memory.
 *
 * RECORD, in a slab (slab-allocator.ts). A number is two words, the low one first.
 * A number has 48 bits. The highest 16 bits at 8, 32 and 56 together are `expiresAt` as of the write; 0: none.
 *    0  word    hash of the key, the seed for the hash of the item (content-hash.ts). Only the version of a live key needs it.
 *               While a restored version is pending, this word is its position in the queue of version-loader.ts.
 *    4  word    hash of the item, its share of the content hash
 *    8  number  revision
 *   16  word    length of the key
 *   20  word    length of the value; -1: tombstone
 *   24  word    slab pointer + 1 of the previous version; 0: none
 *   28  word    version: number of writes since the key was created
 *   32  number  revision at which the key was created
 *   40  number  lease of the key; 0: none. Its tag (lease-tags.ts) is in the highest 16 bits.
 *   48  word    ordinal: number of earlier versions of the key, including deletions
 *   52  word    slab pointer + 1 of the last milestone: the last earlier version whose ordinal is a multiple of
 *               `milestoneDistance`; 0: none
 *   56  number  revision of the milestone
 *   64  word    position in `#changes` of the change that wrote this version, modulo 2^32
 *   68  word    author (access-table.ts); 0: none
 *   72          key, value; or instead of the value its handle in `ExternalValues`
 */
import { type ByteRange, emptyBytes } from "../../base/bytes.ts";
import { noRevision } from "../../base/ids.ts";
import { joinWords } from "../../base/little-endian.ts";
import { type KeyMetadata, noLease } from "../operations/command.ts";
import { byteOffset, type SlabAllocator, type SlabPointer, slabIndex } from "./slab-allocator.ts";

/** A version whose key and value lie in `bytes`, one after the other. The object is reused for the next version. */
export type VersionView = KeyMetadata & {
  readonly authorNumber: number;
  readonly bytes: Uint8Array;
  readonly keyFrom: number;
  readonly keyLength: number;
  /** null: a deletion. */
  readonly valueLength: number | null;
};

export type ReusedView = { -readonly [Field in keyof VersionView]: VersionView[Field] };

export const createView = (): ReusedView => ({
  bytes: emptyBytes,
  keyFrom: 0,
  keyLength: 0,
  valueLength: null,
  revision: noRevision,
  created: noRevision,
  version: 0,
  authorNumber: 0,
  lease: noLease,
  leaseTag: 0,
  expiresAt: undefined,
});

/** Keeps large values outside of the table. A tool that reads a store from files needs no copy of them. */
export type ExternalValues = {
  /** Shorter values stay in the table. At least `handleBytes`. */
  readonly bytesMin: number;
  /** Returns a handle below 2^48. */
  add(value: ByteRange): number;
  read(handle: number, length: number): Uint8Array;
};

export const handleBytes = 6;

export const headerBytes = 72;
/** Offsets in a record, in words. */
export const atKeyHash = 0;
export const atItemHash = 1;
export const atRevision = 2;
export const atKeyLength = 4;
export const atValueLength = 5;
export const atPrevious = 6;
export const atVersion = 7;
export const atCreated = 8;
export const atLease = 10;
export const atOrdinal = 12;
export const atMilestone = 13;
export const atMilestoneRevision = 14;
export const atChange = 16;
export const atAuthor = 17;
export const expiryWords = [atRevision + 1, atCreated + 1, atMilestoneRevision + 1] as const;

/** Columns of `#changes`, in the order in which `#recordChange` writes them. They contain all that compaction needs, so it does not read the versions. */
export const columns = {
  revisionLow: 0,
  revisionHigh: 1,
  /** The version that the change wrote, and the one that it replaced or `noRecord`. */
  written: 2,
  replaced: 3,
  /** The share of the change in `historyBytes`. */
  bytes: 4,
  isDeletion: 5,
} as const;

export const tombstone = -1;
export const uint32Range = 2 ** 32;
/** A search can jump from milestone to milestone. In a million versions of a key, it takes about two thousand steps. */
export const milestoneDistance = 1024;

/** What `historyBytes` counts for a version besides its key and value. It decides what is compacted, so it must not change. */
export const versionOverheadBytes = 64;

/**
 * Writes the metadata of the record that begins at word `at`. It shares words with the milestone, so link the record to its
 * previous version first.
 */
export function writeMetadata(words: Int32Array, at: number, metadata: KeyMetadata): void {
  const { revision, created, version, lease, leaseTag = 0, expiresAt } = metadata;
  words[at + atRevision] = revision;
  words[at + atRevision + 1] = revision / uint32Range;
  words[at + atCreated] = created;
  words[at + atCreated + 1] = created / uint32Range;
  words[at + atVersion] = version;
  words[at + atLease] = lease;
  words[at + atLease + 1] = (leaseTag << 16) | (lease / uint32Range);
  words[at + atMilestoneRevision + 1]! &= 0xffff;
  if (expiresAt === undefined) return;
  for (let part = 0, rest = expiresAt; part < 3; part++, rest = Math.floor(rest / 0x10000))
    words[at + expiryWords[part]!]! |= rest << 16;
}

/** Reads the number that begins at word `at`. */
export const readNumber = (words: Int32Array, at: number): number =>
  joinWords(words[at]! >>> 0, words[at + 1]! & 0xffff);

/** Makes `record` the version after `previous`. */
export function linkVersion(
  slabs: SlabAllocator,
  record: SlabPointer,
  previous: SlabPointer,
): void {
  const words = slabs.words[slabIndex(record)]!;
  const at = byteOffset(record) >> 2;
  const oldWords = slabs.words[slabIndex(previous)]!;
  const oldAt = byteOffset(previous) >> 2;
  const ordinal = oldWords[oldAt + atOrdinal]!;
  const isMilestone = ordinal % milestoneDistance === 0;
  const revisionAt = oldAt + (isMilestone ? atRevision : atMilestoneRevision);
  words[at + atMilestone] = isMilestone ? previous + 1 : oldWords[oldAt + atMilestone]!;
  words[at + atMilestoneRevision] = oldWords[revisionAt]!;
  words[at + atMilestoneRevision + 1] = oldWords[revisionAt + 1]! & 0xffff;
  words[at + atOrdinal] = ordinal + 1;
  words[at + atPrevious] = previous + 1;
}
