/**
 * `inspect --verify`: checks whether a node could start from the given files and reports the same
 * errors that the node would. The check also decodes every command in the log. In contrast, a node
 * notices an undecodable command only when applying it.
 */
import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { type ExitCode, exitCodes, OperatorError } from "../../../base/error.ts";
import { readFolder } from "../../../node/data-folder.ts";
import { compareEnd } from "../../../storage/copy-detection.ts";
import {
  describeReadablePart,
  identityMismatchError,
  type JournalLocation,
  unreadableSnapshotError,
} from "../../../storage/errors.ts";
import { rejectionMarkName } from "../../../storage/file-names.ts";
import { isOnlyMember } from "../../../storage/only-member.ts";
import { readRejectionMark, rejectedError } from "../../../storage/rejection-mark.ts";
import type { CommandContext } from "../../command.ts";
import { escapeControl, pluralize } from "../../output/format-values.ts";
import { damagedHistoryError, unreadableCommandError } from "./errors.ts";
import type { LogFiles } from "./log-files.ts";
import {
  decodeCommandOf,
  expectedSnapshot,
  finalEntries,
  type LogScan,
  loadExpectedSnapshot,
  scanAsAtStartup,
  scanLog,
} from "./log-reader.ts";

/** Prints a verdict for each log, then throws the error for the first invalid log, if any. */
export async function verifyLogs(
  logs: readonly LogFiles[],
  context: CommandContext,
): Promise<ExitCode> {
  let firstError: OperatorError | null = null;
  for (const log of logs) {
    const scan = scanLog(log, isComplete(log) ? "first-segment" : "any-segment");
    const error = findHistoryError(scan) ?? findStartError(scan) ?? findCommandError(scan);
    firstError ??= error;
    const { last, commitIndex: commit, unreadable: problem } = scan;
    // The verdict is "unfinished" if the log ends in an incomplete write. A node can start with
    // such a log, because it discards that write.
    const verdict = error !== null ? "invalid" : problem === null ? "valid" : "unfinished";
    const files = log.files.map(({ path }) => path);
    const records = scan.result.recordCount;
    await context.output.print({
      text: () => formatVerdict(scan, verdict),
      json: () => ({
        file: log.path,
        verdict,
        files,
        records,
        last,
        commit,
        problem,
        ...(scan.format === 1 ? { format: 1 } : {}),
      }),
    });
  }
  if (firstError !== null) throw firstError;
  return exitCodes.ok;
}

/**
 * Returns whether the files must form a complete log. Files that include a node's active file must
 * be complete. However, a closed segment or a renamed copy can be verified on its own.
 */
const isComplete = (log: LogFiles): boolean => log.node !== null && log.active !== null;

/** Returns an error if the log is damaged only in segments that the node does not read. */
function findHistoryError({ log, error }: LogScan): OperatorError | null {
  if (error === null || !isComplete(log)) return null;
  const needed = scanAsAtStartup(log);
  const history = log.files.slice(0, log.files.length - needed.log.files.length);
  if (history.length === 0) return null;
  return findStartError(needed) ?? damagedHistoryError(error, history.at(-1)!.path);
}

/**
 * Returns the error that would keep a node from starting with this log, or null if it would start.
 */
export function findStartError(scan: LogScan): OperatorError | null {
  const { node, path } = scan.log;
  const identity = scan.result.first?.identity;
  if (node === null || identity === undefined || identity.node === node)
    return scan.error ?? findLostEndError(scan) ?? findSnapshotError(scan) ?? findRejection(scan);
  const expected = { node, cluster: identity.cluster };
  return identityMismatchError({ folder: dirname(path), node }, expected, identity);
}

/** Returns an error if the log belongs to a node that ran alone and was rejected by its cluster. */
function findRejection({ log, result }: LogScan): OperatorError | null {
  const { node, path, files } = log;
  const folder = dirname(path);
  if (node === null || !isComplete(log) || !existsSync(join(folder, rejectionMarkName(node))))
    return null;
  try {
    const mark = readFolder(folder, (disk) => readRejectionMark(disk, node));
    const applies = mark !== null && mark.incarnation === result.first?.identity.incarnation;
    return applies && isOnlyMember(files) ? rejectedError({ folder }, mark) : null;
  } catch (error) {
    if (error instanceof OperatorError) return error;
    throw error;
  }
}

/**
 * Returns an error if the log ends before the synced position recorded in the node's location file.
 * A node refuses to start in that case.
 */
function findLostEndError({ log, result, format }: LogScan): OperatorError | null {
  const { node, active, durableEnd } = log;
  if (node === null || active === null || durableEnd === null || format === 1) return null;
  const describe = (): JournalLocation => ({
    folder: dirname(log.path),
    node,
    isAlone: isOnlyMember(log.files),
  });
  const { size } = active.source();
  return compareEnd(describe, durableEnd, { segment: result.segment, size }, () => result);
}

/**
 * Returns an error if the snapshot that the log refers to is missing or damaged. A node cannot
 * start without it.
 */
function findSnapshotError(scan: LogScan): OperatorError | null {
  const expected = isComplete(scan.log) ? expectedSnapshot(scan) : null;
  if (expected === null || scan.log.node === null) return null;
  const loaded = loadExpectedSnapshot(expected);
  if (loaded.kind !== "invalid") return null;
  const { path } = expected;
  const owner = {
    folder: dirname(path),
    node: scan.log.node,
    isAlone: isOnlyMember(scan.log.files),
  };
  return unreadableSnapshotError(owner, basename(path), loaded);
}

/**
 * Returns an error for the first command that cannot be decoded. Replaced entries are skipped
 * because they are never applied.
 */
function findCommandError(scan: LogScan): OperatorError | null {
  for (const { entry, record } of finalEntries(scan)) {
    if (entry.kind === "command" && decodeCommandOf(scan.format, entry.body) === null)
      return unreadableCommandError(record.path, entry.index);
  }
  return null;
}

function formatVerdict({ log, result, unreadable, format }: LogScan, verdict: string): string {
  const amount = `${pluralize(log.files.length, "file")}, ${pluralize(result.recordCount, "record")}`;
  const note = format === 1 ? "; format 1, to be converted" : "";
  const line = `${verdict}  ${escapeControl(log.path)}: ${amount}, ${describeReadablePart(result)}${note}`;
  if (verdict !== "unfinished" || unreadable === null) return line;
  const { file, offset, bytes } = unreadable;
  return (
    `${line}\n  ${escapeControl(file)} ends with an unfinished write of ${pluralize(bytes, "byte")} ` +
    `from byte ${offset}, which the node will remove when it starts`
  );
}
