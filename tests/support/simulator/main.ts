/**
 * The `bun run verify simulate` command, which distributes the seeds across worker processes and
 * aggregates their results.
 */

import { pathToFileURL } from "node:url";
import { buildSimulatorPage, simulatorPage } from "../../../scripts/build/pages.ts";
import { integer, parseCommandLine, text, toggle } from "../../../scripts/shared/command-line.ts";
import { shortRunEnvironment } from "../../../scripts/shared/programs.ts";
import { setFreedBytesMin } from "../../../src/base/bytes.ts";
import { errorMessage } from "../../../src/base/error.ts";
import { RaftRecorder } from "../spec/raft-recorder.ts";
import { prepareTlc } from "../spec/tlc.ts";
import { checkTraces } from "../spec/traces.ts";
import { checkCaches } from "./caches/scenario.ts";
import { Coverage, coverageCounters, findLostCoverage } from "./coverage.ts";
import { checkGreedyClient } from "./greedy-client.ts";
import { checkHealing } from "./healing/scenario.ts";
import { checkOrder } from "./order/scenario.ts";
import { checkOverlaps } from "./overlaps.ts";
import {
  activeFaultKinds,
  drawPlan,
  type FaultKind,
  faultKinds,
  type SimulationPlan,
  stepsDefault,
} from "./plan.ts";
import { type MinimalFailure, runAndVerify, type SimulationFailure, shrink } from "./run.ts";
import { checkStores } from "./stores/scenario.ts";
import type { World } from "./world.ts";

const { flags, usageError } = parseCommandLine({
  name: "verify simulate",
  description: `Simulates one cluster per seed and reports violated invariants (docs/internals/verification.md). A failure is printed with
its last events and the command that repeats it, and then minimized. The last line is \`N passed, M failed\`.
Exit code 1: a seed failed, or a situation occurred in too few seeds.`,
  flags: {
    seeds: text("A..B", "range of seeds (default: 1..200)"),
    seed: integer("a single seed", { min: 0 }),
    steps: integer("number of server steps with faults", { default: stepsDefault, min: 0 }),
    without: text("KIND,…", `kinds of fault to leave out: ${faultKinds.join(" ")}`, ""),
    workers: integer("number of processes", { default: 2, min: 0 }),
    trace: toggle("print every event (one seed only)"),
    coverage: toggle("print how often each situation occurred"),
    "only-stores": toggle("run only the scenario of lost disks, restores and recoveries (I33)"),
    "only-healing": toggle(
      "run only the scenario in which faults end but the load continues (L7, L8)",
    ),
    "only-overlaps": toggle(
      "run only the scenario in which a member installs a snapshot during a sliced command, and then leads (L9)",
    ),
    "only-greedy": toggle("run only the scenario with a greedy client (L10)"),
    "only-order": toggle(
      "run only the scenarios that check the order of a client's calls (I34, L11, L12)",
    ),
    "only-caches": toggle("run only the scenario with cache hits from memory (I35)"),
    "check-spec": toggle("check the steps of the servers against docs/spec/raft.tla (needs Java)"),
    "worker-index": integer(null, { min: 0 }),
  },
});

/** The scenarios that run on a cluster of their own. */
const scenarios = {
  stores: checkStores,
  healing: checkHealing,
  overlaps: checkOverlaps,
  greedy: checkGreedyClient,
  order: checkOrder,
  caches: checkCaches,
} as const;
const scenarioNames = Object.keys(scenarios) as (keyof typeof scenarios)[];
const [onlyScenario, secondScenario] = scenarioNames.filter((name) => flags[`only-${name}`]);

/** The maximum number of failures that each worker minimizes. Minimizing takes up to 80 runs. */
const shrunkMax = 3;
/** The scenario with caches also runs for every Nth seed of an ordinary run. */
const cachesInterval = 5;
const progressMs = 5000;
/** The number of runs that each invocation of the TLC model checker checks. */
const tracesPerCheck = 20;

/** The result of one seed, which a worker prints as a line of JSON. */
type SeedResult = {
  readonly seed: number;
  readonly steps: number;
  readonly simulatedMs: number;
  readonly coverage: readonly (readonly [string, number])[];
  readonly extraChecks: readonly string[];
  /** The failure report, or null if the seed passed. */
  readonly failure: string | null;
};

const print = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

type Options = ReturnType<typeof parseOptions>;

