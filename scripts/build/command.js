#!/usr/bin/env node
/** The command `rusty-boat` of an installation from git. If the package manager ran no build script, the first call builds. */
import { runExecutable } from "../../src/platform/run-executable.js";
import { build, executable, isBuilt } from "./source-package.js";

if (!isBuilt()) await build();
runExecutable(executable);
