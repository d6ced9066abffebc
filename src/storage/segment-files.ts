/** Finds the files of a node's journal in its folder. */

import type { NodeId } from "../base/ids.ts";
import type { Disk } from "./disk.ts";
import { activeSegmentMissingError } from "./errors.ts";
import { activeSegmentName, closedSegmentNames, temporarySegmentName } from "./file-names.ts";
import { fileSource } from "./record-reader.ts";
import type { SegmentFile } from "./scan.ts";
import { scanJournal } from "./scan.ts";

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
  if (temporary === null) {
    if (closed.length > 0)
      throw activeSegmentMissingError({ folder: disk.folder, node }, activeSegmentName(node));
    return { files: [], temporary };
  }
  const candidate = openSegmentFile(disk, temporary, "active");
  if (closed.length === 0 && segmentNumber(candidate) <= 1) return { files: [], temporary };
  return { files: [...closed, candidate], temporary };
}

const openSegmentFile = (disk: Disk, name: string, role: SegmentFile["role"]): SegmentFile => ({
  name,
  role,
  source: fileSource(disk, name),
});

/** Returns 0 if the header is not readable. */
const segmentNumber = (file: SegmentFile): number =>
  scanJournal([file], { from: "any-segment", keep: "nothing" }).first?.segment ?? 0;
