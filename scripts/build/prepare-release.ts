/**
 * `bun run release:prepare VERSION`: checks a commit, builds its release, and records its fixtures.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import manifest from "../../package.json";
import lockfile from "../../package-lock.json";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { fail, root, say } from "../shared/programs.ts";
import { hasRelease, readReleasedFile, releaseNames } from "../shared/releases.ts";
import { platforms } from "./compile.ts";
import { missingRecordingTools, recordedPaths, recordRelease } from "./record-release.ts";
import { changelogProblems, releaseNotes } from "./release-rules.ts";

const { flags, operands, usageError } = parseCommandLine({
  name: "build prepare-release",
  description: `Prepares the release of the current commit. It checks the version and the dated changelog, builds the packages
and the executables into dist/release with their checksums, and records the fixtures. It commits, tags and
publishes nothing; docs/internals/contributing.md has those steps. Exit code 1: a check or a build has failed.`,
  flags: {
    "no-fixtures": toggle("only check and build, as the workflow for a tag does"),
    "for-registry": toggle("make the platforms optional dependencies of the library"),
  },
  operands: { placeholder: "VERSION [PLATFORM…]" },
});

const [versionOrTag = "", ...wantedPlatforms] = operands;
const version = versionOrTag.replace(/^v/, "");
if (!/^\d+\.\d+\.\d+$/.test(version)) usageError("VERSION must look like 1.2.3 or v1.2.3");
for (const name of wantedPlatforms)
  if (!platforms.some((platform) => platform === name))
    usageError(`unknown platform "${name}"; choose from: ${platforms.join(" ")}`);

/** Runs git and returns its trimmed output, or null if it fails. */
function git(...words: readonly string[]): string | null {
  const { success, stdout } = Bun.spawnSync(["git", ...words], { cwd: root });
  return success ? stdout.toString().trim() : null;
}

const commit = git("rev-parse", "HEAD") ?? fail(`${root} is not a git checkout`);
const changelog = readFileSync(join(root, "CHANGELOG.md"), "utf8");

function versionProblems(): readonly string[] {
  const versions = { "package.json": manifest.version, "package-lock.json": lockfile.version };
  const problems = Object.entries(versions)
    .filter(([, found]) => found !== version)
    .map(([file, found]) => `${file} has version ${found}, not ${version}`);
  for (const name of releaseNames.filter(hasRelease)) {
    const released = JSON.parse(readReleasedFile(name, "package.json")).version;
    if (released === version && !commit.startsWith(name))
      problems.push(`${version} is already released, as commit ${name}`);
  }
  const tagged = git("rev-parse", "--verify", "--quiet", `refs/tags/v${version}^{commit}`);
  if (tagged !== null && tagged !== commit)
    problems.push(`the tag v${version} names another commit`);
  return problems;
}

/**
 * Reports uncommitted changes and missing tools. The working tree must be clean, because the
 * packages are built from it while the fixtures are recorded from the commit.
 */
function checkoutProblems(): readonly string[] {
  // Ignore the paths that an earlier run may have changed. They are not part of any package.
  const ignored = recordedPaths.map((path) => `:!${path}`);
  const changes = git("status", "--porcelain", "--", ...ignored);
  const tools = flags["no-fixtures"] ? [] : missingRecordingTools();
  return [
    ...(changes === "" ? [] : [`commit or remove these changes:\n${changes}`]),
    ...tools.map((name) => `install ${name}, which records the data of a new feature level`),
  ];
}

// Use the date in the easternmost time zone, so that the check passes wherever it runs.
const today = new Date().toLocaleDateString("sv", { timeZone: "Etc/GMT-14" });
const problems = [
  ...versionProblems(),
  ...changelogProblems(changelog, { version, today }).map((text) => `CHANGELOG.md: ${text}`),
  ...checkoutProblems(),
];
if (problems.length > 0) fail([`${version} cannot be released:`, ...problems].join("\n- "));

const buildFlags = ["--executables", ...(flags["for-registry"] ? ["--for-registry"] : [])];
const build = [process.execPath, join(import.meta.dir, "release.ts"), ...buildFlags];
if (!Bun.spawnSync([...build, ...wantedPlatforms], { stdio: ["ignore", 2, 2] }).success)
  fail(`${version} cannot be released: a build has failed`);
writeFileSync(join(root, "dist", "release-notes.md"), `${releaseNotes(changelog, version)}\n`);

if (!flags["no-fixtures"]) recordRelease(commit);
say(`prepared ${version} from commit ${commit.slice(0, 8)}, in dist/release
The remaining steps are in docs/internals/contributing.md, under "Releases".`);
