/**
 * The steps of a transaction that depend on time, and their replies (feature level 2). Queues and rate limits are built on them.
 * A step names every key and prefix that it reads or writes: `keysOfTimedStep`. Only the limits of a queue and the index of its groups
 * are used without that, by whichever step changes its jobs.
 */

import { unreachable } from "../../base/assert.ts";
import { toBinaryString } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { idLimits } from "../../base/ids.ts";

/**
 * Level 3: the scale on which the keys that a step creates are due. Real time counts downtime; cluster time is for keys that a process
 * renews. A step that names one creates no clock key, and its `clock` can be "".
 */
export type TimeScale = "real" | "cluster";

export type TimedStep =
  /**
   * Creates a key below `prefix` that is due after `delayMs` (schedule.ts). If `unique` is not "", that key is created too; if it
   * exists, the step does nothing. From level 3 on, its value is the stamp of the new key, so that the key can be found.
   */
  | {
      readonly kind: "schedule";
      readonly prefix: string;
      readonly clock: string;
      readonly unique: string;
      readonly delayMs: number;
      readonly value: Uint8Array;
      /** Level 3: `prefix` has ranked keys. Of those that are due, a lower rank is taken first. */
      readonly rank?: number | undefined;
      /** Level 3: the rest of the key after its time, instead of a new arrival. */
      readonly arrival?: string | undefined;
      readonly time?: TimeScale | undefined;
      /** Level 3, with the time "real": the key is not due before this time of day. */
      readonly runAt?: number | undefined;
      /** Level 4, with a rank: the key names this group (queue-keys.ts). */
      readonly group?: string | undefined;
    }
  /**
   * Deletes the first `limit` keys below `prefix` that are due, and schedules their values below `into`. The limit can be 0. From level 3
   * on, it takes nothing while the key `prefix` + `pauseMark` exists. From level 4 on, it obeys the limits of a queue
   * (queues/take-jobs.ts).
   */
  | {
      readonly kind: "take";
      readonly prefix: string;
      readonly clock: string;
      readonly into: string;
      readonly delayMs: number;
      readonly limit: number;
      /** Level 3: also takes the ranked keys with this prefix. The keys below `prefix` have `plainRank`. */
      readonly ranked?: string | undefined;
      /** Level 3: a key keeps its label. A key without a label gets `label`, unless that is "". */
      readonly label?: string | undefined;
      readonly time?: TimeScale | undefined;
      /** Level 4, for the waiting jobs of a queue: also takes the jobs of its groups. Only then can the reply have `blockedBy` and `rateRoom`. */
      readonly withGroups?: true | undefined;
      /** With `withGroups`: at most so many jobs start in this window, by all steps that name it. */
      readonly rateJobs?: number | undefined;
      readonly rateWindowMs?: number | undefined;
      /** Level 5, with `withGroups`: a job whose lease has expired this often is a suspect. The step takes at most `suspectsMax` of those. */
      readonly suspectCrashes?: number | undefined;
      readonly suspectsMax?: number | undefined;
    }
  /** Records `cost` in the key, unless the sum of the last `windowMs` would exceed `limit` (rate-window.ts). */
  | {
      readonly kind: "admit";
      readonly key: string;
      readonly limit: number;
      readonly windowMs: number;
      readonly cost: number;
      /** From feature level 3 on. The reply then has `resetMs`. */
      readonly mode?: AdmitMode | undefined;
    };

/** "look" records nothing. "refund" takes the cost back from the newest admissions. */
export const admitModes = ["count", "look", "refund"] as const;
export type AdmitMode = (typeof admitModes)[number];

/** Why jobs that are due do not start. "running": the limit of the queue, or the limits of the jobs' groups. */
export type Blocker = "pause" | "rate" | "running";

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
      readonly blockedBy?: Blocker | undefined;
      /** Only if a rate applies: the further starts that it admits now. */
      readonly rateRoom?: number | undefined;
    }
  /** `retryAfterMs` is 0 if the cost was admitted. `resetMs`: the time until the window is empty. */
  | {
      readonly kind: "admitted";
      readonly remaining: number;
      readonly retryAfterMs: number;
      readonly resetMs?: number | undefined;
    };

export const isTimedStep = (step: { readonly kind: string }): step is TimedStep =>
  step.kind === "schedule" || step.kind === "take" || step.kind === "admit";

