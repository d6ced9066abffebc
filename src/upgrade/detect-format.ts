/**
 * Finds out whether a journal has format 1. Its segments have the same version numbers as those of format 2, so the
 * evidence is, in this order:
 *
 *   1. the version of its newest snapshot
 *   2. the first entry that only one of the formats can decode (format1-commands.ts)
 *   3. the name of its location file
 *   4. the fields of `cluster.json`
 *
 * A journal without any of these contains only registrations and plain puts. Both formats give it the same keys and
 * values, but format 2 gives them lower revisions.
 */

import { decodeUtf8 } from "../base/bytes.ts";
import { isNodeId, type NodeId } from "../base/ids.ts";
import { decodeTextFile } from "../base/text-file.ts";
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
import { decodeCommand } from "../store/operations/encoding.ts";
import { viewPlainPut } from "../store/operations/plain-put.ts";
import { decodeFormat1Command } from "./format1-commands.ts";
import { convertedJournalName, convertedStateName, format1Location } from "./format1-files.ts";
import { readSnapshotVersion } from "./format1-snapshot.ts";

export type DataFormat = 1 | 2;

/** The files of a folder, read-only. */
export type FolderFiles = {
  readonly names: readonly string[];
  readonly open: (name: string) => ByteSource;
};

export const filesOf = (disk: Disk): FolderFiles => ({
  names: disk.list(),
  open: (name) => fileSource(disk, name),
});

/** Nearly every start of a node has only a location file of format 2. It must not read the complete log twice. */
const quickCheckBytesMax = 1 << 16;

/**
 * Returns null if there is no evidence. A journal has format 1 until its conversion is complete. "quick" reads only the
 * beginning of a log that has always had the location file of format 2.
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
  // The other nodes had format 1, and a converted journal has no old location file.
  const isLeftOver = old !== null && names.includes(convertedStateName);
  const format =
    formatOfCommands(openEach(segments, open)) ?? (isLeftOver ? 1 : formatOfLocation(old, current));
  return format ?? (hasFormat1ClusterFile(files) ? 1 : null);
}

/** Whether the journal has commands, but there is no evidence of their format. */
export const isFormatUnknown = (files: FolderFiles, node: NodeId): boolean =>
  detectFormat(files, node, "complete") === null && hasEntry(files, node, "command");

/** Whether the journal has a feature level above 1. A release without levels refuses it then. */
export function hasRaisedLevel(files: FolderFiles, node: NodeId): boolean {
  const { names, open } = files;
  const snapshots = snapshotNames(node, names).filter((name) => parseSnapshotName(name) !== null);
  // After a crash, it is not known here which of several snapshots is active.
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
    // A damaged file is no evidence.
    return false;
  }
}

export const isFormat1 = (disk: Disk, node: NodeId): boolean =>
  detectFormat(filesOf(disk), node, "complete") === 1;

/** Like `acceptCopy`. The new location file has the format of the journal, so that it is no false evidence. */
export const acceptCopyOfAnyFormat = (disk: Disk, node: NodeId): boolean =>
  acceptCopy(disk, node, isFormat1(disk, node) ? format1Location : undefined);

/** The nodes that have a journal among these files, sorted. */
export function nodesInFolder(names: readonly string[]): readonly NodeId[] {
  const pattern = /^node(\d+)\.(\d{15}\.log|log(\.repaired|\.converted)?)$/;
  const ids = names.map((name) => Number(pattern.exec(name)?.[1])).filter(isNodeId);
  return [...new Set(ids)].sort((a, b) => a - b);
}

/** A complete repaired journal replaces the others. */
function segmentNames(node: NodeId, names: readonly string[]): readonly string[] {
  const repaired = repairedSegmentName(node, "complete");
  if (names.includes(repaired)) return [repaired];
  const active = names.filter((name) => name === activeSegmentName(node));
  return [...closedSegmentNames(node, names), ...active];
}

/** Reads each segment up to its first invalid record. */
function* entriesIn(segments: Iterable<ByteSource>): Generator<Entry> {
  for (const source of segments) {
    const reader = new RecordReader(source);
    for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
      const { record } = next;
      if (record.kind === "entry") yield record.entry;
    }
  }
}

/** Returns null if all commands are the same in both formats. */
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

/** A journal can have both kinds of location file. It has format 2 only if a node has written to it as such. */
function formatOfLocation(old: JournalEnd | null, current: JournalEnd | null): DataFormat | null {
  if (old === null) return current === null ? null : 2;
  if (current === null) return 1;
  return (current.segment - old.segment || current.bytes - old.bytes) > 0 ? 2 : 1;
}

/** The end in the newest location file of one kind; null if there is no such file. */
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
