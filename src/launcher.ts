#!/usr/bin/env node
/**
 * The `rusty-boat` command of the npm package. It launches the executable for the current platform,
 * which ships in a separate package (scripts/build/release.ts).
 */
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { currentPlatform, executableName, fail, runExecutable } from "./platform/run-executable.js";

const load = createRequire(import.meta.url);
const { version, optionalDependencies = {} } = load("./package.json");
const platform = currentPlatform();
const name = `@rusty-boat/${platform}`;

// Suggest installing from the registry only if this package was built to be published there.
const step =
  name in optionalDependencies
    ? "Install it with: npm install --include=optional"
    : `Install it alongside rusty-boat from the release files: npm install ./rusty-boat-${platform}-${version}.tgz`;

function findManifest(): string {
  try {
    return load.resolve(`${name}/package.json`);
  } catch {
    return fail(`the package ${name}, which contains the executable, is not installed\n  ${step}`);
  }
}

const manifest = findManifest();
const installed: string = load(manifest).version;
if (installed !== version) {
  fail(`the package ${name} has version ${installed}, but rusty-boat has ${version}\n  ${step}`);
}
runExecutable(join(dirname(manifest), executableName));
