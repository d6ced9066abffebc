/** `bun run verify skips`: the last step of the gate, which lists the tests that did not run. */
import { readFileSync } from "node:fs";
import { parseCommandLine } from "../shared/command-line.ts";
import { fail, say } from "../shared/programs.ts";
import { classifySkips } from "../shared/skips.ts";

parseCommandLine({
  name: "verify skips",
  description: `Lists the missing prerequisites that the tests have recorded in the file TEST_SKIPS_FILE. Exit code 1: one of them is not
optional.`,
  flags: {},
});

const file = process.env["TEST_SKIPS_FILE"] ?? fail("TEST_SKIPS_FILE is not set");
const { optional, required } = classifySkips(readFileSync(file, "utf8"));
for (const requirement of optional) say(`skipped: the tests that need ${requirement}`);
for (const requirement of required)
  say(`FAILED: tests were skipped because they need ${requirement}, which the gate must provide`);
if (required.length > 0) process.exitCode = 1;
