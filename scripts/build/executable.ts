/** `bun run build executable`: compiles dist/rusty-boat. */

import { mkdirSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { executableName } from "../../src/platform/run-executable.js";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { compileExecutable } from "./compile.ts";
import { codePaths, isStale } from "./stale.ts";

const { flags } = parseCommandLine({
  name: "build executable",
  description: "Builds dist/rusty-boat, the executable for this machine.",
  flags: {
    "if-stale": toggle("build only if a source file is newer than the executable"),
  },
});

const executable = join(root, "dist", executableName);

async function build(): Promise<string | null> {
  mkdirSync(dirname(executable), { recursive: true });
  // Build in a temporary folder and rename the result, so running processes are not disturbed.
  const folder = mkdtempSync(join(dirname(executable), ".build-"));
  try {
    const built = join(folder, executableName);
    const failure = await compileExecutable(built);
    if (failure === null) renameSync(built, executable);
    return failure;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

const wanted = flags["if-stale"] ? isStale(executable, codePaths) : true;
if (wanted) {
  const began = performance.now();
  process.stderr.write("building dist/rusty-boat …\n");
  const failure = await build();
  if (failure !== null) {
    process.stderr.write(failure);
    process.exit(1);
  }
  process.stderr.write(`built dist/rusty-boat in ${Math.round(performance.now() - began)} ms\n`);
}
