/**
 * Replaces a node's files with a format 2 journal, after copying the originals to another folder.
 *
 * If the process crashes before the new journal is renamed to `node1.log.converted`, the old
 * journal is left unchanged. If it crashes after the rename, `finishReplacement` performs the
 * remaining steps.
 */

import { assert } from "../base/assert.ts";
import { emptyBytes } from "../base/bytes.ts";
import { type NodeId, noIndex, noTerm } from "../base/ids.ts";
import { emptyConfiguration } from "../raft/membership.ts";
import type { Configuration } from "../raft/types.ts";
import { confirmedSource } from "../storage/confirmed-reads.ts";
import { checkNotCopied, recordLocation } from "../storage/copy-detection.ts";
import type { Disk } from "../storage/disk.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  locationFileName,
  locationFileNumbers,
  repairedSegmentName,
  type StoredSnapshotId,
  snapshotName,
  snapshotNames,
  temporaryLocationFileName,
  temporarySegmentName,
} from "../storage/file-names.ts";
import { encodeSegmentHeader, type SegmentHeader } from "../storage/record.ts";
import { type ByteSource, readFirstHeader } from "../storage/record-reader.ts";
import { clusterFileName, filesOf, hasFormat1ClusterFile } from "./detect-format.ts";
import { convertedJournalName, convertedSnapshotName, format1Location } from "./format1-files.ts";

export type NewJournal = Pick<
  SegmentHeader,
  "identity" | "segment" | "openCount" | "hardState" | "peers"
> & {
  /** The snapshot that the new journal starts from, or null if its log is empty. */
  readonly snapshot: {
    readonly id: StoredSnapshotId;
    readonly configuration: Configuration;
    readonly bytes: Uint8Array;
  } | null;
};

export function replaceJournal(
  { disk, originals }: { readonly disk: Disk; readonly originals: Disk },
  { snapshot, ...fields }: NewJournal,
): void {
  const { node } = fields.identity;
  copyOriginals({ from: disk, to: originals }, node);
  if (snapshot !== null) writeSynced(disk, convertedSnapshotName(node), [snapshot.bytes]);
  const previous = snapshot?.id.last ?? { index: noIndex, term: noTerm };
  const header = encodeSegmentHeader({
    ...fields,
    previousChecksum: 0,
    previous,
    commitIndex: previous.index,
    snapshot: snapshot?.id ?? null,
    configuration: snapshot?.configuration ?? emptyConfiguration,
  });
  const incomplete = convertedJournalName(node, "incomplete");
  writeSynced(disk, incomplete, [header]);
  disk.syncFolder();
  disk.rename(incomplete, convertedJournalName(node, "complete"));
  disk.syncFolder();
  finishReplacement(disk, node);
}

export const isReplacementInterrupted = (disk: Disk, node: NodeId): boolean =>
  disk.list().includes(convertedJournalName(node, "complete"));

/**
 * Removes the old files and moves the converted journal into place. The function is safe to rerun
 * after a crash. Each step is durable before the next step begins, and a rerun skips the completed
 * steps.
 */
export function finishReplacement(disk: Disk, node: NodeId): void {
  const complete = convertedJournalName(node, "complete");
  const first = readFirstHeader(confirmedSource(disk, complete));
  assert(first !== null, "the new journal was synced before it got its name");
  const { segment, snapshot } = first.record;
  if (locationFileNumbers(node, disk.list(), format1Location.word).length > 0) {
    // If a crash interrupted the conversion, this data folder may be a copy that was made after the
    // crash. Writing the new location file would make such a copy look like the original, so check
    // for a copy first.
    checkNotCopied(disk, node, format1Location);
    recordLocation(disk, node, { segment, bytes: first.length });
    removeAll(disk, locationNames(node, disk.list()));
  }
  if (snapshot === null || disk.list().includes(convertedSnapshotName(node)))
    removeAll(disk, snapshotNames(node, disk.list()));
  if (snapshot !== null && disk.list().includes(convertedSnapshotName(node)))
    disk.rename(convertedSnapshotName(node), snapshotName(node, snapshot));
  removeAll(disk, segmentNames(node, disk.list()));
  disk.rename(complete, activeSegmentName(node));
  disk.syncFolder();
}

function removeAll(disk: Disk, names: readonly string[]): void {
  for (const name of names) disk.remove(name);
  disk.syncFolder();
}

function locationNames(node: NodeId, names: readonly string[]): readonly string[] {
  const { word } = format1Location;
  return [
    ...names.filter((name) => name === temporaryLocationFileName(node, word)),
    ...locationFileNumbers(node, names, word).map((number) => locationFileName(node, number, word)),
  ];
}

function segmentNames(node: NodeId, names: readonly string[]): readonly string[] {
  const others = [
    temporarySegmentName(node),
    repairedSegmentName(node, "incomplete"),
    repairedSegmentName(node, "complete"),
    activeSegmentName(node),
  ];
  return [...closedSegmentNames(node, names), ...others.filter((name) => names.includes(name))];
}

function copyOriginals(
  { from, to }: { readonly from: Disk; readonly to: Disk },
  node: NodeId,
): void {
  const filesOfNode = (names: readonly string[]) => [
    ...segmentNames(node, names),
    ...snapshotNames(node, names),
    ...locationNames(node, names),
  ];
  // Discard the copies from any earlier attempt. They may be incomplete, and the node may have run
  // since then.
  for (const name of filesOfNode(to.list())) to.remove(name);
  for (const name of filesOfNode(from.list()))
    writeSynced(to, name, chunksOf(confirmedSource(from, name)));
  // Keep the original `cluster.json` too, because `cluster up` rewrites it after the conversion.
  if (hasFormat1ClusterFile(filesOf(from)))
    writeSynced(to, clusterFileName, chunksOf(confirmedSource(from, clusterFileName)));
  to.syncFolder();
}

const chunkBytes = 1 << 22;

function* chunksOf({ size, read }: ByteSource): Generator<Uint8Array> {
  for (let at = 0; at < size; at += chunkBytes) yield read(at, chunkBytes);
}

/**
 * Writes and syncs a file, replacing any existing file with the same name. The file's directory
 * entry is not durable until the folder is also synced.
 */
export function writeSynced(disk: Disk, name: string, chunks: Iterable<Uint8Array>): void {
  if (disk.list().includes(name)) removeAll(disk, [name]);
  disk.create(name, emptyBytes);
  for (const chunk of chunks) disk.append(name, chunk);
  disk.sync(name);
}
