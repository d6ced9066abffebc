/** All that the model knows. It is plain data, so a backup is a copy of `store`. */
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
  /** Other programs have used up the share of the quota for rate limits. */
  isShareUsed: boolean;
};

/** A number of bytes that the model knows only within bounds. */
export type Bytes = { readonly least: number; readonly most: number };

export type State = {
  readonly clock: Clock;
  store: Store;
  /** What the store, and the quota of the program's named key, leave free. */
  room: Bytes;
  readonly starts: Starts;
  readonly workers: Map<number, { readonly options: WorkerOptions; isPaused: boolean }>;
  /** The handlers that run. */
  readonly runs: Map<number, { readonly worker: number; readonly job: Job; isRevoked: boolean }>;
  /** For each ending job, when its handler has ended, and on which worker. */
  readonly endings: Map<Job, { readonly at: number; readonly options: WorkerOptions }>;
};

export const unlimited: Bytes = { least: Infinity, most: Infinity };

/** Whether a job surely has room for its result, its error and its successor. */
export const hasAmpleRoom = ({ room }: State): boolean => room.least > 70_000;

export const newState = (timeOfDay: number): State => ({
  clock: { real: 0, timeOfDay, setBackMs: 0, calledAt: 0 },
  store: {
    keys: new Map(),
    rates: new Set(),
    queue: { jobs: new Map(), isPaused: false, pausedGroups: new Set(), limits: {}, arrivals: 0 },
    schedules: new Map(),
    isShareUsed: false,
  },
  room: unlimited,
  starts: { times: [], freedAt: new Map(), passedBy: new Map() },
  workers: new Map(),
  runs: new Map(),
  endings: new Map(),
});
