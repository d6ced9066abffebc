/** Runs a short version of the journal target of `bun run verify fuzz`. */
import { testTargets } from "../../support/fuzz/sample.ts";
import { journal } from "../../support/fuzz/targets/files.ts";

testTargets([journal, 100]);
