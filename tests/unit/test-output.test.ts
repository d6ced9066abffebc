/** Tests the progress and summary of `npm test` against the real output of `bun test`. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../scripts/shared/leftovers.ts";
import { TestOutput } from "../../scripts/verify/test-output.ts";

test.each([{}, { GITHUB_ACTIONS: "true" }])("only failures are shown with %j", (env) => {
  const cwd = temporaryFolder();
  const good = `console.error("skipped: some tests need fish"); test("works", () => {}); test.skip("waits", () => {});`;
  writeFileSync(join(cwd, "good.test.ts"), good);
  writeFileSync(join(cwd, "bad.test.ts"), 'test("adds", () => expect(1 + 1).toBe(3));');
  const { stderr } = Bun.spawnSync([process.execPath, "test"], { cwd, env });
  const output = new TestOutput();
  const shown = `${stderr}`
    .split(/\r?\n/)
    .flatMap((line) => output.read(line) ?? [])
    .join("\n");
  expect(shown).toMatch(/bad\.test\.ts:\n.*Received: 2.*\(fail\) adds/s);
  expect(shown).not.toMatch(/good|works|waits/);
  expect(output.counts).toEqual({ pass: 1, fail: 1, skip: 1 });
  expect([output.files.size, [...output.missing]]).toEqual([2, ["fish"]]);
});
