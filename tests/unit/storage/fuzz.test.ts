/** A sample of `bun run verify fuzz`: journals. */
import { testTargets } from "../../fuzz/sample.ts";
import { journal } from "../../fuzz/targets/files.ts";

testTargets([journal, 100]);
