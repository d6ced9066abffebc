/** The library against its model, and under all faults. `bun run verify recipes` runs more seeds. */
import { expect, test } from "bun:test";
import { Application, Claims } from "../model/application.ts";
import { drawProgram, supported } from "../model/programs/draw.ts";
import { featuresIn, Pairs } from "../model/programs/features.ts";
import { type Failure, play } from "../model/programs/play.ts";
import type { Program } from "../model/programs/program.ts";
import { shrink } from "../model/programs/shrink.ts";
import { Run } from "../model/run.ts";
import { Site } from "../model/site.ts";
import { install, planOf, runRecipes } from "../model/world.ts";

const programSeeds = Array.from({ length: 300 }, (_, at) => at + 1);
const pairs = new Pairs(supported);

function playSeed(seed: number): void {
  const { failure, end, met } = play(drawProgram(seed));
  expect(failure, `seed ${seed}`).toBeNull();
  if (end !== "undecided") pairs.add(met);
}

// One test for each seed, so that `verify mutants` runs only those that reach a mutant.
test.each(programSeeds)("the program of seed %d keeps the promises of the model", playSeed);

test("each pair of features meets in these programs, or in later ones that draw a missing pair", () => {
  for (let seed = programSeeds.length + 1; seed < 5000 && pairs.neverMet.length > 0; seed++)
    if (pairs.lacksPairOf(featuresIn([drawProgram(seed)]))) playSeed(seed);
  expect(pairs.neverMet).toEqual([]);
});

test("a program gives the same run each time", () => {
  const program = drawProgram(3);
  expect(play(program).log).toEqual(play(program).log);
});

test("a failing program is shrunk to the steps and options that it needs", () => {
  const failure: Failure = { check: "results", problem: "a delayed job is cancelled" };
  const run = ({ steps }: Program): Failure | null =>
    /"delay".*"cancel"/.test(JSON.stringify(steps)) ? failure : null;
  const add = { kind: "add", data: { mark: 1 }, id: "a", delay: { ms: 2000 } } as const;
  const cancel = { kind: "cancel", id: "a" } as const;
  const setup = { seed: 1, nodes: 1, syncMs: 0 } as const;
  const program: Program = {
    setup: { ...setup, quotaBytes: 150_000 },
    steps: [{ kind: "pause" }, { ...add, priority: 1 }, { kind: "backup" }, cancel, cancel],
  };
  expect(shrink({ program, failure }, run).program).toEqual({ setup, steps: [add, cancel] });
});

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
