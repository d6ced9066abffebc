/** Runs a short sample of `bun run verify fuzz` for backups and imports. */
import { testTargets } from "../../support/fuzz/sample.ts";
import { backup } from "../../support/fuzz/targets/files.ts";
import { imports } from "../../support/fuzz/targets/text.ts";

testTargets([backup, 300], [imports, 600]);