function parseOptions() {
  const { trace, coverage, steps } = flags;
  if (flags.seed !== undefined && flags.seeds !== undefined)
    usageError("--seed and --seeds cannot be combined");
  if (secondScenario !== undefined)
    usageError(`--only-${onlyScenario} and --only-${secondScenario} cannot be combined`);
  const one = flags.seed === undefined ? null : `${flags.seed}..${flags.seed}`;
  const range = /^(\d+)\.\.(\d+)$/.exec(one ?? flags.seeds ?? "1..200");
  if (range === null) return usageError("--seeds must be a range, such as 1..200");
  const [from, to] = [Number(range[1]), Number(range[2])];
  if (!Number.isSafeInteger(to)) usageError("the last seed is too large");
  if (to < from) usageError("the first seed must not be greater than the last one");
  const kinds = flags.without.split(",").filter((kind) => kind !== "") as FaultKind[];
  const unknown = kinds.find((kind) => !faultKinds.includes(kind));
  if (unknown !== undefined) usageError(`unknown kind of fault: ${unknown}`);
  if (trace && from !== to) usageError("--trace needs a single seed: --seed N");
  return {
    ...{ from, to, trace, coverage, steps, without: new Set(kinds) },
    checksSpec: flags["check-spec"],
    workers: Math.max(1, flags.workers),
    /** This worker's index, or null in the parent process. A worker runs every `workers`th seed. */
    workerIndex: flags["worker-index"] ?? null,
  };
}

/** Returns the shell command that reproduces a run. */
function replayCommand(run: Pick<MinimalFailure, "seed" | "steps" | "without">): string {
  const steps = run.steps === stepsDefault ? "" : ` --steps ${run.steps}`;
  const without = run.without.size === 0 ? "" : ` --without ${[...run.without].join(",")}`;
  return `bun run simulate --seed ${run.seed}${steps}${without} --trace`;
}

/**
 * Returns a link that replays a run in the simulator's web UI (scripts/build/pages.ts). `main`
 * builds that page if a seed fails.
 */
function replayLink({ seed, steps, without }: Pick<MinimalFailure, "seed" | "steps" | "without">) {
  const left = without.size === 0 ? "" : `&without=${[...without].join(",")}`;
  return `${pathToFileURL(simulatorPage)}#replay=${seed}&steps=${steps}${left}`;
}

function describePlan(plan: SimulationPlan): string {
  const { electionMsMin, electionMsMax, heartbeatMs } = plan.timing;
  return [
    `${plan.servers} servers, ${plan.clients} clients with ${plan.requestsInFlight} requests in flight`,
    `elections ${electionMsMin}-${electionMsMax} ms, heartbeats ${heartbeatMs} ms, ${plan.preVote ? "with" : "without"} pre-vote`,
    `syncs ${plan.syncMs} ms, datagrams ${plan.datagramBytesMax} bytes`,
    `sessions ${plan.storeLimits.sessionsMax}, expire after ${plan.storeLimits.sessionIdleMs} ms`,
    `segments ${plan.segmentBytesMax} bytes, ${plan.hasSecret ? "with" : "without"} secret`,
    `faults: ${activeFaultKinds(plan).join(" ") || "none"}`,
  ].join("; ");
}

function describeFailure(plan: SimulationPlan, failure: SimulationFailure): string {
  const { seed, steps } = plan;
  return [
    ...failure.lastEvents.map((line) => `  ${line}`),
    `seed ${seed} violates ${failure.invariant}: ${failure.invariantText}`,
    `  ${failure.description}`,
    `  in the ${failure.phase} phase, step ${failure.step}, at ${Math.floor(failure.at)} ms`,
    `  ${describePlan(plan)}`,
    ...(failure.stack === "" ? [] : [failure.stack.replaceAll(/^/gm, "  ")]),
    `  replay: ${replayCommand({ seed, steps, without: new Set() })}`,
    `  see it: ${replayLink({ seed, steps, without: new Set() })}`,
  ].join("\n");
}

function describeMinimalFailure(smallest: MinimalFailure): string {
  const { kinds, steps, runs, failure } = smallest;
  return [
    `  minimized in ${runs} runs: ${steps} steps; faults: ${kinds.join(" ") || "none"}`,
    `  it violates ${failure.invariant}: ${failure.description}`,
    `  replay: ${replayCommand(smallest)}`,
    `  see it: ${replayLink(smallest)}`,
  ].join("\n");
}

