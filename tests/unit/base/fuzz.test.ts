/** A sample of `bun run verify fuzz`: s-expressions and lines of the prompt. */
import { testTargets } from "../../fuzz/sample.ts";
import { prompt, sexpr } from "../../fuzz/targets/text.ts";

testTargets([sexpr, 300], [prompt, 200]);
