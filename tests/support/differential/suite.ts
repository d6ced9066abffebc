/** Runs the suite of public behavior (tests/public) against a build, and judges the results. */
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildExecutable, buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { buildRelease, type ReleaseName, releaseNames } from "../../../scripts/shared/releases.ts";
import { type Result, type SetupName, setupNames } from "../../public/results.ts";
import { inNamespaces } from "../harness/hosts/namespaces.ts";

/** Returns whether the suite supports a release. Releases before 0.4.0 lack too many of its calls. */
export const canRunSuite = (name: ReleaseName): boolean =>
  releaseNames.indexOf(name) >= releaseNames.indexOf("33629a68");

/** The setups in which releases are compared. A soak run uses all of them. */
const comparedSetups: readonly SetupName[] =
  process.env["TEST_SOAK"] === "1" ? setupNames : ["testCluster", "embedded"];

export type SuiteRun = {
  /** The tree whose copy of the suite runs. */
  readonly suite: string;
  /** The release to test, or null for this checkout. */
  readonly build: ReleaseName | null;
  readonly setups: readonly SetupName[];
  /** Whether the nodes and the clients get hosts of their own (see SUITE_HOSTS in results.ts). */
  readonly isOnHosts?: boolean;
};

async function treeOf(build: ReleaseName | null): Promise<string> {
  if (build !== null) return (await buildRelease(build)).tree;
  await buildExecutable();
  await buildLibrary();
  return root;
}

async function spawnSuite({
  suite,
  build,
  setups,
  isOnHosts,
}: SuiteRun): Promise<readonly Result[]> {
  const env = {
    ...process.env,
    SUITE_BUILD: await treeOf(build),
    SUITE_RELEASE: build ?? "",
    SUITE_SETUPS: setups.join(),
    SUITE_HOSTS: isOnHosts === true ? "1" : "",
  };
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-suite-"));
  const file = join(folder, "results");
  try {
    // Concurrent tests share one thread and one store. With Bun's default of 20, a test that needs
    // many round trips misses its deadline on a busy machine, and a release's copy cannot be changed.
    const flags = ["--only-failures", "--max-concurrency=5"];
    const words = [process.execPath, "test", ...flags, "./tests/public"];
    const child = Bun.spawn(isOnHosts === true ? [...inNamespaces, ...words] : words, {
      cwd: suite,
      env: { ...env, SUITE_RESULTS: file },
      stdio: ["ignore", "ignore", "pipe"],
    });
    const output = Bun.stripANSI(await child.stderr.text());
    const lines = existsSync(file) ? readFileSync(file, "utf8").trimEnd().split("\n") : [];
    const results = lines.map((line): Result => JSON.parse(line));
    // A crash or an uncaught error leaves no result, so check the results against Bun's summary.
    const failures = results.filter(hasFailed).length;
    const summary = ` ${results.length - failures} pass\n ${failures} fail\n`;
    if (results.length > 0 && output.includes(summary) && !/^ \d+ errors?$/m.test(output))
      return results;
    throw new Error(`the suite in ${suite} did not run properly:\n${output}`);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const runs = new Map<string, Promise<readonly Result[]>>();

/** Runs a copy of the suite in its own process. Identical runs share their results. */
export const runSuite = (run: SuiteRun): Promise<readonly Result[]> =>
  runs.getOrInsertComputed(JSON.stringify(run), () => spawnSuite(run));

export const hasFailed = ({ error }: Result): boolean => error !== null;

const errorLengthMax = 500;

export const formatFailure = ({ name, setup, error }: Result): string =>
  `"${name}" (${setup}): ${error?.replaceAll(/\s+/g, " ").slice(0, errorLengthMax)}`;

const marksFor = ({ marks }: Result, release: string): Result["marks"] =>
  marks.filter(({ releases }) => releases.includes(release));

/**
 * Checks that exactly the tests that fail with a release are marked for it. A test that fails
 * without a mark means that behavior has changed since the release.
 */
export function findWrongMarks(results: readonly Result[], release: string): string[] {
  return [...Map.groupBy(results, ({ name }) => name)].flatMap(([name, ofTest]) => {
    const failure = ofTest.find(hasFailed);
    const isMarked = ofTest.some((result) => marksFor(result, release).length > 0);
    if (failure !== undefined && !isMarked)
      return `not marked as a new feature or a wrong result of ${release}: ${formatFailure(failure)}`;
    return failure === undefined && isMarked ? `stale mark: "${name}" passes with ${release}` : [];
  });
}

/** Returns the tests that passed in `before` and fail in `after`, in the same setup. */
export const findRegressions = (before: readonly Result[], after: readonly Result[]): Result[] =>
  after.filter(
    (result) =>
      hasFailed(result) &&
      before.some(
        (old) => old.name === result.name && old.setup === result.setup && !hasFailed(old),
      ),
  );

/**
 * Returns the failures of a release's own copy of the suite on a later build. A released test may
 * fail only if it expects a wrong result. The test of the same name in the current suite, whose
 * results are `current`, must then say so.
 */
export function findBrokenPromises(
  released: readonly Result[],
  { current, release }: { readonly current: readonly Result[]; readonly release: string },
): Result[] {
  const corrected = current
    .filter((result) => marksFor(result, release).some(({ kind }) => kind === "wrong result"))
    .map(({ name }) => name);
  return released.filter((result) => hasFailed(result) && !corrected.includes(result.name));
}

/**
 * Runs a release's own copy of the suite against a later build, and describes the failures that the
 * current suite does not excuse. Its marks are read from a run against the release `marksFrom`.
 */
export async function runReleasedSuite(
  old: ReleaseName,
  { later, marksFrom }: { readonly later: ReleaseName | null; readonly marksFrom: ReleaseName },
): Promise<readonly string[]> {
  const setups = comparedSetups;
  const { tree } = await buildRelease(old);
  const released = await runSuite({ suite: tree, build: later, setups });
  const current = await runSuite({ suite: root, build: marksFrom, setups });
  const broken = findBrokenPromises(released, { current, release: old });
  return broken.map((result) => `of ${old}: ${formatFailure(result)}`);
}

/** Compares a release with a later release, or with this checkout if `later` is null. */
export async function compareWithSuite(
  old: ReleaseName,
  later: ReleaseName | null,
): Promise<{ readonly passedCount: number; readonly breaks: readonly string[] }> {
  const setups = comparedSetups;
  const current = await runSuite({ suite: root, build: old, setups });
  const breaks = findWrongMarks(current, old);
  // The suite's ordinary run shows that this checkout passes it. Marks do not excuse a release.
  if (later !== null) {
    const after = await runSuite({ suite: root, build: later, setups });
    breaks.push(...findRegressions(current, after).map(formatFailure));
  }
  const { tree } = await buildRelease(old);
  if (existsSync(join(tree, "tests", "public")))
    breaks.push(...(await runReleasedSuite(old, { later, marksFrom: old })));
  return {
    passedCount: current.filter((result) => !hasFailed(result)).length,
    breaks: breaks.map((text) => `suite ${text}`),
  };
}
