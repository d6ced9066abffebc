/** Tests that the gate fails if tests are skipped for a prerequisite that it should provide. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../scripts/shared/leftovers.ts";

const root = join(import.meta.dir, "../..");

/** Skips tests with the given call in a process without a PATH, and runs the gate's last step. */
function gateAfter(call: string) {
  const file = join(temporaryFolder(), "skips");
  writeFileSync(file, "");
  const options = { cwd: root, env: { ...process.env, PATH: "", TEST_SKIPS_FILE: file } };
  const program = `import * as skip from "./tests/support/harness/skip.ts"; ${call}`;
  Bun.spawnSync([process.execPath, "--eval", program], options);
  const { exitCode, stdout, stderr } = Bun.spawnSync(
    [process.execPath, "scripts/verify/skips.ts"],
    options,
  );
  return { exitCode, output: `${stdout}${stderr}` };
}

test("a missing git history or browser fails the gate", () => {
  const { exitCode, output } = gateAfter(
    'skip.lacksRelease("33629a68"); skip.lacksProgram("chromium")',
  );
  expect(output).toMatch(/FAILED: .*chromium.*\nFAILED: .*git history/);
  expect(exitCode).toBe(1);
});

test("an optional program is listed once, and does not fail the gate", () => {
  expect(gateAfter('skip.lacksProgram("fish"); skip.lacksProgram("fish")')).toEqual({
    exitCode: 0,
    output: "skipped: the tests that need `fish` on the PATH\n",
  });
});
