/**
 * A fast subset of `bun run verify mutants`: checks that every seeded bug still applies to the
 * current source.
 */
import { expect, test } from "bun:test";
import { mutants } from "../../support/mutants/all.ts";
import { areaOf, patch } from "../../support/mutants/mutant.ts";

const source = (file: string): Promise<string> =>
  Bun.file(`${import.meta.dir}/../../../src/${file}`).text();

test("every area responsible for consensus, data or access rights has seeded bugs", () => {
  const areas = new Set(mutants.map(areaOf));
  for (const area of ["raft", "store", "protocol", "storage", "replica"]) {
    expect(areas, area).toContain(area);
  }
});

test("every seeded bug has a unique name", () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length);
});

for (const mutant of mutants) {
  test(`${mutant.name} applies to src/${mutant.file}`, async () => {
    const patched = patch(await source(mutant.file), mutant);
    expect(patched.kind === "patched" ? "" : patched.reason).toBe("");
  });
}
