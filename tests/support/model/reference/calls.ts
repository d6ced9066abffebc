/**
 * The public API calls that the model supports, represented as data. All keys and names are in a
 * single namespace.
 */

/**
 * A duration. If `isMoment` is set, it is passed as a timestamp: the store's wall-clock time plus
 * `ms`.
 */
export type When = { readonly ms: number; readonly isMoment?: true };

export type Put = {
  readonly kind: "put";
  readonly key: string;
  readonly value: number;
  /** The length to which the value is padded. */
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
  /**
   * Runs `count` concurrent transactions from two clients. Each reads the key and writes back its
   * value plus one.
   */
  | { readonly kind: "race"; readonly key: string; readonly count: number };

export type Rate = { readonly name: string; readonly limit: number; readonly windowMs: number };

export type RateCall =
  | ({ readonly kind: "rateLimit" | "refund"; readonly cost: number } & Rate)
  | { readonly kind: "resetRate"; readonly name: string };

/** A job's payload, which tells the handler how to behave. */
export type JobData = {
  /** Distinguishes jobs that have the same ID. */
  readonly mark: number;
  /** The number of attempts that throw, or "permanent" to throw a `PermanentError`. */
  readonly throws?: number | "permanent";
  /** If set, the handler increments `doneKey` in the job's transaction. */
  readonly writes?: true;
  readonly resultBytes?: number;
  /** If set, the handler adds a follow-up job in the job's transaction. */
  readonly next?: "same id" | "new id";
  /** If set, the first run that finishes throws a `SnoozeError` with this delay. */
  readonly snoozeMs?: number;
};

export const doneKey = "done";

export type JobRules = {
  readonly id?: string;
  readonly priority?: number;
  readonly attempts?: number;
  readonly keepIdMs?: number;
  readonly keepFailedMs?: number;
  readonly group?: string;
};

export type Add = JobRules & {
  readonly kind: "add";
  readonly data: JobData;
  readonly delay?: When;
};

export type Cancel = { readonly kind: "cancel"; readonly id: string };

export type JobLimit = { readonly jobs: number; readonly windowMs: number };

export type Limits = {
  readonly running?: number;
  readonly runningPerGroup?: number;
  readonly waitingPerGroup?: number;
  readonly bytesPerGroup?: number;
  readonly rate?: JobLimit;
};

export type Repeat = JobRules & {
  readonly kind: "repeat";
  readonly name: string;
  readonly data: JobData;
  /** The interval between runs. Must be a divisor of 60. */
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
  /** Applies to all failed jobs if `id` is omitted. With an ID, `discard` also deletes a completed job. */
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
  | { readonly kind: "pause"; readonly forMs?: number }
  | { readonly kind: "pauseGroup"; readonly group: string; readonly forMs?: number }
  | { readonly kind: "resumeGroup" | "countGroup"; readonly group: string }
  | { readonly kind: "removeQueue" }
  | { readonly kind: "setLimits"; readonly limits: Limits }
  | { readonly kind: "resume" | "counts" | "summary" | "limits" | "groups" };

export type Transact = {
  readonly kind: "transact";
  readonly steps: readonly (Read | Write | Add | Cancel)[];
  /** How many times each `add` step is repeated. The repeats get a suffix on their job ID. */
  readonly times?: number;
  /** If set, all steps are `add` steps, and a single `addMany` call commits them together. */
  readonly isAddMany?: true;
  /** A write that another client makes after the first step of the transaction's first attempt. */
  readonly meanwhile?: Put;
  readonly throws?: true;
};

export type Call = KeyCall | RateCall | QueueCall | Transact;

export type WorkerOptions = {
  readonly concurrency: number;
  readonly attempts: number;
  readonly backoffMs: number;
  /**
   * Replaces `backoffMs` with a function that returns -1, either as a constant or as the time
   * remaining until a timestamp that has just passed.
   */
  readonly minusOne?: "constant" | "passed";
  readonly limit?: JobLimit;
  readonly keepCompletedCount?: number;
  /**
   * If set, handlers return immediately. Otherwise they wait until the program tells them to
   * finish.
   */
  readonly isQuick?: true;
  /** If set, the worker runs the library of the latest release. */
  readonly isReleased?: true;
};

/**
 * An event reported by a job handler. `at` is in real time, and `run` numbers the handler
 * invocations across all workers.
 */
export type HandlerEvent = {
  readonly at: number;
  readonly worker: number;
  readonly run: number;
} & (
  | { readonly kind: "start"; readonly id: string; readonly mark: number; readonly attempt: number }
  /** `snoozeMs` is set if the handler has snoozed its job. */
  | { readonly kind: "end" | "abort"; readonly snoozeMs?: number | undefined }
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
