/**
 * `inspect --summary`: prints a log's identity, its record counts, the entries and vote in each
 * term, and the size of the store.
 */

import { type ExitCode, exitCodes, type OperatorError } from "../../../base/error.ts";
import { formatClusterId, type NodeId, type Term } from "../../../base/ids.ts";
import { formatSexp } from "../../../base/sexpr.ts";
import {
  formatIdentity,
  identityJson,
  noIdentity,
  type StoreIdentity,
} from "../../../operations/identity.ts";
import { describeConfiguration } from "../../../replica/raft-status.ts";
import type { SegmentHeader } from "../../../storage/record.ts";
import type { JournalRecord } from "../../../storage/record-reader.ts";
import type { Store } from "../../../store/store.ts";
import type { CommandContext } from "../../command.ts";
import { escapeControl, pluralize } from "../../output/format-values.ts";
import { toJson } from "./format-record.ts";
import type { LogFiles } from "./log-files.ts";
import {
  EntryTracker,
  type LogScan,
  loadMatchingSnapshot,
  Replay,
  readRecords,
  scanLog,
  unfinishedWriteText,
} from "./log-reader.ts";

/** The number of most recent terms that the text output shows. */
const termsShownMax = 20;

/** Prints a summary of each log, then throws if any of them is damaged. */
export async function summarizeLogs(
  logs: readonly LogFiles[],
  context: CommandContext,
): Promise<ExitCode> {
  let firstError: OperatorError | null = null;
  for (const log of logs) {
    const scan = scanLog(log);
    const { first, state } = scan.result;
    firstError ??= scan.error;
    if (first === null || state === null) continue;
    const snapshot = loadMatchingSnapshot(scan);
    if (snapshot !== null) state.setSnapshotConfiguration(snapshot.header);
    const replay =
      scan.indexBefore === 0 ? new Replay(null, scan.format) : snapshot && new Replay(snapshot);
    const summary = { scan, first, state, statistics: countRecords(scan, replay) };
    await context.output.print({
      text: () => summaryText(summary),
      json: () => summaryJson(summary),
    });
    if (scan.unreadable !== null && scan.error === null)
      await context.messages.printLine(unfinishedWriteText(scan.unreadable));
  }
  if (firstError !== null) throw firstError;
  return exitCodes.ok;
}

type Summary = {
  readonly scan: LogScan;
  readonly first: SegmentHeader;
  readonly state: NonNullable<LogScan["result"]["state"]>;
  readonly statistics: LogStatistics;
};

type LogStatistics = ReturnType<typeof countRecords>;

function countRecords(scan: LogScan, start: Replay | null) {
  const tracker = new EntryTracker(start);
  const kinds = new Map<JournalRecord["kind"], { count: number; bytes: number }>();
  const entries = new Map<Term, number>();
  const votes = new Map<Term, NodeId | null>();
  const countEntry = (term: Term): unknown => entries.set(term, (entries.get(term) ?? 0) + 1);
  let replaced = 0;
  let bytes = 0;
  for (const logRecord of readRecords(scan)) {
    const { record, length } = logRecord.located;
    const { kind } = record;
    const { count, bytes: kindBytes } = kinds.get(kind) ?? { count: 0, bytes: 0 };
    kinds.set(kind, { count: count + 1, bytes: kindBytes + length });
    bytes += length;
    if ((kind === "state" || kind === "header") && record.hardState.term > 0)
      votes.set(record.hardState.term, record.hardState.votedFor);
    for (const { entry, outcome } of tracker.add(logRecord)) {
      if (outcome.kind === "replaced") replaced += 1;
      else countEntry(entry.term);
    }
  }
  for (const { entry } of tracker.end()) countEntry(entry.term);
  const terms = [...new Set([...votes.keys(), ...entries.keys()])]
    .sort((a, b) => a - b)
    .map((term) => ({
      term,
      entries: entries.get(term) ?? 0,
      votedFor: votes.get(term) ?? null,
    }));
  const { replay } = tracker;
  // `store` describes the state after the last entry known to be committed. If missing entries make
  // that state impossible to compute, `store` is null.
  const store = replay && { index: replay.applied, ...countsOf(replay.store) };
  return { kinds, terms, replaced, bytes, store };
}

