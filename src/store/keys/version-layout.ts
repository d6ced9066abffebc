/**
 * Defines the in-memory layout of the versions and changes in the key table (key-table.ts).
 *
 * Each version is a RECORD in a slab (slab-allocator.ts). In the layout below, a word is 32 bits,
 * and a number is a 48-bit value stored in two words, low word first. The top 16 bits of the
 * numbers at offsets 8, 32 and 56 together hold `expiresAt` at the time of the write, or 0 if the
 * key has no TTL.
 *
 * ```
 *  0  word    key hash, the seed of the item hash (content-hash.ts). Needed only for the current
 *             version of a live key. While a version loaded from a snapshot is pending, this
 *             word holds its position in the queue of version-loader.ts.
 *  4  word    item hash, the item's contribution to the content hash
 *  8  number  revision
 * 16  word    key length
 * 20  word    value length, or -1 for a tombstone
 * 24  word    slab pointer + 1 of the previous version, or 0 if there is none
 * 28  word    version: number of writes since the key was created
 * 32  number  revision at which the key was created
 * 40  number  lease ID, or 0. The top 16 bits hold the lease tag (lease-tags.ts).
 * 48  word    ordinal: number of earlier versions of the key, including deletions
 * 52  word    slab pointer + 1 of the last milestone, or 0 if there is none. A milestone is an
 *             earlier version whose ordinal is a multiple of `milestoneDistance`.
 * 56  number  revision of that milestone
 * 64  word    position in `#changes` of the change that wrote this version, modulo 2^32
 * 68  word    author number (access-table.ts), or 0
 * 72          the key, followed by the value or by the value's handle in `ExternalValues`
 * ```
 */
import { type ByteRange, emptyBytes } from "../../base/bytes.ts";
import { noRevision } from "../../base/ids.ts";
import { joinWords } from "../../base/little-endian.ts";
import { type KeyMetadata, noLease } from "../operations/command.ts";
import { byteOffset, type SlabAllocator, type SlabPointer, slabIndex } from "./slab-allocator.ts";

/**
 * A view of a version whose key and value are stored back to back in `bytes`. The object is reused
 * for the next version.
 */
export type VersionView = KeyMetadata & {
  readonly authorNumber: number;
  readonly bytes: Uint8Array;
  readonly keyFrom: number;
  readonly keyLength: number;
  /** Length of the value in bytes, or null for a deletion. */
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

/**
 * Storage for large values outside the key table. It lets a tool read a store from files without
 * keeping a copy of the values in memory.
 */
export type ExternalValues = {
  /**
   * Values of at least this many bytes are stored externally, and shorter ones stay in the key
   * table. This threshold must be at least `handleBytes`.
   */
  readonly bytesMin: number;
  /** Registers a value and returns a handle for it, which must be less than 2^48. */
  add(value: ByteRange): number;
  read(handle: number, length: number): Uint8Array;
};

export const handleBytes = 6;

export const headerBytes = 72;
/** The `at...` constants are the offsets of a record's fields, in 32-bit words. */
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

/**
 * The columns of `KeyTable.#changes`, in the order in which `#recordChange` writes them. These
 * columns hold everything that compaction needs, so compaction never has to read the version
 * records.
 */
export const columns = {
  revisionLow: 0,
  revisionHigh: 1,
  /**
   * Slab pointer of the version that the change wrote. `replaced` points to the previous version,
   * or is `noRecord`.
   */
  written: 2,
  replaced: 3,
  /** The change's contribution to `historyBytes`. */
  bytes: 4,
  isDeletion: 5,
} as const;

export const tombstone = -1;
export const uint32Range = 2 ** 32;
/**
 * Number of versions between milestones, which act as skip pointers in a key's version chain.
 * Searching a million versions of one key takes about two thousand steps.
 */
export const milestoneDistance = 1024;

/**
 * Bytes that `historyBytes` counts for each version in addition to the version's key and value.
 * This constant must never change, because it determines which revisions are compacted.
 */
export const versionOverheadBytes = 64;

/**
 * Writes the metadata of the record that starts at word `at`. Link the record to its previous
 * version before calling this function. Linking sets the record's milestone revision, which shares
 * a word with some of the metadata, so linking afterward would overwrite that metadata.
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

/** Reads the 48-bit number that starts at word `at`. */
export const readNumber = (words: Int32Array, at: number): number =>
  joinWords(words[at]! >>> 0, words[at + 1]! & 0xffff);

/** Links `record` into its key's version chain as the successor of `previous`. */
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