function runOneSeed(
  seed: number,
  options: Options,
  { shouldShrink, observe = () => {} }: { shouldShrink: boolean; observe?: (world: World) => void },
): SeedResult {
  if (onlyScenario !== undefined) return runScenario(onlyScenario, seed);
  const { without, trace, steps } = options;
  const { run, failure, extraChecks } = runAndVerify(seed, {
    ...{ without, steps, observe },
    ...(trace ? { onLine: print } : {}),
  });
  const reports = failure === null ? [] : [describeFailure(run.plan, failure)];
  if (
    failure !== null &&
    !["I33", "L7", "L8", "L9", "L10", "I34", "L11", "L12"].includes(failure.invariant) &&
    shouldShrink &&
    !trace &&
    without.size === 0
  )
    reports.push(describeMinimalFailure(shrink(seed, { failure, steps })));
  // This scenario needs Bun, whereas run.ts is also part of the simulator's web UI.
  const caches = seed % cachesInterval === 0 ? runScenario("caches", seed) : null;
  if (caches?.failure != null) reports.push(caches.failure);
  return {
    ...{ seed, steps: run.steps, simulatedMs: run.simulatedMs },
    extraChecks: [...extraChecks, ...(caches?.extraChecks ?? [])],
    coverage: run.coverage.entries(),
    failure: reports.length === 0 ? null : reports.join("\n"),
  };
}

function runScenario(name: keyof typeof scenarios, seed: number): SeedResult {
  const result = { seed, steps: 0, simulatedMs: 0, coverage: [], extraChecks: [name] };
  try {
    scenarios[name](seed);
    return { ...result, failure: null };
  } catch (error) {
    const replay = `bun run simulate --only-${name} --seed ${seed}`;
    return {
      ...result,
      failure: `seed ${seed} failed: ${errorMessage(error)}\n  replay: ${replay}`,
    };
  }
}

/** Runs every `workers`th seed and prints a line of JSON for each. */
function runWorker(options: Options, workerIndex: number): void {
  let shrunkCount = 0;
  for (let seed = options.from + workerIndex; seed <= options.to; seed += options.workers) {
    const result = runOneSeed(seed, options, { shouldShrink: shrunkCount < shrunkMax });
    if (result.failure !== null) shrunkCount += 1;
    print(JSON.stringify(result));
  }
}

class Summary {
  readonly coverage = new Coverage();
  /** The number of seeds in which each situation occurred. */
  readonly seedCounts = new Coverage();
  seeds = 0;
  failed = 0;
  #steps = 0;
  #simulatedMs = 0;
  readonly #extraChecks: string[] = [];
  readonly #startedAt = performance.now();
  #lastProgressAt = this.#startedAt;

