/**
 * Detects whether a journal is in format 1. Segments have the same version numbers in both formats,
 * so detection relies on other evidence, in this order:
 *
 * 1. The version of the journal's newest snapshot.
 * 2. The first entry that only one of the formats can decode (format1-commands.ts).
 * 3. The name of the journal's location file.
 * 4. The fields in `cluster.json`.
 *
 * A journal with none of this evidence contains only session registrations and plain puts.
 * Replaying such a journal yields the same keys and values in both formats, but format 2 assigns
 * lower revisions.
 */

import { decodeUtf8 } from "../base/bytes.ts";
import { isNodeId, type NodeId } from "../base/ids.ts";
import { decodeTextFile } from "../base/text-file.ts";
import { decodeCommand } from "../operations/encoding.ts";
import { viewPlainPut } from "../operations/plain-put.ts";
import type { Entry } from "../raft/types.ts";
import { acceptCopy, parseLocation } from "../storage/copy-detection.ts";
import type { Disk } from "../storage/disk.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  locationFileName,
  locationFileNumbers,
  parseSnapshotName,
  repairedSegmentName,
  snapshotNames,
} from "../storage/file-names.ts";
import type { JournalEnd } from "../storage/journal.ts";
import { type ByteSource, fileSource, RecordReader } from "../storage/record-reader.ts";
import { snapshotVersions } from "../storage/snapshot.ts";
import { decodeFormat1Command } from "./format1-commands.ts";
import { convertedJournalName, convertedStateName, format1Location } from "./format1-files.ts";
import { readSnapshotVersion } from "./format1-snapshot.ts";

export type DataFormat = 1 | 2;

/** Read-only access to the files in a folder. */
export type FolderFiles = {
  readonly names: readonly string[];
  readonly open: (name: string) => ByteSource;
};

export const filesOf = (disk: Disk): FolderFiles => ({
  names: disk.list(),
  open: (name) => fileSource(disk, name),
});

/**
 * Maximum number of log bytes that a quick format check reads. The check runs on every node start,
 * and the journal is nearly always in format 2 already. Without this limit, a normal start could
 * read the whole log twice, once for the check and once to open the journal.
 */
const quickCheckBytesMax = 1 << 16;

/**
 * Returns the format of a node's journal, or null if there is no evidence for either format. A
 * journal counts as format 1 until its conversion is complete.
 *
 * In the common case, the journal has a format 2 location file and no format 1 location file. If
 * `effort` is "quick", the function then saves time by reading only the start of the log.
 */
export function detectFormat(
  files: FolderFiles,
  node: NodeId,
  effort: "quick" | "complete" = "quick",
): DataFormat | null {
  const { names, open } = files;
  if (names.includes(convertedJournalName(node, "complete"))) return 1;
  const snapshots = snapshotNames(node, names).filter((name) => parseSnapshotName(name) !== null);
  for (const name of snapshots.toSorted().reverse()) {
    const version = readSnapshotVersion(open(name));
    if (version !== null) return version === 1 ? 1 : 2;
  }
  const segments = segmentNames(node, names);
  if (segments.length === 0) return null;
  const old = recordedEnd(files, node, format1Location.word);
  const current = recordedEnd(files, node);
  if (effort === "quick" && old === null && current !== null) {
    const { size, read } = open(segments[0]!);
    return formatOfCommands([{ size: Math.min(size, quickCheckBytesMax), read }]) ?? 2;
  }
  // If `converted.snap` exists, the cluster was originally in format 1. Converting a journal
  // removes the journal's format 1 location file. If that location file still exists alongside
  // `converted.snap`, this journal has not been converted yet.
  const isLeftOver = old !== null && names.includes(convertedStateName);
  const format =
    formatOfCommands(openEach(segments, open)) ?? (isLeftOver ? 1 : formatOfLocation(old, current));
  return format ?? (hasFormat1ClusterFile(files) ? 1 : null);
}

/** Returns true if the journal contains commands but there is no evidence of their format. */
export const isFormatUnknown = (files: FolderFiles, node: NodeId): boolean =>
  detectFormat(files, node, "complete") === null && hasEntry(files, node, "command");

/**
 * Returns true if the journal's feature level is above 1. Releases that predate feature levels
 * reject such a journal.
 */
