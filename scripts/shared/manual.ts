/** Extracts commands from the manual, so that tests and checks can run them as written. */
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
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

/** Returns the pages in docs/deploy that contain shell commands. */
export const containerPages = (): readonly string[] =>
  readdirSync(join(root, "docs/deploy"))
    .filter((name) => name.endsWith(".md"))
    .map((name) => `deploy/${name}`)
    .filter((page) => sectionOf(page).includes("```sh\n"));
