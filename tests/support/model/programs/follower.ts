/**
 * Keeps the model in sync with a running program. As time passes, it feeds the model the handlers'
 * events and the workers' background activity, as observed through the public API. It also checks
 * that everything the model expects (a `Duty`) happens in time.
 */
import type { Boat } from "../../../../src/index.ts";
import { type Duty, deadlinesOf, dutiesOf, expire, outcomeOf } from "../reference/model.ts";
import { type Job, jobsIn } from "../reference/queue.ts";
import { demand, demandReply } from "../reference/replies.ts";
import { checkOverlap, isAdrift, isDue, onSeen } from "../reference/schedules.ts";
import { replyMs } from "../reference/starts.ts";
import { type Bytes, namespace, newState, type State, unlimited } from "../reference/state.ts";
import { type Deadline, mayHavePassed, pass } from "../reference/time.ts";
import { lowestCountOf, onEvents, onForgotten, onReleased } from "../reference/workers.ts";
import { leaderStore } from "./ballast.ts";
import { type Crew, leaseMs } from "./crew.ts";
import { queueOf } from "./library.ts";
import type { Testbed } from "./testbed.ts";

/**
 * A pending call to `result`. `job` is null if the store has been restored since, in which case any
 * reply is accepted.
 */
export type Waiter = { readonly id: string; job: Job | undefined | null; reply?: unknown };

/** How long a client may take to find the leader again after a fault. */
const recoveryMs = 4000;
/**
 * How long a duty that needs free space may stay pending before the program is considered stuck.
 */
const stuckMs = 1200;
/**
 * The size of a named key's reserve: the amount by which job results and errors may exceed its
 * quota.
 */
const keyReserveBytes = 256 << 10;

/**
 * Thrown when the program cannot continue, typically because a write is waiting for space and the
 * model cannot predict when it will happen.
 */
export class Stuck extends Error {}

export class Follower {
  readonly state: State;
  readonly waiters = new Set<Waiter>();
  /** The free space on the nodes, ignoring the named key's quota. */
  storeRoom: Bytes = unlimited;
  readonly #testbed: Testbed;
  readonly #crew: Crew;
  readonly #operator: Boat;
  #hasQuota: boolean;
  /** The simulation time at which the model's clock was last updated. */
  #syncedAt: number;
  #recoveredAt = 0;
  #dutiesSince = new Map<string, number>();
  #lookedAt = 0;
  /**
   * The real time of the previous schedule check. Any run that is not yet accounted for was
   * triggered after this time.
   */
  #tickedAfter = 0;

  constructor(parts: { testbed: Testbed; crew: Crew; operator: Boat; hasQuota: boolean }) {
    this.#testbed = parts.testbed;
    this.#crew = parts.crew;
    this.#operator = parts.operator;
    this.#hasQuota = parts.hasQuota;
    this.#syncedAt = parts.testbed.now;
    this.state = newState(parts.testbed.cluster.clock.unixMs(), leaderStore(parts.testbed).level);
  }

