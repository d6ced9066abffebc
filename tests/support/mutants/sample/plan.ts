/**
 * Selects the tests that could detect a mutant, and orders them by likelihood of detection relative
 * to cost.
 */
import { basename } from "node:path";
import { hasProbe, type Test, type TestFile } from "./coverage.ts";
import type { Change, GeneratedMutant } from "./generate.ts";
import type { Probe } from "./probes.ts";

/** Tests from one file that run together in a single process. */
export type Batch = { readonly file: TestFile; readonly tests: readonly Test[] };

export const cpuMsOf = ({ file, tests }: Batch): number =>
  tests.reduce((sum, { cpuMs }) => sum + cpuMs, file.setup.cpuMs);

/**
 * Returns the probe event that must occur at the changed code for the mutant to behave differently.
 * Returns "runs" if executing the code may be enough.
 */
function eventFor({ start, end, mutator, replacement }: Change, source: string): Probe["event"] {
  if (replacement === "true") return "false";
  if (replacement === "false") return "true";
  const bare = (text: string): string =>
    text.replaceAll(/[\s()]/g, "").replaceAll(/([<>])=/g, "$1");
  const isBoundary =
    mutator === "EqualityOperator" && bare(replacement) === bare(source.slice(start, end));
  return isBoundary ? "equal" : "runs";
}

/** Returns the probes that a test must set in order to detect the change, most specific first. */
export function probesFor(change: Change, source: string, probes: readonly Probe[]): Probe[] {
  const { start, end, mutator } = change;
  const event = eventFor(change, source);
  const exact = probes.filter((one) => one.start === start && one.end === end);
  const inside = probes.filter((one) => one.start > start && one.end <= end);
  const around = probes.filter((one) => one.start <= start && one.end >= end);
  const runs = (one: Probe): boolean => one.event === "runs";
  // The body of an arrow function or a switch case does not run together with the surrounding code,
  // so a probe inside it is more precise.
  const hasBody = mutator === "ArrowFunction" || /^(case |default:)/.test(change.replacement);
  return [
    ...exact.filter((one) => !runs(one) && one.event === event),
    ...(hasBody ? inside.filter(runs).slice(0, 1) : []),
    ...around.filter(runs).reverse(),
  ];
}

/**
 * Groups a file's tests by their chance of detecting the mutant. A test that sets the mutant's
 * probe has a relative chance of 1.
 */
function candidatesIn(
  file: TestFile,
  path: string,
  probes: readonly Probe[],
): readonly (readonly [readonly Test[], number])[] {
  const known = file.table[path];
  if (known === undefined) return isOwn(file, path) ? [[file.tests, 0.2]] : [];
  // Code that is newer than the cached coverage has no recorded probe, so the nearest enclosing
  // probe is used instead.
  const at = known.first + probes.map(({ name }) => known.names.indexOf(name)).find((i) => i >= 0)!;
  const direct = file.tests.filter((test) => hasProbe(test, at));
  if (!hasProbe(file.setup, at)) return [[direct, 1]];
  const others = file.tests.filter((test) => !hasProbe(test, at));
  const usesFile = (test: Test): boolean =>
    known.names.some((_, offset) => hasProbe(test, known.first + offset));
  return [
    [direct, 1],
    [others.filter(usesFile), 0.5],
    [others.filter((test) => !usesFile(test)), 0.02],
  ];
}

const isOwn = (file: TestFile, path: string): boolean =>
  file.path.includes(`/${path.split("/")[1]}/`);

/**
 * Returns a score from 0 to 1 for each test file. The score is high if the file covers parts of the
 * source file that few other test files cover.
 */
function measureFocus(path: string, files: readonly TestFile[]): readonly number[] {
  const reached = files.map(({ table, tests }) => {
    const { first = 0, names = [] } = table[path] ?? {};
    return names.filter((_, at) => tests.some((test) => hasProbe(test, first + at)));
  });
  const byName = Map.groupBy(reached.flat(), (name) => name);
  const sums = reached.map((names) =>
    names.reduce((sum, name) => sum + 1 / byName.get(name)!.length, 0),
  );
  return sums.map((sum) => sum / Math.max(0.001, ...sums));
}

function affinity(file: TestFile, path: string): number {
  const words = (name: string): string[] => basename(name).split(".")[0]!.split("-");
  const shared = words(path).filter((word) => words(file.path).includes(word)).length;
  return (isOwn(file, path) ? 3 : 1) * (1 + 2 * shared);
}

/**
 * Splits tests into batches of increasing cost, so that cheap tests from many files run before any
 * expensive ones.
 */
function split(file: TestFile, tests: readonly Test[]): readonly Batch[] {
  const batches: Test[][] = [];
  let cpuMsLeft = 0;
  for (const test of tests.toSorted((a, b) => a.cpuMs - b.cpuMs)) {
    if (test.cpuMs >= cpuMsLeft) {
      cpuMsLeft = Math.max(500, 2 * file.setup.cpuMs) * 3 ** batches.length;
      batches.push([]);
    }
    batches.at(-1)!.push(test);
    cpuMsLeft -= test.cpuMs;
  }
  return batches.map((batch) => ({ file, tests: batch }));
}

/**
 * Returns the batches to run against a mutant, most promising first, or an empty array if no test
 * can detect it. `probes` is the result of `probesFor`.
 */
export function plan(
  { path }: GeneratedMutant,
  probes: readonly Probe[],
  files: readonly TestFile[],
): readonly Batch[] {
  const focus = measureFocus(path, files);
  const rated = files.flatMap((file, at) =>
    candidatesIn(file, path, probes).flatMap(([tests, chance]) =>
      split(file, tests).map((batch, earlier) => {
        const value =
          (chance * (0.05 + focus[at]!) * affinity(file, path) * batch.tests.length ** 0.25) /
          (1 + earlier);
        return { batch, priority: value / Math.sqrt(cpuMsOf(batch)) };
      }),
    ),
  );
  return rated.sort((a, b) => b.priority - a.priority).map(({ batch }) => batch);
}
