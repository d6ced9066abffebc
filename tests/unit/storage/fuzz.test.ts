/** Runs a short version of the journal target of `bun run verify fuzz`. */
import { testTargets } from "../../fuzz/sample.ts";
import { journal } from "../../fuzz/targets/files.ts";

testTargets([journal, 100]);
