/** Fits text to the width of a terminal. A pipe has no width, so `grep` finds whole lines there. */
import type { CommandContext } from "../command.ts";

export const unlimited = Number.POSITIVE_INFINITY;

/** `stream` is `output` or `messages` of the context. */
export const columnsOf = (
  { environment, columns }: CommandContext,
  stream: { readonly isTerminal: boolean },
): number => (stream.isTerminal && (Number(environment["COLUMNS"]) || columns?.())) || unlimited;

/** A word that is longer than a line stays whole. */
export function wrapWords(words: readonly string[], columns: number): string[] {
  const lines: string[] = [];
  for (const word of words) {
    const longer = `${lines.at(-1)} ${word}`;
    if (lines.length === 0 || Bun.stringWidth(longer) > columns) lines.push(word);
    else lines[lines.length - 1] = longer;
  }
  return lines;
}

/** A command counts as one word, so that it can be copied. */
const wordPattern = /`[^`]*`\S*|rusty-boat (?:client|cluster|inspect|node)\b.*|\S+/g;

/** The lines after the first begin with `margin`. The caller puts as much before the first. */
export function wrapText(text: string, columns: number, margin = ""): string {
  const width = columns - margin.length;
  if (Bun.stringWidth(text) <= width) return text;
  return wrapWords(text.match(wordPattern) ?? [], width).join(`\n${margin}`);
}

/** Keeps the indentation of the line. */
export function wrapLine(line: string, columns: number): string {
  const text = line.trimStart();
  const margin = line.slice(0, line.length - text.length);
  return margin + wrapText(text, columns, margin);
}

const gap = "  ";

/**
 * One text for each row, with the cells below each other. The cells that do not fit continue on an
 * indented line.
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
