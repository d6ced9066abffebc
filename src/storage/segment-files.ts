/** Finds the files of a node's journal in its folder. */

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
  /** In log order, the active one last. Empty if there is no journal. */
  readonly files: readonly SegmentFile[];
  /** An unfinished new file. If it is also in `files`, it has to be renamed to the active file. */
  readonly temporary: string | null;
};

/**
 * Finds the files of a node's journal. After a crash there can be one more file, `node1.log.new`:
 *   with an active file, or alone              it was never used and is removed
 *   with closed files but no active file       a rotation lacks its last step: this is the active file
 *
 * Throws an OperatorError if the active file is missing and a crash cannot be the reason.
 */
export function findSegmentFiles(disk: Disk, node: NodeId): SegmentFiles {
  const found = findRemainingSegments(disk, node);
  if (found.files.at(-1)?.role === "active") return found;
  const hasClosedSegments = found.files.length > 0;
  // A new journal would remove the snapshot, which may be all that is left of the store.
  if (!hasClosedSegments && completeSnapshotNames(node, disk.list()).length === 0) return found;
  const location = describeJournal(disk, node);
  throw activeSegmentMissingError(location, activeSegmentName(node), { hasClosedSegments });
}

/** What an error says about a journal. It reads the last file, so call it only after a failure. */
export const describeJournal = (disk: Disk, node: NodeId): JournalLocation => ({
  folder: disk.folder,
  node,
  isAlone: isOnlyMember(findRemainingSegments(disk, node).files),
});

/** Like `findSegmentFiles`, but the active file may be missing. */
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

/** The caller must have locked the journal. */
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

/** Returns 0 if the header is not readable. */
const segmentNumber = (disk: Disk, name: string): number =>
  readFirstHeader(confirmedSource(disk, name))?.record.segment ?? 0;
