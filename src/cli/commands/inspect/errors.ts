/** The errors reported by `inspect`. */
import { shellQuote } from "../../../base/command-line.ts";
import { exitCodes, OperatorError, type OperatorErrorDetails } from "../../../base/error.ts";
import type { DiskError } from "../../../storage/disk.ts";
import { describeSnapshotProblem, diskSuggestions } from "../../../storage/errors.ts";
import type { SnapshotLoadFailure } from "../../../storage/snapshot.ts";

const inspectError = (details: OperatorErrorDetails): OperatorError =>
  new OperatorError({ effect: "nothing was changed", ...details });

/**
 * Creates the error for a path that does not exist. `existing` lists the log files in the same
 * folder, so that the error can suggest an alternative.
 */
export const fileNotFoundError = (path: string, existing: readonly string[]): OperatorError =>
  inspectError({
    code: "no-such-file",
    message: `${path} does not exist`,
    reason:
      existing.length === 0
        ? "the folder contains no log files"
        : "the folder contains other log files",
    suggestions:
      existing.length === 0
        ? [
            { purpose: "if you have no cluster yet, start one", command: "cluster up" },
            "pass a log file from a node's data folder, such as FOLDER/node1.log",
          ]
        : [{ command: "inspect", args: existing.slice(0, 1) }],
    exitCode: exitCodes.usage,
  });

/**
 * Creates the error for a path that is a folder rather than a file. The error suggests inspecting
 * `logs`, the log files in that folder.
 */
export const isDirectoryError = (path: string, logs: readonly string[]): OperatorError =>
  inspectError({
    code: "is-a-folder",
    message: `${path} is a folder`,
    reason:
      logs.length === 0
        ? "`inspect` reads files, and the folder contains no log files"
        : "`inspect` reads files",
    suggestions: [{ command: "inspect", args: logs.length === 0 ? [`${path}/node1.log`] : logs }],
    exitCode: exitCodes.usage,
  });

export const notRegularFileError = (path: string): OperatorError =>
  inspectError({
    code: "not-a-file",
    message: `${path} is not a regular file`,
    reason: "`inspect` needs random access, which devices and pipes do not support",
    suggestions: ["copy the contents to a file first"],
    exitCode: exitCodes.usage,
  });

export const notJournalError = (path: string, size: number): OperatorError =>
  inspectError({
    code: "not-a-journal",
    message: `${path} is not a node's log file`,
    reason: size === 0 ? "the file is empty" : "the file does not start with a valid header",
    suggestions: [{ purpose: "pass a log file", command: "inspect data/node1.log" }],
    exitCode: exitCodes.dataDamaged,
  });

/**
 * Creates the error for a file that contains only the truncated tail of a node's log. Such a file
 * cannot be read on its own, so the error suggests joining it with the rest of the log.
 */
export const truncatedTailError = (
  path: string,
  origin: { readonly log: string; readonly offset: string },
): OperatorError =>
  inspectError({
    code: "not-a-journal",
    message: `${path} is only the tail of a log file`,
    reason: `a node removed these bytes from ${origin.log}, from byte ${origin.offset}`,
    suggestions: [
      `head -c ${origin.offset} ${shellQuote(origin.log)} | cat - ${shellQuote(path)} > whole.log; rusty-boat inspect whole.log`,
    ],
    exitCode: exitCodes.dataDamaged,
  });

export const readFailedError = (error: DiskError): OperatorError =>
  inspectError({
    code: error.code === "permission" || error.code === "missing" ? error.code : "disk-failed",
    message: `cannot read ${error.file}`,
    reason: error.message,
    suggestions: [diskSuggestions[error.code]],
    exitCode: exitCodes.environment,
  });

/**
 * Creates the error for a log whose beginning is missing. The store's state can be computed only
 * from the first entry or from a snapshot.
 */
export const missingStartError = (path: string, firstIndex: number): OperatorError =>
  inspectError({
    code: "log-incomplete",
    message: `cannot compute the state from ${path}`,
    reason: `the log begins with entry ${firstIndex}, and no earlier state is available`,
    suggestions: [
      `if the folder contains a snapshot, use a later index: --at ${firstIndex}`,
      "copy the node's older files (node*.log) and its snapshot to the same folder",
    ],
    exitCode: exitCodes.dataDamaged,
  });

