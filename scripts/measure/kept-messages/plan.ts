/** What `measure kept-messages` and the applications that it starts tell each other. */
import type { Target } from "../bursts/plan.ts";

/** The argument of an application. The CPU time of the processes in `pids` counts as its own. */
export type System = {
  readonly target: Target;
  readonly pids: readonly number[];
  readonly valueBytes: number;
};

/** An application reads one load per line, and answers with a number. */
export type Load =
  /** Returns the CPU time for each message in µs, including its expiry. */
  | { readonly kind: "publish"; readonly isKept: boolean; readonly clients: 1 | 64 }
  /** Both return the messages per second that one subscriber receives. */
  | { readonly kind: "burst"; readonly count: number }
  | { readonly kind: "replay"; readonly count: number; readonly wasBurst: boolean }
  /** Returns the CPU time in µs for resuming after the last of `count` messages. */
  | { readonly kind: "resume"; readonly count: number }
  /** Returns the CPU time for each message in µs. */
  | { readonly kind: "channels" };
