/** The quick part of `bun run verify mutants`: every seeded bug applies to the current source. */
import { expect, test } from "bun:test";
import { mutants } from "./all.ts";
import { areaOf, patch } from "./mutant.ts";

const source = (file: string): Promise<string> =>
  Bun.file(`${import.meta.dir}/../../src/${file}`).text();

test("there are seeded bugs in every area that guards consensus, data or rights", () => {
  const areas = new Set(mutants.map(areaOf));
  for (const area of ["raft", "store", "protocol", "storage", "replica"]) {
    expect(areas, area).toContain(area);
  }
});

test("each has a name of its own", () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length);
});

for (const mutant of mutants) {
  test(`${mutant.name} applies to src/${mutant.file}`, async () => {
    const patched = patch(await source(mutant.file), mutant);
    expect(patched.kind === "patched" ? "" : patched.reason).toBe("");
  });
}
