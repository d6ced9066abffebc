/** Runs a small sample of `bun run verify fuzz` against commands and snapshots. */
import { testTargets } from "../../support/fuzz/sample.ts";
import { commands } from "../../support/fuzz/targets/commands.ts";
import { snapshot } from "../../support/fuzz/targets/files.ts";

testTargets([commands, 30], [snapshot, 20]);
