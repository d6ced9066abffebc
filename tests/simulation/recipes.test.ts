/** The recipes of the library under all faults. `bun run verify recipes` runs more seeds. */
import { expect, test } from "bun:test";
import { Application, Claims } from "../../scripts/verify/recipes/application.ts";
import { Run } from "../../scripts/verify/recipes/run.ts";
import { Site } from "../../scripts/verify/recipes/site.ts";
import { install, planOf, runRecipes } from "../../scripts/verify/recipes/world.ts";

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

test("a run does not depend on the stacks of its errors, which contain the path of the checkout", () => {
  const { stackTraceLimit } = Error;
  try {
    const [short, long] = [1, 20].map((limit) => {
      Error.stackTraceLimit = limit;
      return runRecipes(2);
    });
    expect(short.counts.retries).toBeGreaterThan(0);
    expect(short.counts.failed).toBeGreaterThan(0);
    expect(long).toEqual(short);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
});

test("a call to a paused application is pending until it has run", () => {
  const run = new Run(new Site(install(planOf(2))));
  run.isFinishing = true;
  const application = new Application(run, new Claims(run));
  const before = application.pending;
  application.process.pauseFor(1000);
  const result = application.call(async () => undefined);
  expect([application.pending - before, result.isOk]).toEqual([1, false]);
  application.process.resume();
  expect([application.pending - before, result.isOk]).toEqual([0, true]);
  application.kill();
});
