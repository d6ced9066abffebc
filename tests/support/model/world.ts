/**
 * Runs the library in the simulator under all kinds of faults. Applications (application.ts) run in
 * processes that get stalled, paused and killed (process.ts). The committed log (model.ts), the
 * abort signals (holders.ts) and the results reported to the applications must all agree.
 */
import { seededRandom } from "../../../src/base/random.ts";
import { newLog } from "../../../src/simulator/cluster.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { drawPlan, type FaultKind, faultKinds, type SimulationPlan } from "../simulator/plan.ts";
import { runPhases } from "../simulator/run.ts";
import type { SimulatedClients } from "../simulator/workload/clients.ts";
import { World } from "../simulator/world.ts";
import { Application, Claims, textOf } from "./application.ts";
import { queuePrefix, timedPrefix } from "./jobs-model.ts";
import { check, RecipesModel } from "./model.ts";
import { Operator } from "./operator.ts";
import { withStalls } from "./process.ts";
import { type CountName, Run } from "./run.ts";
import { type Installation, Site } from "./site.ts";
import { withFixedStacks } from "./stacks.ts";

function recipeClients(run: Run, claims: Claims, operator: Operator): SimulatedClients {
  const { site } = run;
  const applications: Application[] = [];
  const throwBugs = (): void => {
    if (run.bugs.length > 0) throw run.bugs[0];
  };
  const progressProblem = (): string | null => {
    const { model } = site.world;
    // If the store is full, a job that writes more than it frees remains failed.
    const { hasLowQuota } = model;
    const failed = model.keys(`${queuePrefix}failed/`).length;
    if (!hasLowQuota && failed > 0 && applications[0]!.pending === 0)
      applications[0]!.call((boat) => boat.queue("jobs").retry({ all: true }));
    const isHeld =
      model.keys(`${queuePrefix}waiting/!paused`).length +
        model.keys(`${timedPrefix}repeat/`).length >
      0;
    if (isHeld && applications[0]!.pending === 0)
      applications[0]!.call((boat) =>
        Promise.all([boat.queue("jobs").resume(), boat.queue("timed").removeSchedule("beat")]),
      );
    if (isHeld) return "a queue is paused or has a schedule";
    const { open } = model.jobs;
    if (open.length > (hasLowQuota ? failed : 0))
      return `the jobs ${open.join(", ")} are not completed`;
    const prefixes = [
      ...["rate-limit/", "lock/", "elect/", "semaphore/"],
      ...[`${queuePrefix}running/`, `${timedPrefix}waiting`, `${timedPrefix}running/`],
    ];
    // A queue keeps this one key, which is not a job, once a worker has refunded its rate limit.
    const wakeKey = `${timedPrefix}waiting_wake`;
    const left = prefixes.flatMap((prefix) => model.keys(prefix)).find((key) => key !== wakeKey);
    if (left !== undefined) return `the key ${left} is left`;
    if (applications.some(({ messages }) => !messages?.isCurrent)) return "a subscriber is behind";
    if (applications.some(({ reader }) => !reader?.isCurrent)) return "a reader is behind";
    const isBehind = ({ mirror }: Application) =>
      !mirror?.isCurrent || textOf(mirror.list()) !== model.bankAt(Number.POSITIVE_INFINITY);
    return applications.some(isBehind) ? "a mirror is out of date" : null;
  };
  return {
    start() {
      while (applications.length < site.world.plan.clients)
        applications.push(new Application(run, claims));
    },
    finish() {
      throwBugs();
      const { servers, plan } = site.world;
      // Jobs that write more than they free need extra space. The plan's capacity objects are
      // modified in place, because a fault that ends later assigns them to the servers again.
      for (const server of servers) {
        const capacity = plan.capacities[server.id - 1];
        if (capacity !== undefined)
          server.capacity = Object.assign(capacity, { memoryBytes: 1e7, diskBytes: 1e7 });
      }
      run.isFinishing = true;
      for (const process of run.processes) process.resume();
    },
    get unansweredCount() {
      return applications.reduce((sum, { pending }) => sum + pending, Number(operator.isRestoring));
    },
    addressNames: () => run.processes.flatMap(({ addresses }) => addresses),
    canReach: () => true,
    restartClient(random) {
      const at = random.below(applications.length);
      const application = applications[at]!;
      if (random.below(2) === 0) return application.process.pauseFor(random.below(3 * run.ttlMs));
      application.kill();
      applications[at] = new Application(run, claims);
    },
    requestFromAll() {
      const results = applications.map((application) =>
        application.call((boat) => boat.get("commit", { timeoutMs: 20_000 })),
      );
      return () => (results.every(({ isOk }) => isOk) ? null : "a read has failed");
    },
    progressProblem,
    checkEnd() {
      operator.kill();
      for (const application of applications) application.kill();
      throwBugs();
      checkClaims(
        claims,
        site.installations.map(({ model }) => model),
      );
    },
  };
}

/**
 * Checks the results reported to the applications against the logs. For example, a write must be in
 * exactly one store's log if it was reported as applied, and in none otherwise.
 */
