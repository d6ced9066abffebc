/** The recipes of the library under all faults. `bun run verify recipes` runs more seeds. */
import { expect, test } from "bun:test";
import { runRecipes } from "../../scripts/verify/recipes/world.ts";

const seeds = [1, 2, 3, 18];
const floors = [
  ...["commits", "audits", "jobs", "admissions", "mirrorUpdates", "pauses", "delays", "lostParts"],
  ...["leases", "locksTakenOver", "backupsRead", "importsBesideLiveKeys", "prefixesRestored"],
  ...["refusedBackups", "interruptedRestores", "restores"],
];

test(`the recipes keep their promises for the seeds ${seeds.join(", ")}`, () => {
  const runs = seeds.map(runRecipes);
  expect(runs.map(({ failure }) => failure?.description)).toEqual(seeds.map(() => undefined));
  for (const name of floors)
    expect(
      runs.some(({ counts }) => counts[name] > 0),
      name,
    ).toBe(true);
});
