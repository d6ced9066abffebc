/** The `bun run verify linearizable` command, which checks files of recorded histories. */

import { choice, parseCommandLine, toggle } from "../../../../scripts/shared/command-line.ts";
import { checkHistory, formatResult, isLinearizable } from "./check.ts";
import { initialValues, parseHistory } from "./parse-history.ts";

const {
  flags,
  operands: files,
  usageError,
} = parseCommandLine({
  name: "verify linearizable",
  description: `Checks whether recorded histories are linearizable, and prints one line per file. Exit code 1: at least one is
not. Exit code 2: a file cannot be read.`,
  flags: {
    model: choice(["register", "kv"], "model of the files (default: detected from the first line)"),
    explain: toggle("show the operation that makes a history not linearizable"),
  },
  operands: { placeholder: "FILE…" },
});
if (files.length === 0) usageError("no file given");

/** Thrown if a file cannot be read, is malformed, or uses the wrong model. */
class Unusable extends Error {}

async function verdictOn(file: string): Promise<"linearizable" | string> {
  const text = await Bun.file(file)
    .text()
    .catch((error: unknown) => {
      throw new Unusable(
        `${file} cannot be read: ${error instanceof Error ? error.message : error}`,
      );
    });
  const read = parseHistory(text);
  if (read.kind === "malformed") throw new Unusable(`${file}:${read.line}: ${read.reason}`);
  const { kind, records } = read.history;
  if (flags.model !== undefined && flags.model !== kind) {
    throw new Unusable(`${file} is a history of model ${kind}, not ${flags.model}`);
  }
  const initial = initialValues[kind];
  if (!flags.explain) return isLinearizable(records, initial) ? "linearizable" : "not-linearizable";
  const verdict = checkHistory(records, initial);
  return verdict.kind === "linearizable"
    ? verdict.kind
    : `${verdict.kind}\n${formatResult(verdict)}`;
}

// Every file is checked, even if an earlier one is invalid.
let exitCode = 0;
for (const file of files) {
  try {
    const verdict = await verdictOn(file);
    process.stdout.write(`${file} ${verdict}\n`);
    if (verdict !== "linearizable" && exitCode === 0) exitCode = 1;
  } catch (error) {
    if (!(error instanceof Unusable)) throw error;
    process.stderr.write(`${error.message}\n`);
    exitCode = 2;
  }
}
process.exitCode = exitCode;
