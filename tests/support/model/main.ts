/**
 * `bun run verify recipes`: runs the library in the simulator with many seeds. Most seeds generate
 * a short program that is checked against a model (programs/). A few generate a concurrent run
 * (world.ts), an outage in a full store (outage.ts), or coalescing jobs (coalescing.ts), bursts of
 * messages (bursts.ts) or idle workers (idle-workers.ts) under faults, or workers that prefetch
 * under a rate (rate-starts.ts).
 */

import { readFileSync } from "node:fs";
import {
  choice,
  integer,
  parseCommandLine,
  text,
  toggle,
} from "../../../scripts/shared/command-line.ts";
import { say } from "../../../scripts/shared/programs.ts";
import { hasRelease } from "../../../scripts/shared/releases.ts";
import { setFreedBytesMin } from "../../../src/base/bytes.ts";
import { runBursts } from "./bursts.ts";
import { runCoalescing } from "./coalescing.ts";
import { runIdleWorkers } from "./idle-workers.ts";
import { drawOutage, runOutage } from "./outage.ts";
import { drawProgram } from "./programs/draw.ts";
import { features, ownFeatures, Pairs } from "./programs/features.ts";
import { type Failure, play } from "./programs/play.ts";
import { formatProgram, type Program } from "./programs/program.ts";
import { latestRelease, loadRelease, releasedBuild } from "./programs/released.ts";
import { kindOf, shrink } from "./programs/shrink.ts";
import { runRateStarts } from "./rate-starts.ts";
import { runRecipes } from "./world.ts";

setFreedBytesMin(1);

const { flags } = parseCommandLine({
  name: "verify recipes",
  description: `Runs random programs that use the library on simulated clusters with faults, and checks them against a model of the
manual. Exit code 1: a seed fails, or two features never met.`,
  flags: {
    first: integer("first seed (default: a random one)"),
    seeds: integer("number of seeds", { default: 1000 }),
    only: choice(
      ["programs", "concurrent", "outages", "coalescing", "bursts", "idle-workers", "rates"],
      "give every seed this shape",
    ),
    bail: toggle("stop at the first seed that fails"),
    pairs: toggle("print how often each pair of features met, not only the rarest"),
    replay: text("FILE", "run the program in this file, and print its steps and replies"),
  },
});

/** One in this many seeds is a concurrent run, which takes about as long as 50 programs. */
const seedsPerConcurrentRun = 250;
const seedsPerOutage = 100;
const seedsPerCoalescingRun = 100;
const seedsPerBurstRun = 100;
const seedsPerIdleWorkersRun = 100;
const seedsPerRateRun = 100;
/**
 * The number of runs at which coverage is enforced: every pair of features must have been exercised
 * together, and every counted situation must have occurred.
 */
const coveringRuns = { programs: 3000, concurrent: 100 };
/** The maximum fraction of programs that may end without a verdict. */
const undecidedShareMax = 0.02;

const print = (lines: string): void => void process.stdout.write(`${lines}\n`);
const describe = ({ check, problem }: Failure): string => `${check}: ${problem}`;

const hasReleasedWorkers = flags.only !== "concurrent" && hasRelease(latestRelease);
if (hasReleasedWorkers) await loadRelease();
else if (flags.only !== "concurrent")
  say(`no released workers: the git history lacks ${latestRelease}`);
const usedFeatures = hasReleasedWorkers ? features : ownFeatures;

if (flags.replay !== undefined) {
  const { failure, log } = play(JSON.parse(readFileSync(flags.replay, "utf8")) as Program);
  for (const entry of log) print(`${JSON.stringify(entry)}`.slice(0, 500));
  print(failure === null ? "the program passes" : describe(failure));
  process.exit(failure === null ? 0 : 1);
}

const pairs = new Pairs(usedFeatures);
const ends = { complete: 0, stuck: 0, undecided: 0 };
const situations: Record<string, number> = {};
const runs = { programs: 0, concurrent: 0 };
const shrunkKinds = new Set<string>();

/**
 * Runs the program for a seed and returns whether it passes. Shrinks the first failure of each
 * kind.
 */
function runProgram(seed: number): boolean {
  runs.programs += 1;
  const program = drawProgram(seed, usedFeatures);
  const { failure, met, end } = play(program);
  pairs.add(met);
  if (failure === null) {
    ends[end] += 1;
    return true;
  }
  print(`seed ${seed}: ${describe(failure)}`);
  if (shrunkKinds.has(kindOf(failure))) return false;
  shrunkKinds.add(kindOf(failure));
  const shrunk = shrink({ program, failure });
  print(`${formatProgram(shrunk.program)}\nfails with ${describe(shrunk.failure)}\n`);
  return false;
}

