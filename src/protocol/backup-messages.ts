/**
 * Messages that a backup uses to read from a node: the node's snapshot file in chunks, and the
 * changes to its state machine. Each request is self-contained, so requests can be retried and
 * several can be in flight at once.
 */
import { array, bytes, index, revision, struct, uint, union, type ValueOf } from "./schema.ts";

/** Size of a snapshot chunk. The last chunk of a file may be shorter. */
export const backupChunkBytes = 1 << 19;

export const ttlQueryLeasesMax = 4096;

const backupQuery = union({
  /**
   * Requests a snapshot that includes the log entry at `index`. The node creates such a snapshot if
   * it does not have one yet.
   */
  snapshot: [0, { index }],
  /**
   * Requests the chunk at `offset` of a snapshot. The snapshot is identified by `index`, its last
   * log index.
   */
  chunk: [1, { index, offset: uint }],
  /**
   * Requests the changes in a range of revisions. The node returns as many changes as fit in one
   * response, starting at revision `from`. It leaves out the first `skip` changes of that revision,
   * which the client has already received.
   */
  changes: [2, { from: revision, to: revision, skip: uint }],
  /**
   * Reports a backup's progress to the node. The backup is complete up to `revision`, and includes
   * every write made more than `ageMs` milliseconds ago.
   */
  stored: [3, { revision, ageMs: uint }],
  /**
   * Requests the TTLs of the given leases, some of which may have expired. The answer has the same
   * format as the answer to `changes`, but contains only the TTLs and no changes.
   */
  ttls: [4, { leases: array(uint, ttlQueryLeasesMax) }],
  /**
   * Like `changes`, but leaves out all keys under the caches' prefix. They do not count toward `skip`
   * either. The node must support feature level 9.
   */
  "changes-without-caches": [5, { from: revision, to: revision, skip: uint }],
});
export type BackupQuery = ValueOf<typeof backupQuery>;

/** The backup queries that are answered by the state machine. */
export type ChangesQuery = Extract<
  BackupQuery,
  { kind: "changes" | "changes-without-caches" | "ttls" }
>;

export const isChangesQuery = (query: BackupQuery): query is ChangesQuery =>
  query.kind === "changes" || query.kind === "changes-without-caches" || query.kind === "ttls";

const backupAnswer = union({
  /** The node does not have the requested data yet. */
  pending: [0, {}],
  /** The node no longer has the requested data. */
  gone: [1, {}],
  snapshot: [2, { index, bytes: uint }],
  /** A snapshot chunk, or a page of changes in the state machine's own encoding. */
  data: [3, { bytes: bytes(Number.POSITIVE_INFINITY) }],
  noted: [4, {}],
});
export type BackupAnswer = ValueOf<typeof backupAnswer>;

export const backupRequestSchema = struct({ id: uint, query: backupQuery });
export type BackupRequest = ValueOf<typeof backupRequestSchema>;

export const backupResponseSchema = struct({ id: uint, answer: backupAnswer });
