/**
 * The files of format 1 and of its conversion. Segments and snapshots have the names of storage/file-names.ts.
 *
 *   node1.home-7             the location file (storage/copy-detection.ts)
 *   node1.log.cut-41216      backup of a torn write
 *   converted.snap           the state of the cluster in format 2, from which every node starts
 *   node1.snap.converted     its copy for this node, before it gets its final name
 *   node1.log.converting     the new journal while it is written; .converted: complete
 *   format-1/                copies of the original files
 */
import type { NodeId } from "../base/ids.ts";
import type { LocationFormat } from "../storage/copy-detection.ts";
import { locationFileName } from "../storage/file-names.ts";
import { batchHeaderRecordBytes } from "../storage/record.ts";

/** The recorded end can include a final batch header that was never synced. */
export const format1Location: LocationFormat = {
  word: "home",
  unsyncedBytesMax: batchHeaderRecordBytes,
};

export const originalsFolderName = "format-1";

export const convertedStateName = "converted.snap";

export const convertedSnapshotName = (node: NodeId): string => `node${node}.snap.converted`;

export const convertedJournalName = (node: NodeId, state: "incomplete" | "complete"): string =>
  `node${node}.log.${state === "complete" ? "converted" : "converting"}`;

/** For a journal whose format `detectFormat` cannot find out. */
export const unknownFormatAdvice = (folder: string, node: NodeId): string =>
  `the files of node${node} do not show their format, and are used as format 2; if the first release wrote them, ` +
  `keep their revisions: touch ${folder}/${locationFileName(node, 1, format1Location.word)}, then accept them again`;

/** For `cluster up --fresh`: the names above, except for the originals. */
export const format1FilePattern =
  /^(node\d+\.(home(-\d+|\.new)|log\.(cut(-\d+)+|converting|converted)|snap\.converted)|converted\.snap(\.new)?)$/;

/**
 * Gives the fields of a `cluster.json` of format 1 today's names. It has the same version number. The second release has
 * rewritten such files with only some of the new names.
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