/** Room that a prefix must leave for the rest of a scheduled key. */
export const stampBytesMax = 32;

/** Whether the step has a field of level 3. */
export const hasThirdLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "schedule"
    ? (step.rank ?? step.arrival ?? step.time ?? step.runAt) !== undefined
    : step.kind === "take" && (step.ranked ?? step.label ?? step.time) !== undefined);

/** Whether the step has a field of level 4. The renewal of a job of a group has the group in its arrival. */
export const hasFourthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "schedule"
    ? step.group !== undefined || (step.arrival ?? "").length > arrivalBytesMax
    : step.kind === "take" &&
      (step.withGroups ?? step.rateJobs ?? step.rateWindowMs) !== undefined);

/** Whether the step has a field of level 5. */
export const hasFifthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  step.kind === "take" &&
  (step.suspectCrashes ?? step.suspectsMax) !== undefined;

export const labelBytesMax = 200;
/** An arrival with a time and a label. */
export const arrivalBytesMax = 18 + 14 + labelBytesMax;
export const groupBytesMax = 256;
export const groupedArrivalBytesMax = arrivalBytesMax + groupBytesMax + 1;
export const rankMax = 2 ** 32 - 1;
export const plainRank = 2 ** 31;
export const formatRank = (rank: number): string => formatHex(rank, 8);
/** The two parts of a prefix of ranked keys. They have the same length, so a key can move in a full store. */
export const rankedLater = "later/";
export const rankedReady = "ready/";
/** Sorts before every stamp. */
export const pauseMark = "!paused";

const clockKeys = ({ clock, time }: Exclude<TimedStep, { kind: "admit" }>): readonly string[] =>
  clock === "" && time !== undefined ? [] : [clock];

/** The step can read and write these keys, and all keys with these prefixes. */
export function keysOfTimedStep(step: TimedStep): Record<"keys" | "prefixes", readonly string[]> {
  switch (step.kind) {
    case "schedule": {
      const keys = step.unique === "" ? clockKeys(step) : [...clockKeys(step), step.unique];
      return { keys, prefixes: [step.prefix] };
    }
    case "take": {
      const ranked = step.ranked === undefined ? [] : [step.ranked];
      // The keys of a queue have the beginning of its prefixes in common.
      const queue = step.withGroups ? [step.prefix.slice(0, step.prefix.lastIndexOf(":") + 1)] : [];
      return { keys: clockKeys(step), prefixes: [step.prefix, step.into, ...ranked, ...queue] };
    }
    case "admit":
      return { keys: [step.key], prefixes: [] };
    default:
      return unreachable(step);
  }
}

/** While keys wait, a "take" writes a clock that is older than this. A restore delays the keys by the age of their clock. */
export const clockAgeMsMax = 30_000;

export const digits = 12;
const clockBytes = 3 * digits + 2;
const clockPattern = /^[0-9a-f]{12} [0-9a-f]{12} [0-9a-f]{12}$/;
export const formatDue = (time: number): string =>
  formatHex(Math.min(time, idLimits.uint48Max), digits);

const lowDigits = 6;
const lowRange = 16 ** lowDigits;

/** Runtimes format small integers several times faster than other numbers, so a large one is formatted in two parts. */
function formatHex(number: number, length: number): string {
  if (number < lowRange || !Number.isInteger(number))
    return number.toString(16).padStart(length, "0");
  const high = Math.floor(number / lowRange);
  const low = (number - high * lowRange) | 0;
  return formatHex(high, length - lowDigits) + formatHex(low, lowDigits);
}

type ClockReading = { readonly now: number; readonly ageMs: number };

/** A clock that is missing or malformed begins at the cluster time. */
export function readClock(
  stored: { readonly value: Uint8Array; readonly revision: Revision } | undefined,
  clusterTime: number,
): ClockReading {
  const text = stored?.value.length === clockBytes ? toBinaryString(stored.value) : "";
  if (!clockPattern.test(text)) return { now: clusterTime, ageMs: Number.POSITIVE_INFINITY };
  const [now = 0, writtenAt = 0, revision] = text.split(" ").map((hex) => Number.parseInt(hex, 16));
  const ageMs = clusterTime - writtenAt;
  const isRestored = revision !== stored?.revision || ageMs < 0;
  return isRestored ? { now, ageMs: Number.POSITIVE_INFINITY } : { now: now + ageMs, ageMs };
}
