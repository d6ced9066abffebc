/** Locates the segment files of a node's journal in its data folder. */

import type { NodeId } from "../base/ids.ts";
import { confirmedSource } from "./confirmed-reads.ts";
import type { Disk } from "./disk.ts";
import { activeSegmentMissingError, type JournalLocation } from "./errors.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  completeSnapshotNames,
  temporarySegmentName,
} from "./file-names.ts";
import { isOnlyMember } from "./only-member.ts";
import { fileSource, readFirstHeader } from "./record-reader.ts";
import type { SegmentFile } from "./segment-reader.ts";

export type SegmentFiles = {
  /** The segments in log order, with the active one last. Empty if there is no journal. */
  readonly files: readonly SegmentFile[];
  /**
   * The name of a temporary segment file left behind by a crash, or null if there is none. If
   * `files` also lists this file, the file must be renamed to become the active segment.
   */
  readonly temporary: string | null;
};

/**
 * Finds the segments of a node's journal. A crash can leave an extra file, `node1.log.new`:
 *
 * - If there is an active segment, the file was never used and should be removed.
 * - If there are closed segments but no active one, a rotation was interrupted before its last
 *   step, and this file is the active segment.
 * - If there are no other segments, the file is the active segment if its header has a segment
 *   number above 1. Otherwise, the file was never used and should be removed.
 *
 * Throws an `OperatorError` if the active segment is missing in a way that a crash cannot explain.
 */
export function findSegmentFiles(disk: Disk, node: NodeId): SegmentFiles {
  const found = findRemainingSegments(disk, node);
  if (found.files.at(-1)?.role === "active") return found;
  const hasClosedSegments = found.files.length > 0;
  // If a snapshot exists, the folder must not count as empty. Otherwise the node would create a new
  // journal and delete the snapshot, which may be all that is left of the store.
  if (!hasClosedSegments && completeSnapshotNames(node, disk.list()).length === 0) return found;
  const location = describeJournal(disk, node);
  throw activeSegmentMissingError(location, activeSegmentName(node), { hasClosedSegments });
}

/**
 * Returns the details about a journal that error messages need. This function reads the whole last
 * segment, so call it only after a failure.
 */
export const describeJournal = (disk: Disk, node: NodeId): JournalLocation => ({
  folder: disk.folder,
  node,
  isAlone: isOnlyMember(findRemainingSegments(disk, node).files),
});

/** Like `findSegmentFiles`, but tolerates a missing active segment. */
export function findRemainingSegments(disk: Disk, node: NodeId): SegmentFiles {
  const names = disk.list();
  const temporary = names.includes(temporarySegmentName(node)) ? temporarySegmentName(node) : null;
  const closed = closedSegmentNames(node, names).map((name) =>
    openSegmentFile(disk, name, "closed"),
  );
  if (names.includes(activeSegmentName(node))) {
    return {
      files: [...closed, openSegmentFile(disk, activeSegmentName(node), "active")],
      temporary,
    };
  }
  if (temporary !== null && (closed.length > 0 || segmentNumber(disk, temporary) > 1))
    return { files: [...closed, openSegmentFile(disk, temporary, "active")], temporary };
  return { files: closed, temporary };
}

/**
 * Opens a segment for both ordinary reads and confirmed reads, which are repeated until two results
 * in a row match. The caller must hold the journal's lock.
 */
export const openSegmentFile = (
  disk: Disk,
  name: string,
  role: SegmentFile["role"],
): SegmentFile => ({
  name,
  role,
  source: fileSource(disk, name),
  confirmed: confirmedSource(disk, name),
});

/** Returns the segment number in a file's header, or 0 if the header is unreadable. */
const segmentNumber = (disk: Disk, name: string): number =>
  readFirstHeader(confirmedSource(disk, name))?.record.segment ?? 0;
