/**
 * Adds a commit to the releases known to the tests, and records its results and data as fixtures.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { latestLevel } from "../../src/machine/feature-level.ts";
import { fail, root, say } from "../shared/programs.ts";

const releasesFile = "scripts/shared/releases.ts";
const recordingsFile = "tests/support/harness/application-data.ts";
const fixturesFolder = "tests/support/fixtures/";

/** The files and folders that `recordRelease` changes. */
export const recordedPaths: readonly string[] = [releasesFile, recordingsFile, fixturesFolder];

/**
 * Whether the latest feature level has no fixtures yet. Stored data changes only with the feature
 * level, so each level is recorded once.
 */
const hasNewLevel = !existsSync(join(root, fixturesFolder, `level-${latestLevel}`));

/** Returns the programs that are needed for recording but are not installed. */
export const missingRecordingTools = (): readonly string[] =>
  hasNewLevel ? ["unshare", "faketime"].filter((name) => Bun.which(name) === null) : [];

function run(...words: readonly string[]): void {
  const { success } = Bun.spawnSync([...words], { cwd: root, stdio: ["ignore", 2, 2] });
  if (!success) fail(`the fixtures cannot be recorded: ${words.join(" ")} failed`);
}

/** Appends an item to a constant's array or object literal, unless the item is already there. */
function appendItem(file: string, { constant, item }: { constant: string; item: string }): void {
  const path = join(root, file);
  const source = readFileSync(path, "utf8");
  const literal = new RegExp(
    `(const ${constant}\\b.*?= [[{].*?),?(\\s*[\\]}](?: as const)?;)`,
    "s",
  );
  const [found] = literal.exec(source) ?? fail(`${file} has no constant ${constant}`);
  // Ignore quotes and whitespace, which the formatter may have changed.
  const bare = (code: string): string => code.replaceAll(/[\s"]/g, "");
  if (bare(found).includes(bare(item))) return;
  writeFileSync(path, source.replace(literal, `$1, ${item}$2`));
  run(process.execPath, "run", "biome", "format", "--write", file);
}

/**
 * Registers the commit as a release and records its fixtures. It is idempotent, so a failed run can
 * be retried.
 */
export function recordRelease(commit: string): void {
  const name = commit.slice(0, 8);
  appendItem(releasesFile, { constant: "releaseNames", item: `"${name}"` });
  appendItem(releasesFile, { constant: "releasedCommits", item: `"${name}": "${commit}"` });
  say(`recording the results of ${name} …`);
  run(process.execPath, join(fixturesFolder, "record-results.ts"));
  say("recording the random logs of the feature levels that have none …");
  run(process.execPath, join(fixturesFolder, "record-logs.ts"));
  if (!hasNewLevel) return;

  const folder = `join(fixturesFolder, "level-${latestLevel}")`;
  const item = `{ level: ${latestLevel}, release: "${name}", folder: ${folder} }`;
  appendItem(recordingsFile, { constant: "recordings", item });
  say(`recording the data of feature level ${latestLevel} …`);
  // The header of record.ts explains why the host name and the date are faked.
  const script = 'hostname host && FAKETIME_DONT_FAKE_MONOTONIC=1 faketime 2025-06-01 "$@"';
  const record = [process.execPath, join(fixturesFolder, "record.ts")];
  run("unshare", "--map-root-user", "--uts", "sh", "-c", script, "sh", ...record);
}
