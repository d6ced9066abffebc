/**
 * A program is a list of steps: public calls, what its workers do, and faults. Any part of it is a
 * program too.
 */
import type { Call, JobLimit, WorkerOptions } from "../model/calls.ts";

export type WorkerStep =
  | ({ readonly kind: "work"; readonly worker: number } & Omit<WorkerOptions, "limit">)
  /** `nth` counts the workers or the handlers that exist, in a circle. */
  | { readonly kind: "finish" | "stop" | "killWorker" | "pauseWorker"; readonly nth: number }
  | { readonly kind: "resumeWorkers" }
  /** The program goes on while it waits. */
  | { readonly kind: "result"; readonly id: string };

/** The fault meets `call` on its way. */
export type Fault =
  | { readonly kind: "failover"; readonly call: Call; readonly afterMs: number }
  /** All nodes are down. The call begins when they start again. */
  | { readonly kind: "downtime"; readonly call: Call; readonly isLong: boolean }
  /** The replies arrive late: at the caller, or at its next process, which has the same address. */
  | { readonly kind: "lateReply" | "replyAfterRestart"; readonly call: Call }
  /** All clocks, or that of one node of three, are wrong by this much from now on. */
  | { readonly kind: "wrongClocks" | "oneWrongClock"; readonly ms: number }
  | { readonly kind: "backup" | "fillStore" | "freeStore" | "manyRateNames" }
  /** Over the keys of the store, or into a new installation. */
  | { readonly kind: "restore"; readonly isNew: boolean };

export type Step =
  | Call
  | WorkerStep
  | Fault
  /** A skip moves the time of day forward at once. */
  | { readonly kind: "wait" | "skip"; readonly ms: number };

export type Setup = {
  /** For the simulator. */
  readonly seed: number;
  readonly nodes: 1 | 3;
  readonly syncMs: number;
  /** The program has a named key with this quota. */
  readonly quotaBytes?: number;
  /** That of all workers. */
  readonly limit?: JobLimit;
};

export type Program = { readonly setup: Setup; readonly steps: readonly Step[] };

/** JSON, with one step in each line. */
export const formatProgram = ({ setup, steps }: Program): string =>
  `{"setup":${JSON.stringify(setup)},"steps":[\n${steps.map((step) => `  ${JSON.stringify(step)}`).join(",\n")}\n]}`;
