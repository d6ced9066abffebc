/** Runs a short sample of `bun run verify fuzz` for backups and imports. */
import { testTargets } from "../../fuzz/sample.ts";
import { backup } from "../../fuzz/targets/files.ts";
import { imports } from "../../fuzz/targets/text.ts";

testTargets([backup, 300], [imports, 600]);
