/** The filters of `inspect`: which records and entries a list contains. */

import type { Entry } from "../../../raft/types.ts";
import type { JournalRecord } from "../../../storage/record-reader.ts";
import { isInRange, type Operation } from "../../../store/operations/command.ts";
import { operationKinds } from "../../../store/operations/encoding.ts";
import { operationOf } from "./format-record.ts";
import { decodeAnyCommand } from "./log-reader.ts";

/** A record must match all conditions that are not null. */
export type ListOptions = {
  readonly from: number | null;
  readonly to: number | null;
  readonly term: number | null;
  /** Some of `recordKinds`. */
  readonly kinds: ReadonlySet<string> | null;
  /** Print only the entries that read or write this key, each with its outcome. */
  readonly key: string | null;
};

export const hasFilter = (options: ListOptions): boolean =>
  Object.values(options).some((condition) => condition !== null);

/** The kinds of records that the brief view does not list. */
export const storageKinds: ReadonlySet<string> = new Set(["header", "batch-header", "peer"]);

/** Kinds of records, kinds of entries, and operations of commands. */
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

/** Whether the entry may read or write this key. */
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
