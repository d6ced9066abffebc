/**
 * Learns which probes each test sets, and what it costs. A test file is run again only when its own
 * text changes. Outdated coverage can make a sample miss the test that detects a mutant, but it
 * cannot cause a detection.
 */
import { join } from "node:path";
import { Glob } from "bun";
import type { TreeCopy } from "../tree-copy.ts";
import { hashOf, readCached, writeCached } from "./cache.ts";
import { addProbes } from "./probes.ts";

/**
 * Tests that have not ended by then stay unknown, and detect nothing. Most simulations are too long
 * for the budget of a mutant. The runs of model.test.ts and simulator-seeds.test.ts are short, and
 * each is a test.
 */
const learningLimits = (path: string) => ({
  cpuMs: /^tests\/simulation\/(?!model\.|simulator-seeds\.)/.test(path) ? 6000 : 25_000,
  ms: 300_000,
});

/** The names of the probes of each source file, in the order of their bytes. */
type ProbeTable = Readonly<Record<string, { readonly first: number; readonly names: string[] }>>;

type Learned<Bits> = {
  readonly cpuMs: number;
  /** One bit for each probe. */
  readonly bits: Bits;
};

type LearnedFile<Bits> = {
  /** What runs outside the tests: imports, `describe` and `beforeAll`. */
  readonly setup: Learned<Bits>;
  /** Those that passed. */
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
 * The files that can have mutants. The simulator is a part of the tests, and the page needs a
 * browser.
 */
export const findSources = (root: string): string[] =>
  scan(root, "src/**/*.ts").filter((path) => !/^src\/(simulator|page)\/|\.d\.ts$/.test(path));

/**
 * The tests of `npm test` that run in one process. The others need Java or the executable, or they
 * test tools.
 */
const findTests = (root: string): string[] =>
  scan(root, "tests/{unit,contract,simulation}/**/*.test.ts").filter(
    (path) => !/\/(linearizability|measure|mutants)\/|\/specification\./.test(path),
  );

/** Returns the name of the table in the cache. */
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

/** Bun prints the name of a test after report-probes.ts has printed its probes. */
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

/** The copies are unchanged afterwards. */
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
      const preload = "--preload=./tests/mutants/sample/report-probes.ts";
      const run = await copy.run(["test", preload, `./${path}`], {
        ...learningLimits(path),
        env: { MUTANTS_PROBES: probesPath },
      });
      const learned = { ...parseProbeReports(run.output), table };
      // It may be broken only today.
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
