/**
 * Defines the time-dependent transaction steps and their replies (feature level 2). Queues and rate
 * limits are built on them.
 *
 * A step declares every key and prefix that it reads or writes (see `keysOfTimedStep`). The only
 * exceptions are a queue's limits and its group index, which any step that changes the queue's jobs
 * may use.
 */

import { unreachable } from "../../base/assert.ts";
import { toBinaryString } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { idLimits } from "../../base/ids.ts";

/**
 * The time scale for the due times of the keys that a step creates (feature level 3). Real time
 * includes cluster downtime. Cluster time does not, so it suits keys that a process has to renew. A
 * step that specifies a scale creates no clock key, and its `clock` may be "".
 */
export type TimeScale = "real" | "cluster";

export type TimedStep =
  /**
   * Creates a key under `prefix` that becomes due after `delayMs` (schedule.ts).
   *
   * If `unique` is not "", that key is created as well, and the step does nothing if it already
   * exists. At level 3 and above, the `unique` key's value is the new key's stamp, so that the new
   * key can be looked up.
   */
  | {
      readonly kind: "schedule";
      readonly prefix: string;
      readonly clock: string;
      readonly unique: string;
      readonly delayMs: number;
      readonly value: Uint8Array;
      /**
       * Priority of the key, for a `prefix` that holds ranked keys. Among due keys, lower ranks are
       * taken first. Requires level 3.
       */
      readonly rank?: number | undefined;
      /**
       * Suffix to put after the key's due time, instead of generating a new arrival. Requires
       * level 3.
       */
      readonly arrival?: string | undefined;
      readonly time?: TimeScale | undefined;
      /**
       * Earliest wall-clock time at which the key becomes due. Requires level 3 and `time: "real"`.
       */
      readonly runAt?: number | undefined;
      /** The group to record in the key (queue-keys.ts). Requires level 4 and a `rank`. */
      readonly group?: string | undefined;
    }
  /**
   * Deletes the first `limit` due keys under `prefix` and schedules their values under `into`.
   * `limit` may be 0.
   *
   * At level 3 and above, nothing is taken while the key `prefix + pauseMark` exists. At level 4
   * and above, the step also enforces the queue's limits (queues/take-jobs.ts).
   */
  | {
      readonly kind: "take";
      readonly prefix: string;
      readonly clock: string;
      readonly into: string;
      readonly delayMs: number;
      readonly limit: number;
      /**
       * Prefix of ranked keys to take as well. The keys under `prefix` are treated as having
       * `plainRank`. Requires level 3.
       */
      readonly ranked?: string | undefined;
      /**
       * Label for taken keys that do not have one yet, or "" to add none. If this is set, keys that
       * already have a label keep it. Requires level 3.
       */
      readonly label?: string | undefined;
      readonly time?: TimeScale | undefined;
      /**
       * Also takes jobs that belong to groups, when `prefix` holds a queue's waiting jobs. The
       * reply includes `blockedBy` and `rateRoom` only if this is set. Requires level 4.
       */
      readonly withGroups?: true | undefined;
      /**
       * Maximum number of jobs to start per `rateWindowMs`, shared by all steps that use the same
       * window length. Requires `withGroups`.
       */
      readonly rateJobs?: number | undefined;
      readonly rateWindowMs?: number | undefined;
      /**
       * Number of lease expiries after which a job is suspected of crashing its workers. The step
       * takes at most `suspectsMax` such jobs. Requires level 5 and `withGroups`.
       */
      readonly suspectCrashes?: number | undefined;
      readonly suspectsMax?: number | undefined;
    }
  /**
   * Records `cost` in a rate limit's key, unless the total over the last `windowMs` would then
   * exceed `limit` (rate-window.ts).
   */
  | {
      readonly kind: "admit";
      readonly key: string;
      readonly limit: number;
      readonly windowMs: number;
      readonly cost: number;
      /**
       * Whether to count, check or refund the cost. If this is set, the reply includes `resetMs`.
       * Requires feature level 3.
       */
      readonly mode?: AdmitMode | undefined;
    };

/**
 * The modes of an "admit" step. "count" records the cost, "look" only checks it, and "refund"
 * subtracts it from the newest admissions.
 */
export const admitModes = ["count", "look", "refund"] as const;
export type AdmitMode = (typeof admitModes)[number];

/**
 * The reason why due jobs are not starting. "running" means the concurrency limit of either the
 * queue or the jobs' groups.
 */
export type Blocker = "pause" | "rate" | "running";

