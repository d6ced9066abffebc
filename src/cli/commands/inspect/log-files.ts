/**
 * Finds a node's log files and opens them read-only. The node may keep writing to the files, rotate
 * the log, and delete segments and snapshots at any time. A reader sees the files as they were when
 * the log was opened.
 */
import { existsSync, readdirSync, type Stats, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { bytesEqual, emptyBytes, fromBinaryString } from "../../../base/bytes.ts";
import { errorCode, type OperatorError } from "../../../base/error.ts";
import { isNodeId, type NodeId } from "../../../base/ids.ts";
import { diskError, type OpenFile, openFile, withDiskErrors } from "../../../platform/disk.ts";
import { defaultCostRule } from "../../../replica/snapshots/cost-policy.ts";
import { DiskError } from "../../../storage/disk.ts";
import { activeSegmentMissingError } from "../../../storage/errors.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  completeSnapshotNames,
  parseClosedSegmentName,
  segmentRole,
  temporarySegmentName,
} from "../../../storage/file-names.ts";
import { isOnlyMemberOf } from "../../../storage/history-segments.ts";
import { type JournalEnd, segmentBytesDefault } from "../../../storage/journal.ts";
import { frameBytes, type SegmentHeader } from "../../../storage/record.ts";
import {
  type ByteSource,
  findStartOfZeros,
  RecordReader,
  readFirstHeader,
} from "../../../storage/record-reader.ts";
import type { SegmentFile } from "../../../storage/scan.ts";
import { type FolderFiles, recordedEnd } from "../../../upgrade/detect-format.ts";
import {
  fileNotFoundError,
  isDirectoryError,
  notJournalError,
  notRegularFileError,
  truncatedTailError,
} from "./errors.ts";
import { PinnedFiles, withOpenFile } from "./pinned-files.ts";

/** A log segment, together with its path as the user would type it. */
export type LogFile = SegmentFile & { readonly path: string };

/** The files that make up one log, oldest first. */
export type LogFiles = {
  /** The path that the user passed. */
  readonly path: string;
  readonly node: NodeId | null;
  readonly files: readonly LogFile[];
  /**
   * The active segment, meaning the file that a running node may still append to. The active
   * segment is always last in `files`. This field is null if `files` has no active segment.
   */
  readonly active: OpenFile | null;
  /**
   * The position up to which the log is known to be synced to disk. The node records this position
   * in a separate file next to the log, called the location file. Null if that file is missing or
   * was not read.
   */
  readonly durableEnd: JournalEnd | null;
  /** The closed segments and the snapshots that existed when the log was opened. */
  readonly pinned: PinnedFiles;
  readonly close: () => void;
};

/**
 * Which files to open. "file" opens only the given files. "log" also opens the same node's older
 * segments, and opens each log only once. "recent" is like "file", but also opens the segments that
 * a single node has closed early (see `recentSegments`).
 */
export type SearchScope = "file" | "recent" | "log";

export function openLogs(paths: readonly string[], scope: SearchScope): readonly LogFiles[] {
  const unlessRemoved = (path: string, use: () => void): void => {
    try {
      use();
    } catch (error) {
      if (!wasRemovedByNode(path, paths)) throw error;
    }
  };
  for (const path of paths) unlessRemoved(path, () => checkPath(path));
  const opened: LogFiles[] = [];
  try {
    for (const path of scope === "log" ? lastOfEachLog(paths) : paths)
      unlessRemoved(path, () => opened.push(openLog(path, scope)));
  } catch (error) {
    for (const log of opened) log.close();
    throw error;
  }
  return opened;
}

/**
 * Returns whether `path` is an old segment that the node has deleted since the shell expanded a
 * pattern such as `node*.log`. Such a pattern also matches the active segment, and a node deletes
 * its oldest segment first.
 */
function wasRemovedByNode(path: string, paths: readonly string[]): boolean {
  const node = nodeOfFile(path);
  if (node === null || segmentRole(path) === "active") return false;
  const active = resolve(dirname(path), activeSegmentName(node));
  if (!paths.some((other) => resolve(other) === active)) return false;
  return closedPaths(path).every((other) => isBefore(path, other));
}

