/**
 * Runs one seed, first with faults and then through the liveness phase. Some seeds are run twice to
 * verify that runs are reproducible. For some seeds, the client history is also checked for
 * linearizability, independently of the log.
 */

import { AssertionError } from "../../../src/base/assert.ts";
import { errorMessage } from "../../../src/base/error.ts";
import type { Millis } from "../../../src/base/ids.ts";
import { toHistory } from "./checkers/client-history.ts";
import { type Invariant, invariants, Violation } from "./checkers/invariants.ts";
import { LivenessChecker, type LivenessExemption } from "./checkers/liveness.ts";
import type { RequestRecord } from "./checkers/oracle.ts";
import type { Coverage } from "./coverage.ts";
import { FaultInjector } from "./faults/injector.ts";
import { checkGreedyClient } from "./greedy-client.ts";
import { checkHealing } from "./healing/scenario.ts";
import { checkHistory } from "./linearizability/check.ts";
import { checkOrder } from "./order/scenario.ts";
import { checkOverlaps } from "./overlaps.ts";
import {
  activeFaultKinds,
  drawPlan,
  type FaultKind,
  type PlanOptions,
  type SimulationPlan,
} from "./plan.ts";
import { StoreWorld } from "./store-world.ts";
import { checkStores } from "./stores/scenario.ts";
import type { SimulatedClients } from "./workload/clients.ts";
import { Workload } from "./workload/workload.ts";
import type { World } from "./world.ts";

export type SimulationPhase = "safety" | "liveness";

export type SimulationFailure = {
  readonly invariant: Invariant;
  /** The text of the violated invariant. `description` says how it was violated. */
  readonly invariantText: string;
  readonly description: string;
  readonly phase: SimulationPhase;
  readonly step: number;
  readonly at: Millis;
  readonly lastEvents: readonly string[];
  /** The stack trace if the failure is an unexpected exception, and otherwise empty. */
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
  /** If true, the run ends after the fault phase. */
  readonly skipsLiveness?: boolean;
  /** Called before the servers start. Tests for the checkers use this hook to introduce a bug. */
  readonly observe?: (world: StoreWorld) => void;
};

/** The time limit for the fault phase, in case the servers take very few steps. */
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

/** Runs the fault phase and then the liveness phase. Works with any state machine. */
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

/**
 * Adds the coverage counts that are known only at the end of a run. The checkers update the other
 * counters as they go.
 */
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

/** How often each extra check runs. An interval of N means every Nth seed. */
const extraCheckIntervals = {
  twice: 100,
  linearizability: 10,
  stores: 4,
  healing: 9,
  overlaps: 7,
  greedy: 11,
  order: 2,
} as const;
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
    if (extraChecks.includes("stores")) checkStores(seed);
    if (extraChecks.includes("healing")) checkHealing(seed);
    if (extraChecks.includes("overlaps")) checkOverlaps(seed);
    if (extraChecks.includes("greedy")) checkGreedyClient(seed);
    if (extraChecks.includes("order")) checkOrder(seed);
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
  /** The kinds of fault that were disabled. `kinds` lists the remaining ones. */
  readonly without: ReadonlySet<FaultKind>;
  readonly kinds: readonly FaultKind[];
  readonly failure: SimulationFailure;
  readonly runs: number;
};

const runsMax = 80;

/**
 * Minimizes a failing run by reducing the number of steps and disabling every kind of fault that is
 * not needed to cause a failure.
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

/**
 * Returns the number of steps needed to reproduce a failure. For a safety violation, the run can
 * stop after the failing step.
 */
const stepsFor = (failure: SimulationFailure, steps: number): number =>
  failure.phase === "safety" ? Math.min(steps, failure.step + 1) : steps;