  add(result: SeedResult): void {
    this.seeds += 1;
    this.#steps += result.steps;
    this.#simulatedMs += result.simulatedMs;
    this.#extraChecks.push(...result.extraChecks);
    for (const [name, count] of result.coverage) {
      this.coverage.addIfKnown(name, count);
      this.seedCounts.addIfKnown(name, Math.min(count, 1));
    }
    if (result.failure !== null) {
      this.failed += 1;
      print(result.failure);
    }
    if (performance.now() - this.#lastProgressAt < progressMs) return;
    this.#lastProgressAt = performance.now();
    this.printThroughput();
  }

  printThroughput(): void {
    const seconds = Math.max(performance.now() - this.#startedAt, 1) / 1000;
    const perSecond = (amount: number): string => (amount / seconds).toFixed(1);
    const seeds = `${this.seeds} seeds (${this.failed} failed) in ${seconds.toFixed(1)} s: ${perSecond(this.seeds)} seeds per second`;
    const steps = `${perSecond(this.#simulatedMs / 1000)} simulated seconds per second, ${this.#steps} steps`;
    // A run of only a scenario counts no steps.
    print(this.#steps === 0 ? seeds : `${seeds}, ${steps}`);
  }

  printExtraChecks(): void {
    const count = (name: string) => this.#extraChecks.filter((check) => check === name).length;
    print(
      `runs repeated: ${count("twice")}; histories checked for linearizability: ${count("linearizability")}; scenarios with several stores: ${count("stores")}; healing scenarios: ${count("healing")}; overlap scenarios: ${count("overlaps")}; greedy clients: ${count("greedy")}; order scenarios: ${count("order")}; cache scenarios: ${count("caches")}`,
    );
  }
}

function printCoverage({ coverage, seedCounts }: Summary): void {
  const names = Object.keys(coverageCounters) as (keyof typeof coverageCounters)[];
  const width = Math.max(...names.map((name) => name.length));
  for (const name of names) {
    const count = String(coverage.get(name)).padStart(9);
    const seeds = String(seedCounts.get(name)).padStart(4);
    print(`  ${name.padEnd(width)} ${count} in ${seeds} seeds  ${coverageCounters[name]}`);
  }
}

/** The number of seeds per worker up to which a run counts as short. They take about a minute. */
const shortRunSeedsMax = 100;

async function runWorkers(options: Options, summary: Summary): Promise<void> {
  const workers = Math.min(options.workers, options.to - options.from + 1);
  const isShort = options.to - options.from < workers * shortRunSeedsMax;
  const args = process.argv.slice(2);
  const running = Array.from({ length: workers }, async (_, workerIndex) => {
    const flags = ["--workers", String(workers), "--worker-index", String(workerIndex)];
    const child = Bun.spawn([process.execPath, import.meta.path, ...args, ...flags], {
      env: { ...(isShort ? shortRunEnvironment : {}), ...process.env },
      stdout: "pipe",
      stderr: "inherit",
    });
    for await (const line of lines(child.stdout)) summary.add(JSON.parse(line) as SeedResult);
    const code = await child.exited;
    if (code === 0) return;
    print(`a worker failed with exit code ${code}`);
    summary.failed += 1;
  });
  await Promise.all(running);
}

/**
 * Runs the seeds in this process, and checks their recorded steps against the TLA+ specification in
 * batches.
 */
async function runWithSpecification(options: Options, summary: Summary): Promise<void> {
  const tlc = await prepareTlc();
  if (tlc.kind === "unavailable") print(`the specification is not checked: ${tlc.reason}`);
  for (let first = options.from; first <= options.to; first += tracesPerCheck) {
    const last = Math.min(first + tracesPerCheck - 1, options.to);
    const recorders = new Map<number, RaftRecorder>();
    for (let seed = first; seed <= last; seed++) {
      const observe = (world: World) => recorders.set(seed, new RaftRecorder(world));
      summary.add(runOneSeed(seed, options, { shouldShrink: false, observe }));
    }
    if (tlc.kind === "unavailable") continue;
    const traces = [...recorders.values()].map(({ trace }) => trace);
    const rejections = await checkTraces(traces);
    for (const [at, seed] of [...recorders.keys()].entries()) {
      const rejection = rejections[at] ?? null;
      if (rejection === null) continue;
      summary.failed += 1;
      print(`seed ${seed} is no behaviour of the specification\n${rejection}`);
    }
    print(`checked against the specification: seeds ${first} to ${last}`);
  }
}

async function* lines(stream: ReadableStream<Uint8Array>): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  let incomplete = "";
  for await (const chunk of stream) {
    const parts = (incomplete + decoder.decode(chunk, { stream: true })).split("\n");
    incomplete = parts.pop() ?? "";
    yield* parts;
  }
}

async function main(): Promise<void> {
  setFreedBytesMin(1);
  const options = parseOptions();
  if (options.workerIndex !== null) return runWorker(options, options.workerIndex);
  const summary = new Summary();
  if (options.checksSpec) await runWithSpecification(options, summary);
  else if (options.from === options.to) {
    print(describePlan(drawPlan(options.from, { without: options.without })));
    summary.add(runOneSeed(options.from, options, { shouldShrink: true }));
  } else await runWorkers(options, summary);
  if (summary.failed > 0) await buildSimulatorPage();
  const isDefault =
    onlyScenario === undefined && options.without.size === 0 && options.steps === stepsDefault;
  const missing = isDefault ? findLostCoverage(summary.seedCounts, summary.seeds) : [];
  if (options.coverage || missing.length > 0) printCoverage(summary);
  summary.printThroughput();
  summary.printExtraChecks();
  for (const text of missing) print(`the simulator has lost coverage: ${text}`);
  print(`${summary.seeds - summary.failed} passed, ${summary.failed} failed`);
  process.exitCode = summary.failed + missing.length === 0 ? 0 : 1;
}

await main();
