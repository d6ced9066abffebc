/**
 * The only member of a cluster keeps old segments just for `inspect`. Its snapshot covers these
 * *history segments*, and it has no follower that could need them, so it starts without reading
 * them. Its startup time is then independent of how much history it keeps.
 */
import type { NodeId } from "../base/ids.ts";
import { memberIds } from "../raft/membership.ts";
import type { Configuration } from "../raft/types.ts";
import { completeSnapshotNames, parseClosedSegmentName, parseSnapshotName } from "./file-names.ts";
import { readFirstHeader } from "./record-reader.ts";
import type { ScanResult } from "./scan.ts";
import type { SegmentFile } from "./segment-reader.ts";

export const isOnlyMemberOf = (configuration: Configuration, node: NodeId): boolean =>
  memberIds(configuration).join() === `${node}`;

/**
 * Returns how many of the first `files` appear to be history segments. `names` lists the folder.
 * The count is based only on file names and the active segment's header, so confirm it by passing a
 * scan of the other files to `isSufficient`.
 */
export function countHistorySegments(
  node: NodeId,
  files: readonly SegmentFile[],
  names: readonly string[],
): number {
  // A crash can leave several snapshots behind. The active one is not older than the first.
  const snapshotIndex = parseSnapshotName(completeSnapshotNames(node, names)[0] ?? "");
  if (snapshotIndex === null || files.length < 2) return 0;
  const active = readFirstHeader(files.at(-1)!.source)?.record;
  if (active === undefined || !isOnlyMemberOf(active.configuration, node)) return 0;
  // A segment ends before the number in the name of the next one (see file-names.ts).
  const ends = files
    .slice(1)
    .map(({ name }) => (parseClosedSegmentName(node, name) ?? active.previous.index + 1) - 1);
  const firstNeeded = ends.findIndex((end) => end > snapshotIndex);
  return firstNeeded < 0 ? ends.length : firstNeeded;
}

/**
 * Returns whether a node can start from a scan that left out the history segments. The scan must
 * have used `from: "first-segment"`, which reports a problem unless the snapshot covers them.
 */
export const isSufficient = (node: NodeId, { state, problem }: ScanResult): boolean =>
  state !== null &&
  (problem === null || problem.kind === "torn-write") &&
  isOnlyMemberOf(state.configuration, node);
