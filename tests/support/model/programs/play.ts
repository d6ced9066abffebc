/** Runs a program step by step on a simulated cluster, and checks each step against the model. */
import type { BackupTarget } from "../../../../src/backup/target.ts";
import type { Boat, Mirror } from "../../../../src/index.ts";
import type { Call } from "../reference/calls.ts";
import { entriesOf } from "../reference/keys.ts";
import {
  ageDeadlines,
  type Backup,
  backUp,
  canRestore,
  deadlinesOf,
  expire,
  keyDeadlines,
  onReply,
  restore,
  unseen,
} from "../reference/model.ts";
import { wholeQueue } from "../reference/pauses.ts";
import { isOpen, type Job, jobsIn } from "../reference/queue.ts";
import { Broken, type Check, demand, matches, show, Undecided } from "../reference/replies.ts";
import { hasAmpleRoom, namespace, type State, unlimited } from "../reference/state.ts";
import { type Deadline, setClocks } from "../reference/time.ts";
import { isLost, revoke } from "../reference/workers.ts";
import { addGroups, ballastPrefix, useUpJobReserve } from "./ballast.ts";
import { Crew, leaseMs } from "./crew.ts";
import { type Feature, featuresIn } from "./features.ts";
import { Follower, Stuck, spanning, type Waiter } from "./follower.ts";
import { checkClients, checkClosed, checkNodes, checkSameState } from "./leftovers.ts";
import { pairsOf, perform, queueOf, replyOf } from "./library.ts";
import type { Program, Setup, Step } from "./program.ts";
import { heartbeatMs, type Machine, Testbed, upkeepMs } from "./testbed.ts";

export type Failure = { readonly check: Check | "crash"; readonly problem: string };

export type Outcome = {
  readonly failure: Failure | null;
  /**
   * How the run ended. "stuck" means that the remaining steps were skipped. "undecided" means that
   * the final checks were skipped as well.
   */
  readonly end: "complete" | "stuck" | "undecided";
  readonly met: readonly Feature[];
  /** The executed steps, with their times and replies. */
  readonly log: readonly unknown[];
};

export function play({ setup, steps }: Program): Outcome {
  const { emitWarning } = process;
  const log: unknown[] = [setup];
  let failure: Failure | null = null;
  let end: Outcome["end"] = "undecided";
  let player: Player | null = null;
  try {
    process.emitWarning = (warning) => void player?.onWarning(`${warning}`);
    player = new Player(setup, log);
    end = player.play(steps);
  } catch (error) {
    if (error instanceof Broken) failure = { check: error.check, problem: error.message };
    else if (!(error instanceof Undecided))
      failure = { check: "crash", problem: `${(error as Error).stack ?? error}` };
  } finally {
    process.emitWarning = emitWarning;
  }
  return { failure, end, met: featuresIn(log), log };
}

const roomyBytes = 1e9;
const fullBytes = 1;
const surchargeBytes = 50_000;
/**
 * A capacity small enough that a few long rate limit names exhaust the rate limits' share of the
 * quota.
 */
const modestBytes = 8e5;
/** The maximum time for the quota to adjust to a change in the nodes' capacity. */
const quotaDelayMs = 3500;
/** The maximum duration of a call that is hit by a fault. */
const faultMs = 2500;
const harmlessCall: Call = { kind: "delete", key: "absent" };
const dayMs = 86_400_000;
const lastWorker: Extract<Step, { kind: "work" }> = {
  kind: "work",
  worker: 3,
  concurrency: 4,
  attempts: 2,
  backoffMs: 1500,
  isQuick: true,
};

/**
 * Returns the deadlines that can affect a call's reply. For a call made during a fault, only key
 * deadlines matter, because such calls never depend on other jobs.
 */
function deadlinesFor(state: State, call: Call, meetsFault: boolean): Deadline[] {
  if (matches(harmlessCall, call)) return [];
  return meetsFault ? keyDeadlines(state) : [...deadlinesOf(state), ...ageDeadlines(state, call)];
}

const endsLeases = (step: Step): boolean =>
  ["killWorker", "pauseWorker", "restore"].includes(step.kind) ||
  (step.kind === "downtime" && step.isLong);