export function hasRaisedLevel(files: FolderFiles, node: NodeId): boolean {
  const { names, open } = files;
  const snapshots = snapshotNames(node, names).filter((name) => parseSnapshotName(name) !== null);
  // A crash can leave several snapshots behind, and we cannot tell here which one is active.
  // Conclude from the snapshots that the level was raised only if all of them record a feature
  // level.
  const hasLevel = (name: string): boolean =>
    (readSnapshotVersion(open(name)) ?? 0) >= snapshotVersions.withLevel;
  return (snapshots.length > 0 && snapshots.every(hasLevel)) || hasEntry(files, node, "level");
}

function hasEntry({ names, open }: FolderFiles, node: NodeId, kind: Entry["kind"]): boolean {
  for (const entry of entriesIn(openEach(segmentNames(node, names), open)))
    if (entry.kind === kind) return true;
  return false;
}

function* openEach(names: readonly string[], open: FolderFiles["open"]): Generator<ByteSource> {
  for (const name of names) yield open(name);
}

export const clusterFileName = "cluster.json";

export function hasFormat1ClusterFile({ names, open }: FolderFiles): boolean {
  if (!names.includes(clusterFileName)) return false;
  const { size, read } = open(clusterFileName);
  const bytes = read(0, size);
  try {
    return /"founders"\s*:/.test(decodeTextFile(bytes));
  } catch {
    // A file that cannot be decoded is not evidence that the folder uses format 1.
    return false;
  }
}

export const isFormat1 = (disk: Disk, node: NodeId): boolean =>
  detectFormat(filesOf(disk), node, "complete") === 1;

/**
 * Like `acceptCopy`, but writes the new location file in the journal's own format, so that it does
 * not mislead format detection later.
 */
export const acceptCopyOfAnyFormat = (disk: Disk, node: NodeId): boolean =>
  acceptCopy(disk, node, isFormat1(disk, node) ? format1Location : undefined);

/** Returns the sorted IDs of the nodes that have a journal among these files. */
export function nodesInFolder(names: readonly string[]): readonly NodeId[] {
  const pattern = /^node(\d+)\.(\d{15}\.log|log(\.repaired|\.converted)?)$/;
  const ids = names.map((name) => Number(pattern.exec(name)?.[1])).filter(isNodeId);
  return [...new Set(ids)].sort((a, b) => a - b);
}

/**
 * Returns the names of a node's segments in log order. A complete repaired journal supersedes all
 * other segments.
 */
function segmentNames(node: NodeId, names: readonly string[]): readonly string[] {
  const repaired = repairedSegmentName(node, "complete");
  if (names.includes(repaired)) return [repaired];
  const active = names.filter((name) => name === activeSegmentName(node));
  return [...closedSegmentNames(node, names), ...active];
}

/** Yields the entries in each segment, up to that segment's first invalid record. */
function* entriesIn(segments: Iterable<ByteSource>): Generator<Entry> {
  for (const source of segments) {
    const reader = new RecordReader(source);
    for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
      const { record } = next;
      if (record.kind === "entry") yield record.entry;
    }
  }
}

/**
 * Infers the format from the entries in the segments. Returns null if no entry distinguishes the
 * two formats.
 */
export function formatOfCommands(segments: Iterable<ByteSource>): DataFormat | null {
  for (const entry of entriesIn(segments)) {
    if (entry.kind === "noop" || entry.kind === "configuration") continue;
    if (entry.kind !== "command") return 2;
    const { body } = entry;
    if (viewPlainPut(body) !== null) continue;
    const isOld = decodeFormat1Command(body) !== null;
    if (isOld !== (decodeCommand(body) !== null)) return isOld ? 1 : 2;
  }
  return null;
}

/**
 * Infers the format from the location files, which record where the journal ended. `old` is the
 * position in the format 1 file, and `current` is the position in the format 2 file. If both files
 * exist, the journal is in format 2 only if `current` is past `old`.
 */
function formatOfLocation(old: JournalEnd | null, current: JournalEnd | null): DataFormat | null {
  if (old === null) return current === null ? null : 2;
  if (current === null) return 1;
  return (current.segment - old.segment || current.bytes - old.bytes) > 0 ? 2 : 1;
}

/**
 * Returns the journal's end position according to the node's newest location file, or null if there
 * is no location file. Only files whose names contain `word` are considered.
 */
export function recordedEnd(
  { names, open }: FolderFiles,
  node: NodeId,
  word?: string,
): JournalEnd | null {
  const number = locationFileNumbers(node, names, word).at(-1);
  if (number === undefined) return null;
  const { size, read } = open(locationFileName(node, number, word));
  return parseLocation(decodeUtf8(read(0, size)) ?? "")?.end ?? { segment: 0, bytes: 0 };
}