export const countsOf = ({ keys, sessions, identity }: Store) => ({
  keys: keys.size,
  sessions: sessions.byId.size,
  identity,
});

export const identityRows = (identity: StoreIdentity) =>
  identity.id === noIdentity.id ? [] : [["identity", formatIdentity(identity)] as const];

function summaryText({ scan, first, state, statistics }: Summary): string {
  const { identity } = first;
  const { last, commitIndex, hardState, peers, configuration } = state;
  const { kinds, terms, replaced, bytes, store } = statistics;
  const firstIndex = scan.indexBefore + 1;
  const rows: readonly (readonly [name: string, value: string])[] = [
    ["node", `${identity.node}, incarnation ${formatClusterId(identity.incarnation)}`],
    ["cluster", formatClusterId(identity.cluster)],
    ...(scan.format === 1 ? [["format", "1"] as const] : []),
    ["opened", pluralize(scan.result.openCount, "time")],
    ["files", `${scan.log.files.length}, ${bytes} bytes`],
    [
      "records",
      [...kinds].map(([kind, { count, bytes }]) => `${kind} ${count} (${bytes} B)`).join(", "),
    ],
    ["entries", last.index < firstIndex ? "none" : `${firstIndex} to ${last.index}`],
    ["replaced", pluralize(replaced, "entry", "entries")],
    ["commit", `${commitIndex} or later`],
    ["term", `${hardState.term}, ${formatVote(hardState.votedFor)}`],
    ["members", describeConfiguration(configuration).map(formatSexp).join(" ")],
    ["peers", [...peers].map(([node, id]) => `${node}=${formatClusterId(id)}`).join(" ") || "none"],
    ["store", formatStore(store)],
    ...identityRows(store?.identity ?? noIdentity),
  ];
  const shown = terms.slice(-termsShownMax);
  const hidden = terms.length - shown.length;
  return [
    formatRows(scan.log.path, rows),
    ...(hidden === 0 ? [] : [`  … ${pluralize(hidden, "older term")}`]),
    ...shown.map(
      ({ term, entries, votedFor }) =>
        `  term ${term}: ${pluralize(entries, "entry", "entries")}, ${formatVote(votedFor)}`,
    ),
  ].join("\n");
}

/** Formats a file's path, followed by an indented table of names and values. */
export const formatRows = (
  path: string,
  rows: readonly (readonly [name: string, value: string])[],
): string =>
  [escapeControl(path), ...rows.map(([name, value]) => `  ${name.padEnd(8)}  ${value}`)].join("\n");

const formatStore = (store: LogStatistics["store"]): string =>
  store === null
    ? "unknown, because the first entries are missing"
    : `${pluralize(store.keys, "key")}, ${pluralize(store.sessions, "session")} at entry ${store.index}`;

const formatVote = (votedFor: number | null): string =>
  votedFor === null ? "no vote" : `voted for ${votedFor}`;

function summaryJson({ scan, first: { identity }, state, statistics }: Summary): object {
  const { kinds, terms, replaced, bytes, store } = statistics;
  const { term, votedFor } = state.hardState;
  return {
    file: scan.log.path,
    files: scan.log.files.map(({ path, source }) => ({ file: path, bytes: source.size })),
    node: identity.node,
    cluster: formatClusterId(identity.cluster),
    incarnation: formatClusterId(identity.incarnation),
    ...(scan.format === 1 ? { format: 1 } : {}),
    openCount: scan.result.openCount,
    records: Object.fromEntries(kinds),
    bytes,
    first: scan.indexBefore + 1,
    last: scan.last,
    replaced,
    commit: scan.commitIndex,
    term,
    votedFor,
    terms,
    members: state.configuration,
    ...toJson({ peers: state.peers }),
    store: store && {
      index: store.index,
      keys: store.keys,
      sessions: store.sessions,
      ...(store.identity.id === noIdentity.id ? {} : identityJson(store.identity)),
    },
    problem: scan.unreadable,
  };
}
