/** The public calls that the model knows, as data. Keys and names are below one namespace. */

/** A duration, or the moment at this distance from the time of day of the store. */
export type When = { readonly ms: number; readonly isMoment?: true };

export type Put = {
  readonly kind: "put";
  readonly key: string;
  readonly value: number;
  /** The value is padded to this length. */
  readonly bytes?: number;
  readonly expiry?: When;
  readonly only?: "ifAbsent" | "keepLease";
};

export type Write =
  | Put
  | { readonly kind: "delete"; readonly key: string }
  | { readonly kind: "increment"; readonly key: string; readonly ttlMs?: number };

export type Read =
  | { readonly kind: "get"; readonly key: string }
  | { readonly kind: "list"; readonly prefix: string; readonly limit?: number };

export type KeyCall =
  | Read
  | Write
  | { readonly kind: "ttl"; readonly key: string }
  | { readonly kind: "count" | "deleteRange" | "readMirror"; readonly prefix: string }
  | { readonly kind: "txn"; readonly ifExists: string; readonly do: Write; readonly else: Write }
  /** So many transactions at once, of two clients, which each read the key and write one more. */
  | { readonly kind: "race"; readonly key: string; readonly count: number };

export type Rate = { readonly name: string; readonly limit: number; readonly windowMs: number };

export type RateCall =
  | ({ readonly kind: "rateLimit" | "refund"; readonly cost: number } & Rate)
  | { readonly kind: "resetRate"; readonly name: string };

/** The data of a job tells its handler what to do. */
export type JobData = {
  /** Tells jobs with the same id apart. */
  readonly mark: number;
  /** The number of attempts that throw. */
  readonly throws?: number | "permanent";
  /** It increments the key `doneKey` through its transaction. */
  readonly writes?: true;
  readonly resultBytes?: number;
  /** It adds a further job through its transaction. */
  readonly next?: "same id" | "new id";
};

export const doneKey = "done";

export type JobRules = {
  readonly priority?: number;
  readonly attempts?: number;
  readonly keepIdMs?: number;
  readonly keepFailedMs?: number;
  readonly group?: string;
};

export type Add = JobRules & {
  readonly kind: "add";
  readonly data: JobData;
  readonly id?: string;
  readonly delay?: When;
};

export type Cancel = { readonly kind: "cancel"; readonly id: string };

export type JobLimit = { readonly jobs: number; readonly windowMs: number };

export type Limits = {
  readonly running?: number;
  readonly runningPerGroup?: number;
  readonly waitingPerGroup?: number;
  readonly rate?: JobLimit;
};

export type Repeat = JobRules & {
  readonly kind: "repeat";
  readonly name: string;
  readonly data: JobData;
  /** A divisor of a minute. */
  readonly seconds: number;
  readonly isCron?: true;
  readonly overlap?: "skip" | "wait";
};

export type ShownState = "waiting" | "delayed" | "running" | "failed" | "completed";

export type ScheduleCall =
  | Repeat
  | { readonly kind: "removeSchedule"; readonly name: string }
  | { readonly kind: "schedules" };

export type QueueCall =
  | Add
  | Cancel
  | ScheduleCall
  | { readonly kind: "reschedule"; readonly id: string; readonly delay: When }
  /** Without an id: all failed jobs. */
  | { readonly kind: "retry" | "discard"; readonly id?: string }
  | { readonly kind: "getJob"; readonly id: string }
  | { readonly kind: "listJobs"; readonly state: ShownState; readonly group?: string }
  | {
      readonly kind: "selected";
      readonly verb: "cancel" | "retry" | "discard";
      readonly selector: {
        readonly state?: ShownState;
        readonly group?: string;
        readonly olderThanMs?: number;
      };
    }
  | { readonly kind: "pauseGroup" | "resumeGroup" | "countGroup"; readonly group: string }
  | { readonly kind: "removeQueue" }
  | { readonly kind: "setLimits"; readonly limits: Limits }
  | { readonly kind: "pause" | "resume" | "summary" | "limits" | "groups" };

export type Transact = {
  readonly kind: "transact";
  readonly steps: readonly (Read | Write | Add | Cancel)[];
  /** Each `add` is made so often, with a suffix for its id. */
  readonly times?: number;
  /** All steps are `add`, and one call of `addMany` makes them, in one commit. */
  readonly isAddMany?: true;
  /** Another client writes this after the first step of the first run. */
  readonly meanwhile?: Put;
  readonly throws?: true;
};

export type Call = KeyCall | RateCall | QueueCall | Transact;

export type WorkerOptions = {
  readonly concurrency: number;
  readonly attempts: number;
  readonly backoffMs: number;
  /**
   * In place of `backoffMs`, a function that returns -1: always, or as the time until a moment that
   * has just passed.
   */
  readonly minusOne?: "constant" | "passed";
  readonly limit?: JobLimit;
  /** Its handlers return at once. Those of other workers wait for the program. */
  readonly isQuick?: true;
};

/** What the handlers report. `at` is real time, and `run` counts the starts of all workers. */
export type HandlerEvent = {
  readonly at: number;
  readonly worker: number;
  readonly run: number;
} & (
  | { readonly kind: "start"; readonly id: string; readonly mark: number; readonly attempt: number }
  | { readonly kind: "end" | "abort" }
);

export const stepsOf = ({ steps, times = 1 }: Transact): Transact["steps"] =>
  Array.from({ length: times }, (_, round) =>
    round === 0
      ? steps
      : steps.flatMap((step) =>
          step.kind === "add" ? { ...step, ...(step.id && { id: `${step.id}.${round}` }) } : [],
        ),
  ).flat();

export const successorOf = (id: string, { next, ...data }: JobData): Add => ({
  kind: "add",
  id: next === "same id" ? id : `${id}+${data.mark}`,
  data: { ...data, mark: -data.mark },
});

export const throwsIn = (attempt: number, { throws = 0 }: JobData): boolean =>
  throws === "permanent" || attempt <= throws;
