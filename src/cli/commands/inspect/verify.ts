/**
 * `inspect --verify`: checks whether a node could start with these files, and reports the same errors as the
 * node. It also decodes every command, which a node does only when it applies it.
 */
import { basename, dirname } from "node:path";
import { type ExitCode, exitCodes, type OperatorError } from "../../../base/error.ts";
import { compareEnd } from "../../../storage/copy-detection.ts";
import {
  describeReadablePart,
  identityMismatchError,
  type JournalLocation,
  unreadableSnapshotError,
} from "../../../storage/errors.ts";
import { isOnlyMember } from "../../../storage/only-member.ts";
import type { CommandContext } from "../../command.ts";
import { escapeControl, pluralize } from "../../output/format-values.ts";
import { unreadableCommandError } from "./errors.ts";
import type { LogFiles } from "./log-files.ts";
import {
  decodeCommandOf,
  expectedSnapshot,
  finalEntries,
  type LogScan,
  loadExpectedSnapshot,
  scanLog,
} from "./log-reader.ts";

/** Prints a verdict for each log, then throws the error of the first invalid one. */
export async function verifyLogs(
  logs: readonly LogFiles[],
  context: CommandContext,
): Promise<ExitCode> {
  let firstError: OperatorError | null = null;
  for (const log of logs) {
    const scan = scanLog(log, isComplete(log) ? "first-segment" : "any-segment");
    const error = findStartError(scan) ?? findCommandError(scan);
    firstError ??= error;
    const { last, commitIndex: commit, unreadable: problem } = scan;
    // "unfinished": the node would start and remove the unfinished write at the end.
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
 * With the active file of a node, the whole log must be present. A closed segment or a copy can be checked
 * alone.
 */
const isComplete = (log: LogFiles): boolean => log.node !== null && log.active !== null;

/** Why a node does not start with this log; null if it does. */
export function findStartError(scan: LogScan): OperatorError | null {
  const { node, path } = scan.log;
  const identity = scan.result.first?.identity;
  if (node === null || identity === undefined || identity.node === node)
    return scan.error ?? findLostEndError(scan) ?? findSnapshotError(scan);
  const expected = { node, cluster: identity.cluster };
  return identityMismatchError({ folder: dirname(path), node }, expected, identity);
}

/** A node does not start if its location file shows that the log was longer. */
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

/** A node does not start without the snapshot to which its log refers. */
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

/** Replaced entries are never applied. */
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
    `from byte ${offset}, which the node removes when it starts`
  );
}
