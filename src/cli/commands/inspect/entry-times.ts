/**
 * Works out the wall-clock time of log entries. An entry stores only cluster time. The offset
 * between cluster time and wall-clock time comes from the most recent "time" command in the entry's
 * term.
 */

import { dirname } from "node:path";
import { bytesEqual } from "../../../base/bytes.ts";
import { decodeCommand, encodeCommand } from "../../../operations/encoding.ts";
import type { Entry, EntryId } from "../../../raft/types.ts";
import { snapshotNames } from "../../../storage/file-names.ts";
import { SnapshotDecoder } from "../../../storage/snapshot.ts";
import { sectionName } from "../../../store/snapshot-sections.ts";
import { unsetClock } from "../../../store/time/clock.ts";
import { deserializeClock } from "../../../store/time/time-blocks.ts";
import { firstHeaderOf, folderFiles, type LogFiles } from "./log-files.ts";
import type { LogRecord } from "./log-reader.ts";

/**
 * The offset from cluster time to Unix time. It applies to the entries in `term`, from `index`
 * onward.
 */
type ClockOffset = { readonly term: number; readonly index: number; readonly unixOffset: number };

/**
 * The first two bytes of an encoded "time" command. Commands that start with different bytes can be
 * skipped without being decoded.
 */
const timeCommandStart = encodeCommand({ kind: "time", unixMs: 0, doubtMs: 0 }).subarray(0, 2);

/**
 * The number of bytes to read from the start of a snapshot to find the store's clock. The snapshot
 * saves the clock in one of its first small blocks.
 */
const snapshotStartBytes = 1 << 14;

export class EntryTimes {
  readonly #ofSnapshot: ClockOffset | null;
  #ofLog: ClockOffset | null = null;

  constructor(log: LogFiles) {
    this.#ofSnapshot = readSnapshotClockOffset(log);
  }

  /**
   * Returns an entry's wall-clock time in Unix milliseconds, or null if the files do not reveal
   * that time. Call this method for every entry, in log order.
   */
  next({ kind, body, term, index, time }: Entry): number | null {
    const isTime = kind === "command" && bytesEqual(body.subarray(0, 2), timeCommandStart);
    const command = isTime ? decodeCommand(body) : null;
    if (command?.kind === "time") this.#ofLog = { term, index, unixOffset: command.unixMs - time };
    const tie = this.#ofLog?.term === term ? this.#ofLog : this.#ofSnapshot;
    return tie?.term === term && index >= tie.index ? time + tie.unixOffset : null;
  }
}

/** Adds the wall-clock time to each entry record for which it is known. */
export function* withTimes(records: Iterable<LogRecord>, times: EntryTimes): Generator<LogRecord> {
  for (const record of records) {
    const read = record.located.record;
    const unixMs = read.kind === "entry" ? times.next(read.entry) : null;
    yield unixMs === null ? record : { ...record, unixMs };
  }
}

/**
 * Reads the offset between cluster time and Unix time from the node's newest snapshot. The snapshot
 * is found by listing the folder. Its name also appears near the end of the log, but finding it
 * there would mean reading the whole log first.
 */
function readSnapshotClockOffset(log: LogFiles): ClockOffset | null {
  const header = firstHeaderOf(log);
  if (header === null) return null;
  const { node, cluster } = header.identity;
  const folder = folderFiles(dirname(log.path));
  const name = snapshotNames(node, folder.names).toSorted().at(-1);
  if (name === undefined) return null;
  const source = folder.open(name);
  const start = source.read(0, Math.min(source.size, snapshotStartBytes));
  const store = { clock: unsetClock };
  let last: EntryId | null = null;
  for (const part of new SnapshotDecoder().push(start)) {
    if (part.kind === "header" && part.header.cluster === cluster) last = part.header.last;
    if (part.kind === "section" && sectionName(part.block.kind) === "clock")
      deserializeClock(store, part.block.bytes);
  }
  const { isSet, unixOffset } = store.clock;
  return isSet && last !== null ? { ...last, unixOffset } : null;
}
