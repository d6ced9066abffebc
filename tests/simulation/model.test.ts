/**
 * Runs a few random programs that use the library, and checks them against its model.
 * tests/long/simulation/recipes.test.ts runs more.
 */
import { expect, test } from "bun:test";
import { sampled } from "../support/harness/sweep.ts";
import { Application, Claims } from "../support/model/application.ts";
import { drawProgram } from "../support/model/programs/draw.ts";
import { type Failure, play } from "../support/model/programs/play.ts";
import type { Program } from "../support/model/programs/program.ts";
import { shrink } from "../support/model/programs/shrink.ts";
import { Run } from "../support/model/run.ts";
import { Site } from "../support/model/site.ts";
import { install, planOf } from "../support/model/world.ts";

const seeds = Array.from({ length: 60 }, (_, at) => at + 1);

// Each seed is a separate test, so that `verify mutants` can run only the seeds that reach a
// mutant.
test.each(sampled(seeds, 4))("the program for seed %d agrees with the model", (seed) => {
  expect(play(drawProgram(seed)).failure).toBeNull();
});

test("a program runs the same way every time [slow]", () => {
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

test("a call to a paused application stays pending until the application resumes", () => {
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
