/**
 * Tests the library against its model, and under all faults. `bun run verify recipes` runs more
 * seeds.
 */
import { expect, test } from "bun:test";
import { lacksRelease } from "../../support/harness/skip.ts";
import { runBursts } from "../../support/model/bursts.ts";
import { drawOutage, runOutage } from "../../support/model/outage.ts";
import { drawProgram } from "../../support/model/programs/draw.ts";
import { features, featuresIn, ownFeatures, Pairs } from "../../support/model/programs/features.ts";
import { play } from "../../support/model/programs/play.ts";
import {
  latestRelease,
  loadRelease,
  releasedBuild,
} from "../../support/model/programs/released.ts";
import { runRecipes } from "../../support/model/world.ts";

/** Plays the seeds up to `lastSeed`, except for the 60 that tests/simulation/model.test.ts plays. */
async function playPrograms(lastSeed: number) {
  const used = lacksRelease(latestRelease) ? ownFeatures : features;
  if (used === features) await loadRelease();
  const pairs = new Pairs(used);
  const playSeed = (seed: number): void => {
    const { failure, end, met } = play(drawProgram(seed, used));
    expect(failure, `seed ${seed}`).toBeNull();
    if (end !== "undecided") pairs.add(met);
  };
  for (let seed = 61; seed <= lastSeed; seed++) playSeed(seed);
  return { used, pairs, playSeed };
}

test("random programs, some with the latest release, agree with the model", async () => {
  await playPrograms(120);
});

test("random programs that cover every pair of features agree with the model [soak]", async () => {
  const { used, pairs, playSeed } = await playPrograms(300);
  for (let seed = 301; seed < 5000 && pairs.neverMet.length > 0; seed++)
    if (pairs.lacksPairOf(featuresIn([drawProgram(seed, used)]))) playSeed(seed);
  expect(pairs.neverMet).toEqual([]);
});

test("an outage in a full store leaves no job running and counts no crash", async () => {
  const released = lacksRelease(latestRelease)
    ? undefined
    : await loadRelease().then(releasedBuild);
  for (const seed of [2, 3, 4, 5, 7, 10])
    expect(runOutage(drawOutage(seed), released), `seed ${seed}`).toBeNull();
});

test("bursts of messages reach the subscribers and watches of both releases", async () => {
  const released = lacksRelease(latestRelease)
    ? undefined
    : await loadRelease().then(releasedBuild);
  const runs = [1, 2, 3].map((seed) => runBursts(seed, released));
  expect(runs.map(({ failure }) => failure)).toEqual([null, null, null]);
  for (const name of Object.keys(runs[0].counts))
    expect(Math.max(...runs.map(({ counts }) => counts[name])), name).toBeGreaterThan(0);
});

const seeds = [1, 2, 3, 18];
const floors = [
  ...["commits", "audits", "jobs", "admissions", "mirrorUpdates", "pauses", "delays", "lostParts"],
  ...["leases", "locksTakenOver", "backupsRead", "importsBesideLiveKeys", "prefixesRestored"],
  ...["refusedBackups", "interruptedRestores", "restores", "messagesReceived", "messagesMissed"],
  ...["resumes", "resumesAfterGap"],
];

test(`the recipes keep their guarantees for seeds ${seeds.join(", ")}`, () => {
  const runs = seeds.map(runRecipes);
  expect(runs.map(({ failure }) => failure?.description)).toEqual(seeds.map(() => undefined));
  for (const name of floors)
    expect(
      runs.some(({ counts }) => counts[name] > 0),
      name,
    ).toBe(true);
});

test("a run does not depend on stack traces, which contain the checkout's path [soak]", () => {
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
