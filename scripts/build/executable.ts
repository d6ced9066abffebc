/** `bun run build executable`: compiles dist/rusty-boat. */

import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { executableName } from "../../src/platform/run-executable.js";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { compileExecutable } from "./compile.ts";

const { flags } = parseCommandLine({
  name: "build executable",
  description: "Builds dist/rusty-boat, the executable for this machine.",
  flags: {
    "if-stale": toggle("build only if a source file is newer than the executable"),
  },
});

const executable = join(root, "dist", executableName);
const madeFrom = ["package.json", "tsconfig.json", "src", "scripts/build"];

function newestUnder(path: string): number {
  const { mtimeMs } = statSync(path);
  if (!statSync(path).isDirectory()) return mtimeMs;
  // The time of a directory changes when a file is removed from it.
  const inside = readdirSync(path).map((name) => newestUnder(join(path, name)));
  return Math.max(mtimeMs, ...inside);
}

function isStale(): boolean {
  const made = statSync(executable, { throwIfNoEntry: false });
  if (made === undefined) return true;
  return madeFrom.some((name) => newestUnder(join(root, name)) > made.mtimeMs);
}

async function build(): Promise<string | null> {
  mkdirSync(dirname(executable), { recursive: true });
  // Built in a temporary directory and renamed, so that running processes are not disturbed.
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

const wanted = flags["if-stale"] ? isStale() : true;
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
