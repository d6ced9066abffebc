/**
 * `bun run verify mutants --sample N`: picks N generated mutants at random and reports which ones
 * the tests detect.
 */
import { root } from "../../../../scripts/shared/programs.ts";
import type { TreeCopy } from "../tree-copy.ts";
import { hashOf, readCached, writeCached } from "./cache.ts";
import { findSources, learnCoverage } from "./coverage.ts";
import { examine, type Verdict } from "./examine.ts";
import { draw, type GeneratedMutant, lineAt, mutantsOf, parseChangedLines } from "./generate.ts";
import { plan, probesFor } from "./plan.ts";
import { addProbes } from "./probes.ts";
import { describeVerdict, formatDiff, formatScores, placeOf, type Result } from "./report.ts";

export type SampleOptions = {
  readonly count: number;
  readonly seed: number;
  readonly since: string | undefined;
  /** The folders or files to mutate. The src/ prefix is optional. */
  readonly places: readonly string[];
  readonly budgetMs: number;
  readonly relearns: boolean;
  readonly say: (line: string) => void;
  readonly usageError: (reason: string) => never;
};

/**
 * Returns a function that tests whether a file, or one of its lines, has changed since the commit.
 */
function changesSince(commit: string, { usageError }: SampleOptions) {
  const git = (...words: string[]): string => {
    const { success, stdout, stderr } = Bun.spawnSync(["git", ...words], { cwd: root });
    return success ? stdout.toString() : usageError(`--since ${commit}: ${stderr}`.trim());
  };
  const changed = parseChangedLines(
    git("diff-index", "--patch", "--unified=0", "--find-renames", commit, "--", "src"),
  );
  const untracked = git("ls-files", "--others", "--exclude-standard", "src").split("\n");
  return (path: string, line?: number): boolean =>
    untracked.includes(path) ||
    (line === undefined ? changed.has(path) : changed.get(path)?.has(line) === true);
}

async function findMutants(copy: TreeCopy, options: SampleOptions): Promise<GeneratedMutant[]> {
  const { since, places, usageError } = options;
  const sources = findSources(copy.root);
  const sourcesIn = (place: string): string[] => {
    const prefix = `src/${place.replace(/^(\.\/)?src\/|\/$/g, "")}/`;
    const found = sources.filter((path) => `${path}/`.startsWith(prefix));
    return found.length > 0 ? found : usageError(`"${place}" has no source that can have mutants`);
  };
  const isChanged = since === undefined ? null : changesSince(since, options);
  const mutants: GeneratedMutant[] = [];
  for (const path of new Set(places.length > 0 ? places.flatMap(sourcesIn) : sources)) {
    if (isChanged?.(path) === false) continue;
    const source = copy.read(path);
    for (const mutant of await mutantsOf(path, source)) {
      if (isChanged?.(path, lineAt(source, mutant.start)) !== false) mutants.push(mutant);
    }
  }
  return mutants;
}

/** Returns a hash of all files that can affect a verdict. */
function hashTree(copy: TreeCopy): string {
  const paths = [...new Bun.Glob("{src,tests,scripts}/**/*.ts").scanSync(copy.root)].sort();
  return hashOf(paths.map((path) => hashOf(path, copy.read(path))));
}

export async function runSample(copies: readonly TreeCopy[], options: SampleOptions) {
  const { seed, budgetMs, relearns, say } = options;
  const first = copies[0]!;
  say(`seed ${seed}; the same command with --seed ${seed} repeats or continues this sample`);
  const all = await findMutants(first, options);
  const drawn = draw(all, options);
  say(`drew ${drawn.length} of ${all.length} mutants`);
  if (drawn.length === 0) return;
  const sources = new Map(drawn.map(({ path }) => [path, first.read(path)]));
  const verdictsName = `verdicts-${hashOf(hashTree(first), seed, budgetMs)}`;
  const verdicts = (relearns ? null : readCached<Record<string, Verdict>>(verdictsName)) ?? {};
  const files = await learnCoverage(copies, options);

  const results: Result[] = [];
  const waiting = [...drawn];
  async function work(copy: TreeCopy): Promise<void> {
    for (let mutant = waiting.shift(); mutant !== undefined; mutant = waiting.shift()) {
      const source = sources.get(mutant.path)!;
      let verdict = verdicts[hashOf(mutant)];
      if (verdict === undefined) {
        const batches = plan(mutant, probesFor(mutant, source, addProbes(source).probes), files);
        verdict = await examine(copy, mutant, { batches, budgetMs });
        verdicts[hashOf(mutant)] = verdict;
        writeCached(verdictsName, verdicts);
      }
      results.push({ mutant, verdict });
      const progress = `${results.length}/${drawn.length}`;
      say(`${progress} ${placeOf(mutant, source)}: ${describeVerdict(verdict)}`);
      if (verdict.kind !== "detected") say(`${formatDiff(mutant, source)}\n`);
    }
  }
  await Promise.all(copies.map(work));
  say(`\n${formatScores(results)}\n\nseed ${seed}`);
}
