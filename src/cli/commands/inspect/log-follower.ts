/**
 * Reads new records for `inspect --follow`, even across segment rotations. After a rotation, it
 * first reads the rest of the file that was active before. It then reads any newer closed segments,
 * and finally the new active file.
 */
import { isDeepStrictEqual } from "node:util";
import { must } from "../../../base/assert.ts";
import type { OpenFile } from "../../../platform/disk.ts";
import { unreadableJournalError } from "../../../storage/errors.ts";
import { type ReadPosition, readFirstHeader, startOfFile } from "../../../storage/record-reader.ts";
import { logReplacedError } from "./errors.ts";
import { createLogFile, type LogFile, type LogFiles, openLog, statOrNull } from "./log-files.ts";
import type { LogReader, LogRecord } from "./log-reader.ts";

export class LogFollower {
  /**
   * Set if the last call to `newRecords` ended at segments that the node had already deleted. The
   * next call continues after them.
   */
  gap: { readonly nextIndex: number } | null = null;
  readonly #path: string;
  readonly #reader: LogReader;
  #active: OpenFile;
  /** The log as it was after the latest rotation. Null before the first rotation. */
  #reopened: LogFiles | null = null;

  /**
   * `reader` must have consumed the existing log before the first call to `newRecords`. The caller
   * must close `active`.
   */
  constructor(path: string, active: OpenFile, reader: LogReader) {
    this.#path = path;
    this.#active = active;
    this.#reader = reader;
  }

  close(): void {
    this.#reopened?.close();
  }

  *newRecords(): Generator<LogRecord> {
    if (this.gap !== null) {
      this.gap = null;
      return yield* this.#readReopened(0);
    }
    // Look up the path's inode before reading the file that we have open. If the inode has changed,
    // the node has rotated the log and no longer writes to our file. The read below is then
    // guaranteed to reach that file's last record.
    const inode = statOrNull(this.#path)?.ino;
    yield* this.#read(createLogFile(this.#path, this.#active.source()), this.#reader.end.position);
    if (inode === this.#active.inode || statOrNull(this.#path) === null) return;
    const own = readFirstHeader(this.#active.source())?.record;
    const log = openLog(this.#path, "log");
    this.close();
    this.#reopened = log;
    const { inode: previousInode } = this.#active;
    this.#active = must(log.active, "the path names an active segment");
    const { position } = this.#reader.end;
    const previous = log.files.findLastIndex(({ path }) => statOrNull(path)?.ino === previousInode);
    if (previous >= 0) {
      // A segment is synced before it is closed, so an incomplete record at its end indicates
      // corruption.
      yield* this.#read(log.files[previous]!, position);
      return yield* this.#readReopened(previous + 1);
    }
    // The file that we have read is gone. Either the node has deleted it after a snapshot, or this
    // is another log.
    const headers = log.files.map(({ source }) => readFirstHeader(source)?.record);
    const at = headers.findIndex((header) => own && header && header.segment > own.segment);
    const next = headers[at];
    if (own === undefined || next === undefined || !isDeepStrictEqual(own.identity, next.identity))
      throw logReplacedError(this.#path);
    if (next.segment > own.segment + 1) this.gap = { nextIndex: next.previous.index + 1 };
    else if (next.previousChecksum === position.previousChecksum) yield* this.#readReopened(at);
    else throw logReplacedError(this.#path);
  }

  *#readReopened(first: number): Generator<LogRecord> {
    const { files, pinned } = must(this.#reopened, "the log has been rotated");
    for (const file of files.slice(first)) yield* this.#read(file, startOfFile);
    pinned.close();
  }

  *#read(file: LogFile, position: ReadPosition): Generator<LogRecord> {
    if (file.source.size < position.offset) throw logReplacedError(this.#path);
    yield* this.#reader.read(file, position);
    const { problem, position: end } = this.#reader.end;
    if (problem === null || problem.kind === "torn-write") return;
    throw unreadableJournalError(file.path, problem, `the records before byte ${end.offset}`);
  }
}
