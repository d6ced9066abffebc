/**
 * Fits text to the width of the terminal. Piped output is not wrapped, so that `grep` sees whole
 * lines.
 */
import { codeSpanPattern, quotedNamePattern } from "../../base/references.ts";
import type { CommandContext } from "../command.ts";

export const unlimited = Number.POSITIVE_INFINITY;

/**
 * Returns the line width for a stream, which is the context's `output` or `messages`. The width is
 * unlimited unless the stream is a terminal.
 */
export const columnsOf = (
  { environment, columns }: CommandContext,
  stream: { readonly isTerminal: boolean },
): number => (stream.isTerminal && (Number(environment["COLUMNS"]) || columns?.())) || unlimited;

/**
 * Joins words into lines of at most `columns` columns. A word that is longer than a line is not
 * split.
 */
export function wrapWords(words: readonly string[], columns: number): string[] {
  const lines: string[] = [];
  for (const word of words) {
    const longer = `${lines.at(-1)} ${word}`;
    if (lines.length === 0 || Bun.stringWidth(longer) > columns) lines.push(word);
    else lines[lines.length - 1] = longer;
  }
  return lines;
}

/**
 * Matches one word for the purpose of line wrapping. A whole command counts as a single word, so
 * that the user can copy and paste the command without line breaks. So does a quoted name.
 */
const wordPattern = new RegExp(
  `(?:${codeSpanPattern.source}|${quotedNamePattern.source})\\S*|(?:env(?: -u \\w+)+ )?rusty-boat (?:client|cluster|inspect|node)\\b.*|\\S+`,
  "g",
);

/**
 * Wraps text to `columns`, starting every line after the first with `margin`. The caller must put a
 * prefix of the same width before the first line.
 */
export function wrapText(text: string, columns: number, margin = ""): string {
  const width = columns - margin.length;
  if (Bun.stringWidth(text) <= width) return text;
  return wrapWords(text.match(wordPattern) ?? [], width).join(`\n${margin}`);
}

/** Wraps a line, repeating its indentation on each continuation line. */
export function wrapLine(line: string, columns: number): string {
  const text = line.trimStart();
  const margin = line.slice(0, line.length - text.length);
  return margin + wrapText(text, columns, margin);
}

const gap = "  ";

/**
 * Formats rows as a table with aligned columns, and returns one string per row. Cells that do not
 * fit continue on an indented line.
 */
export function formatColumns(
  rows: readonly (readonly string[])[],
  columns = unlimited,
): readonly string[] {
  const widths: number[] = [];
  for (const row of rows)
    for (const [at, cell] of row.entries())
      widths[at] = Math.max(widths[at] ?? 0, Bun.stringWidth(cell));
  return rows.map((row) => {
    const lines = [""];
    for (const [at, cell] of row.entries()) {
      const width = widths[at]!;
      if (at > 0 && Bun.stringWidth(lines.at(-1)!) + width > columns) lines.push(gap);
      const margin = " ".repeat(Bun.stringWidth(lines.at(-1)!));
      const padding = " ".repeat(width - Bun.stringWidth(cell));
      lines[lines.length - 1] += wrapText(cell, columns, margin) + padding + gap;
    }
    return lines.map((line) => line.trimEnd()).join("\n");
  });
}
