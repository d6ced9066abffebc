/**
 * Runs tests against one mutant. A failure counts only if the same tests then pass without the
 * mutant and fail again with it. This prevents false detections from tests that are broken, flaky
 * or slowed down by a busy machine.
 */

import type { Run, TreeCopy } from "../tree-copy.ts";
import { environmentOf } from "./coverage.ts";
import { applyChange, type GeneratedMutant } from "./generate.ts";
import { type Batch, cpuMsOf } from "./plan.ts";

export type Verdict =
  | { readonly kind: "detected"; readonly by: string }
  /** No test executes the code in a way that could make the mutant behave differently. */
  | { readonly kind: "unreached" }
  | { readonly kind: "survived"; readonly batchesRun: number; readonly batches: number };

type Tree = Pick<TreeCopy, "read" | "write" | "restore" | "run">;

/**
 * Returns the time limits for a batch. `cpuMs` catches infinite loops, and `testMs` catches
 * promises that never settle.
 */
const limitsOf = (batch: Batch) => ({
  cpuMs: 2000 + 3 * cpuMsOf(batch),
  testMs: Math.ceil(3000 + 6 * Math.max(...batch.tests.map(({ ms, cpuMs }) => ms + cpuMs))),
});

/**
 * Converts a printed test name to a `-t` pattern. Bun prints " > " between the group and test
 * names, but joins them with a space when matching.
 */
const patternOf = (name: string): string =>
  name.replaceAll(/[\\^$.*+?()[\]{}|/]/g, "\\$&").replaceAll(" > ", " (?:> )?");

/** Runs a batch of tests. `share` is the fraction of the time limits that the run may use. */
function runBatch(tree: Tree, batch: Batch, share: number): Promise<Run> {
  const { cpuMs, testMs } = limitsOf(batch);
  const { file, tests } = batch;
  const pattern = `^ ?(?:${tests.map(({ name }) => patternOf(name)).join("|")})$`;
  const filter = pattern.length > 60_000 || pattern.includes("\0") ? [] : ["-t", pattern];
  return tree.run(["test", "--bail", ...filter, `./${file.path}`], {
    env: { ...environmentOf(file.path), TEST_TIMEOUT_MS: `${Math.ceil(share * testMs)}` },
    cpuMs: share * cpuMs,
    ms: share * (10 * cpuMs + testMs),
  });
}

const failedTestIn = ({ output }: Run): string | undefined =>
  /^\(fail\) (.*?)(?: \[[\d.]+m?s\])?$/m.exec(output)?.[1];

const reachedLimit = (run: Run): boolean =>
  run.end === "hung" || /timed out after \d+ms/.test(run.output);

/**
 * Runs batches against the mutant until one detects it. The mutant counts as a survivor once
 * `budgetMs` of CPU time is used up.
 */
export async function examine(
  tree: Tree,
  mutant: GeneratedMutant,
  { batches, budgetMs }: { readonly batches: readonly Batch[]; readonly budgetMs: number },
): Promise<Verdict> {
  if (batches.length === 0) return { kind: "unreached" };
  const mutated = applyChange(tree.read(mutant.path), mutant);
  const runMutated = (batch: Batch): Promise<Run> => {
    tree.write(mutant.path, mutated);
    return runBatch(tree, batch, 1).finally(() => tree.restore());
  };
  // A timeout only counts against the mutant if the original source finishes well within the limit.
  const isConfirmed = async (batch: Batch, first: Run): Promise<boolean> =>
    (await runBatch(tree, batch, reachedLimit(first) ? 0.5 : 1)).end === "passed" &&
    (await runMutated(batch)).end !== "passed";

  let [spentMs, batchesRun] = [0, 0];
  for (const batch of batches) {
    if (batchesRun > 0 && spentMs + cpuMsOf(batch) > budgetMs) continue;
    const run = await runMutated(batch);
    spentMs += run.cpuMs;
    batchesRun++;
    if (run.end === "passed") continue;
    const name = failedTestIn(run);
    const alone = { ...batch, tests: batch.tests.filter((test) => test.name === name) };
    const isEnough = alone.tests.length > 0 && alone.tests.length < batch.tests.length;
    if ((isEnough && (await isConfirmed(alone, run))) || (await isConfirmed(batch, run))) {
      const how = name ?? (run.end === "hung" ? "does not end" : "fails outside its tests");
      return { kind: "detected", by: `${batch.file.path}: ${how}` };
    }
  }
  return { kind: "survived", batchesRun, batches: batches.length };
}
