/**
 * `inspect --diff`: finds the first index at which two nodes' logs differ. Raft rules out the
 * following two kinds of difference, so the command reports them as a conflict (exit code 1):
 *
 * - The entries differ, yet each node considers its own entry committed.
 * - The entries have the same index and term but different content.
 *
 * Any other difference is just an uncommitted tail.
 */
import { bytesEqual } from "../../../base/bytes.ts";
import { exitCodes } from "../../../base/error.ts";
import { formatClusterId } from "../../../base/ids.ts";
import { entryBytes, writeEntry } from "../../../protocol/entry.ts";
import type { Entry } from "../../../raft/types.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { escapeControl } from "../../output/format-values.ts";
import { formatForStdout } from "../../output/sexpr-printer.ts";
import { noCommonEntryError } from "./errors.ts";
import { recordJson, recordSexp } from "./format-record.ts";
import type { LogFiles } from "./log-files.ts";
import { finalEntries, type LoggedEntry, type LogScan, scanLog } from "./log-reader.ts";

type LogComparison = {
  /** The range of indexes in which the logs agree. Empty if `to` is less than `from`. */
  readonly agree: { readonly from: number; readonly to: number };
  readonly difference: {
    readonly index: number;
    /**
     * The kind of difference: "term" if the entries have different terms, or "content" if they have
     * the same term but different content.
     */
    readonly by: "term" | "content";
    readonly a: LoggedEntry;
    readonly b: LoggedEntry;
  } | null;
};

/**
 * The result of comparing two logs. "conflict" means that Raft's guarantees were violated. "tail"
 * means that one log is longer, or ends with entries that will be replaced.
 */
type DiffVerdict = "same" | "tail" | "conflict";

export async function diffLogs(
  logs: { readonly a: LogFiles; readonly b: LogFiles },
  context: CommandContext,
): Promise<CommandExit> {
  const { output, messages } = context;
  const a = scanLog(logs.a);
  const b = scanLog(logs.b);
  const comparison = compareLogs(a, b);
  const { agree, difference } = comparison;
  // A damaged log is never reported as equal to the other log, because its unreadable part might
  // differ.
  const error = a.error ?? b.error;
  if (difference === null && error !== null) throw error;
  if (difference === null && agree.to < agree.from && a.last.index > 0 && b.last.index > 0)
    throw noCommonEntryError(a.log.path, b.log.path);
  const [clusterA, clusterB] = [a, b].map(({ result }) => result.first?.identity.cluster ?? 0);
  if (clusterA && clusterB && clusterA !== clusterB) {
    const clusters = `${formatClusterId(clusterA)} and ${formatClusterId(clusterB)}`;
    await messages.printLine(`the logs belong to different clusters: ${clusters}`);
  }
  const verdict = verdictOf(comparison, a, b);
  await output.print({
    text: () => formatDiff(comparison, { verdict, logs: [a, b] }, context),
    json: () => ({
      verdict,
      agree,
      difference: difference && {
        ...difference,
        a: recordJson({ ...difference.a.record, outcome: null }),
        b: recordJson({ ...difference.b.record, outcome: null }),
      },
      a: { file: a.log.path, last: a.last.index, commit: a.commitIndex },
      b: { file: b.log.path, last: b.last.index, commit: b.commitIndex },
    }),
  });
  return verdict === "conflict" ? exitCodes.negative : exitCodes.ok;
}

function compareLogs(a: LogScan, b: LogScan): LogComparison {
  const from = Math.max(a.indexBefore, b.indexBefore) + 1;
  const entriesA = finalEntries(a).filter(({ entry }) => entry.index >= from);
  const entriesB = finalEntries(b).filter(({ entry }) => entry.index >= from);
  let to = from - 1;
  let loggedB = entriesB.next().value;
  for (const loggedA of entriesA) {
    const { index } = loggedA.entry;
    // Installing a snapshot from the leader leaves a gap in a log. Indexes that are missing from
    // either log are skipped.
    while (loggedB !== undefined && loggedB.entry.index < index) loggedB = entriesB.next().value;
    if (loggedB === undefined) break;
    if (loggedB.entry.index > index) continue;
    const by = differsBy(loggedA.entry, loggedB.entry);
    if (by !== null)
      return { agree: { from, to }, difference: { index, by, a: loggedA, b: loggedB } };
    to = index;
  }
  return { agree: { from, to }, difference: null };
}

export function differsBy(a: Entry, b: Entry): "term" | "content" | null {
  if (a.term !== b.term) return "term";
  return bytesEqual(encodeEntry(a), encodeEntry(b)) ? null : "content";
}

function encodeEntry(entry: Entry): Uint8Array {
  const bytes = new Uint8Array(entryBytes(entry));
  writeEntry(entry, bytes, 0);
  return bytes;
}

function verdictOf({ difference }: LogComparison, a: LogScan, b: LogScan): DiffVerdict {
  if (difference === null) return a.last.index === b.last.index ? "same" : "tail";
  if (difference.by === "content") return "conflict";
  return difference.index <= Math.min(a.commitIndex, b.commitIndex) ? "conflict" : "tail";
}

function formatDiff(
  { agree, difference }: LogComparison,
  { verdict, logs }: { readonly verdict: DiffVerdict; readonly logs: readonly LogScan[] },
  context: CommandContext,
): string {
  const equal =
    agree.to < agree.from
      ? "the logs have no entries in common"
      : `entries ${agree.from} to ${agree.to} are equal`;
  if (difference === null) {
    const longer = logs.filter(({ last }) => last.index > agree.to);
    const lines = longer.map(
      ({ log, last }) => `${escapeControl(log.path)} is longer: its last entry is ${last.index}`,
    );
    return [equal, ...lines].join("\n");
  }
  const { index, by, a, b } = difference;
  const commits = logs.map(({ commitIndex }) => commitIndex).join(" and ");
  const explanation =
    verdict !== "conflict"
      ? `this is normal, because the entry is not committed in both logs (commit indexes: ${commits})`
      : by === "content"
        ? "entries with the same index and term must be equal, so one of the logs is wrong"
        : "it is committed in both logs, so one of the logs is wrong";
  const records = [a, b].map(({ record }) => {
    const text = formatForStdout(recordSexp({ ...record, outcome: null }), context, { column: 4 });
    return `  ${escapeControl(record.path)}${context.output.isTerminal ? "\n    " : "  "}${text}`;
  });
  return [equal, `entry ${index} has a different ${by}: ${explanation}`, ...records].join("\n");
}
