/** Runs all probes against two versions of the library and reports the differences. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { buildRelease, type ReleaseName } from "../../../scripts/shared/releases.ts";
import { type Accepted, accepted } from "./accepted.ts";
import { cronProbes } from "./cron.ts";
import { exampleProbes, readExamples } from "./examples.ts";
import { methodProbes } from "./methods.ts";
import { optionProbes } from "./options.ts";
import { type Build, compareOutcomes, formatDifference, isRefusal, type Probes } from "./probe.ts";
import { programProbes } from "./programs.ts";
import { canRunSuite, compareWithSuite } from "./suite.ts";
import { typeProbes } from "./types.ts";

export const kinds = [
  "examples",
  "types",
  "methods",
  "programs",
  "options",
  "cron",
  "suite",
] as const;
export type Kind = (typeof kinds)[number];

export type Comparison = {
  readonly old: ReleaseName;
  /** The later release, or null to use the current checkout. */
  readonly new: ReleaseName | null;
  /** Seeds for generating the random programs and cron expressions. */
  readonly seeds: readonly number[];
  readonly kinds?: readonly Kind[];
};

export type Report = {
  /** The number of probes of each kind that the old release did not reject. */
  readonly counts: Partial<Record<Kind, number>>;
  readonly breaks: string[];
  readonly accepted: Map<Accepted, string[]>;
};

async function install(name: ReleaseName | null, project: string): Promise<Build> {
  if (name === null) await buildLibrary();
  const folder = name === null ? join(root, "dist", "library") : (await buildRelease(name)).library;
  if (folder === null) throw new Error(`release ${name} has no library`);
  mkdirSync(join(project, "node_modules"), { recursive: true });
  symlinkSync(folder, join(project, "node_modules", "rusty-boat"), "junction");
  const { testCluster } = await import(join(folder, "testing.js"));
  return { project, library: await import(join(folder, "index.js")), testCluster };
}

function probesFor(
  old: Build,
  tree: string,
  seeds: readonly number[],
): Record<Exclude<Kind, "suite">, Probes> {
  const examples = readExamples(tree);
  return {
    examples: exampleProbes(examples),
    types: typeProbes(tree, examples),
    methods: methodProbes(join(tree, "dist", "library")),
    programs: programProbes(seeds),
    options: optionProbes(old),
    cron: cronProbes(seeds),
  };
}

const acceptedBetween = ({ old, new: later }: Comparison): readonly Accepted[] =>
  accepted.filter(
    ({ releases }) => releases.includes(old) && (later === null || !releases.includes(later)),
  );

export async function compareReleases(comparison: Comparison): Promise<Report> {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-differential-"));
  const { emitWarning } = process;
  // Warnings are suppressed, because a new warning is not a breaking change.
  process.emitWarning = () => undefined;
  try {
    const old = await install(comparison.old, join(folder, "old"));
    const later = await install(comparison.new, join(folder, "new"));
    const probes = probesFor(old, (await buildRelease(comparison.old)).tree, comparison.seeds);
    const entries = acceptedBetween(comparison);
    const report: Report = { counts: {}, breaks: [], accepted: new Map() };
    for (const kind of comparison.kinds ?? kinds) {
      if (kind === "suite") {
        if (!canRunSuite(comparison.old)) continue;
        const { passedCount, breaks } = await compareWithSuite(comparison.old, comparison.new);
        report.counts.suite = passedCount;
        report.breaks.push(...breaks);
        continue;
      }
      const before = await probes[kind](old, null);
      const after = await probes[kind](later, before);
      report.counts[kind] = [...before.values()].filter((one) => !isRefusal(one)).length;
      for (const text of compareOutcomes(before, after).map(formatDifference)) {
        const entry = entries.find(({ pattern }) => pattern.test(text));
        if (entry === undefined) report.breaks.push(text);
        else report.accepted.set(entry, [...(report.accepted.get(entry) ?? []), text]);
      }
    }
    return report;
  } finally {
    process.emitWarning = emitWarning;
    rmSync(folder, { recursive: true, force: true });
  }
}
