/** The time of day of log entries. An entry has only cluster time; the last "time" command of its term ties the two. */
import { bytesEqual } from "../../../base/bytes.ts";
import type { Entry } from "../../../raft/types.ts";
import { SnapshotDecoder } from "../../../storage/snapshot.ts";
import { decodeCommand, encodeCommand } from "../../../store/operations/encoding.ts";
import { sectionName } from "../../../store/snapshot-sections.ts";
import { unsetClock } from "../../../store/time/clock.ts";
import { deserializeClock } from "../../../store/time/time-blocks.ts";
import { closedLogFile, statOrNull } from "./log-files.ts";
import { expectedSnapshot, type LogScan } from "./log-reader.ts";

/** Valid for the entries of `term` from `index` on. */
type Tie = { readonly term: number; readonly index: number; readonly unixOffset: number };

/** Other commands are not decoded. */
const timeCommandStart = encodeCommand({ kind: "time", unixMs: 0, doubtMs: 0 }).subarray(0, 2);

/** The clock is one of the first blocks of a snapshot, which are small. */
const snapshotStartBytes = 1 << 14;

export class EntryTimes {
  readonly #ofSnapshot: Tie | null;
  #ofLog: Tie | null = null;

  constructor(scan: LogScan) {
    this.#ofSnapshot = tieInSnapshot(scan);
  }

  /** Call it for all entries in order. Returns Unix milliseconds, or null if the files do not tell. */
  next({ kind, body, term, index, time }: Entry): number | null {
    const isTime = kind === "command" && bytesEqual(body.subarray(0, 2), timeCommandStart);
    const command = isTime ? decodeCommand(body) : null;
    if (command?.kind === "time") this.#ofLog = { term, index, unixOffset: command.unixMs - time };
    const tie = this.#ofLog?.term === term ? this.#ofLog : this.#ofSnapshot;
    return tie?.term === term && index >= tie.index ? time + tie.unixOffset : null;
  }
}

function tieInSnapshot(scan: LogScan): Tie | null {
  const expected = expectedSnapshot(scan);
  if (expected === null || statOrNull(expected.path) === null) return null;
  const { source } = closedLogFile(expected.path);
  const start = source.read(0, Math.min(source.size, snapshotStartBytes));
  const store = { clock: unsetClock };
  for (const part of new SnapshotDecoder().push(start))
    if (part.kind === "section" && sectionName(part.block.kind) === "clock")
      deserializeClock(store, part.block.bytes);
  return store.clock.isSet ? { ...expected.id.last, unixOffset: store.clock.unixOffset } : null;
}
