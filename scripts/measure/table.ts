/** Formats Markdown tables and numbers. */

/**
 * Formats a Markdown table. A heading that ends with ":" marks a text column. All other columns are
 * numeric and right-aligned.
 */
export function markdownTable(
  columns: readonly string[],
  rows: readonly (readonly string[])[],
): string {
  const line = (cells: readonly string[]): string => `| ${cells.map(escaped).join(" | ")} |`;
  const isText = (column: string): boolean => column.endsWith(":");
  const rule = columns.map((column) => (isText(column) ? "---" : "---:"));
  const heads = columns.map((column) => (isText(column) ? column.slice(0, -1) : column));
  return [line(heads), `|${rule.join("|")}|`, ...rows.map(line)].join("\n");
}

const escaped = (cell: string): string => cell.replaceAll("|", "\\|");

/**
 * Formats a number with thousands separators and at least three significant digits, for example
 * 1,234 or 56.7 or 0.0123.
 */
export function number(value: number): string {
  if (!Number.isFinite(value)) return "-";
  const size = Math.abs(value);
  if (size >= 99.95 || value === 0) return Math.round(value).toLocaleString("en");
  const decimals = Math.max(0, 2 - Math.floor(Math.log10(size)));
  return value.toFixed(Math.min(decimals, 6));
}

/** Formats a size in binary units, like the command-line flags: 16 B, 1 KiB, 1.5 MiB. */
export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let rest = value;
  let unit = 0;
  while (Math.abs(rest) >= 1024 && unit < units.length - 1) {
    rest /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || Number.isInteger(rest) || rest >= 100 ? 0 : 1;
  return `${rest.toFixed(digits)} ${units[unit]}`;
}

/** Formats a count with a singular or plural noun, such as "1 turn" or "3 turns". */
export const counted = (count: number, what: string): string =>
  `${count.toLocaleString("en")} ${what}${count === 1 ? "" : "s"}`;
