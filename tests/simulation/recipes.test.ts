/** The recipes of the library under all faults. `bun run verify recipes` runs more seeds. */
import { expect, test } from "bun:test";
import { runRecipes } from "../../scripts/verify/recipes/world.ts";

const seeds = [1, 2, 3, 4];

test(`the recipes keep their promises for the seeds ${seeds.join(", ")}`, () => {
  const runs = seeds.map(runRecipes);
  expect(runs.map(({ failure }) => failure?.description)).toEqual(seeds.map(() => undefined));
  for (const name of ["commits", "audits", "jobs", "admissions", "mirrorUpdates"])
    expect(
      runs.some(({ counts }) => counts[name] > 0),
      name,
    ).toBe(true);
});
