/** Checks whether a build output is older than its sources. */

import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { root } from "../shared/programs.ts";

/** The inputs that every build depends on, relative to the repository root. */
export const codePaths: readonly string[] = [
  "package.json",
  "tsconfig.json",
  "src",
  "scripts/build",
];

function newestUnder(path: string): number {
  const stats = statSync(path);
  if (!stats.isDirectory()) return stats.mtimeMs;
  // Include the directory's own modification time, which changes when a file is removed from it.
  const inside = readdirSync(path).map((name) => newestUnder(join(path, name)));
  return Math.max(stats.mtimeMs, ...inside);
}

export function isStale(result: string, sources: readonly string[]): boolean {
  const made = statSync(result, { throwIfNoEntry: false });
  if (made === undefined) return true;
  return sources.some((name) => newestUnder(join(root, name)) > made.mtimeMs);
}
