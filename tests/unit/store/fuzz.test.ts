/** Runs a small sample of `bun run verify fuzz` against commands and snapshots. */
import { testTargets } from "../../fuzz/sample.ts";
import { commands } from "../../fuzz/targets/commands.ts";
import { snapshot } from "../../fuzz/targets/files.ts";

testTargets([commands, 30], [snapshot, 20]);
