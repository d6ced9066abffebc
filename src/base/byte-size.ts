/** Formats byte counts for human-readable messages. */
import { pluralize } from "./plural.ts";

const units = ["KiB", "MiB", "GiB", "TiB"] as const;

/**
 * Formats a size with a binary unit and rounds it, for example `900 bytes`, `1.5 KiB` or `42 MiB`.
 */
export function formatBytes(bytes: number): string {
  // Switch to the next unit at 1023.5 rather than 1024, so that rounding never produces "1024 KiB".
  const at = units.findLastIndex((_, power) => bytes >= 1023.5 * 1024 ** power);
  if (at < 0) return pluralize(bytes, "byte");
  const count = bytes / 1024 ** (at + 1);
  return `${Number(count.toFixed(count < 100 ? 1 : 0))} ${units[at]}`;
}
