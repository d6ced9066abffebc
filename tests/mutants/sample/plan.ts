/** Chooses the tests that can detect a mutant, and orders them by their chance for their cost. */
import { basename } from "node:path";
import { hasProbe, type Test, type TestFile } from "./coverage.ts";
import type { Change, GeneratedMutant } from "./generate.ts";
import type { Probe } from "./probes.ts";

/** Tests of one file that run in one process. */
export type Batch = { readonly file: TestFile; readonly tests: readonly Test[] };

export const cpuMsOf = ({ file, tests }: Batch): number =>
  tests.reduce((sum, { cpuMs }) => sum + cpuMs, file.setup.cpuMs);

/**
 * What must happen at the changed code for the mutant to differ from the source, besides that it
 * runs.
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

/** Returns the probes that a test must set to detect the change, the most telling one first. */
export function probesFor(change: Change, source: string, probes: readonly Probe[]): Probe[] {
  const { start, end, mutator } = change;
  const event = eventFor(change, source);
  const exact = probes.filter((one) => one.start === start && one.end === end);
  const inside = probes.filter((one) => one.start > start && one.end <= end);
  const around = probes.filter((one) => one.start <= start && one.end >= end);
  const runs = (one: Probe): boolean => one.event === "runs";
  // These replace a node whose code runs later than the code around it.
  const hasBody = mutator === "ArrowFunction" || /^(case |default:)/.test(change.replacement);
  return [
    ...exact.filter((one) => !runs(one) && one.event === event),
    ...(hasBody ? inside.filter(runs).slice(0, 1) : []),
    ...around.filter(runs).reverse(),
  ];
}

/**
 * The tests of a file with their chance to detect the mutant, relative to a test that sets its
 * probe.
 */
function candidatesIn(
  file: TestFile,
  path: string,
  probes: readonly Probe[],
): readonly (readonly [readonly Test[], number])[] {
  const known = file.table[path];
  if (known === undefined) return isOwn(file, path) ? [[file.tests, 0.2]] : [];
  // Code that is newer than the coverage has no probe there, so the code around it stands in.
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

/** For each file, how much of the source file it reaches that few others reach, from 0 to 1. */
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
 * Splits tests into batches of growing cost, so that the cheap tests of many files run before the
 * expensive ones of any.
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

/** `probes` come from `probesFor`. Returns no batch if no test can detect the mutant. */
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
