/** Runs a short sample of `bun run verify fuzz` on s-expressions and interactive prompt lines. */
import { testTargets } from "../../support/fuzz/sample.ts";
import { prompt, sexpr } from "../../support/fuzz/targets/text.ts";

testTargets([sexpr, 300], [prompt, 200]);
