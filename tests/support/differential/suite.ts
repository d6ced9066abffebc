/** Runs the suite of public behavior (tests/public) against a build, and judges the results. */
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildExecutable, buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { buildRelease, lastRelease, type ReleaseName } from "../../../scripts/shared/releases.ts";
import { type Result, type SetupName, setupNames } from "../../public/results.ts";
import { inNamespaces } from "../harness/hosts/namespaces.ts";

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

/**
 * Checks that exactly the tests that fail with the last release are marked. A test that fails
 * without a mark means that behavior has changed unnoticed.
 */
export function findWrongMarks(results: readonly Result[]): string[] {
  return [...Map.groupBy(results, ({ name }) => name)].flatMap(([name, ofTest]) => {
    const failure = ofTest.find(hasFailed);
    const isMarked = ofTest.some(({ marks }) => marks.length > 0);
    if (failure !== undefined && !isMarked)
      return `not marked as a new feature or a wrong result: ${formatFailure(failure)}`;
    return failure === undefined && isMarked ? `stale mark: "${name}" passes with the release` : [];
  });
}

/**
 * Runs the current suite against the last release, and that release's own copy against this
 * checkout, so that editing a test cannot hide a break.
 */
export async function compareWithSuite(): Promise<{
  readonly passedCount: number;
  readonly differences: readonly string[];
}> {
  const setups = comparedSetups;
  const current = await runSuite({ suite: root, build: lastRelease, setups });
  const { tree } = await buildRelease(lastRelease);
  const released = await runSuite({ suite: tree, build: null, setups });
  return {
    passedCount: current.filter((result) => !hasFailed(result)).length,
    differences: [
      ...findWrongMarks(current).map((text) => `current suite, ${text}`),
      ...released.filter(hasFailed).map((result) => `suite ${formatFailure(result)}`),
    ],
  };
}
