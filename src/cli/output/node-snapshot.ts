/**
 * The snapshot of a node's state for people, as `cluster show` and SIGUSR1 print it. The input is the
 * status of a node of any release (replica/describe.ts), so unknown fields are kept.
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

/** What a node prints after SIGUSR1, and `cluster show --full`. `text` is its status. */
export const formatSnapshot = (text: string, screen: Screen): string =>
  indentSnapshot(arrangeSnapshot(parseSexp(text), true), screen);

/** The fields of Raft and the store, in the order in which they are shown. */
const mainFields: readonly string[] =
  "role term voted-for leader log commit applied snapshot followers members store".split(" ");

/** A healthy node has these too. Any other field, such as `(disk full)`, is always shown. */
const detailFields: readonly string[] = (
  "addresses client-urls secrets release supported-level level identity durable journal waiting " +
  "watches space clocks backup limits counters member-info former hash leases sessions"
).split(" ");

/** Longer lines of fields are hard to read, and the followers would not form a table. */
const snapshotColumnsMax = 100;

const lineStarts: ReadonlySet<string> = new Set(["log", "followers", "members", "addresses"]);

export function indentSnapshot(snapshot: Sexp, screen: Screen): string {
  return paint(snapshot, screen, isAbsent(snapshot) ? {} : { lineStarts });
}

/** `(node 2 09:20:01.630 (role leader) (term 2))`, with the time in UTC. */
export function indentChanges(
  snapshot: SexpList,
  changes: readonly Sexp[],
  { screen, at }: { readonly screen: Screen; readonly at: Date },
): string {
  const line = listFrom([...snapshot.items.slice(0, 2), symbol(formatTimeOfDay(at)), ...changes]);
  return paint(line, screen, {});
}

const isAbsent = (snapshot: Sexp): boolean => getField(snapshot, "unreachable") !== null;

/** The leader and the nodes that do not respond stand out. */
function paint(snapshot: Sexp, screen: Screen, options: IndentOptions): string {
  const { colors } = screen;
  const columns = Math.min(screen.columns, snapshotColumnsMax);
  if (isAbsent(snapshot))
    return colors.red(indentSexp(snapshot, { columns, colors: noColors }, options).text);
  const role = `${colors.cyan("role")} `;
  const { text } = indentSexp(snapshot, { columns, colors }, options);
  return text.replace(`${role}leader`, role + colors.bold(colors.magenta("leader")));
}

/** Puts the main fields first and the details last. The short form has no details but the size of the store. */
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
 * The fields that are new or have changed, and `(no NAME…)` for the conditions that have ended. Of
 * the followers, only those that have changed.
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
  // The whole state appears or disappears with the node.
  const conditions = isAbsent(after) ? [] : ended.filter((name) => name !== "unreachable");
  return conditions.length === 0 ? changed : [...changed, tagged("no", ...conditions.map(symbol))];
}

function newItems(before: SexpList, after: SexpList): readonly Sexp[] {
  const old = new Set(before.items.map(formatSexp));
  return after.items.filter((item) => !old.has(formatSexp(item)));
}
