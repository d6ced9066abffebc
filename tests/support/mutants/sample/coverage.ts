/**
 * Measures which probes each test sets and how much CPU time it uses. A test file is measured again
 * only when its own source changes. Stale coverage can make a sample miss the test that would
 * detect a mutant, but it cannot cause a false detection.
 */
import { join } from "node:path";
import { Glob } from "bun";
import { slowTag, withoutTag } from "../../../../scripts/shared/test-tags.ts";
import type { TreeCopy } from "../tree-copy.ts";
import { hashOf, readCached, writeCached } from "./cache.ts";
import { addProbes } from "./probes.ts";

/**
 * Returns the time limits for measuring a test file. Tests that have not finished by then get no
 * coverage and are never used to detect mutants.
 *
 * Simulations get a lower limit, because most are too long for a mutant's budget. model.test.ts and
 * simulator-seeds.test.ts are exempt, because each of their runs is a short, separate test.
 */
const learningLimits = (path: string) => ({
  cpuMs: /^tests\/simulation\/(?!model\.|simulator-seeds\.)/.test(path) ? 6000 : 25_000,
  ms: 300_000,
});

/** Mutants face all programs of model.test.ts, although `npm test` runs only a sample. */
export const environmentOf = (path: string): Record<string, string> =>
  path === "tests/simulation/model.test.ts" ? { TEST_SWEEPS: "1" } : {};

/**
 * For each source file, the index of its first probe and the names of its probes in index order.
 */
type ProbeTable = Readonly<Record<string, { readonly first: number; readonly names: string[] }>>;

type Learned<Bits> = {
  readonly cpuMs: number;
  /** A bitmap with one bit per probe. */
  readonly bits: Bits;
};

type LearnedFile<Bits> = {
  /** Coverage of the code that runs outside the tests: imports, `describe` and `beforeAll`. */
  readonly setup: Learned<Bits>;
  /** The tests that passed. */
  readonly tests: readonly (Learned<Bits> & { readonly name: string; readonly ms: number })[];
};

export type TestFile = LearnedFile<Buffer> & { readonly path: string; readonly table: ProbeTable };
export type Test = TestFile["tests"][number];

type Stored = LearnedFile<string> & { readonly table: string };

export const hasProbe = ({ bits }: Learned<Buffer>, at: number): boolean =>
  (bits[at >> 3]! & (1 << (at & 7))) !== 0;

const scan = (root: string, pattern: string): string[] =>
  [...new Glob(pattern).scanSync(root)].sort();

/**
 * Returns the source files to mutate. Excludes the simulator, which is test infrastructure, and the
 * web UI, which needs a browser.
 */
export const findSources = (root: string): string[] =>
  scan(root, "src/**/*.ts").filter((path) => !/^src\/(simulator|page)\/|\.d\.ts$/.test(path));

/**
 * Returns the test files from `npm test` that run in a single process. The other files need Java or
 * the built executable, or they test tooling.
 */
const findTests = (root: string): string[] =>
  scan(root, "tests/{unit,scenarios,contract,public,simulation}/**/*.test.ts").filter(
    (path) => !/\/(linearizability|measure|mutants)\/|\/specification\./.test(path),
  );

/**
 * Instruments every source file in the copy. Returns the cache key of the probe table and the total
 * number of probes.
 */
function addAllProbes(copy: TreeCopy, path: string): { table: string; count: number } {
  const table: Record<string, ProbeTable[string]> = {};
  let first = 0;
  for (const source of findSources(copy.root)) {
    const { probes, text } = addProbes(copy.read(source), { path, first });
    copy.write(source, text);
    table[source] = { first, names: probes.map(({ name }) => name) };
    first += probes.length;
  }
  const name = `probes-${hashOf(table)}`;
  writeCached(name, table);
  return { table: name, count: first };
}

/**
 * Parses the output of an instrumented test run. Each test's probes, printed by report-probes.ts,
 * appear before the line on which Bun prints its name.
 */
export function parseProbeReports(output: string): LearnedFile<string> {
  const tests: LearnedFile<string>["tests"][number][] = [];
  let setup = { cpuMs: 0, bits: Buffer.alloc(0) };
  let last: Learned<string> | null = null;
  for (const line of output.split("\n")) {
    const [, part, cpuMs, bits = ""] = /^\(probes\) (\w+) (\d+) (.*)/.exec(line) ?? [];
    if (part === "test") last = { cpuMs: Number(cpuMs), bits };
    if (part === "setup") {
      const joined = Buffer.from(bits, "base64");
      for (let at = 0; at < setup.bits.length; at++) joined[at]! |= setup.bits[at]!;
      setup = { cpuMs: setup.cpuMs + Number(cpuMs), bits: joined };
    }
    const [, name, ms] = /^\(pass\) (.*?)(?: \[([\d.]+)ms\])?$/.exec(line) ?? [];
    if (name !== undefined && last !== null) tests.push({ ...last, name, ms: Number(ms ?? 0) });
  }
  return { setup: { cpuMs: setup.cpuMs, bits: setup.bits.toString("base64") }, tests };
}

type Options = { readonly relearns: boolean; readonly say: (line: string) => void };

/**
 * Returns the coverage of every test file, measuring the files that are not cached. Restores the
 * tree copies afterward.
 */
export async function learnCoverage(
  copies: readonly TreeCopy[],
  { relearns, say }: Options,
): Promise<readonly TestFile[]> {
  const paths = findTests(copies[0]!.root);
  const nameOf = (path: string): string => `coverage-${hashOf(path, copies[0]!.read(path))}`;
  const stored = new Map(
    paths.map((path) => [path, relearns ? null : readCached<Stored>(nameOf(path))]),
  );
  const missing = paths.filter((path) => stored.get(path) === null).reverse();
  const total = missing.length;

  async function work(copy: TreeCopy): Promise<void> {
    const probesPath = join(copy.root, "probes");
    const { table, count } = addAllProbes(copy, probesPath);
    for (let path = missing.shift(); path !== undefined; path = missing.shift()) {
      const progress = `learning coverage ${total - missing.length}/${total}: ${path}`;
      copy.write("probes", "\0".repeat(count));
      const preload = "--preload=./tests/support/mutants/sample/report-probes.ts";
      const flags = [preload, withoutTag(slowTag), "--pass-with-no-tests"];
      const run = await copy.run(["test", ...flags, `./${path}`], {
        ...learningLimits(path),
        env: { ...environmentOf(path), MUTANTS_PROBES: probesPath },
      });
      const learned = { ...parseProbeReports(run.output), table };
      // A file that fails without any passing test is not cached, because the failure may be
      // temporary.
      const isBroken = run.end === "failed" && learned.tests.length === 0;
      stored.set(path, isBroken ? learned : writeCached(nameOf(path), learned));
      const note = { passed: "", failed: ", some fail and are left out", hung: ", cut short" };
      say(`${progress} (${(run.cpuMs / 1000).toFixed(1)} s${note[run.end]})`);
    }
    copy.restore();
  }
  await Promise.all(copies.slice(0, total).map(work));

  const tables = new Map<string, ProbeTable>();
  const decode = <Part extends Learned<string>>(part: Part) => ({
    ...part,
    bits: Buffer.from(part.bits, "base64"),
  });
  return paths.map((path) => {
    const { table, setup, tests } = stored.get(path)!;
    if (!tables.has(table)) tables.set(table, readCached<ProbeTable>(table) ?? {});
    return { path, table: tables.get(table)!, setup: decode(setup), tests: tests.map(decode) };
  });
}
