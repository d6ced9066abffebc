/**
 * Finds a node's log files and opens them read-only. The node may keep writing to the files and may
 * rotate the log at any time. A reader sees only the bytes that existed when each file was opened.
 */
import { existsSync, readdirSync, type Stats, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { bytesEqual, emptyBytes, fromBinaryString } from "../../../base/bytes.ts";
import { errorCode, type OperatorError } from "../../../base/error.ts";
import { isNodeId, type NodeId } from "../../../base/ids.ts";
import { diskError, type OpenFile, openFile, withDiskErrors } from "../../../platform/disk.ts";
import { DiskError } from "../../../storage/disk.ts";
import { activeSegmentMissingError } from "../../../storage/errors.ts";
import {
  activeSegmentName,
  closedSegmentNames,
  parseClosedSegmentName,
  segmentRole,
  temporarySegmentName,
} from "../../../storage/file-names.ts";
import type { JournalEnd } from "../../../storage/journal.ts";
import { frameBytes, type SegmentHeader } from "../../../storage/record.ts";
import { type ByteSource, RecordReader } from "../../../storage/record-reader.ts";
import type { SegmentFile } from "../../../storage/scan.ts";
import { type FolderFiles, recordedEnd } from "../../../upgrade/detect-format.ts";
import {
  fileNotFoundError,
  isDirectoryError,
  notJournalError,
  notRegularFileError,
  truncatedTailError,
} from "./errors.ts";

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
  readonly close: () => void;
};

/**
 * Which files to open. "file" opens only the given files. "log" also opens the same node's older
 * segments, and opens each log only once.
 */
export type SearchScope = "file" | "log";

export function openLogs(paths: readonly string[], scope: SearchScope): readonly LogFiles[] {
  for (const path of paths) checkPath(path);
  const opened: LogFiles[] = [];
  try {
    for (const path of scope === "file" ? paths : lastOfEachLog(paths))
      opened.push(openLog(path, scope));
  } catch (error) {
    for (const log of opened) log.close();
    throw error;
  }
  return opened;
}

function openLog(path: string, scope: SearchScope): LogFiles {
  const node = nodeOfFile(path);
  // We read the log's synced end position before opening the segments. If we opened the segments
  // first, a running node could append and sync more data between the two steps. The log would then
  // appear truncated.
  const durableEnd =
    node === null || scope === "file" ? null : recordedEnd(folderFiles(dirname(path)), node);
  const { active, closed } =
    segmentRole(path) === "active"
      ? openSegments(path, scope)
      : { active: null, closed: [...earlierSegments(path, scope), path] };
  const close = (): void => active?.close();
  try {
    const files = closed.map(closedLogFile);
    if (active !== null) files.push(createLogFile(active.path, active.source()));
    if (node === null) files.forEach(checkMagic);
    return { path, node, files, active, durableEnd, close };
  } catch (error) {
    close();
    throw error;
  }
}

const earlierSegments = (path: string, scope: SearchScope): readonly string[] =>
  scope === "file" ? [] : closedPaths(path).filter((other) => isBefore(other, path));

/**
 * Opens the active log file and lists the closed segments that precede it. If the node rotates the
 * log between those two steps, the opened file is no longer the active one. In that case the
 * function retries, so the result is always consistent.
 */
export function openSegments(
  path: string,
  scope: SearchScope,
): { readonly active: OpenFile; readonly closed: readonly string[] } {
  for (;;) {
    const active = openActiveFile(path);
    const closed = earlierSegments(path, scope);
    const isUnchanged = findFile(path)?.stat.ino === active.inode;
    if (isUnchanged && earlierSegments(path, scope).length === closed.length)
      return { active, closed };
    active.close();
  }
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
 * Returns a `LogFile` for a closed segment. A log can have more segments than a process may keep
 * open, so the file is reopened for every read. Reopening is safe because a closed segment never
 * changes.
 */
export function closedLogFile(path: string): LogFile {
  const size = withOpenFile(path, (source) => source.size);
  const read = (offset: number, length: number) =>
    withOpenFile(path, (source) => source.read(offset, length));
  return createLogFile(path, { size, read });
}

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

function withOpenFile<T>(path: string, use: (source: ByteSource) => T): T {
  const file = openFile(path);
  try {
    return use(file.source());
  } finally {
    file.close();
  }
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