class Player {
  readonly #setup: Setup;
  readonly #log: unknown[];
  readonly #testbed: Testbed;
  readonly #operator: Boat;
  readonly #secret: string | null = null;
  readonly #machine: Machine;
  readonly #crew: Crew;
  readonly #follower: Follower;
  readonly #state: State;
  /**
   * IDs of the jobs that were running on a worker when it was paused. Their next lease may be
   * longer, even after a restore.
   */
  readonly #blockedIds = new Set<string>();
  #boat: Boat;
  #mirror: Mirror | null = null;
  #backup: { readonly target: BackupTarget; readonly model: Backup } | null = null;
  #clockErrorMs = 0;
  #capacityBytes = roomyBytes;
  #isCrowded = false;
  /** True once a step has happened after which a job's lease may expire. */
  #mayHaveCrashes = false;

  constructor(setup: Setup, log: unknown[]) {
    const { quotaBytes } = setup;
    const testbed = new Testbed(setup);
    this.#setup = setup;
    this.#log = log;
    this.#testbed = testbed;
    const operator = testbed.connect(testbed.addMachine(), null);
    this.#operator = operator;
    if (quotaBytes !== undefined)
      this.#secret = testbed.await(operator.createKey("app", { write: namespace, quotaBytes }));
    this.#machine = testbed.addMachine();
    this.#boat = this.#connect();
    this.#crew = new Crew(testbed, this.#secret);
    const hasQuota = quotaBytes !== undefined;
    this.#follower = new Follower({ testbed, crew: this.#crew, operator, hasQuota });
    this.#state = this.#follower.state;
  }

  onWarning(text: string): void {
    this.#crew.warnings.push(text);
  }

