/**
 * Checks the jobs in the committed log of a run (see model.ts). It tracks each job's state after
 * every entry and checks that each transition is justified. It depends on how jobs are stored in
 * keys and values, but uses no code from the recipes.
 */

import { realTimeMin } from "../../../src/operations/clock-operations.ts";
import { Violation } from "../simulator/checkers/invariants.ts";

export type JobData = {
  name: string;
  delayMs: number;
  throws: number;
  addsJob: boolean;
  transfers: boolean;
  /** Whether the producer may cancel the job, or reschedule it with a delay of `movedMs`. */
  isCancellable?: boolean;
  movedMs?: number;
};

/** The time of a log entry, in both cluster time and real time. */
export type EntryTime = Readonly<Record<"cluster" | "real", number>>;

export const queuePrefix = "queue/app/jobs/:";
/** Key prefix of the queue that has a rate limit and a schedule. */
export const timedPrefix = "queue/app/timed/:";
export const jobLimit = { jobs: 2, windowMs: 600 };

const jobPattern = /^queue\/.*:(waiting|waiting_ranked|running|failed)\/(?!!paused)/;
const stampPattern = /([0-9a-f]{12})(-[0-9a-f]{12}-[0-9a-f]{4})/;

export const isJobKey = (key: string): boolean =>
  key.startsWith(queuePrefix) && jobPattern.test(key);

export const check = (isTrue: boolean, problem: string): void => {
  if (!isTrue) throw new Violation("I29", problem);
};

type Place = {
  readonly state: "queued" | "running" | "failed";
  readonly due: number;
  readonly arrival: string;
  readonly record: {
    id: string;
    priority?: number;
    schedule?: string;
    failures: number;
    expiries: number;
    data: JobData;
  };
};

type Keys = ReadonlyMap<string, { readonly text: string | null }>;

/**
 * Returns the state of each job under `prefix`. The map is keyed by job name, or by job ID for the
 * queue with the schedule.
 */
function placesIn(keys: Keys, prefix: string): Map<string, Place> {
  const places = new Map<string, Place>();
  for (const [key, { text }] of keys) {
    const part = key.startsWith(prefix) ? jobPattern.exec(key)?.[1] : undefined;
    if (part === undefined) continue;
    const record = JSON.parse(text!);
    const name = prefix === queuePrefix ? record.data.name : record.id;
    const [, due = "0", arrival = ""] = stampPattern.exec(key) ?? [];
    check(!places.has(name), `job ${name} has two keys`);
    const state = part === "running" || part === "failed" ? part : "queued";
    places.set(name, { state, due: Number.parseInt(due, 16), arrival, record });
  }
  return places;
}

export class JobsModel {
  /** The earliest time at which each job may start. */
  readonly earliest = new Map<
    string,
    { readonly scale: "cluster" | "real"; readonly time: number }
  >();
  readonly completed = new Set<string>();
  readonly cancelled = new Set<string>();
  /** Every job that was added, including jobs that a restore later removed. */
  readonly added = new Set<string>();
  readonly everCancelled = new Set<string>();
  /** The jobs that were added to this store directly rather than restored from a backup. */
  readonly native = new Set<string>();
  readonly counts = {
    ...{ expiries: 0, retries: 0, failed: 0, cancelled: 0, cancelledRunning: 0, rescheduled: 0 },
    ...{ heldByPause: 0, passedByPriority: 0, ticks: 0, limitedStarts: 0 },
  };
  /** The duration of each job's latest lease. */
  readonly leasesMs = new Map<string, number>();
  #places = new Map<string, Place>();
  #timed = new Map<string, Place>();
  #wasPaused = false;
  #now: EntryTime = { cluster: 0, real: 0 };
  readonly #ticks = new Set<string>();
  /**
   * When each job in the rate-limited queue was first claimed. `#started` holds these times for the
   * jobs whose handlers have started.
   */
  readonly #takenAt = new Map<string, number>();
  #started: number[] = [];

  get open(): string[] {
    return [...this.earliest.keys()].filter(
      (name) => !this.completed.has(name) && !this.cancelled.has(name),
    );
  }

  onCompleted(name: string): void {
    check(!this.completed.has(name), `job ${name} is completed twice`);
    check(!this.cancelled.has(name), `job ${name} commits its writes after it was cancelled`);
    this.completed.add(name);
  }