export function openLog(path: string, scope: SearchScope): LogFiles {
  const node = nodeOfFile(path);
  // We read the log's synced end position before opening the segments. If we opened the segments
  // first, a running node could append and sync more data between the two steps. The log would then
  // appear truncated.
  const durableEnd =
    node === null || scope !== "log" ? null : recordedEnd(folderFiles(dirname(path)), node);
  const needsSnapshots = scope === "log";
  const pinned = new PinnedFiles();
  let active: OpenFile | null = null;
  const close = (): void => {
    active?.close();
    pinned.close();
  };
  try {
    for (let attempt = 1; ; attempt++) {
      active?.close();
      active = null;
      if (segmentRole(path) === "active") active = openActiveFile(path);
      const closed =
        scope === "recent" && active !== null
          ? recentSegments(path, active)
          : [...earlierSegments(path, scope), ...(active === null ? [path] : [])];
      const snapshots = needsSnapshots ? snapshotPaths(path) : [];
      const isPinned = pinned.pin([...snapshots, ...closed]);
      const last = active === null ? [] : [createLogFile(active.path, frozen(active.source()))];
      // Start over if the node has rotated the log in the meantime, so that the opened file is no
      // longer the active one.
      if (active !== null && findFile(path)?.stat.ino !== active.inode) continue;
      // Also start over if it has deleted a file or completed a snapshot, which the active segment
      // may refer to. A file that stays missing is reported when it is read.
      const isCurrent =
        isPinned &&
        (!needsSnapshots || snapshotPaths(path).every((one) => snapshots.includes(one)));
      if (!isCurrent && attempt < openAttemptsMax) continue;
      const files = [...closed.map((one) => createLogFile(one, pinned.source(one))), ...last];
      if (node === null) files.forEach(checkMagic);
      return { path, node, files, active, durableEnd, pinned, close };
    }
  } catch (error) {
    close();
    throw error;
  }
}

const openAttemptsMax = 100;

/**
 * Returns a view of the active segment in which the preallocated zeros stay zeros, even after the
 * node has overwritten them. Later records could refer to a snapshot that was not pinned.
 */
function frozen(source: ByteSource): ByteSource {
  const { size } = source;
  const end = findStartOfZeros(source, 0);
  const read = (offset: number, length: number): Uint8Array => {
    if (offset + length <= end || end === size) return source.read(offset, length);
    const bytes = new Uint8Array(Math.max(0, Math.min(length, size - offset)));
    if (offset < end) bytes.set(source.read(offset, end - offset));
    return bytes;
  };
  return { size, read };
}

/** Returns the paths of the complete snapshots that belong to the log at `path`. */
function snapshotPaths(path: string): readonly string[] {
  const node = nodeOfFile(path);
  if (node === null) return [];
  const folder = dirname(path);
  return completeSnapshotNames(node, folderFiles(folder).names).map((name) => join(folder, name));
}

const earlierSegments = (path: string, scope: SearchScope): readonly string[] =>
  scope === "log" ? closedPaths(path).filter((other) => isBefore(other, path)) : [];

/**
 * The only member of a cluster closes its segments early, to start faster. Returns the segments
 * that would otherwise still be part of the active file, so that listing that file shows as much as
 * it does on any other node.
 */
function recentSegments(path: string, active: OpenFile): readonly string[] {
  const header = readFirstHeader(active.source())?.record;
  const node = nodeOfFile(path);
  if (header === undefined || node === null || !isOnlyMemberOf(header.configuration, node))
    return [];
  const { soleSegment } = defaultCostRule;
  const recent: string[] = [];
  let nextIndex = header.previous.index + 1;
  let totalBytes = 0;
  for (const closed of closedPaths(path).toReversed()) {
    const firstIndex = parseClosedSegmentName(node, basename(closed))!;
    const bytes = statOrNull(closed)?.size ?? 0;
    const isAtLimit = bytes >= soleSegment.bytes || nextIndex - firstIndex >= soleSegment.entries;
    totalBytes += bytes;
    if (!isAtLimit || totalBytes >= segmentBytesDefault) break;
    recent.unshift(closed);
    nextIndex = firstIndex;
  }
  return recent;
}

function openActiveFile(path: string): OpenFile {
  for (;;) {
    const found = findFile(path);
    if (found === null) throw new DiskError({ code: "missing", operation: "read", file: path });
    try {
      return openFile(found.path);
    } catch (error) {
      // A missing file is retried, because the node may have just renamed it.
      if (!(error instanceof DiskError) || error.code !== "missing") throw error;
    }
  }
}

/** How many times to look for a file during a rotation before reporting it as missing. */
const attemptsMax = 10;

/**
 * Finds the file that a path refers to, or returns null if the file does not exist.
 *
 * During a log rotation, the new active file has a temporary name. A crash in the middle of a
 * rotation leaves the file under that name. The file always exists under one of its two names, but
 * the node could rename the file between our checks of the two names. This function therefore
 * retries the search.
 */
function findFile(path: string): { readonly path: string; readonly stat: Stats } | null {
  const node = nodeOfFile(path);
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const stat = statOrNull(path);
    if (stat !== null) return { path, stat };
    if (node === null || segmentRole(path) === "closed" || closedPaths(path).length === 0)
      return null;
    const temporaryPath = join(dirname(path), temporarySegmentName(node));
    const temporaryStat = statOrNull(temporaryPath);
    if (temporaryStat !== null) return { path: temporaryPath, stat: temporaryStat };
  }
  return null;
}

