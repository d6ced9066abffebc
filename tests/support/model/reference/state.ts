/** The model's complete state. It is plain data, so a backup is simply a copy of `store`. */
import type { WorkerOptions } from "./calls.ts";
import type { Keys } from "./keys.ts";
import type { Job, Queue } from "./queue.ts";
import type { Rates } from "./rates.ts";
import type { Schedules } from "./schedules.ts";
import type { Starts } from "./starts.ts";
import type { Clock } from "./time.ts";

export const namespace = "app/";

export type Store = {
  readonly keys: Keys;
  readonly rates: Rates;
  readonly queue: Queue;
  readonly schedules: Schedules;
  /** Whether other applications have used up the part of the quota that rate limits may occupy. */
  isShareUsed: boolean;
};

/** Lower and upper bounds on a byte count that the model cannot know exactly. */
export type Bytes = { readonly least: number; readonly most: number };

export type State = {
  readonly clock: Clock;
  /** False below feature level 10, where only workers delete completed jobs. */
  readonly expiresCompletedJobs: boolean;
  store: Store;
  /** The free space under both the store's quota and the quota of the program's named key. */
  room: Bytes;
  readonly starts: Starts;
  readonly workers: Map<number, { readonly options: WorkerOptions; isPaused: boolean }>;
  /** The handlers that are currently running, keyed by run number. */
  readonly runs: Map<number, { readonly worker: number; readonly job: Job; isRevoked: boolean }>;
  /**
   * For each job in the "ending" state, the time its handler finished and the options of its
   * worker.
   */
  readonly endings: Map<Job, Ending>;
};

export type Ending = {
  readonly at: number;
  readonly options: WorkerOptions;
  /** Set if the handler has snoozed the job. */
  readonly snoozeMs: number | undefined;
};

export const unlimited: Bytes = { least: Infinity, most: Infinity };

/** Returns whether there is definitely enough space for a job's result, error and follow-up job. */
export const hasAmpleRoom = ({ room }: State): boolean => room.least > 70_000;

export const newState = (timeOfDay: number, level: number): State => ({
  expiresCompletedJobs: level >= 10,
  clock: { real: 0, timeOfDay, setBackMs: 0, calledAt: 0 },
  store: {
    keys: new Map(),
    rates: new Set(),
    queue: { jobs: new Map(), pauses: new Map(), limits: {}, arrivals: 0 },
    schedules: new Map(),
    isShareUsed: false,
  },
  room: unlimited,
  starts: { times: [], freedAt: new Map(), passedBy: new Map() },
  workers: new Map(),
  runs: new Map(),
  endings: new Map(),
});
