/**
 * Runs one seed: a phase with faults, then the liveness phase. Some seeds are run twice, to verify
 * that a run is reproducible; for some, the client history is also checked for linearizability
 * without looking at the log.
 */

import { AssertionError } from "../../src/base/assert.ts";
import { errorMessage } from "../../src/base/error.ts";
import type { Millis } from "../../src/base/ids.ts";
import { toHistory } from "./checkers/client-history.ts";
import { type Invariant, invariants, Violation } from "./checkers/invariants.ts";
import { LivenessChecker, type LivenessExemption } from "./checkers/liveness.ts";
import type { RequestRecord } from "./checkers/oracle.ts";
import type { Coverage } from "./coverage.ts";
import { FaultInjector } from "./faults/injector.ts";
import { checkHistory } from "./linearizability/check.ts";
import {
  activeFaultKinds,
  drawPlan,
  type FaultKind,
  type PlanOptions,
  type SimulationPlan,
} from "./plan.ts";
import { StoreWorld } from "./store-world.ts";
import type { SimulatedClients } from "./workload/clients.ts";
import { Workload } from "./workload/workload.ts";
import type { World } from "./world.ts";

export type SimulationPhase = "safety" | "liveness";

export type SimulationFailure = {
  readonly invariant: Invariant;
  /** The violated invariant, and how it was violated. */
  readonly invariantText: string;
  readonly description: string;
  readonly phase: SimulationPhase;
  readonly step: number;
  readonly at: Millis;
  readonly lastEvents: readonly string[];
  /** Stack trace of an unexpected error. */
  readonly stack: string;
};

export type SimulationResult = {
  readonly plan: SimulationPlan;
  readonly failure: SimulationFailure | null;
  readonly hash: number;
  readonly coverage: Coverage;
  readonly steps: number;
  readonly simulatedMs: Millis;
  readonly exemptions: readonly LivenessExemption[];
  readonly requests: readonly RequestRecord[];
};

export type RunOptions = PlanOptions & {
  readonly onLine?: (line: string) => void;
  /** Whether the run ends after the phase with faults. */
  readonly skipsLiveness?: boolean;
  /** Called before the servers start. Tests of the checkers introduce a bug with it. */
  readonly observe?: (world: StoreWorld) => void;
};

/** Ends the fault phase even if the servers make hardly any steps. */
const simulatedMsMax = 600_000;

export function runSeed(seed: number, options: RunOptions = {}): SimulationResult {
  const plan = drawPlan(seed, options);
  const world = new StoreWorld(plan);
  world.trace.onLine = options.onLine ?? null;
  options.observe?.(world);
  const workload = new Workload(world);
  const { failure, exemptions } = runPhases(world, workload, options);
  collectCoverage(world, workload);
  return {
    plan,
    failure,
    hash: world.trace.hash,
    coverage: world.coverage,
    steps: world.steps,
    simulatedMs: world.now,
    exemptions,
    requests: world.oracle.requests,
  };
}

/** Runs a world of any state machine: the phase with faults, then the liveness phase. */
export function runPhases(
  world: World,
  workload: SimulatedClients,
  options: Pick<RunOptions, "skipsLiveness"> = {},
): Pick<SimulationResult, "failure" | "exemptions"> {
  const { plan } = world;
  const faults = new FaultInjector(world, workload);
  const liveness = new LivenessChecker(world, faults, workload);
  let phase: SimulationPhase = "safety";
  let failure: SimulationFailure | null = null;
  try {
    for (const server of world.servers) world.start(server);
    workload.start();
    faults.start();
    while (world.steps < plan.steps && world.now < simulatedMsMax) {
      if (!world.cluster.clock.runNext()) break;
    }
    phase = "liveness";
    if (!options.skipsLiveness) liveness.run();
  } catch (error) {
    const { steps: step, now: at, trace } = world;
    failure = toFailure(error, { phase, step, at, lastEvents: trace.lines() });
  }
  for (const server of world.servers) world.collectCounters(server);
  return { failure, exemptions: liveness.exemptions };
}

function toFailure(
  error: unknown,
  where: Pick<SimulationFailure, "phase" | "step" | "at" | "lastEvents">,
): SimulationFailure {
  const invariant = error instanceof Violation ? error.invariant : "crash";
  const prefix = error instanceof AssertionError ? "assertion failed: " : "";
  return {
    ...where,
    invariant,
    invariantText: invariants[invariant],
    description: `${prefix}${errorMessage(error)}`,
    stack: invariant === "crash" && error instanceof Error ? (error.stack ?? "") : "",
  };
}

