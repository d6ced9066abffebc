/** Rules for the Markdown documents: their links resolve, and they describe the product without its history. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { Glob } from "bun";

const root = join(import.meta.dir, "..");
const filesOf = (...patterns: string[]): readonly string[] =>
  patterns.flatMap((pattern) => [...new Glob(pattern).scanSync(root)]);
const documents = filesOf("*.md", "docs/**/*.md", "tests/*.md");
const read = (path: string): string => readFileSync(join(root, path), "utf8");

/** The text without code blocks, fenced or indented. They contain transcripts and hexadecimal bytes. */
const proseOf = (path: string): string => read(path).replace(/^```[\s\S]*?^```|^ {4}.*/gm, "");

/** The anchors that GitHub gives to the headings. */
const anchorsOf = (path: string): readonly string[] =>
  [...proseOf(path).matchAll(/^#+ (.*)/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replace(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );

function resolves(document: string, link: string): boolean {
  const [file = "", anchor] = link.split("#");
  const target = file === "" ? document : join(dirname(document), file);
  if (!existsSync(join(root, target))) return false;
  return anchor === undefined || anchorsOf(target).includes(anchor);
}

test("every link in a document leads to a file and a heading", () => {
  expect(documents).toContain("README.md");
  const broken = documents.flatMap((document) =>
    [...proseOf(document).matchAll(/(?:\]\(|src(?:set)?=")([^)"\s]+)/g)]
      .map(([, link = ""]) => link)
      .filter((link) => !/^https?:/.test(link) && !resolves(document, link))
      .map((link) => `${document}: ${link}`),
  );
  expect(broken).toEqual([]);
});

test("every document that the code names exists", () => {
  const missing = filesOf("{src,scripts,tests}/**/*.{ts,tsx,js}").flatMap((file) =>
    (read(file).match(/\b(?:docs|tests)\/[\w-]+\.md\b/g) ?? [])
      .filter((document) => !documents.includes(document))
      .map((document) => `${file}: ${document}`),
  );
  expect(missing).toEqual([]);
});

test("only docs/compatibility.md names commits", () => {
  // Hex digits with a digit and a letter among them, unless they fill the cell of a table: those are bytes of a format.
  const commit = /(?<!\| `)\b(?=[a-f]*\d)(?=\d*[a-f])[0-9a-f]{7,40}\b/g;
  const found = documents
    .filter((document) => document !== "docs/compatibility.md")
    .flatMap((document) =>
      (proseOf(document).match(commit) ?? []).map((name) => `${document}: ${name}`),
    );
  expect(found).toEqual([]);
});