  /** Resets the model to the jobs in a store that has just been restored. */
  onRestored(keys: Keys): void {
    for (const table of [
      this.earliest,
      this.completed,
      this.cancelled,
      this.native,
      this.#ticks,
      this.#takenAt,
    ])
      table.clear();
    this.#started = [];
    this.#places = placesIn(keys, queuePrefix);
    this.#timed = placesIn(keys, timedPrefix);
    this.#wasPaused = false;
    for (const name of this.#places.keys()) this.earliest.set(name, { scale: "cluster", time: 0 });
  }

  /**
   * Checks the job transitions caused by a log entry. Call `onCompleted` for the entry's writes
   * first.
   */
  onEntry(keys: Keys, now: EntryTime): void {
    const [before, after] = [this.#places, placesIn(keys, queuePrefix)];
    const isPaused = keys.has(`${queuePrefix}waiting/!paused`);
    this.#now = now;
    this.#places = after;
    for (const [name, place] of before) if (!after.has(name)) this.#onGone(name, place);
    for (const [name, place] of after) {
      const last = before.get(name);
      check(!this.completed.has(name), `job ${name} returns after its completion`);
      check(!this.cancelled.has(name), `job ${name} returns after it was cancelled`);
      if (!this.earliest.has(name)) this.#onAdded(name, place);
      else if (
        last?.state === "queued" &&
        place.state === "queued" &&
        last.arrival !== place.arrival
      )
        this.#onMoved(name, place);
      if (place.state === "running" && (last?.state !== "running" || last.due !== place.due))
        this.leasesMs.set(name, place.due - now[place.due >= realTimeMin ? "real" : "cluster"]);
      if (place.state === "failed" && last?.state !== "failed") this.counts.failed += 1;
      if (place.state === "running" && last?.state === "queued")
        this.#onTaken(name, place, isPaused && this.#wasPaused);
    }
    if (isPaused && this.#dueJobs().length > 0) this.counts.heldByPause += 1;
    this.#wasPaused = isPaused;
    this.#followTimed(placesIn(keys, timedPrefix));
  }

  /**
   * Checks the rate limit when a job's handler starts. The limiter admitted the job at some point
   * between its first claim and now.
   */
  onLimitedStart(id: string): void {
    const takenAt = this.#takenAt.get(id);
    if (takenAt === undefined) return;
    this.counts.limitedStarts += 1;
    this.#started = [...this.#started, takenAt].filter(
      (at) => at > this.#now.real - jobLimit.windowMs,
    );
    check(
      this.#started.length <= jobLimit.jobs,
      `${this.#started.length} jobs start in one window of their limit`,
    );
  }

  #onGone(name: string, { state, record }: Place): void {
    if (this.completed.has(name)) return;
    check(record.data.isCancellable === true && state !== "failed", `job ${name} is lost`);
    this.cancelled.add(name);
    this.everCancelled.add(name);
    this.counts[state === "running" ? "cancelledRunning" : "cancelled"] += 1;
  }

  #onAdded(name: string, place: Place): void {
    this.native.add(name);
    this.added.add(name);
    this.#delay(name, place, place.record.data.delayMs);
  }

  #onMoved(name: string, place: Place): void {
    const { movedMs } = place.record.data;
    check(movedMs !== undefined, `job ${name} loses its place in the queue`);
    this.counts.rescheduled += 1;
    this.#delay(name, place, movedMs!);
  }

  #delay(name: string, { due }: Place, delayMs: number): void {
    const scale = due >= realTimeMin ? "real" : "cluster";
    this.earliest.set(name, { scale, time: this.#now[scale] + delayMs });
  }

  #dueJobs(): Place[] {
    return [...this.#places.values()].filter(
      ({ state, due }) => state === "queued" && due >= realTimeMin && due <= this.#now.real,
    );
  }

  #onTaken(name: string, { record }: Place, isPaused: boolean): void {
    const { scale, time } = this.earliest.get(name)!;
    check(this.#now[scale] >= time, `job ${name} starts before its delay has passed`);
    check(!isPaused, `job ${name} is taken from a paused queue`);
    for (const { record: other } of this.#dueJobs()) {
      // A worker runs only one suspect job at a time, so other jobs may overtake the remaining
      // suspects.
      if (other.expiries >= 2) continue;
      const lead = (other.priority ?? 0) - (record.priority ?? 0);
      check(lead >= 0, `job ${name} passes ${other.data.name}, which has a lower priority`);
      if (lead > 0) this.counts.passedByPriority += 1;
    }
    if (record.failures > 0) this.counts.retries += 1;
    if (record.expiries > 0) this.counts.expiries += 1;
  }

  #followTimed(places: Map<string, Place>): void {
    for (const [id, { state, record }] of places) {
      if (state === "running" && !this.#takenAt.has(id)) this.#takenAt.set(id, this.#now.real);
      if (record.schedule === undefined || this.#timed.has(id)) continue;
      check(!this.#ticks.has(id), `the moment ${id} has two jobs`);
      this.#ticks.add(id);
      this.counts.ticks += 1;
    }
    this.#timed = places;
  }
}