/** Adds the counters that are only known at the end. The checkers count the others themselves. */
function collectCoverage(world: World, { watches }: Workload): void {
  const { coverage } = world;
  for (const server of world.servers) coverage.add("overflowed", server.overflowed);
  for (const { rotations } of world.durableStates.values())
    coverage.add("rotations", Math.max(0, rotations));
  const counts = {
    ...world.cluster.network.counts,
    ...world.delivery.counts,
    ...world.delivery.queues.counts,
  };
  for (const [name, count] of Object.entries(counts)) coverage.addIfKnown(name, count);
  watches.collectCounts();
  coverage.add("split-votes", world.safety.countSplitVotes());
  coverage.addIfKnown(`servers-${world.plan.servers}`, 1);
  if (world.plan.start.index > 0) coverage.add("large-numbers");
}

/** Each extra check runs for one seed in this many. */
const extraCheckIntervals = { twice: 100, linearizability: 10 } as const;
type ExtraCheck = keyof typeof extraCheckIntervals;

export type VerifiedRun = {
  readonly run: SimulationResult;
  readonly failure: SimulationFailure | null;
  /** The extra checks that were applied to this seed. */
  readonly extraChecks: readonly ExtraCheck[];
};

export function runAndVerify(seed: number, options: RunOptions = {}): VerifiedRun {
  const run = runSeed(seed, options);
  const extraChecks = (Object.keys(extraCheckIntervals) as ExtraCheck[]).filter(
    (check) => seed % extraCheckIntervals[check] === 0,
  );
  if (run.failure !== null) return { run, extraChecks, failure: run.failure };
  try {
    if (extraChecks.includes("twice")) checkReproducible(run, options);
    if (extraChecks.includes("linearizability")) checkLinearizable(run);
    return { run, extraChecks, failure: null };
  } catch (error) {
    const where = { phase: "liveness", step: run.steps, at: run.simulatedMs } as const;
    return { run, extraChecks, failure: toFailure(error, { ...where, lastEvents: [] }) };
  }
}

function checkReproducible({ plan, hash }: SimulationResult, options: RunOptions): void {
  const second = runSeed(plan.seed, options).hash;
  if (second === hash) return;
  throw new Violation("I23", `the trace is ${hash}, and ${second} the second time`);
}

function checkLinearizable({ requests }: SimulationResult): void {
  const result = checkHistory(toHistory(requests));
  if (result.kind === "linearizable") return;
  throw new Violation("I19", `the client history is not linearizable for ${result.key}`);
}

export type MinimalFailure = {
  readonly seed: number;
  readonly steps: number;
  /** The kinds of fault that were left out, and the remaining ones. */
  readonly without: ReadonlySet<FaultKind>;
  readonly kinds: readonly FaultKind[];
  readonly failure: SimulationFailure;
  readonly runs: number;
};

const runsMax = 80;

/**
 * Minimizes a failing run: reduces the steps and leaves out every kind of fault that is not needed
 * for the failure.
 */
export function shrink(
  seed: number,
  first: { failure: SimulationFailure; steps: number },
  options: Pick<RunOptions, "observe"> = {},
): MinimalFailure {
  let best = { ...first, without: new Set<FaultKind>() };
  let runs = 0;
  const attempt = (steps: number, without: Set<FaultKind>): boolean => {
    if (runs >= runsMax) return false;
    runs += 1;
    const { failure }: VerifiedRun = runAndVerify(seed, { ...options, steps, without });
    if (failure === null) return false;
    best = { failure, steps: stepsFor(failure, steps), without };
    return true;
  };
  best.steps = stepsFor(first.failure, first.steps);
  for (const kind of activeFaultKinds(drawPlan(seed, { steps: best.steps }))) {
    attempt(best.steps, new Set([...best.without, kind]));
  }
  for (let part = 2; part <= 16; part *= 2) {
    while (attempt(Math.floor(best.steps - best.steps / part), best.without));
  }
  const kinds = activeFaultKinds(drawPlan(seed, best));
  return { seed, ...best, kinds, runs };
}

/** A safety violation needs no steps after the one in which it occurs. */
const stepsFor = (failure: SimulationFailure, steps: number): number =>
  failure.phase === "safety" ? Math.min(steps, failure.step + 1) : steps;
