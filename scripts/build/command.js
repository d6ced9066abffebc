#!/usr/bin/env node
/**
 * The `rusty-boat` command when the package is installed from git. If the package manager skipped
 * the build script, the first invocation runs the build.
 */
import { runExecutable } from "../../src/platform/run-executable.js";
import { build, executable, isBuilt } from "./source-package.js";

if (!isBuilt()) await build();
runExecutable(executable);
