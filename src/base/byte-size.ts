/** Sizes in messages for people. */
import { pluralize } from "./plural.ts";

const units = ["KiB", "MiB", "GiB", "TiB"] as const;

/** Rounded: `900 bytes`, `1.5 KiB`, `42 MiB`. */
export function formatBytes(bytes: number): string {
  // 1023.5 of a unit are rounded to the next one.
  const at = units.findLastIndex((_, power) => bytes >= 1023.5 * 1024 ** power);
  if (at < 0) return pluralize(bytes, "byte");
  const count = bytes / 1024 ** (at + 1);
  return `${Number(count.toFixed(count < 100 ? 1 : 0))} ${units[at]}`;
}
