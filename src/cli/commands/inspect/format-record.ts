/**
 * Formats a journal record as one line, either as JSON or as an s-expression with the same fields.
 * The s-expression for an entry includes its command, followed by the range of entries that it
 * replaces: `(entry (offset 416) (index 5) (term 2) (time 1200) (request … (put "k" "v")) (replaces
 * 5 7))`.
 */
import { unreachable } from "../../../base/assert.ts";
import { bytesJson, keyJson } from "../../../base/bytes.ts";
import { formatClusterId } from "../../../base/ids.ts";
import { formatSexp, list, type Sexp, type SexpList, tagged } from "../../../base/sexpr.ts";
import type { StoreCommand } from "../../../operations/command.ts";
import { splitMessages } from "../../../operations/joined-messages.ts";
import { commandToSexp, replyToSexp } from "../../../operations/sexpr.ts";
import type { Entry } from "../../../raft/types.ts";
import { describeConfiguration } from "../../../replica/raft-status.ts";
import type { JournalRecord, LocatedRecord } from "../../../storage/record-reader.ts";
import { jsonToSexpFields } from "../../output/format-values.ts";
import { decodeAnyCommand, type EntryOutcome, type LogRecord } from "./log-reader.ts";

/**
 * A record selected for printing. `outcome` is null in a plain list of records, which does not
 * track outcomes.
 */
export type SelectedRecord = LogRecord & { readonly outcome: EntryOutcome | null };

export const recordSexp = ({ located, replaces, outcome, unixMs }: SelectedRecord): Sexp =>
  list(
    ...recordToSexp(located, unixMs).items,
    ...(replaces === null ? [] : [tagged("replaces", replaces.from, replaces.to)]),
    ...(outcome === null ? [] : [outcomeSexp(outcome)]),
  );

export function recordToSexp(
  { record, offset }: Pick<LocatedRecord, "record" | "offset">,
  unixMs?: number,
): SexpList {
  if (record.kind !== "entry")
    return tagged(record.kind, ...jsonToSexpFields({ offset, ...fieldsJson(record) }));
  const { index, term, time } = record.entry;
  const fields = jsonToSexpFields({ offset, index, term, time, ...timestampJson(unixMs) });
  return tagged(record.kind, ...fields, bodySexp(record.entry));
}

const timestampJson = (unixMs: number | undefined): object =>
  unixMs === undefined ? {} : { at: new Date(unixMs).toISOString() };

function outcomeSexp(outcome: EntryOutcome): Sexp {
  switch (outcome.kind) {
    case "committed":
      return tagged("committed", ...(outcome.reply === null ? [] : [replyToSexp(outcome.reply)]));
    case "replaced":
      return tagged("replaced", tagged("index", outcome.by.index), tagged("term", outcome.by.term));
    case "unknown":
      return tagged("outcome-unknown");
    default:
      return unreachable(outcome);
  }
}

export function bodySexp(entry: Entry): Sexp {
  if (entry.kind === "noop") return tagged("noop");
  if (entry.kind === "level") return tagged("level", entry.body);
  if (entry.kind === "configuration")
    return tagged("members", ...describeConfiguration(entry.body));
  const command = decodeAnyCommand(entry.body);
  return command === null ? tagged("unreadable", entry.body) : commandToSexp(command);
}

/**
 * Returns the JSON form of a record. The first seven fields are always present, and are null if
 * they do not apply to the record.
 */
export function recordJson({ path, located, replaces, outcome, unixMs }: SelectedRecord): object {
  const { record, offset, length } = located;
  const { kind } = record;
  return {
    file: path,
    offset,
    length,
    kind,
    index: null,
    term: null,
    command: null,
    ...(record.kind === "entry" ? entryJson(record.entry) : fieldsJson(record)),
    ...timestampJson(unixMs),
    ...(replaces === null ? {} : { replaces }),
    ...(outcome === null ? {} : outcomeJson(outcome)),
  };
}

function outcomeJson(outcome: EntryOutcome): object {
  const { kind } = outcome;
  if (kind === "unknown") return { outcome: kind };
  if (kind === "replaced") {
    const { index, term } = outcome.by;
    return { outcome: kind, replacedBy: { index, term } };
  }
  const reply = outcome.reply === null ? null : formatSexp(replyToSexp(outcome.reply));
  return { outcome: kind, reply };
}

function fieldsJson({ kind: _, ...fields }: Exclude<JournalRecord, { kind: "entry" }>): object {
  const without = { hardState: {}, configuration: undefined };
  const { hardState, configuration, ...others } = { ...without, ...fields };
  return toJson({ ...hardState, ...others, members: configuration });
}

/**
 * Returns the JSON fields of an entry, including its command both as text and as individual
 * parameters.
 */
function entryJson(entry: Entry): object {
  const { index, term, time, kind: entryKind } = entry;
  return {
    index,
    term,
    command: formatSexp(bodySexp(entry)),
    time,
    entryKind,
    ...toJson(entryParameters(entry)),
  };
}

function entryParameters(entry: Entry): object {
  if (entry.kind === "noop") return {};
  if (entry.kind === "level") return { level: entry.body };
  if (entry.kind === "configuration") return { members: entry.body };
  return commandParameters(decodeAnyCommand(entry.body));
}

function commandParameters(command: StoreCommand | null): object {
  const op = operationOf(command);
  if (command === null) return { op };
  const { kind: _, ...all } = command;
  const fields = "author" in all ? { ...all, author: all.author?.name } : all;
  if (!("operation" in fields)) return { op, ...fields };
  const { operation, ...request } = fields;
  if (operation.kind === "publish") {
    const { key, keepMs } = operation;
    const keep = keepMs === undefined ? {} : { keepMs };
    return { op, key, messages: splitMessages(key, operation), ...keep, ...request };
  }
  const { kind: __, ...parameters } = operation;
  return { op, ...parameters, ...request };
}

/**
 * Returns the name that text output uses for a command or operation. A null `command` means that
 * this release could not decode the command, and the result is then "unreadable".
 */
export function operationOf(command: StoreCommand | null): string {
  return command?.kind === "request" ? command.operation.kind : (command?.kind ?? "unreadable");
}

/**
 * Converts a record or command to JSON. Byte arrays are formatted like stored values. All strings
 * are formatted like keys, which leaves ordinary ASCII text unchanged. Cluster and incarnation IDs
 * use their usual hex format.
 */
export function toJson(value: object): object {
  const convert = (field: unknown, name: string): unknown => {
    if (typeof field === "string") return keyJson(field);
    if (field instanceof Uint8Array) return bytesJson(field);
    if (typeof field === "number" && (name === "cluster" || name === "incarnation"))
      return formatClusterId(field);
    if (field instanceof Map)
      return Object.fromEntries([...field].map(([id, item]) => [id, convert(item, "incarnation")]));
    if (Array.isArray(field)) return field.map((item) => convert(item, name));
    return typeof field === "object" && field !== null ? toJson(field) : field;
  };
  // Password hashes are omitted, as they are in text output, because people paste records into bug
  // reports.
  const shown = Object.entries(value).filter(([name]) => name !== "passwordHash");
  const entries = shown.map(([name, field]) => [name, convert(field, name)]);
  return Object.fromEntries(entries);
}
