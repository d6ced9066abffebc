/**
 * A program is a list of steps: public API calls, worker actions and faults. Any subset of the
 * steps is also a valid program.
 */
import type { Call, JobLimit, WorkerOptions } from "../reference/calls.ts";

export type WorkerStep =
  | ({ readonly kind: "work"; readonly worker: number } & Omit<WorkerOptions, "limit">)
  /** `nth` selects one of the current workers or handlers, modulo their number. */
  | { readonly kind: "finish" | "stop" | "killWorker" | "pauseWorker"; readonly nth: number }
  | { readonly kind: "resumeWorkers" }
  /** Starts waiting for a job's result in the background while the program continues. */
  | { readonly kind: "result"; readonly id: string };

/** An injected fault. If it has a `call`, the fault hits while that call is in flight. */
export type Fault =
  | { readonly kind: "failover"; readonly call: Call; readonly afterMs: number }
  /** Crashes all nodes. The call starts as they restart. */
  | { readonly kind: "downtime"; readonly call: Call; readonly isLong: boolean }
  /**
   * Delays the replies. They reach either the caller, or the caller's restarted process at the same
   * address.
   */
  | { readonly kind: "lateReply" | "replyAfterRestart"; readonly call: Call }
  /** Sets a clock error of `ms` from now on, either on all machines or on one of three nodes. */
  | { readonly kind: "wrongClocks" | "oneWrongClock"; readonly ms: number }
  | { readonly kind: "backup" | "freeStore" | "manyRateNames" }
  /**
   * If `isCrowded` is true, the store also has a surcharge, its index exceeds the free part, and
   * other queues have used up the jobs' part of the reserve.
   */
  | { readonly kind: "fillStore"; readonly isCrowded?: true }
  /**
   * Restores the backup into a new installation if `isNew` is true, and otherwise over the existing
   * store.
   */
  | { readonly kind: "restore"; readonly isNew: boolean };

export type Step =
  | Call
  | WorkerStep
  | Fault
  /** "wait" lets `ms` pass normally. "skip" makes the wall clock jump forward by `ms`. */
  | { readonly kind: "wait" | "skip"; readonly ms: number };

export type Setup = {
  /** The simulator's random seed. */
  readonly seed: number;
  readonly nodes: 1 | 3;
  /** The number of nodes that run the store of the latest release (released.ts). */
  readonly releasedNodes?: number;
  readonly syncMs: number;
  /** If set, the program uses a named key with this quota. */
  readonly quotaBytes?: number;
  /** The rate limit that every worker uses. */
  readonly limit?: JobLimit;
};

export type Program = { readonly setup: Setup; readonly steps: readonly Step[] };

/** Formats a program as JSON with one step per line. */
export const formatProgram = ({ setup, steps }: Program): string =>
  `{"setup":${JSON.stringify(setup)},"steps":[\n${steps.map((step) => `  ${JSON.stringify(step)}`).join(",\n")}\n]}`;
