/** What `measure cache-messages` and the applications that it starts tell each other. */
import type { Target } from "../bursts/plan.ts";

/** The argument of an application. A durable system syncs each write on two of three servers. */
export type System = { readonly target: Target; readonly isDurable: boolean };

export const callersMax = 64;

/** An application reads one load per line, and answers with its calls per second. */
export type Load = {
  readonly callers: number;
  readonly valueBytes: number;
  readonly durationMs: number;
} & ({ readonly kind: "cache"; readonly writePercent: number } | { readonly kind: "messages" });
