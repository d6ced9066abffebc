/**
 * The steps of a transaction that use cluster time, and their replies (feature level 2). Queues and rate limits are built on them.
 * A step names every key and prefix that it reads or writes: `keysOfTimedStep`.
 */
import { unreachable } from "../../base/assert.ts";
import type { Revision } from "../../base/ids.ts";

export type TimedStep =
  /**
   * Creates a key below `prefix` that is due after `delayMs` (schedule.ts). If `unique` is not "", that key is created too; if it
   * exists, the step does nothing.
   */
  | {
      readonly kind: "schedule";
      readonly prefix: string;
      readonly clock: string;
      readonly unique: string;
      readonly delayMs: number;
      readonly value: Uint8Array;
    }
  /** Deletes the first `limit` keys below `prefix` that are due, and schedules their values below `into`. The limit can be 0. */
  | {
      readonly kind: "take";
      readonly prefix: string;
      readonly clock: string;
      readonly into: string;
      readonly delayMs: number;
      readonly limit: number;
    }
  /** Records `cost` in the key, unless the sum of the last `windowMs` would exceed `limit` (rate-window.ts). */
  | {
      readonly kind: "admit";
      readonly key: string;
      readonly limit: number;
      readonly windowMs: number;
      readonly cost: number;
    };

export type TimedReply =
  /**
   * The keys that a "schedule" or a "take" has created; the former leaves out the value. `nextMs`: after a "take", the time until
   * the first remaining key is due; null if no key remains.
   */
  | {
      readonly kind: "scheduled";
      readonly revision: Revision;
      readonly items: readonly { readonly key: string; readonly value: Uint8Array | null }[];
      readonly nextMs: number | null;
    }
  /** `retryAfterMs` is 0 if the cost was admitted. */
  | { readonly kind: "admitted"; readonly remaining: number; readonly retryAfterMs: number };

export const isTimedStep = (step: { readonly kind: string }): step is TimedStep =>
  step.kind === "schedule" || step.kind === "take" || step.kind === "admit";

/** Room that a prefix must leave for the rest of a scheduled key. */
export const stampBytesMax = 32;

/** The step can read and write these keys, and all keys with these prefixes. */
export function keysOfTimedStep(step: TimedStep): Record<"keys" | "prefixes", readonly string[]> {
  switch (step.kind) {
    case "schedule": {
      const keys = step.unique === "" ? [step.clock] : [step.clock, step.unique];
      return { keys, prefixes: [step.prefix] };
    }
    case "take":
      return { keys: [step.clock], prefixes: [step.prefix, step.into] };
    case "admit":
      return { keys: [step.key], prefixes: [] };
    default:
      return unreachable(step);
  }
}
