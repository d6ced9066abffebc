/**
 * Checks that the Markdown documents have no broken links, are complete, and describe the current
 * product rather than its history.
 */

import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";
import { pagesWithTables, withCurrentTables } from "../scripts/build/generated-tables.ts";
import { commandErrorCodes, libraryErrorCodes } from "../src/base/error-codes.ts";
import { libraryPages } from "./support/harness/examples.ts";
import { findFiles } from "./support/harness/find-files.ts";

const root = join(import.meta.dir, "..");
const filesOf = (...patterns: string[]): readonly string[] =>
  patterns.flatMap((pattern) => findFiles(pattern, root));
const documents = filesOf("*.md", "docs/**/*.md", "tests/*.md");
const read = (path: string): string => readFileSync(join(root, path), "utf8");

/**
 * Returns a document's text without its fenced or indented code blocks, which contain transcripts
 * and hex dumps.
 */
const proseOf = (path: string): string => read(path).replace(/^```[\s\S]*?^```|^ {4}.*/gm, "");

/** Returns the anchors that GitHub generates for a document's headings. */
const anchorsOf = (path: string): readonly string[] =>
  [...proseOf(path).matchAll(/^#+ (.*)/gm)]
    .map(([, heading = ""]) =>
      heading
        .toLowerCase()
        .replace(/[^\w -]/g, "")
        .replaceAll(" ", "-"),
    )
    .map((anchor, index, all) => {
      const repetitions = all.slice(0, index).filter((earlier) => earlier === anchor).length;
      return repetitions === 0 ? anchor : `${anchor}-${repetitions}`;
    });

function resolves(document: string, link: string): boolean {
  const [file = "", anchor] = link.split("#");
  const target = file === "" ? document : join(dirname(document), file);
  if (!existsSync(join(root, target))) return false;
  return anchor === undefined || anchorsOf(target).includes(anchor);
}

test("every link in a document points to an existing file and heading", () => {
  expect(documents).toContain("README.md");
  const broken = documents.flatMap((document) =>
    [...proseOf(document).matchAll(/(?:\]\(|src(?:set)?=")([^)"\s]+)/g)]
      .map(([, link = ""]) => link)
      .filter((link) => !/^https?:/.test(link) && !resolves(document, link))
      .map((link) => `${document}: ${link}`),
  );
  expect(broken).toEqual([]);
});

test("every document that the code mentions exists", () => {
  const missing = filesOf(
    "{src,scripts,tests}/**/*.{ts,tsx,js}",
    "docs/deploy/*.{yaml,service}",
  ).flatMap((file) =>
    (read(file).match(/\b(?:docs|tests)\/[\w/-]+\.md\b/g) ?? [])
      .filter((document) => !documents.includes(document))
      .map((document) => `${file}: ${document}`),
  );
  expect(missing).toEqual([]);
});

test("only docs/reference/old-data.md mentions commit hashes", () => {
  // A commit hash is a hex string with at least one digit and one letter. Hex strings at the start
  // of a table cell are skipped, because they are bytes of a binary format.
  const commit = /(?<!\| `)\b(?=[a-f]*\d)(?=\d*[a-f])[0-9a-f]{7,40}\b/g;
  const found = documents
    .filter((document) => document !== "docs/reference/old-data.md")
    .flatMap((document) =>
      (proseOf(document).match(commit) ?? []).map((name) => `${document}: ${name}`),
    );
  expect(found).toEqual([]);
});

/**
 * The paths that released errors, systemd units, alert rules, manifests and type declarations name,
 * each with the pages that have its subjects today. Never remove a path.
 */
const releasedPaths: Readonly<Record<string, readonly string[]>> = {
  "docs/deploy/README.md": [
    "docs/deploy/docker.md",
    "docs/deploy/compose.md",
    "docs/deploy/kubernetes.md",
    "docs/deploy/kubernetes-maintenance.md",
    "docs/deploy/kubernetes-metrics.md",
    "docs/deploy/kubernetes-embedded.md",
    "docs/deploy/backup.md",
  ],
  "docs/guides/cache.md": [],
  "docs/patterns/many-keys.md": [],
  "docs/guides/testing.md": [],
  "docs/reference/errors.md": ["docs/reference/command-errors.md"],
  "docs/reference/package.md": [],
};

test.each(Object.entries(releasedPaths))("%s still leads to its subjects", (path, targets) => {
  const text = read(path);
  for (const target of targets)
    expect(text).toContain(`](${posix.relative(dirname(path), target)}`);
});

test("every source file that the internals pages mention exists", () => {
  const files = filesOf("{src,scripts,tests}/**/*.ts").map((file) => `/${file}`);
  const missing = filesOf("docs/internals/*.md", "tests/README.md").flatMap((page) =>
    [...proseOf(page).matchAll(/`([\w/.-]+\.ts)`/g)]
      .filter(([, name]) => !files.some((file) => file.endsWith(`/${name}`)))
      .map(([, name]) => `${page}: ${name}`),
  );
  expect(missing).toEqual([]);
});

test("the index links to every page", () => {
  // The library reference has its own index.
  const libraryIndex = read("docs/reference/library.md").replaceAll("](", "](reference/");
  const index = read("docs/README.md") + libraryIndex;
  const unlisted = filesOf("docs/**/*.md").filter(
    (page) => !index.includes(`](${page.slice("docs/".length)})`),
  );
  expect(unlisted.toSorted()).toEqual(["docs/README.md"]);
});

const historyPages = ["docs/reference/old-data.md", "docs/reference/changelog-archive.md"];
const manual = filesOf(
  "README.md",
  "docs/{guides,patterns,operations,deploy,reference}/*.md",
).filter((page) => !historyPages.includes(page));

test("no page has a duplicate section, an empty table or an unclosed picture element", () => {
  for (const page of manual) {
    const text = proseOf(page);
    const sections = text.match(/^## .*/gm) ?? [];
    expect(sections, page).toEqual([...new Set(sections)]);
    expect(text.match(/^\|[-:|]+\|\n(?!\|).*/gm), page).toBeNull();
    expect(text.split("<picture>").length, page).toBe(text.split("</picture>").length);
  }
});

test("the manual does not mention releases 0.1.0 or 0.2.0, except on the compatibility and format pages", () => {
  expect(manual.filter((page) => /(?<![\d.])0\.[12]\.0\b/.test(proseOf(page)))).toEqual([]);
});

test("every page with TypeScript examples is run by a test", () => {
  const run = [
    ...libraryPages,
    "guides/testing.md",
    "guides/nestjs.md",
    "guides/sessions.md",
    "reference/adapters.md",
  ];
  const others = manual.filter(
    (page) => read(page).includes("```ts\n") && !run.includes(page.slice("docs/".length)),
  );
  expect(others).toEqual([]);
});

test("the generated tables are current (run `bun run build reference`)", () => {
  const marked = documents.filter((page) => /^<!-- generated: /m.test(read(page)));
  expect(marked.toSorted()).toEqual(pagesWithTables.toSorted());
  for (const page of marked) expect(read(page), page).toBe(withCurrentTables(read(page)));
});

test("the error pages list every error code once with a remedy, and list no unknown codes", () => {
  const table = ["errors", "command-errors"]
    .map((page) => read(`docs/reference/${page}.md`).split("\n## Codes\n")[1])
    .join("\n");
  const listed = [...table.matchAll(/^\| (`.*?) \| \S.*? \| \S.* \|$/gm)].flatMap(([, cell = ""]) =>
    [...cell.matchAll(/`([^`]+)`/g)].map(([, code = ""]) => code),
  );
  expect(listed.toSorted()).toEqual([...libraryErrorCodes, ...commandErrorCodes].toSorted());
});

test("the map has at most 2,500 words", () => {
  expect(read("docs/internals/architecture.md").split(/\s+/).length).toBeLessThanOrEqual(2500);
});
