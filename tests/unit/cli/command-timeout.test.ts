/** Tests how long the cluster commands wait for nodes that do not respond. */
import { expect, test } from "bun:test";
import { parseCommandLine } from "../../../src/cli/args/parse-args.ts";
import { startTimeout } from "../../../src/cli/commands/cluster/command-timeout.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";

test.each([
  ["a flag", ["--timeout", "9s"], {}, 9000],
  ["the environment", [], { RUSTY_BOAT_TIMEOUT: "9s" }, 9000],
  ["the default", [], {}, 5000],
])("the wait for silent nodes comes from %s", async (_, flags, environment, expectedMs) => {
  const line = await parseCommandLine(rootCommand, ["cluster", "upgrade", ...flags], environment);
  const { silenceMs } = startTimeout({ args: { timeout: 9000 }, context: { line } }, 100);
  expect(silenceMs).toBe(expectedMs);
});
