/**
 * Finds and opens the log files of a node, read-only. The node may write to them and rotate the log meanwhile. Only the
 * bytes that existed when a file was opened are read.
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

/** A segment and its path as the user would type it. */
export type LogFile = SegmentFile & { readonly path: string };

/** Files of one log, in order. */
export type LogFiles = {
  /** The path that the user passed. */
  readonly path: string;
  readonly node: NodeId | null;
  readonly files: readonly LogFile[];
  /** The last file, if a node may still append to it. */
  readonly active: OpenFile | null;
  /** How far the log was durable according to the location file in its folder; null if there is none. */
  readonly durableEnd: JournalEnd | null;
  readonly close: () => void;
};

/** "file": only the given files. "log": also the older segments of the same node, each log once. */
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
  // This comes first, because a running node records later ends.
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
 * Opens a consistent set: the active file and the closed segments before it. Retries if the node rotated the log
 * meanwhile, which gives the name of the active file to another one.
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
      // If the node has just renamed the file, it has another name now.
      if (!(error instanceof DiskError) || error.code !== "missing") throw error;
    }
  }
}

/** Number of attempts to find a file during a rotation before it is reported as missing. */
const attemptsMax = 10;

/**
 * Finds the file for a path. During a rotation, and after a crash in a rotation, the new active file still
 * has its temporary name. One of the two names always exists, but they cannot be checked at the same time,
 * so the search is repeated.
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

/** null: it is damaged. */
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
 * A closed segment does not change, so it is opened for each read: a log can have more segments than a
 * process can open files.
 */
export function closedLogFile(path: string): LogFile {
  const size = withOpenFile(path, (source) => source.size);
  const read = (offset: number, length: number) =>
    withOpenFile(path, (source) => source.read(offset, length));
  return createLogFile(path, { size, read });
}

/** A file that cannot be read, for example because the running node has removed it, is empty. */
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

/** Keeps only the last file of each node. `openLog` finds the older ones. */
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

/** Paths of the closed segments of the same node in the same folder, oldest first. */
function closedPaths(path: string): readonly string[] {
  const node = nodeOfFile(path);
  const folder = dirname(path);
  if (node === null || !existsSync(folder)) return [];
  const names = withDiskErrors("list", folder, () => readdirSync(resolve(folder)));
  return closedSegmentNames(node, names).map((name) => join(folder, name));
}

/** Compares two log files of a node. The active file is the last one. */
function isBefore(path: string, other: string): boolean {
  if (segmentRole(path) === "active") return false;
  return segmentRole(other) === "active" || basename(path) < basename(other);
}

/** The node id in the name of a log file. null: the file has another name. */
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
 * If closed segments exist but the active file is missing, the log is damaged: a node would report the same
 * error.
 */
function missingFileError(path: string): OperatorError {
  const folder = dirname(path);
  const node = nodeOfFile(path);
  return node === null || segmentRole(path) === "closed" || closedPaths(path).length === 0
    ? fileNotFoundError(path, findActiveLogs(folder))
    : activeSegmentMissingError({ folder, node }, basename(path));
}

/** The active log files in a folder, for suggestions in errors. */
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
 * Rejects files that are not logs. A file with the name of a log file but without the magic number is a
 * damaged log, which the scan reports.
 */
function checkMagic({ path, source }: LogFile): void {
  if (!bytesEqual(source.read(frameBytes, magic.length), magic))
    throw notJournalError(path, source.size);
}