  sync(): void {
    pass(this.state.clock, this.#testbed.now - this.#syncedAt);
    this.#syncedAt = this.#testbed.now;
  }

  onFaultEnded(): void {
    this.#recoveredAt = this.#testbed.now + recoveryMs;
  }

  get isRecovering(): boolean {
    return this.#testbed.now < this.#recoveredAt;
  }

  onRestored(): void {
    this.#tickedAfter = this.state.clock.real - 2 * recoveryMs;
    for (const waiter of this.waiters) waiter.job = null;
  }

  onQuotaRemoved(): void {
    this.#hasQuota = false;
  }

  /**
   * Returns the space currently available under both the store's quota and the named key's quota.
   */
  measureRoom(): Bytes {
    if (!this.#hasQuota) return this.storeRoom;
    const [key] = this.#testbed.await(this.#operator.namedKeys());
    const free = key!.quotaBytes! - key!.usedBytes!;
    const problem = `a named key with a quota of ${key!.quotaBytes} stores ${key!.usedBytes} bytes`;
    demand(free >= -keyReserveBytes, "results", problem);
    const { least, most } = this.storeRoom;
    return { least: Math.min(free, least), most: Math.min(free, most) };
  }

  /** Returns whether any of the deadlines may pass within `ms`. */
  isNear(deadlines: readonly Deadline[], ms: number): boolean {
    const { real } = this.state.clock;
    return deadlines.some(({ from, to }) => from <= real + ms && to > real);
  }

  wait(ms: number): void {
    for (const end = this.#testbed.now + ms; this.#testbed.now < end;) this.#follow(250);
  }

  /**
   * Advances time until no duty is pending and no deadline is near, so that the model can predict
   * the reply to the next call.
   */
  settle(isCalm = (): boolean => !this.isNear(deadlinesOf(this.state), 200)): void {
    const end = this.#testbed.now + 300_000;
    for (let ms = 25; this.#follow(ms).length > 0 || !isCalm(); ms = Math.min(2 * ms, 200))
      if (this.#testbed.now > end) throw new Stuck();
    const { queue, schedules } = this.state.store;
    for (const schedule of schedules.values()) checkOverlap(schedule, queue);
  }

  /**
   * Advances time by at least `ms`, updates the model, and returns the duties that are still
   * pending.
   */
  #follow(ms: number): Duty[] {
    const { state } = this;
    const { events } = this.#crew;
    this.#testbed.advance(ms);
    // This waits for in-flight replies, because the model must see every start that the store
    // decided before the latest one.
    while ((events.at(-1)?.at ?? -Infinity) > this.#testbed.now - replyMs / 2)
      this.#testbed.advance(replyMs / 2);
    const reported = events.splice(0);
    if (reported.length > 0 || this.#dutiesSince.size > 0) state.room = this.measureRoom();
    this.sync();
    this.#lookAtSchedules(reported.length > 0);
    const leadMs = state.clock.real - this.#syncedAt;
    onEvents(
      state,
      reported.map((event) => ({ ...event, at: event.at + leadMs })),
    );
    this.#lookAtJobs(reported.length > 0);
    expire(state);
    const duties = [...dutiesOf(state, leaseMs), ...this.#checkWaiters()];
    this.#checkProgress(duties);
    return events.length > 0 ? [...duties, { text: "events are left", withinMs: null }] : duties;
  }

  #ask<T>(call: (queue: ReturnType<typeof queueOf>) => Promise<T>): T {
    const reply = this.#testbed.await(call(queueOf(this.#operator.namespace(namespace))));
    this.sync();
    return reply;
  }

  #lookAtSchedules(hasEvents: boolean): void {
    const { clock, store, workers } = this.state;
    const mayTick = [...store.schedules.values()].some(
      (schedule) => isDue(schedule, clock) || isAdrift(schedule, clock),
    );
    const since = this.#tickedAfter;
    const hasWorker = hasEvents || [...workers.values()].some(({ isPaused }) => !isPaused);
    this.#tickedAfter = clock.real;
    if (!mayTick || !hasWorker) return;
    for (const seen of this.#ask((queue) => queue.schedules())) {
      const schedule = store.schedules.get(seen.name);
      demand(schedule !== undefined, "results", `the schedule ${seen.name} has returned`);
      onSeen(schedule, { ...seen, nextAt: seen.nextAt! }, { queue: store.queue, clock, since });
    }
  }

  #lookAtJobs(hasEvents: boolean): void {
    const { state } = this;
    const { queue } = state.store;
    const isSoon = !hasEvents && this.#testbed.now < this.#lookedAt + 500;
    if (isSoon && state.endings.size === 0) return;
    this.#lookedAt = this.#testbed.now;
    const missing = (jobs: Job[], shown: "running" | "completed"): Job[] => {
      if (jobs.length === 0) return [];
      const listed = this.#ask((queue) => queue.list({ state: shown, limit: 1000 }));
      return jobs.filter((job) => !listed.some(({ id }) => id === job.id));
    };
    const released = missing(jobsIn(queue, "ending", "abandoned"), "running");
    if (released.length > 0) state.room = spanning(state.room, this.measureRoom());
    for (const job of released) onReleased(state, job);
    const hasExcess = jobsIn(queue, "completed").length > lowestCountOf(state.workers.values());
    const doubtful = jobsIn(queue, "completed").filter(
      (job) =>
        hasExcess ||
        (job.mayBeBare && released.includes(job)) ||
        (state.workers.size > 0 && mayHavePassed(state.clock, job.keptUntil!)),
    );
    onForgotten(state, missing(doubtful, "completed"));
  }

  #checkWaiters(): Duty[] {
    const duties: Duty[] = [];
    for (const waiter of this.waiters) {
      const { id, job } = waiter;
      const expected = job === null ? undefined : outcomeOf(this.state, job);
      if (!("reply" in waiter)) {
        const text = `result(${id}) does not return`;
        if (expected !== undefined) duties.push({ text, withinMs: 1000 });
      } else if (job?.state !== "ending" && this.#crew.events.length === 0) {
        this.waiters.delete(waiter);
        if (job !== null) demandReply(expected, waiter.reply);
      }
    }
    return duties;
  }

  #checkProgress(duties: readonly Duty[]): void {
    const { now } = this.#testbed;
    const before = this.#dutiesSince;
    this.#dutiesSince = new Map(duties.map(({ text }) => [text, before.get(text) ?? now]));
    for (const { text, withinMs } of duties) {
      const openMs = now - Math.max(this.#dutiesSince.get(text)!, this.#recoveredAt);
      if (withinMs === null && openMs > stuckMs) throw new Stuck();
      const last = this.#crew.warnings.at(-1) ?? "none";
      demand(openMs <= (withinMs ?? Infinity), "progress", `${text}; the last warning: ${last}`);
    }
  }
}

export const spanning = (a: Bytes, b: Bytes): Bytes => ({
  least: Math.min(a.least, b.least),
  most: Math.max(a.most, b.most),
});
