/** Tests the progress and summary of `npm test` against the real output of `bun test`. */
import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../scripts/shared/leftovers.ts";
import { slowTag, withoutTag } from "../../scripts/shared/test-tags.ts";
import { TestOutput } from "../../scripts/verify/test-output.ts";
import { TestTimings } from "../../scripts/verify/test-timings.ts";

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

test("only tagged tests are left out, and they do not count as skipped", () => {
  const cwd = temporaryFolder();
  const names = ["a slow disk", "two\nlines", `tagged ${slowTag}`, `two\nlines ${slowTag}`];
  const source = `test.each(${JSON.stringify(names)})("%s", () => {});`;
  writeFileSync(join(cwd, "some.test.ts"), source);
  writeFileSync(join(cwd, "all.test.ts"), `test("tagged ${slowTag}", () => {});`);
  const words = [process.execPath, "test", "--parallel=2", "--only-failures", withoutTag(slowTag)];
  const { stderr, success } = Bun.spawnSync(words, { cwd, env: {} });
  const output = new TestOutput();
  expect(`${stderr}`.split(/\r?\n/).flatMap((line) => output.read(line) ?? [])).toEqual([]);
  expect([success, output.counts]).toEqual([true, { pass: 2, fail: 0, skip: 0 }]);
});

test("the slowest files of all runs are listed, without those of an earlier run", () => {
  const cwd = temporaryFolder();
  const timings = new TestTimings(join(cwd, "timings"));
  const write = (suite, files) =>
    writeFileSync(join(cwd, "timings", `${suite}.json`), JSON.stringify({ version: 1, files }));
  write("real", { "deleted.test.ts": 9e9 });
  writeFileSync(join(cwd, "real.test.ts"), 'test("works", () => {});');
  Bun.spawnSync([process.execPath, "test", ...timings.record("real")], { cwd });
  timings.record("crashed");
  timings.record("long");
  write("long", { "slow.test.ts": 900_000, "slowest.test.ts": 1_000_100 });
  const slowest = [" 1000.1 s  slowest.test.ts", "  900.0 s  slow.test.ts"];
  expect(timings.formatSlowest(2)).toEqual(slowest);
  expect(timings.formatSlowest(9)).toEqual([
    ...slowest,
    expect.stringContaining("s  real.test.ts"),
  ]);
});