/**
 * Details of a missing log entry. `index` is the requested index, and `last` is the last index in
 * the file.
 */
type MissingIndex = { readonly path: string; readonly index: number; readonly last: number };

export const noSuchEntryError = (details: MissingIndex): OperatorError =>
  inspectError({
    code: "no-such-entry",
    message: `${details.path} has no entry ${details.index}`,
    reason: details.last === 0 ? "the log is empty" : `the last entry is ${details.last}`,
    suggestions: [{ command: `inspect --at ${details.last}`, args: [details.path] }],
    exitCode: exitCodes.negative,
  });

export const otherSnapshotIndexError = (details: MissingIndex): OperatorError =>
  inspectError({
    code: "no-such-entry",
    message: `${details.path} has no state after entry ${details.index}`,
    reason: `a snapshot contains only the state after its last entry, ${details.last}`,
    suggestions: [{ command: `inspect --at ${details.last}`, args: [details.path] }],
    exitCode: exitCodes.negative,
  });

export const unreadableCommandError = (path: string, index: number): OperatorError =>
  inspectError({
    code: "log-incompatible",
    message: `cannot decode the command of entry ${index} in ${path}`,
    reason: "the entry was written by another version of rusty-boat",
    suggestions: ["use the version of rusty-boat that wrote the file, or a newer one"],
    exitCode: exitCodes.dataDamaged,
  });

/** Creates the error for damage in the segments that a single node keeps only for `inspect`. */
export const damagedHistoryError = ({ details }: OperatorError, lastPath: string): OperatorError =>
  inspectError({
    ...details,
    suggestions: [
      `the node can still start, because its snapshot covers ${lastPath} and all older segments`,
      "check the disk; the node deletes these segments as its log grows",
    ],
  });

export const noCommonEntryError = (a: string, b: string): OperatorError =>
  inspectError({
    code: "nothing-to-compare",
    message: `${a} and ${b} have no common index`,
    reason: "one log ends before the other one begins",
    suggestions: ["copy the nodes' older files (node*.log) to the same folders"],
    exitCode: exitCodes.negative,
  });

export const oneFileOnlyError = (flag: string, secondFile: string): OperatorError =>
  inspectError({
    code: "unexpected-argument",
    message: `inspect ${flag}: unexpected second file "${secondFile}"`,
    reason: `${flag} reads the log of one node`,
    suggestions: ["pass one file; the same node's older files are found automatically"],
    exitCode: exitCodes.usage,
  });

export const notFollowableError = (path: string): OperatorError =>
  inspectError({
    code: "closed-segment",
    message: `cannot follow ${path}`,
    reason: "the file is a closed segment, and the node is writing to another file",
    suggestions: [{ command: "inspect --follow", args: [path.replace(/\.\d{15}\.log$/, ".log")] }],
    exitCode: exitCodes.usage,
  });

export const logReplacedError = (path: string): OperatorError =>
  inspectError({
    code: "log-replaced",
    message: `${path} was replaced by another log`,
    reason: "the file was truncated, renamed or deleted while it was being followed",
    suggestions: [{ command: "inspect --follow", args: [path] }],
    exitCode: exitCodes.negative,
  });

export const damagedSnapshotError = (
  path: string,
  { offset, reason }: SnapshotLoadFailure,
): OperatorError =>
  inspectError({
    code: "snapshot-damaged",
    message: `${path} is damaged at byte ${offset}`,
    reason: describeSnapshotProblem(reason),
    suggestions: ["use another node's snapshot with the same index; the two files are identical"],
    exitCode: exitCodes.dataDamaged,
  });

export const logOnlyFlagError = (flag: string): OperatorError =>
  inspectError({
    code: "conflicting-flags",
    message: `${flag} works on logs, not on snapshots`,
    reason: "a snapshot contains the state after one entry, not the entries",
    suggestions: [
      "pass the node's log: node1.log",
      "use --summary, --verify, or --at with the index of the snapshot",
    ],
    exitCode: exitCodes.usage,
  });

export const mixedFileKindsError = (): OperatorError =>
  inspectError({
    code: "conflicting-arguments",
    message: "cannot read logs and snapshots in one command",
    reason: "the flags have a different meaning for logs and for snapshots",
    suggestions: [
      { command: "inspect data/node*.log" },
      { command: "inspect data/node*.snapshot" },
    ],
    exitCode: exitCodes.usage,
  });
