/**
 * The messages with which a backup reads from one node: its snapshot file in chunks, and the changes of its state machine. Every
 * request names all that it wants, so requests can be repeated, and several can be in flight.
 */
import { array, bytes, index, revision, struct, uint, union, type ValueOf } from "./schema.ts";

/** Size of a chunk, except for the last one of a file. */
export const backupChunkBytes = 1 << 19;

export const ttlQueryLeasesMax = 4096;

const backupQuery = union({
  /** Asks for a snapshot that contains this log entry. If the node has none, it takes one. */
  snapshot: [0, { index }],
  /** `index` is that of the last entry in the snapshot. */
  chunk: [1, { index, offset: uint }],
  /** The node returns the first of these revisions, as many as fit. `skip`: changes of the first one that have arrived before. */
  changes: [2, { from: revision, to: revision, skip: uint }],
  /** A backup has stored this revision, and with it every write that is older than `ageMs`. */
  stored: [3, { revision, ageMs: uint }],
  /** Asks for the TTLs of leases that may have ended, in a page without changes. For nodes that support feature level 3. */
  ttls: [4, { leases: array(uint, ttlQueryLeasesMax) }],
});
export type BackupQuery = ValueOf<typeof backupQuery>;

/** The queries that the state machine answers. */
export type ChangesQuery = Extract<BackupQuery, { kind: "changes" | "ttls" }>;

export const isChangesQuery = (query: BackupQuery): query is ChangesQuery =>
  query.kind === "changes" || query.kind === "ttls";

const backupAnswer = union({
  /** The node does not have it yet. */
  pending: [0, {}],
  /** The node does not have it any more. */
  gone: [1, {}],
  snapshot: [2, { index, bytes: uint }],
  /** A chunk, or changes as the state machine encodes them. */
  data: [3, { bytes: bytes(Number.POSITIVE_INFINITY) }],
  noted: [4, {}],
});
export type BackupAnswer = ValueOf<typeof backupAnswer>;

export const backupRequestSchema = struct({ id: uint, query: backupQuery });
export type BackupRequest = ValueOf<typeof backupRequestSchema>;

export const backupResponseSchema = struct({ id: uint, answer: backupAnswer });