export type TimedReply =
  /**
   * The keys that a "schedule" or "take" step created. "schedule" omits the value. After a "take",
   * `nextMs` is the time until the next remaining key is due, or null if no keys remain.
   */
  | {
      readonly kind: "scheduled";
      readonly revision: Revision;
      readonly items: readonly { readonly key: string; readonly value: Uint8Array | null }[];
      readonly nextMs: number | null;
      readonly blockedBy?: Blocker | undefined;
      /**
       * Number of additional jobs that the rate limit would allow to start right now. Present only
       * if a rate limit applies.
       */
      readonly rateRoom?: number | undefined;
    }
  /**
   * The result of an "admit" step. `retryAfterMs` is 0 if the cost was admitted. `resetMs` is the
   * time until the window is empty.
   */
  | {
      readonly kind: "admitted";
      readonly remaining: number;
      readonly retryAfterMs: number;
      readonly resetMs?: number | undefined;
    };

export const isTimedStep = (step: { readonly kind: string }): step is TimedStep =>
  step.kind === "schedule" || step.kind === "take" || step.kind === "admit";

/** Bytes of the maximum key length that a prefix must leave free for a scheduled key's stamp. */
export const stampBytesMax = 32;

/** Returns true if the step uses a field that requires feature level 3. */
export const hasThirdLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "schedule"
    ? (step.rank ?? step.arrival ?? step.time ?? step.runAt) !== undefined
    : step.kind === "take" && (step.ranked ?? step.label ?? step.time) !== undefined);

/**
 * Returns true if the step uses a field that requires feature level 4. A long `arrival` counts too,
 * because renewing a grouped job puts the group name in it.
 */
export const hasFourthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "schedule"
    ? step.group !== undefined || (step.arrival ?? "").length > arrivalBytesMax
    : step.kind === "take" &&
      (step.withGroups ?? step.rateJobs ?? step.rateWindowMs) !== undefined);

/** Returns true if the step uses a field that requires feature level 5. */
export const hasFifthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  step.kind === "take" &&
  (step.suspectCrashes ?? step.suspectsMax) !== undefined;

export const labelBytesMax = 200;
/** Maximum length of an arrival, including the original due time and a label. */
export const arrivalBytesMax = 18 + 14 + labelBytesMax;
export const groupBytesMax = 256;
export const groupedArrivalBytesMax = arrivalBytesMax + groupBytesMax + 1;
export const rankMax = 2 ** 32 - 1;
export const plainRank = 2 ** 31;
export const formatRank = (rank: number): string => formatHex(rank, 8);
/**
 * The two subprefixes for ranked keys. They have the same length, so that moving a key between them
 * works even in a full store.
 */
export const rankedLater = "later/";
export const rankedReady = "ready/";
/** Suffix of the key that pauses a prefix. It sorts before every stamp. */
export const pauseMark = "!paused";

const clockKeys = ({ clock, time }: Exclude<TimedStep, { kind: "admit" }>): readonly string[] =>
  clock === "" && time !== undefined ? [] : [clock];

/** Returns the keys and key prefixes that a step may read and write. */
export function keysOfTimedStep(step: TimedStep): Record<"keys" | "prefixes", readonly string[]> {
  switch (step.kind) {
    case "schedule": {
      const keys = step.unique === "" ? clockKeys(step) : [...clockKeys(step), step.unique];
      return { keys, prefixes: [step.prefix] };
    }
    case "take": {
      const ranked = step.ranked === undefined ? [] : [step.ranked];
      // A take with groups can touch any key of the queue, and all of those keys share the
      // `queue/NAME/:` part of the step's prefix.
      const queue = step.withGroups ? [step.prefix.slice(0, step.prefix.lastIndexOf(":") + 1)] : [];
      return { keys: clockKeys(step), prefixes: [step.prefix, step.into, ...ranked, ...queue] };
    }
    case "admit":
      return { keys: [step.key], prefixes: [] };
    default:
      return unreachable(step);
  }
}

/**
 * While keys are waiting, a "take" rewrites the clock key once it is this old. This bounds the
 * error after a restore, which delays the keys by the age of their clock.
 */
export const clockAgeMsMax = 30_000;

export const digits = 12;
const clockBytes = 3 * digits + 2;
const clockPattern = /^[0-9a-f]{12} [0-9a-f]{12} [0-9a-f]{12}$/;
export const formatDue = (time: number): string =>
  formatHex(Math.min(time, idLimits.uint48Max), digits);

const lowDigits = 6;
const lowRange = 16 ** lowDigits;

/**
 * Runtimes format small integers several times faster than other numbers, so a large one is
 * formatted in two parts.
 */
function formatHex(number: number, length: number): string {
  if (number < lowRange || !Number.isInteger(number))
    return number.toString(16).padStart(length, "0");
  const high = Math.floor(number / lowRange);
  const low = (number - high * lowRange) | 0;
  return formatHex(high, length - lowDigits) + formatHex(low, lowDigits);
}

type ClockReading = { readonly now: number; readonly ageMs: number };

/**
 * Returns the current time according to a clock key, and the key's age. A missing or malformed
 * clock starts at the cluster time.
 */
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
