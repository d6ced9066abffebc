/** Tests that a process and its commands ignore SIGHUP exactly if it was ignored at the start. */
import { expect, test } from "bun:test";
import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { lacksLinux } from "../../support/harness/skip.ts";

test.skipIf(lacksLinux()).each([
  ["trap '' HUP", "SIGINT true true"],
  ["trap '' INT", "SIGINT,SIGHUP false false"],
])("after %s, the handled signals and the commands' survival are: %s", (trap, expected) => {
  // `env` would mistake this program for a variable.
  const oddShell = join(temporaryFolder(), "a=b");
  symlinkSync(Bun.which("bash"), oddShell);
  const source = join(import.meta.dir, "../../../src/platform/hangup.ts");
  const program = `import { commandInheritingHangup, onDeliberateHangup, signalsToHandle } from ${JSON.stringify(source)};
    onDeliberateHangup(() => {})();
    if (signalsToHandle(["SIGHUP"]).length === 0) process.kill(process.pid, "SIGHUP");
    const survives = (shell) => Bun.spawnSync(commandInheritingHangup([shell, "-c", "kill -HUP $$"])).success;
    console.log([signalsToHandle(["SIGINT", "SIGHUP"]), survives("sh"), survives("${oddShell}")].join(" "));`;
  const { stdout } = Bun.spawnSync([
    "sh",
    "-c",
    `${trap}; "$@"`,
    "sh",
    process.execPath,
    "-e",
    program,
  ]);
  expect(stdout.toString().trim()).toBe(expected);
});
