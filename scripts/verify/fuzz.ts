/** `bun run verify fuzz`. The targets and their runner belong to the tests, which scripts start but never import. */
import { join } from "node:path";
import { root, stopAtExit } from "../shared/programs.ts";

const runner = join(root, "tests", "fuzz", "run.ts");
const child = Bun.spawn([process.execPath, runner, ...process.argv.slice(2)], {
  stdio: ["ignore", "inherit", "inherit"],
});
stopAtExit(() => child.kill());
process.exitCode = await child.exited;
