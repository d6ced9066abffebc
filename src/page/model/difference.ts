/** Computes a line diff between two values. */
import { formatHex, indentJson, isJson, textOf } from "./value-text.ts";

export type DifferenceLine =
  | { readonly kind: "same" | "removed" | "added"; readonly text: string }
  | { readonly kind: "skipped"; readonly lines: number };

const limits = {
  /**
   * Maximum number of line pairs to compare. Beyond this limit, every line between the first and
   * last change is treated as changed.
   */
  pairsMax: 1 << 20,
  contextLines: 2,
} as const;

/**
 * Returns the line diff between two values of a key. A null value means that the key does not
 * exist. JSON values are pretty-printed before the comparison, unless they differ only in
 * formatting. In that case, the original texts are compared.
 */
export function differenceOf(
  before: Uint8Array | null,
  after: Uint8Array | null,
): readonly DifferenceLine[] {
  const values = [before, after];
  const isBinary = values.some((value) => value !== null && textOf(value) === null);
  const texts = values.map((value) => value && (isBinary ? formatHex(value) : textOf(value)));
  const indented = texts.map((text) => (text !== null && isJson(text) ? indentJson(text) : text));
  const [old = [], next = []] = (indented[0] === indented[1] ? texts : indented).map(
    (text) => text?.split("\n") ?? [],
  );
  return withoutDistantLines(compareLines(old, next));
}

type Line = Extract<DifferenceLine, { text: string }>;

function compareLines(old: readonly string[], next: readonly string[]): readonly Line[] {
  const shorter = Math.min(old.length, next.length);
  let head = 0;
  let tail = 0;
  while (head < shorter && old[head] === next[head]) head += 1;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail += 1;
  const a = old.slice(head, old.length - tail);
  const b = next.slice(head, next.length - tail);
  const as = (kind: Line["kind"], lines: readonly string[]): Line[] =>
    lines.map((text) => ({ kind, text }));
  const middle =
    a.length * b.length > limits.pairsMax
      ? [...as("removed", a), ...as("added", b)]
      : alignLines(a, b);
  return [
    ...as("same", old.slice(0, head)),
    ...middle,
    ...as("same", old.slice(old.length - tail)),
  ];
}

/** Diffs two lists of lines using their longest common subsequence. */
function alignLines(a: readonly string[], b: readonly string[]): readonly Line[] {
  const width = b.length + 1;
  const lengths = new Uint16Array((a.length + 1) * width);
  const common = (i: number, j: number): number => lengths[i * width + j]!;
  for (let i = a.length - 1; i >= 0; i--)
    for (let j = b.length - 1; j >= 0; j--)
      lengths[i * width + j] =
        a[i] === b[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
  const lines: Line[] = [];
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      lines.push({ kind: "same", text: a[i++]! });
      j += 1;
    } else if (j === b.length || (i < a.length && common(i + 1, j) >= common(i, j + 1)))
      lines.push({ kind: "removed", text: a[i++]! });
    else lines.push({ kind: "added", text: b[j++]! });
  }
  return lines;
}

/**
 * Collapses unchanged lines that are not near a change into "skipped" markers. Returns an empty
 * list if nothing changed.
 */
function withoutDistantLines(lines: readonly Line[]): readonly DifferenceLine[] {
  if (lines.every(({ kind }) => kind === "same")) return [];
  const { contextLines } = limits;
  const shown: DifferenceLine[] = [];
  for (const [at, line] of lines.entries()) {
    const near = lines.slice(Math.max(0, at - contextLines), at + contextLines + 1);
    const last = shown.at(-1);
    if (near.some(({ kind }) => kind !== "same")) shown.push(line);
    else if (last?.kind !== "skipped") shown.push({ kind: "skipped", lines: 1 });
    else shown[shown.length - 1] = { kind: "skipped", lines: last.lines + 1 };
  }
  return shown;
}
