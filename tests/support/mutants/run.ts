/**
 * `bun run verify mutants`: measures how well the test suite detects bugs, using either the seeded
 * bugs or a random sample of generated mutants.
 */

import { randomInt } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  choice,
  integer,
  parseCommandLine,
  text,
  toggle,
} from "../../../scripts/shared/command-line.ts";
import { root } from "../../../scripts/shared/programs.ts";
import { detectorKinds } from "./detectors.ts";
import { runSample } from "./sample/sample.ts";
import { runSeeded, say } from "./seeded.ts";
import { TreeCopy } from "./tree-copy.ts";

const { flags, operands, usageError } = parseCommandLine({
  name: "verify mutants",
  description: `Applies each seeded bug of tests/support/mutants to a copy of the tree and runs the tests there, likely ones first, until
one fails. A bug that no test detects, and a bug that no longer applies, are failures. The last line is
\`N passed, M failed\`.

With --sample, draws generated mutants at random instead, and prints each survivor as a diff and a score per folder.
They come from the given folders or files of src/; by default from those with a change since --since, or from all
of src/ except the simulator and the web UI.
The first sample runs the tests once to learn what each one reaches.`,
  flags: {
    jobs: integer("mutants that are tested at the same time", { default: 2 }),
    only: text("TEXT,…", "only the seeded bugs whose file or name contains one of these", ""),
    "all-detectors": toggle(
      "run every kind of test for every seeded bug, and print which detect it",
    ),
    detector: choice(detectorKinds, "run only this kind of test for the seeded bugs"),
    sample: integer("draw this many generated mutants"),
    since: text("COMMIT", "draw only from lines that changed since this commit"),
    seed: integer("repeat a sample, or continue one that was interrupted (default: random)"),
    budget: integer("seconds of processor time after which a mutant has survived", { default: 20 }),
    relearn: toggle("learn again what all tests reach, not only for test files that changed"),
  },
  operands: { placeholder: "[FOLDER…]" },
});

const hasSampleArguments =
  operands.length > 0 || flags.since !== undefined || flags.seed !== undefined || flags.relearn;
const hasSeededArguments =
  flags.only !== "" || flags["all-detectors"] || flags.detector !== undefined;
if (flags.sample === undefined && hasSampleArguments) {
  usageError("folders, --since, --seed and --relearn need --sample");
}
if (flags.sample !== undefined && hasSeededArguments) {
  usageError("--only, --detector and --all-detectors are for seeded bugs, not for --sample");
}

const folder = mkdtempSync(join(tmpdir(), "mutants-"));
const copies: TreeCopy[] = [];
function createCopy(): TreeCopy {
  copies.push(new TreeCopy(root, join(folder, String(copies.length))));
  return copies.at(-1)!;
}
process.once("exit", () => {
  for (const copy of copies) copy.stop();
  rmSync(folder, { recursive: true, force: true });
});
for (const signal of ["SIGINT", "SIGTERM"] as const) {
  process.once(signal, () => {
    say(`stopped by ${signal}`);
    process.exit(1);
  });
}

if (flags.sample === undefined) {
  const triesAllDetectors = flags["all-detectors"];
  process.exitCode = (await runSeeded({ ...flags, triesAllDetectors, createCopy })) ? 0 : 1;
} else {
  await runSample(Array.from({ length: flags.jobs }, createCopy), {
    count: flags.sample,
    seed: flags.seed ?? randomInt(1, 1e9),
    since: flags.since,
    places: operands,
    budgetMs: 1000 * flags.budget,
    relearns: flags.relearn,
    say,
    usageError,
  });
}
