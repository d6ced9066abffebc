/** `bun run verify mutants`. The seeded bugs and their runner are in tests/mutants. */
import { join } from "node:path";
import { root, stopAtExit } from "../shared/programs.ts";

const runner = join(root, "tests", "mutants", "run.ts");
const child = Bun.spawn([process.execPath, runner, ...process.argv.slice(2)], {
  stdio: ["ignore", "inherit", "inherit"],
});
stopAtExit(() => child.kill());
process.exitCode = await child.exited;