  /** Connects a client and makes one write, which registers its session. */
  #connect(): Boat {
    const boat = this.#testbed.connect(this.#machine, this.#secret);
    this.#testbed.await(boat.delete(`${namespace}absent`));
    return boat;
  }

  play(steps: readonly Step[]): Outcome["end"] {
    let end: Outcome["end"] = "complete";
    try {
      for (const step of steps) this.#step(step);
      // The remaining jobs first run under whatever faults and limits are still in effect.
      if (jobsIn(this.#state.store.queue, "queued").length > 0) this.#step(lastWorker);
      this.#follower.settle();
    } catch (error) {
      if (!(error instanceof Stuck)) throw error;
      end = "stuck";
    }
    try {
      this.#windUp();
    } catch (error) {
      demand(!(error instanceof Stuck), "progress", "the queue never becomes idle");
      throw error;
    }
    return end;
  }

  #step(step: Step): void {
    // A mirror only notices that its node has restarted at its next keep-alive, and that node only
    // catches up at the next heartbeat.
    if (step.kind === "readMirror" && this.#follower.isRecovering) this.#follower.wait(1250);
    // A follower that serves a mirror only learns of the latest commit at the next heartbeat.
    if (step.kind === "readMirror" && this.#setup.nodes > 1) this.#follower.wait(heartbeatMs);
    if (step.kind === "selected") this.#settleAges(step);
    else if (step.kind !== "wait") this.#follower.settle();
    this.#state.room = this.#follower.measureRoom();
    if (!this.#isPossible(step)) return;
    this.#log.push({ at: Math.round(this.#testbed.now), ...step });
    this.#mayHaveCrashes ||= endsLeases(step);
    this.#take(step);
  }

  /**
   * Waits until it is clear which jobs are old enough for the call's selector. If the clocks
   * changed while a job was running, its age stays uncertain for too long, and the step is skipped
   * instead.
   */
  #settleAges(call: Call): void {
    const state = this.#state;
    const ages = () => ageDeadlines(state, call).filter(({ from, to }) => to - from < 10_000);
    // The wait must be bounded, because a schedule may keep adding jobs.
    const end = this.#testbed.now + 10_000;
    this.#follower.settle(() => {
      const awaited = this.#testbed.now < end ? ages() : [];
      return !this.#follower.isNear([...deadlinesOf(state), ...awaited], 200);
    });
  }

  /** Returns whether the step can run in the current state. Steps that cannot are skipped. */
  #isPossible(step: Step): boolean {
    const state = this.#state;
    const isFull = this.#capacityBytes === fullBytes;
    switch (step.kind) {
      case "wrongClocks":
        return step.ms !== this.#clockErrorMs;
      case "oneWrongClock":
        return this.#setup.nodes > 1;
      case "work":
        return !state.workers.has(step.worker);
      case "finish":
        return this.#liveRuns().length > 0;
      case "stop":
      case "killWorker":
      case "pauseWorker":
        return this.#awakeWorkers().length > 0;
      case "resumeWorkers":
        return this.#awakeWorkers().length < state.workers.size;
      case "restore":
        return this.#backup !== null && !isFull && canRestore(state, this.#backup.model);
      case "backup":
        // Restoring the other queues would take too long.
        return !this.#isCrowded;
      case "selected":
        return !this.#follower.isNear(ageDeadlines(state, step), 200);
      case "fillStore":
        return !isFull;
      case "freeStore":
        return isFull;
      case "manyRateNames":
        return !isFull && !state.store.isShareUsed;
      case "replyAfterRestart":
        // The caller never sees the reply, so the model would not know if the call was rejected.
        return hasAmpleRoom(state) && !state.store.isShareUsed;
      default:
        // With little free space, one of two concurrent writers might be rejected while the other
        // succeeds.
        return hasAmpleRoom(state) || (step.kind !== "race" && !("meanwhile" in step));
    }
  }

  #take(step: Step): void {
    const testbed = this.#testbed;
    const nthOf = (items: readonly number[], nth: number): number => items[nth % items.length]!;
    switch (step.kind) {
      case "wait":
        return this.#follower.wait(step.ms);
      case "skip":
        return this.#stepClocks(step.ms);
      case "wrongClocks":
        this.#stepClocks(step.ms - this.#clockErrorMs);
        this.#clockErrorMs = step.ms;
        return;
      case "oneWrongClock":
        return testbed.skewFirstNode(step.ms);
      case "work": {
        const { kind: _kind, worker, ...own } = step;
        const options = { ...own, ...(this.#setup.limit && { limit: this.#setup.limit }) };
        this.#state.workers.set(worker, { options, isPaused: false });
        expire(this.#state);
        return this.#crew.start(worker, options);
      }
      case "finish":
        return this.#crew.finish(nthOf(this.#liveRuns(), step.nth));
      case "stop":
        return this.#stop(nthOf(this.#awakeWorkers(), step.nth));
      case "killWorker":
        this.#finishRuns(({ id }) => this.#blockedIds.has(id));
        return this.#kill(nthOf(this.#awakeWorkers(), step.nth));
      case "pauseWorker":
        return this.#pause(nthOf(this.#awakeWorkers(), step.nth));
      case "resumeWorkers":
        return this.#resumeWorkers();
      case "result":
        return this.#awaitResult(step.id);
      case "failover":
        return this.#callDuring(step.call, () => testbed.failOver(step.afterMs));
      case "lateReply":
        return this.#callDuring(step.call, () => testbed.cutOff(this.#machine, 1200));
      case "replyAfterRestart":
        return this.#restartDuring(step.call);
      case "downtime":
        return this.#goDown(step);
      case "backup":
        return this.#backUp();
      case "restore":
        return this.#restore(step.isNew);
      case "fillStore":
        return this.#fillStore(step.isCrowded === true && this.#capacityBytes === roomyBytes);
      case "freeStore":
        return this.#setCapacity(roomyBytes);
      case "manyRateNames":
        return this.#useUpRateNames();
      default:
        return this.#call(step);
    }
  }

  // Calls

  /** Makes a call and checks its reply. `fault`, if given, runs while the call is in flight. */
  #call(call: Call, fault?: () => void): void {
    const state = this.#state;
    const follower = this.#follower;
    const calling = this.#begin(call);
    const deadlines = deadlinesFor(state, call, fault !== undefined);
    fault?.();
    const reply = this.#testbed.await(calling);
    this.#log.push(reply);
    follower.sync();
    const { calledAt, real } = state.clock;
    if (deadlines.some(({ from, to }) => from <= real && to > calledAt)) throw new Undecided();
    // If the transaction is rejected, the other client's write may still have taken effect, which
    // the model does not track.
    const isRefused = ["store-full", "group-full"].some((error) => matches({ error }, reply));
    if ("meanwhile" in call && isRefused) throw new Undecided();
    if (fault !== undefined) {
      state.room = spanning(state.room, follower.measureRoom());
      follower.onFaultEnded();
    }
    this.#check(call, reply);
    state.room = follower.measureRoom();
  }

  #begin(call: Call): Promise<unknown> {
    const { clock } = this.#state;
    this.#follower.sync();
    expire(this.#state);
    clock.calledAt = clock.real;
    const boat = this.#boat.namespace(namespace);
    const caller = {
      boat,
      other: this.#operator.namespace(namespace),
      mirror: async () => (this.#mirror ??= await boat.mirror({ prefix: "k/" })),
      timeOfDay: Math.round(clock.timeOfDay),
    };
    return replyOf(perform(caller, call));
  }

  #check(call: Call, reply: unknown): void {
    const jobOf = ({ id }: Waiter) => this.#state.store.queue.jobs.get(id);
    const waiters = [...this.#follower.waiters].filter(
      (waiter) => waiter.job != null && isOpen(waiter.job) && waiter.job === jobOf(waiter),
    );
    try {
      onReply(this.#state, call, reply);
    } catch (error) {
      if (error instanceof Broken) error.message = `${call.kind}: ${error.message}`;
      throw error;
    }
    // If one transaction cancels a job and adds another with its ID, `result` waits for the new
    // job.
    if (call.kind === "transact")
      for (const waiter of waiters) waiter.job = jobOf(waiter) ?? waiter.job;
  }

  #keysAreCalm(): boolean {
    return !this.#follower.isNear(keyDeadlines(this.#state), faultMs);
  }

  #callDuring(call: Call, fault: () => void): void {
    const follower = this.#follower;
    follower.settle(() => this.#keysAreCalm() && !follower.isNear(deadlinesOf(this.#state), 300));
    this.#state.room = follower.measureRoom();
    this.#call(call, fault);
  }

  /**
   * Restarts the caller's process after the store has applied the call, so that the reply reaches
   * the new process.
   */
  #restartDuring(call: Call): void {
    const testbed = this.#testbed;
    // This write makes the client find the leader first, in case there was a failover.
    testbed.await(this.#boat.delete(`${namespace}absent`));
    this.#follower.settle();
    this.#machine.state = "unreachable";
    void this.#begin(call);
    testbed.advance(60);
    this.#follower.sync();
    this.#check(call, unseen);
    this.#boat.close();
    this.#mirror = null;
    this.#follower.waiters.clear();
    testbed.cluster.clock.after(1 + testbed.cluster.random.below(12), () => this.#machine.resume());
    this.#boat = this.#connect();
  }

  #awaitResult(id: string): void {
    const waiter: Waiter = { id, job: this.#state.store.queue.jobs.get(id) };
    const result = queueOf(this.#boat.namespace(namespace)).result(id);
    void replyOf(result.then((text) => text?.length)).then((reply) => (waiter.reply = reply));
    this.#follower.waiters.add(waiter);
    // This gives `result` time to look up the job before the next step changes it.
    this.#testbed.advance(100);
  }

  // Workers

  #awakeWorkers(): number[] {
    return [...this.#state.workers].filter(([, { isPaused }]) => !isPaused).map(([id]) => id);
  }

  #liveRuns(): number[] {
    return [...this.#state.runs.keys()].filter((run) => !isLost(this.#state, run));
  }

  /**
   * Finishes running jobs that have lost a lease before or were on a paused worker. Call this
   * before faults after which the model cannot tell whether a lost lease counted as a crash.
   */
  #finishSuspects(): void {
    this.#finishRuns(({ id, lostLeases }) => lostLeases > 0 || this.#blockedIds.has(id));
  }

  #finishRuns(isSelected: (job: Job) => boolean): void {
    const { runs } = this.#state;
    for (;;) {
      const run = this.#liveRuns().find((one) => isSelected(runs.get(one)!.job));
      if (run === undefined) return;
      this.#crew.finish(run);
      this.#follower.settle();
    }
  }

  #stop(worker: number): void {
    const state = this.#state;
    const own = [...state.runs.values()].filter((run) => run.worker === worker);
    // A full store may reject the count of interruptions.
    const isCounted = hasAmpleRoom(state);
    for (const { job, isRevoked } of own) {
      if (isRevoked) continue;
      job.interruptions.least += Number(isCounted);
      job.interruptions.most += 1;
    }
    revoke(state, worker);
    this.#crew.stop(worker);
    state.workers.delete(worker);
    this.#follower.wait(600);
    const isBack = own.every(({ job }) => job.state !== "abandoned");
    demand(isBack, "results", "stop does not put its jobs back");
  }

  #kill(worker: number): void {
    const state = this.#state;
    for (const run of state.runs.values())
      if (run.worker === worker && !run.isRevoked) run.job.crashes += 1;
    revoke(state, worker);
    this.#crew.kill(worker);
    state.workers.delete(worker);
    for (const [id, run] of state.runs) if (run.worker === worker) state.runs.delete(id);
  }

  /** Pauses a worker and waits until its leases have expired. The worker stays paused afterward. */
  #pause(worker: number): void {
    this.#finishSuspects();
    for (const run of this.#state.runs.values())
      if (run.worker === worker) this.#blockedIds.add(run.job.id);
    revoke(this.#state, worker);
    this.#state.workers.get(worker)!.isPaused = true;
    this.#crew.processes.get(worker)!.machine.state = "paused";
    const end = this.#testbed.now + leaseMs;
    try {
      this.#follower.wait(leaseMs);
    } catch (error) {
      // The model has already revoked the jobs, so their leases must expire even if the program is
      // cut short.
      if (error instanceof Stuck) this.#testbed.advance(Math.max(0, end - this.#testbed.now));
      throw error;
    }
  }

  #resumeWorkers(): void {
    for (const [id, worker] of this.#state.workers) {
      if (!worker.isPaused) continue;
      worker.isPaused = false;
      expire(this.#state);
      this.#crew.processes.get(id)!.machine.resume();
      this.#testbed.advance(upkeepMs);
      this.#follower.onFaultEnded();
    }
  }

  // Faults

  #stepClocks(ms: number): void {
    const state = this.#state;
    this.#follower.sync();
    setClocks(state.clock, ms);
    expire(state);
    this.#testbed.stepClocks(ms);
    this.#follower.onFaultEnded();
  }

  #goDown({ call, isLong }: Step & { kind: "downtime" }): void {
    const state = this.#state;
    const testbed = this.#testbed;
    if (isLong) this.#finishSuspects();
    for (const server of testbed.servers) server.crash(testbed.cluster.random);
    if (isLong) for (const worker of state.workers.keys()) revoke(state, worker);
    testbed.advance(isLong ? leaseMs + 500 : 300);
    this.#follower.sync();
    expire(state);
    const start = (): void => testbed.cluster.start();
    this.#call(this.#keysAreCalm() ? call : harmlessCall, start);
  }

  #backUp(): void {
    this.#finishSuspects();
    this.#backup = { model: backUp(this.#state), target: this.#testbed.backUp() };
  }

  #restore(isNew: boolean): void {
    const state = this.#state;
    const testbed = this.#testbed;
    // Restoring over a live store would spare jobs that have been running since before the backup,
    // so their workers are killed first.
    if (!isNew)
      for (const { worker } of [...state.runs.values()])
        if (state.workers.has(worker)) this.#kill(worker);
    if (isNew) testbed.cluster.reinstall();
    testbed.restore(this.#backup!.target, !isNew);
    this.#follower.sync();
    restore(state, this.#backup!.model);
    if (isNew) state.clock.setBackMs = 0;
    this.#follower.onRestored();
    // A client only discovers the new store on its next call, so each client makes a dummy call.
    for (const boat of [this.#operator, this.#boat])
      testbed.await(replyOf(boat.delete(`${namespace}absent`)));
    this.#follower.onFaultEnded();
    state.room = this.#follower.measureRoom();
    if (this.#mirror !== null) this.#follower.wait(3000);
  }

  #fillStore(isCrowded: boolean): void {
    if (isCrowded) addGroups(this.#testbed, this.#operator);
    this.#isCrowded = isCrowded;
    this.#setCapacity(fullBytes);
    if (!isCrowded) return;
    this.#follower.storeRoom = { least: Number.NEGATIVE_INFINITY, most: 0 };
    useUpJobReserve(this.#testbed, this.#operator);
    this.#follower.onFaultEnded();
  }

  #setCapacity(bytes: number): void {
    const follower = this.#follower;
    if (this.#isCrowded && bytes !== fullBytes) {
      this.#testbed.await(this.#operator.delete({ prefix: ballastPrefix }));
      this.#isCrowded = false;
    }
    const room = bytes === fullBytes ? { least: 0, most: 0 } : unlimited;
    this.#capacityBytes = bytes;
    this.#testbed.setCapacity(bytes, this.#isCrowded ? surchargeBytes : undefined);
    follower.storeRoom = spanning(follower.storeRoom, room);
    this.#state.room = follower.measureRoom();
    follower.onFaultEnded();
    follower.wait(quotaDelayMs);
    follower.storeRoom = room;
    this.#state.room = follower.measureRoom();
    follower.onFaultEnded();
  }

  /**
   * Exhausts the rate limits' share of the quota, like an application that uses one rate limit per
   * visitor. Long names keep the number of calls low.
   */
  #useUpRateNames(): void {
    const { store } = this.#state;
    this.#setCapacity(modestBytes);
    store.isShareUsed = true;
    for (let length = 2 ** 14, visitor = 0; length >= 1; visitor++) {
      const name = `${visitor}`.padEnd(length, "-");
      const reply = this.#testbed.await(
        replyOf(this.#operator.rateLimit(name, { limit: 1, windowMs: dayMs })),
      );
      if (matches({ error: "store-full" }, reply)) length /= 4;
      demand(visitor < 100, "results", "rate limits exceed their share of the quota");
    }
  }

  // Final checks

  /** Clears all faults, lets the workers finish the remaining jobs, and checks for leaks. */
  #windUp(): void {
    const state = this.#state;
    const follower = this.#follower;
    const testbed = this.#testbed;
    this.#log.push("the end");
    if (this.#secret !== null) {
      testbed.removeQuota("app");
      follower.onQuotaRemoved();
    }
    // A worker that was waiting for space needs some time before it retries.
    follower.onFaultEnded();
    if (this.#capacityBytes !== roomyBytes) this.#setCapacity(roomyBytes);
    state.room = unlimited;
    this.#resumeWorkers();
    const { store } = state;
    for (const name of store.schedules.keys()) this.#step({ kind: "removeSchedule", name });
    if (Object.keys(store.queue.limits).length > 0) this.#step({ kind: "setLimits", limits: {} });
    // A pause with an end is left in place, because it must end by itself.
    for (const [group, end] of store.queue.pauses)
      if (end === null)
        this.#step(group === wholeQueue ? { kind: "resume" } : { kind: "resumeGroup", group });
    if (store.queue.jobs.size > 0) this.#step(lastWorker);
    // A rate limit window outlives the last job that it counted, so the loop needs one more round
    // after that job.
    let mayHaveWindow = true;
    const isBusy = (): boolean =>
      store.queue.jobs.size + store.queue.pauses.size + keyDeadlines(state).length > 0 ||
      store.isShareUsed;
    for (let round = 0; mayHaveWindow || isBusy(); round++) {
      if (round > 1000) throw new Stuck();
      follower.settle();
      const runs = this.#liveRuns();
      for (const run of runs) this.#crew.finish(run);
      mayHaveWindow = runs.length > 0 || store.queue.jobs.size > 0;
      if (runs.length > 0) continue;
      if (jobsIn(store.queue, "failed").length > 0) this.#step({ kind: "discard" });
      // Time does not delete a job that a count keeps.
      if (jobsIn(store.queue, "completed").some(({ keptUntil }) => keptUntil!.to === Infinity))
        this.#step({ ...lastWorker, worker: 4, keepCompletedCount: 0 });
      follower.settle();
      // The jump must be large enough to pass timestamps that were set while the clocks were ahead.
      if (this.#liveRuns().length === 0) this.#stepClocks(1000 * dayMs);
      store.isShareUsed = false;
      follower.settle();
    }
    this.#checkLeftovers();
  }

  #checkLeftovers(): void {
    const testbed = this.#testbed;
    this.#mirror?.close();
    const entries = testbed.await(this.#operator.list());
    const own = entries.filter(({ key }) => key.startsWith(namespace));
    const expected = entriesOf(this.#state.store.keys, "").map(([key, n]) => [namespace + key, n]);
    const problem = `the store has ${show(pairsOf(own))}, not ${show(expected)}`;
    demand(matches(expected, pairsOf(own)), "leftovers", problem);
    // An empty queue keeps up to six small keys.
    const others = entries.filter((entry) => !own.includes(entry)).map(({ key }) => key);
    const isEmptyQueue =
      others.length <= 6 &&
      others.every((key) => /\/:(clock|signal|waiting_wake|totals|crashes|limits)$/.test(key));
    demand(isEmptyQueue, "leftovers", `the store has the keys ${show(others)}`);
    const hasCrashes = others.some((key) => key.endsWith("/:crashes"));
    demand(!hasCrashes || this.#mayHaveCrashes, "results", "a crash is counted without a death");
    const processes = [...this.#crew.processes.values()];
    const workers = processes.flatMap(({ worker }) => worker ?? []);
    const boats = [this.#boat, ...processes.map(({ boat }) => boat)];
    for (const worker of this.#state.workers.keys()) this.#crew.stop(worker);
    checkClients(testbed, [...boats, ...workers], this.#operator);
    checkNodes(testbed);
    if (this.#setup.releasedNodes !== undefined) checkSameState(testbed);
    for (const boat of [...boats, this.#operator]) boat.close();
    checkClosed(testbed);
  }
}
