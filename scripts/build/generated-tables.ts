/**
 * Updates the generated tables in pages that are otherwise written by hand. The line
 * `<!-- generated: NAME -->` marks the table that follows it as generated.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../src/base/assert.ts";
import { root } from "../shared/programs.ts";
import { limitTables } from "./limit-tables.ts";
import { partTable } from "./part-table.ts";
import { speedTable } from "./speed-table.ts";
import { warningTable } from "./warning-table.ts";

const tables: Readonly<Record<string, string>> = {
  ...limitTables,
  parts: partTable,
  speed: speedTable(readFileSync(join(root, "docs/reference/performance.md"), "utf8")),
  warnings: warningTable,
};

export const pagesWithTables: readonly string[] = [
  "README.md",
  "docs/internals/architecture.md",
  "docs/internals/resources.md",
  "docs/reference/errors.md",
  "docs/reference/jobs.md",
  "docs/reference/limits.md",
];

/** Returns the text of a page with all its generated tables brought up to date. */
export const withCurrentTables = (page: string): string =>
  page.replace(
    /^(<!-- generated: (\S+) -->\n)(?:\n(?:\|.*\n)+)?/gm,
    (_, marker: string, name: string) =>
      `${marker}\n${must(tables[name], `there is no table named ${name}`)}\n`,
  );
