/** Formats the results of testing a sample of mutants. */
import type { Verdict } from "./examine.ts";
import { applyChange, type GeneratedMutant, lineAt } from "./generate.ts";

export type Result = { readonly mutant: GeneratedMutant; readonly verdict: Verdict };

export const placeOf = (mutant: GeneratedMutant, source: string): string =>
  `${mutant.path}:${lineAt(source, mutant.start)} ${mutant.mutator}`;

export function describeVerdict(verdict: Verdict): string {
  if (verdict.kind === "detected") return `detected by ${verdict.by}`;
  if (verdict.kind === "unreached") return "SURVIVED: no test reaches a case in which it differs";
  return `SURVIVED ${verdict.batchesRun} of ${verdict.batches} batches of tests that reach it`;
}

/** Formats a mutant as a unified diff that `git apply` accepts. */
export function formatDiff(mutant: GeneratedMutant, source: string): string {
  const [before, after] = [source, applyChange(source, mutant)].map((text) =>
    text.replace(/\n$/, "").split("\n"),
  ) as [string[], string[]];
  const [first, end] = [lineAt(source, mutant.start) - 1, lineAt(source, mutant.end)];
  const above = before.slice(Math.max(0, first - 2), first);
  const below = before.slice(end, end + 2);
  const removed = before.slice(first, end);
  const added = after.slice(first, end + after.length - before.length);
  const range = (lines: readonly string[]): string =>
    `${first - above.length + 1},${above.length + lines.length + below.length}`;
  return [
    ...[`--- a/${mutant.path}`, `+++ b/${mutant.path}`],
    `@@ -${range(removed)} +${range(added)} @@`,
    ...above.map((line) => ` ${line}`),
    ...removed.map((line) => `-${line}`),
    ...added.map((line) => `+${line}`),
    ...below.map((line) => ` ${line}`),
  ].join("\n");
}

/** Formats the mutation scores as a Markdown table with one row per folder in src/. */
export function formatScores(results: readonly Result[]): string {
  const row = (name: string, part: readonly Result[]): string => {
    const [detected, survived, unreached] = ["detected", "survived", "unreached"].map(
      (kind) => part.filter(({ verdict }) => verdict.kind === kind).length,
    );
    const score = `${((100 * detected!) / part.length).toFixed(1)} %`;
    return `| ${[name, part.length, detected, survived, unreached, score].join(" | ")} |`;
  };
  const byFolder = Map.groupBy(results, ({ mutant }) => mutant.path.split("/")[1]!);
  return [
    "| folder | mutants | detected | tests pass | not reached | score |",
    "|---|---|---|---|---|---|",
    ...[...byFolder.keys()].sort().map((folder) => row(folder, byFolder.get(folder)!)),
    row("all", results),
  ].join("\n");
}
