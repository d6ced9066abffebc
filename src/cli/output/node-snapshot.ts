/**
 * Formats a human-readable snapshot of a node's state, as printed by `cluster show` and on SIGUSR1.
 * The input is a node's status (see protocol/status.ts). The node may run a different release, so
 * unknown fields are preserved.
 */
import {
  formatSexp,
  getField,
  getIntegerField,
  getListField,
  headSymbol,
  listFrom,
  parseSexp,
  type Sexp,
  type SexpList,
  symbol,
  tagged,
} from "../../base/sexpr.ts";
import { noColors } from "./output.ts";
import { formatTimeOfDay, type IndentOptions, indentSexp, type Screen } from "./sexpr-printer.ts";

/**
 * Formats a node's full state, as printed on SIGUSR1 and by `cluster show --full`. `text` is the
 * node's status as an s-expression.
 */
export const formatSnapshot = (text: string, screen: Screen): string =>
  indentSnapshot(arrangeSnapshot(parseSexp(text), true), screen);

/** The main Raft and store fields, in display order. */
const mainFields: readonly string[] =
  "role term voted-for leader log commit applied snapshot followers members store".split(" ");

/**
 * The routine status fields, which are hidden unless the full state is requested. Fields not listed
 * here, such as `(disk full)`, are always shown.
 */
const detailFields: readonly string[] = (
  "addresses client-urls secrets release supported-level level identity durable journal waiting " +
  "watches space caches clocks backup offers-backup limits counters member-info former hash leases sessions " +
  "initial-members bootstraps-alone unheard cluster-id advertises origin " +
  "restored-by-operator member-history window-counters"
).split(" ");

/**
 * The maximum line width. On wider lines, the fields would be hard to read, and the list of
 * followers would not line up as a table.
 */
const snapshotColumnsMax = 100;

const lineStarts: ReadonlySet<string> = new Set(["log", "followers", "members", "addresses"]);

export function indentSnapshot(snapshot: Sexp, screen: Screen): string {
  return paint(snapshot, screen, isAbsent(snapshot) ? {} : { lineStarts });
}

/**
 * Formats the changes to a node's state with a UTC timestamp, for example
 * `(node 2 09:20:01.630 (role leader) (term 2))`.
 */
export function indentChanges(
  snapshot: SexpList,
  changes: readonly Sexp[],
  { screen, at }: { readonly screen: Screen; readonly at: Date },
): string {
  const line = listFrom([...snapshot.items.slice(0, 2), symbol(formatTimeOfDay(at)), ...changes]);
  return paint(line, screen, {});
}

const isAbsent = (snapshot: Sexp): boolean => getField(snapshot, "unreachable") !== null;

/** Indents and colors a snapshot, highlighting the leader and any unresponsive node. */
function paint(snapshot: Sexp, screen: Screen, options: IndentOptions): string {
  const { colors } = screen;
  const columns = Math.min(screen.columns, snapshotColumnsMax);
  if (isAbsent(snapshot))
    return colors.red(indentSexp(snapshot, { columns, colors: noColors }, options).text);
  const role = `${colors.cyan("role")} `;
  const { text } = indentSexp(snapshot, { columns, colors }, options);
  return text.replace(`${role}leader`, role + colors.bold(colors.magenta("leader")));
}

/**
 * Sorts a snapshot's fields so that the main fields come first and the details last. Unless
 * `isFull` is set, all details are dropped except for the store's size.
 */
export function arrangeSnapshot(snapshot: Sexp, isFull: boolean): SexpList {
  const items = snapshot.kind === "list" ? snapshot.items : [];
  const fields = items.toSorted((a, b) => rankOf(a) - rankOf(b));
  if (isFull) return listFrom(fields);
  const bytes = getIntegerField(getListField(snapshot, "space"), "used");
  return listFrom(
    withoutDetails(fields).map((field) => {
      if (field.kind !== "list") return field;
      const isStore = headSymbol(field) === "store" && bytes !== null;
      return listFrom([
        ...withoutDetails(field.items),
        ...(isStore ? [tagged("bytes", bytes)] : []),
      ]);
    }),
  );
}

const isDetail = (field: Sexp): boolean =>
  detailFields.includes(headSymbol(field) ?? "") || formatSexp(field) === "(followers)";

const withoutDetails = (fields: readonly Sexp[]): readonly Sexp[] =>
  fields.filter((field) => !isDetail(field));

function rankOf(field: Sexp): number {
  const name = headSymbol(field);
  if (name === null) return -1;
  if (mainFields.includes(name)) return mainFields.indexOf(name);
  return mainFields.length + (isDetail(field) ? 1 : 0);
}

/**
 * Returns the status fields that are new or have changed. A condition that has cleared, such as
 * `(disk full)`, is reported as `(no disk)`. The `followers` field includes only the followers that
 * changed.
 */
export function changedFields(before: SexpList, after: SexpList): readonly Sexp[] {
  const changed = newItems(before, after).flatMap((field): readonly Sexp[] => {
    if (field.kind !== "list") return [];
    if (headSymbol(field) !== "followers") return [field];
    return [tagged("followers", ...newItems(getListField(before, "followers"), field).slice(1))];
  });
  const names = after.items.map(headSymbol);
  const ended = before.items
    .flatMap((field) => headSymbol(field) ?? [])
    .filter((name) => !names.includes(name) && !mainFields.includes(name));
  // When a condition such as `(disk full)` disappears from a node's status, we report it as
  // cleared, with two exceptions. First, nothing is cleared while the node is unreachable, since
  // its conditions are missing only because it did not respond. Second, we never print
  // `(no unreachable)`, since the node's whole state is printed when it comes back.
  const conditions = isAbsent(after) ? [] : ended.filter((name) => name !== "unreachable");
  return conditions.length === 0 ? changed : [...changed, tagged("no", ...conditions.map(symbol))];
}

function newItems(before: SexpList, after: SexpList): readonly Sexp[] {
  const old = new Set(before.items.map(formatSexp));
  return after.items.filter((item) => !old.has(formatSexp(item)));
}