function checkClaims(claims: Claims, models: readonly RecipesModel[]): void {
  for (const [id, isApplied] of claims.commits) {
    const stores = models.filter(({ commits }) => commits.has(id)).length;
    check(
      stores === Number(isApplied),
      `write ${id} is reported as ${isApplied ? "" : "not "}applied, and ${stores} stores have it`,
    );
  }
  for (const name of claims.jobs)
    check(
      models.some(({ jobs }) => jobs.added.has(name)),
      `job ${name} was added, but is not in the log`,
    );
  for (const name of claims.cancelled)
    check(
      models.some(({ jobs, epoch }) => jobs.everCancelled.has(name) || epoch > 0),
      `job ${name} is reported as cancelled, but is not in the log`,
    );
  for (const { revision, text } of claims.mirrors) {
    const banks = models.map((model) => model.bankAt(revision));
    check(
      banks.includes(text),
      `a mirror has ${text} at revision ${revision}, the store ${banks.join(" or ")}`,
    );
  }
  const admissions = models.flatMap((model) => model.admissions);
  check(claims.allowed <= admissions.length, "more calls are allowed than the log has counted");
}

/**
 * The only faults used in every second run. With all faults enabled, the applications make little
 * progress and the clocks are rarely accurate.
 */
const mildFaults: readonly FaultKind[] = ["duplicate", "kill", "client-cut", "client-restart"];

/**
 * Returns the simulation plan for a seed, adjusted to have at least two clients, client restarts,
 * and enough space for some jobs.
 */
export function planOf(seed: number): SimulationPlan {
  const random = seededRandom(seed + 2 ** 45);
  const isMild = seed % 2 === 0;
  const without = new Set(isMild ? faultKinds.filter((kind) => !mildFaults.includes(kind)) : []);
  const plan = drawPlan(seed, { without });
  const clients = Math.max(isMild ? 3 : 2, plan.clients);
  const { storeLimits, faultRates, leases, snapshots } = plan;
  return {
    ...plan,
    ...(isMild
      ? { servers: pick(random, [1, 1, 3]), sliceKeys: 1, syncMs: Math.min(5, plan.syncMs) }
      : {}),
    // Most runs use a new log, because an old log starts at feature level 1, which has no queues.
    start: random.below(4) === 0 ? plan.start : newLog,
    clients,
    steps: 2 * plan.steps,
    requestsInFlight: Math.max(2, plan.requestsInFlight),
    thinkTimeMsMean: isMild ? 200 : Math.min(50, plan.thinkTimeMsMean),
    leases: { ...leases, lockTtlMs: isMild ? pick(random, [300, 600]) : leases.lockTtlMs },
    // With smaller slices, a snapshot of these stores could take longer than a server is given to
    // become idle.
    snapshots: { ...snapshots, sliceBytes: Math.max(1000, snapshots.sliceBytes ?? 0) },
    storeLimits: {
      ...storeLimits,
      sessionsMax: Math.max(storeLimits.sessionsMax, 2 * clients + 3),
    },
    faultRates: {
      ...faultRates,
      "client-restart": Math.max(isMild ? 0.5 : 3, faultRates["client-restart"]),
    },
    capacities: plan.capacities.map((one) => ({
      ...one,
      memoryBytes: 5 * one.memoryBytes,
      diskBytes: 5 * one.diskBytes,
    })),
  };
}

export const install = (plan: SimulationPlan, saved: RecipesModel | null = null): Installation =>
  new World(plan, { createModel: () => new RecipesModel(plan, saved) });

/**
 * Runs the simulation. In every fourth run, the nodes lose their disks and are reinstalled while
 * the applications keep running.
 */
function runInstallations(run: Run, claims: Claims) {
  const { site } = run;
  const { plan, model } = site.world;
  const operator = new Operator(run);
  const clients = recipeClients(run, claims, operator);
  if (plan.seed % 4 !== 2 || plan.start.index > 0) return runPhases(site.world, clients);
  const lost = runPhases(site.world, clients, { skipsLiveness: true });
  if (lost.failure !== null) return lost;
  // A partitioned member keeps its small quota. If the backup exceeded that quota, the cluster
  // would reject every restore.
  const capacities = plan.capacities.map((one) => ({ ...one, memoryBytes: 1e7, diskBytes: 1e7 }));
  const next = { ...plan, capacities, seed: plan.seed + 2 ** 31, steps: plan.steps / 2 };
  site.reinstall(install(next, model));
  run.count("installations");
  if (operator.hasFullCopy) operator.recover(model.identity.id);
  return runPhases(site.world, clients);
}

export function runRecipes(seed: number) {
  const site = new Site(install(planOf(seed)));
  const run = new Run(site);
  const claims = new Claims(run);
  const { failure } = withFixedStacks(() =>
    withStalls(run.processes, () => runInstallations(run, claims)),
  );
  for (const { model } of site.installations) {
    run.count("commits", model.commits.size);
    run.count("jobs", model.jobs.completed.size);
    run.count("admissions", model.admissions.length);
    for (const [name, count] of Object.entries({ ...model.counts, ...model.jobs.counts }))
      run.count(name as CountName, count);
  }
  run.count("mirrorUpdates", claims.mirrors.length);
  return { failure, hash: site.world.trace.hash, counts: run.counts };
}
