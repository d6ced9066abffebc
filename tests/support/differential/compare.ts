/** Runs all probes against the last release and this checkout, and reports the differences. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { buildRelease, lastRelease, type ReleaseName } from "../../../scripts/shared/releases.ts";
import { type Accepted, findAccepted } from "./accepted.ts";
import { cronProbes } from "./cron.ts";
import { exampleProbes, readExamples } from "./examples.ts";
import { optionProbes } from "./options.ts";
import { type Build, compareOutcomes, formatDifference, isRefusal, type Probes } from "./probe.ts";
import { programProbes } from "./programs.ts";
import { compareWithSuite } from "./suite.ts";
import { typeProbes } from "./types.ts";

export const kinds = ["examples", "types", "programs", "options", "cron", "suite"] as const;
export type Kind = (typeof kinds)[number];

export type Comparison = {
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
    programs: programProbes(seeds),
    options: optionProbes(old),
    cron: cronProbes(seeds),
  };
}

export async function compareWithRelease(comparison: Comparison): Promise<Report> {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-differential-"));
  const { emitWarning } = process;
  // Warnings are suppressed, because a new warning is not a breaking change.
  process.emitWarning = () => undefined;
  try {
    const old = await install(lastRelease, join(folder, "old"));
    const later = await install(null, join(folder, "new"));
    const probes = probesFor(old, (await buildRelease(lastRelease)).tree, comparison.seeds);
    const report: Report = { counts: {}, breaks: [], accepted: new Map() };
    const judge = (text: string): void => {
      const entry = findAccepted(text);
      if (entry === undefined) report.breaks.push(text);
      else report.accepted.getOrInsert(entry, []).push(text);
    };
    for (const kind of comparison.kinds ?? kinds) {
      if (kind === "suite") {
        const { passedCount, differences } = await compareWithSuite();
        report.counts.suite = passedCount;
        differences.forEach(judge);
        continue;
      }
      const before = await probes[kind](old, null);
      const after = await probes[kind](later, before);
      report.counts[kind] = [...before.values()].filter((one) => !isRefusal(one)).length;
      compareOutcomes(before, after).map(formatDifference).forEach(judge);
    }
    return report;
  } finally {
    process.emitWarning = emitWarning;
    rmSync(folder, { recursive: true, force: true });
  }
}