function runConcurrently(seed: number): boolean {
  runs.concurrent += 1;
  const { failure, counts } = runRecipes(seed);
  for (const [name, count] of Object.entries(counts))
    situations[name] = (situations[name] ?? 0) + count;
  if (failure === null) return true;
  print(`seed ${seed} of --only concurrent: ${failure.invariant}: ${failure.description}`);
  print(`${failure.stack}`);
  return false;
}

function runOutageOf(seed: number): boolean {
  const plan = drawOutage(seed);
  const failure = runOutage(plan, hasReleasedWorkers ? releasedBuild() : undefined);
  if (failure !== null)
    print(`seed ${seed} of --only outages: ${describe(failure)}\n${JSON.stringify(plan)}`);
  return failure === null;
}

function runCoalescingOf(seed: number): boolean {
  const failure = runCoalescing(seed, hasReleasedWorkers ? releasedBuild() : undefined);
  if (failure !== null) print(`seed ${seed} of --only coalescing: ${describe(failure)}`);
  return failure === null;
}

function runBurstsOf(seed: number): boolean {
  const { failure } = runBursts(seed, hasReleasedWorkers ? releasedBuild() : undefined);
  if (failure !== null) print(`seed ${seed} of --only bursts: ${describe(failure)}`);
  return failure === null;
}

function runIdleWorkersOf(seed: number): boolean {
  const failure = runIdleWorkers(seed, hasReleasedWorkers ? releasedBuild() : undefined);
  if (failure !== null) print(`seed ${seed} of --only idle-workers: ${describe(failure)}`);
  return failure === null;
}

function runRateStartsOf(seed: number): boolean {
  const failure = runRateStarts(seed, hasReleasedWorkers ? releasedBuild() : undefined);
  if (failure !== null) print(`seed ${seed} of --only rates: ${describe(failure)}`);
  return failure === null;
}

function runSeed(seed: number): boolean {
  const hasIdleWorkers = flags.only === undefined && seed % seedsPerIdleWorkersRun === 4;
  if (flags.only === "idle-workers" || hasIdleWorkers) return runIdleWorkersOf(seed);
  const hasRates = flags.only === undefined && seed % seedsPerRateRun === 5;
  if (flags.only === "rates" || hasRates) return runRateStartsOf(seed);
  const hasBursts = flags.only === undefined && seed % seedsPerBurstRun === 3;
  if (flags.only === "bursts" || hasBursts) return runBurstsOf(seed);
  const coalesces = flags.only === undefined && seed % seedsPerCoalescingRun === 2;
  if (flags.only === "coalescing" || coalesces) return runCoalescingOf(seed);
  const isOutage = flags.only === undefined && seed % seedsPerOutage === 1;
  if (flags.only === "outages" || isOutage) return runOutageOf(seed);
  if (flags.only === "concurrent") return runConcurrently(seed);
  const isConcurrent = flags.only === undefined && seed % seedsPerConcurrentRun === 0;
  return isConcurrent ? runConcurrently(seed / seedsPerConcurrentRun) : runProgram(seed);
}

const first = flags.first ?? 1 + Math.floor(Math.random() * 2 ** 30);
say(`${flags.seeds} seeds from ${first} on`);
let failures = 0;
for (let seed = first; seed < first + flags.seeds; seed++) {
  if (!runSeed(seed)) failures += 1;
  if (failures > 0 && flags.bail) process.exit(1);
  if ((seed - first) % 250 === 249) say(`${seed - first + 1} of ${flags.seeds} seeds`);
}

const gaps: string[] = [];
if (runs.concurrent > 0) {
  const counted = Object.entries(situations).map(([name, count]) => `${name} ${count}`);
  print(`${runs.concurrent} concurrent runs: ${counted.join(", ")}`);
  const untested = Object.keys(situations).filter((name) => situations[name] === 0);
  if (runs.concurrent >= coveringRuns.concurrent && untested.length > 0)
    gaps.push(`never happened: ${untested.join(", ")}`);
}
if (runs.programs > 0) {
  print(
    `${runs.programs} programs: ${ends.complete} complete, ${ends.stuck} cut short for lack of room, ${ends.undecided} undecided`,
  );
  print(`programs in which a pair of features met, the rarest of ${pairs.counts.size} first:`);
  print(pairs.format(flags.pairs ? Number.POSITIVE_INFINITY : 5));
}
if (runs.programs + runs.concurrent >= coveringRuns.programs && runs.programs > 0) {
  if (pairs.neverMet.length > 0) gaps.push(`never met: ${pairs.neverMet.join(", ")}`);
  if (ends.undecided > undecidedShareMax * runs.programs) gaps.push("too many are undecided");
}
for (const gap of gaps) print(gap);
print(`${failures} of ${flags.seeds} seeds from ${first} on failed`);
process.exit(failures === 0 && gaps.length === 0 ? 0 : 1);
