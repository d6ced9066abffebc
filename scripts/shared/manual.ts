/** Extracts commands from the manual, so that tests and checks can run them as written. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./programs.ts";

/**
 * Returns a section with its subsections. `place` is a path below docs/ and a heading, such as
 * `operations/backup.md#Backup`. Without a heading, it returns the whole page.
 */
export function sectionOf(place: string): string {
  const [page = "", heading] = place.split("#");
  const text = readFileSync(join(root, "docs", page), "utf8");
  if (heading === undefined) return text;
  const headings = [...text.matchAll(/^(##+) (.*)$/gm)].map((match) => ({
    depth: match[1]!.length,
    title: match[2],
    offset: match.index,
  }));
  const start = headings.find(({ title }) => title === heading);
  assert.ok(start !== undefined, `the manual has no section ${place}`);
  const end = headings.find(({ offset, depth }) => offset > start.offset && depth <= start.depth);
  return text.slice(start.offset, end?.offset);
}

/** Returns the code blocks of a section that are in `language`. Throws if there are none. */
export function blocksIn(place: string, language = "sh"): readonly string[] {
  const fenced = new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, "gms");
  const blocks = [...sectionOf(place).matchAll(fenced)].map(([, code = ""]) => code);
  assert.ok(blocks.length > 0, `${place} has no ${language} blocks`);
  return blocks;
}
