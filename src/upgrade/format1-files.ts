/**
 * Names of the files used by format 1 and by the conversion. Segments and snapshots are named as in
 * storage/file-names.ts.
 *
 *   node1.home-7             the location file (storage/copy-detection.ts)
 *   node1.log.cut-41216      backup of a torn write
 *   converted.snap           the cluster's state in format 2, which every node starts from
 *   node1.snap.converted     this node's copy of that state, before it gets its final name
 *   node1.log.converting     the new journal while it is being written
 *   node1.log.converted      the new journal once it is complete
 *   format-1/                copies of the original files
 */
import type { NodeId } from "../base/ids.ts";
import type { LocationFormat } from "../storage/copy-detection.ts";
import { locationFileName } from "../storage/file-names.ts";
import { batchHeaderRecordBytes } from "../storage/record.ts";

/**
 * Describes the location files of format 1. Such a file records where the journal ends, and that
 * position may include a final batch header that was never synced to disk.
 */
export const format1Location: LocationFormat = {
  word: "home",
  unsyncedBytesMax: batchHeaderRecordBytes,
};

export const originalsFolderName = "format-1";

export const convertedStateName = "converted.snap";

export const convertedSnapshotName = (node: NodeId): string => `node${node}.snap.converted`;

export const convertedJournalName = (node: NodeId, state: "incomplete" | "complete"): string =>
  `node${node}.log.${state === "complete" ? "converted" : "converting"}`;

/** Returns the advice to print when `detectFormat` cannot determine a journal's format. */
export const unknownFormatAdvice = (folder: string, node: NodeId): string =>
  `the files of node${node} do not record their format and are treated as format 2; if the first release wrote them, ` +
  `keep their revisions: touch ${folder}/${locationFileName(node, 1, format1Location.word)}, then accept them again`;

/**
 * Matches the file names listed at the top of this module, except for the folder of originals.
 * `cluster up --fresh` deletes these files.
 */
export const format1FilePattern =
  /^(node\d+\.(home(-\d+|\.new)|log\.(cut(-\d+)+|converting|converted)|snap\.converted)|converted\.snap(\.new)?)$/;

/**
 * Renames the fields of a format 1 `cluster.json` to their current names. The version number in the
 * file is the same in both formats, so it cannot be used to tell them apart. A file may also mix
 * old and new names, because the second release renamed only some of the fields.
 */
export function upgradeClusterJson(json: Record<string, unknown>): Record<string, unknown> {
  const { founders, highest, clientSecretFile: _, nodes, ...rest } = json;
  return {
    ...(founders === undefined ? {} : { initialNodeCount: founders, highestNodeId: highest }),
    ...rest,
    nodes: (nodes as Record<string, unknown>[]).map(({ joined, ...node }) =>
      joined === undefined ? node : { ...node, joinedAs: joined },
    ),
  };
}