/** Returns the header of the log's first segment, or null if that header is damaged. */
export function firstHeaderOf({ files: [file] }: LogFiles): SegmentHeader | null {
  const first = file === undefined ? null : new RecordReader(file.source).next();
  return first?.kind === "record" && first.record.kind === "header" ? first.record : null;
}

export const createLogFile = (path: string, source: ByteSource): LogFile => ({
  path,
  name: basename(path),
  role: segmentRole(path),
  source,
});

/**
 * Provides read access to the files in a folder. A file that cannot be read, for example because
 * the running node has deleted it, is treated as empty.
 */
export function folderFiles(folder: string): FolderFiles {
  const readOr = <T>(name: string, fallback: T, use: (source: ByteSource) => T): T => {
    try {
      return withOpenFile(join(folder, name), use);
    } catch (error) {
      if (error instanceof DiskError) return fallback;
      throw error;
    }
  };
  return {
    names: withDiskErrors("list", folder, () => readdirSync(resolve(folder))),
    open: (name) => ({
      size: readOr(name, 0, ({ size }) => size),
      read: (offset, length) => readOr(name, emptyBytes, ({ read }) => read(offset, length)),
    }),
  };
}

/**
 * Filters `paths` down to the newest file of each node's log. `openLog` later finds the older
 * segments.
 */
function lastOfEachLog(paths: readonly string[]): readonly string[] {
  const lastFiles = new Map<string, string>();
  for (const path of paths) {
    const node = nodeOfFile(path);
    const log = node === null ? path : join(dirname(path), activeSegmentName(node));
    const other = lastFiles.get(log);
    if (other === undefined || isBefore(other, path)) lastFiles.set(log, path);
  }
  return [...lastFiles.values()];
}

/**
 * Returns the paths of the closed segments that belong to the log at `path`, oldest first. Only the
 * folder that contains `path` is searched.
 */
function closedPaths(path: string): readonly string[] {
  const node = nodeOfFile(path);
  const folder = dirname(path);
  if (node === null || !existsSync(folder)) return [];
  const names = withDiskErrors("list", folder, () => readdirSync(resolve(folder)));
  return closedSegmentNames(node, names).map((name) => join(folder, name));
}

/**
 * Returns whether `path` comes before `other` in a node's log. The active file always comes last.
 */
function isBefore(path: string, other: string): boolean {
  if (segmentRole(path) === "active") return false;
  return segmentRole(other) === "active" || basename(path) < basename(other);
}

/** Returns the node ID from a log file's name, or null if the name is not that of a log file. */
function nodeOfFile(path: string): NodeId | null {
  const name = basename(path);
  const node = Number(/^node(\d+)\./.exec(name)?.[1] ?? 0);
  if (!isNodeId(node)) return null;
  return name === activeSegmentName(node) || parseClosedSegmentName(node, name) !== null
    ? node
    : null;
}

export function statOrNull(path: string): Stats | null {
  try {
    return statSync(path, { throwIfNoEntry: false }) ?? null;
  } catch (error) {
    if (errorCode(error) === "ENOTDIR") return null;
    throw diskError("read", path, error);
  }
}

function checkPath(path: string): void {
  const stat = findFile(path)?.stat;
  if (stat === undefined) throw missingFileError(path);
  if (stat.isDirectory()) throw isDirectoryError(path, findActiveLogs(path));
  if (!stat.isFile()) throw notRegularFileError(path);
  const [, log, offset] = /^(node\d+\.log)\.(?:truncated|cut)-(\d+)/.exec(basename(path)) ?? [];
  if (log !== undefined && offset !== undefined)
    throw truncatedTailError(path, { log: join(dirname(path), log), offset });
}

/**
 * Creates the error for a missing file. If a node's active file is missing while closed segments
 * exist, the log is damaged. In that case, this function returns the same error that the node would
 * report at startup.
 */
function missingFileError(path: string): OperatorError {
  const folder = dirname(path);
  const node = nodeOfFile(path);
  return node === null || segmentRole(path) === "closed" || closedPaths(path).length === 0
    ? fileNotFoundError(path, findActiveLogs(folder))
    : activeSegmentMissingError({ folder, node }, basename(path));
}

/** Returns the active log files in a folder, to suggest in error messages. */
function findActiveLogs(folder: string): readonly string[] {
  try {
    return readdirSync(resolve(folder))
      .filter((name) => /^node\d+\.log$/.test(name))
      .sort()
      .map((name) => join(folder, name));
  } catch {
    return [];
  }
}

const magic = fromBinaryString("RUSTBOAT");

/**
 * Throws if a file does not start with the log's magic number. This check is used only for files
 * with unrecognized names. For a file that is named like a log, the scan reports a missing magic
 * number as damage instead.
 */
function checkMagic({ path, source }: LogFile): void {
  if (!bytesEqual(source.read(frameBytes, magic.length), magic))
    throw notJournalError(path, source.size);
}
