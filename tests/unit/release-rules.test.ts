/** Tests the changelog checks that `bun run release:prepare` performs. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { version } from "../../package.json";
import { changelogProblems, releaseNotes } from "../../scripts/build/release-rules.ts";

const notes = "### Fixed faults that could lose data\n\n- One.\n\n### Added\n\n- Two.";
const ready = `# Changelog\n\n## Unreleased\n\n### Added\n\n## 1.10.0 - 2030-03-02\n\n${notes}\n\n## 1.9.0 - 2030-01-15\n\n- Old.\n`;
const release = { version: "1.10.0", today: "2030-03-02" };

test("a dated release with its sections in the right order passes, and its text becomes the release notes", () => {
  expect(changelogProblems(ready, release)).toEqual([]);
  expect(releaseNotes(ready, "1.10.0")).toBe(notes);
});

test.each([
  ["a different version", "## 1.10.0", "## 1.10.1", '"## 1.10.0 - 2030-03-02"'],
  ["no date", " - 2030-03-02", "", "needs a date"],
  ["a day that does not exist", "2030-03-02", "2030-02-30", "needs a date"],
  ["a date in the future", "2030-03-02", "2030-03-03", "in the future"],
  ["a date before the previous release", "2030-03-02", "2030-01-14", "before 1.9.0"],
  ["a version that does not increase", "## 1.9.0", "## 1.10.0", "not higher"],
  ["a forgotten entry", "### Added\n\n## ", "### Added\n\n- Late.\n\n## ", "move the entries"],
  ["an empty section", "- Two.", "", 'empty section "Added"'],
  ["an unknown section", "### Added\n\n- Two", "### News\n\n- Two", "in order"],
  ["a section before the data-loss fixes", notes, `### Fixed\n\n- A.\n\n${notes}`, "in order"],
  ["no section", notes, "- One.", "needs sections"],
])("a changelog with %s is rejected", (_, right, wrong, problem) => {
  expect(changelogProblems(ready.replace(right, wrong), release)).toEqual([
    expect.stringContaining(problem),
  ]);
});

test("the project's changelog has a valid entry for the version in package.json", async () => {
  const changelog = await Bun.file(join(import.meta.dir, "../../CHANGELOG.md")).text();
  // Until the version is released, its entry has the heading "Unreleased".
  const released = changelog.includes(`\n## ${version} `)
    ? changelog.replace(/^## Unreleased\n.*?(?=^## )/ms, "")
    : changelog.replace("## Unreleased", `## ${version} - 9999-12-31`);
  expect(changelogProblems(released, { version, today: "9999-12-31" })).toEqual([]);
});
