/** The filters that decide which records and entries `inspect` lists. */

import { isInRange, type Operation } from "../../../operations/command.ts";
import { operationKinds } from "../../../operations/encoding.ts";
import type { Entry } from "../../../raft/types.ts";
import type { JournalRecord } from "../../../storage/record-reader.ts";
import { operationOf } from "./format-record.ts";
import { decodeAnyCommand } from "./log-reader.ts";

/** The filters for a listing. A record must match every filter that is not null. */
export type ListOptions = {
  readonly from: number | null;
  readonly to: number | null;
  readonly term: number | null;
  /** The kinds to print, a subset of `recordKinds`. */
  readonly kinds: ReadonlySet<string> | null;
  /** If set, only entries that read or write this key are printed, each with its outcome. */
  readonly key: string | null;
};

export const hasFilter = (options: ListOptions): boolean =>
  Object.values(options).some((condition) => condition !== null);

/** The kinds of records that the brief view does not list. */
export const storageKinds: ReadonlySet<string> = new Set(["header", "batch-header", "peer"]);

/**
 * The values accepted by `--kind`: record kinds, entry kinds, and the names of commands and
 * operations.
 */
export const recordKinds: readonly string[] = [
  ...["header", "batch-header", "entry", "state", "peer", "snapshot"],
  ...["command", "configuration", "level", "register", "expire", "quota", "unreadable"],
  ...["client-urls", "store-id"],
  ...operationKinds,
];

export function isSelected({ from, to, term, kinds }: ListOptions, record: JournalRecord): boolean {
  if (from !== null || to !== null) {
    if (record.kind !== "entry") return false;
    const { index } = record.entry;
    if (index < (from ?? 0) || index > (to ?? Number.POSITIVE_INFINITY)) return false;
  }
  if (term !== null && termOf(record) !== term) return false;
  return kinds === null || kindsOf(record).some((kind) => kinds.has(kind));
}

export const isEntrySelected = (options: ListOptions, entry: Entry): boolean =>
  isSelected(options, { kind: "entry", entry }) &&
  (options.key === null || involvesKey(entry, options.key));

function termOf(record: JournalRecord): number | null {
  if (record.kind === "entry") return record.entry.term;
  return record.kind === "header" || record.kind === "state" ? record.hardState.term : null;
}

function kindsOf(record: JournalRecord): readonly string[] {
  if (record.kind !== "entry") return [record.kind];
  const { entry } = record;
  if (entry.kind !== "command") return [record.kind, entry.kind];
  return [record.kind, entry.kind, operationOf(decodeAnyCommand(entry.body))];
}

/** Returns whether the entry may read or write this key. */
export function involvesKey(entry: Entry, key: string): boolean {
  const command = entry.kind === "command" ? decodeAnyCommand(entry.body) : null;
  return command?.kind === "request" && isKeyIn(command.operation, key);
}

function isKeyIn(operation: Operation, key: string): boolean {
  if (operation.kind === "txn") {
    return [...operation.success, ...operation.failure].some((step) => isKeyIn(step, key));
  }
  if (operation.kind === "delete-range") return isInRange(operation, key);
  return "key" in operation && operation.key === key;
}
