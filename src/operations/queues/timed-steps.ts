/**
 * Defines the time-dependent transaction steps and their replies (feature level 2). Queues and rate
 * limits are built on these steps.
 *
 * A step declares every key and prefix that it reads or writes (see `keysOfTimedStep`). The only
 * exceptions are a queue's limits and the queue's group index. Any step that changes the queue's
 * jobs may use those keys without declaring them.
 */

import { unreachable } from "../../base/assert.ts";
import { toBinaryString } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { idLimits } from "../../base/ids.ts";
import type { AdmitStep, AdmittedReply } from "../rate-window.ts";

/**
 * Selects the clock that measures the due times of the keys that a step creates (feature level 3).
 * The "real" clock keeps running while the cluster is down. In contrast, the "cluster" clock pauses
 * during downtime, so it suits keys that a process has to renew.
 *
 * A step without a time scale uses a separate clock, stored in the key named by the step's `clock`
 * field (schedule.ts). A step with a time scale never creates that key, so `clock` may be "".
 */
export type TimeScale = "real" | "cluster";

/** Whether a job that gets new data keeps its due time, or takes the due time of the step. */
export const coalesceModes = ["keep-delay", "restart-delay"] as const;
export type CoalesceMode = (typeof coalesceModes)[number];

export type TimedStep =
  /**
   * Creates a key under `prefix` that becomes due after `delayMs` (schedule.ts).
   *
   * `unique` names a second key that prevents duplicates, or is "" for none. If the `unique` key
   * already exists, the step does nothing. Otherwise, the step creates both keys. At feature level
   * 3 and above, the `unique` key points to the scheduled key by storing that key's stamp (its due
   * time, revision and position).
   */
  | {
      readonly kind: "schedule";
      readonly prefix: string;
      readonly clock: string;
      readonly unique: string;
      readonly delayMs: number;
      readonly value: Uint8Array;
      /**
       * Priority of the key, for a `prefix` that holds ranked keys. Among due keys, those with
       * lower ranks are claimed first. Requires level 3.
       */
      readonly rank?: number | undefined;
      /**
       * Suffix to put after the due time in the new key. By default, the suffix is generated from
       * the transaction's revision and the key's position in the transaction. Requires level 3.
       */
      readonly arrival?: string | undefined;
      readonly time?: TimeScale | undefined;
      /**
       * Earliest wall-clock time at which the key becomes due. Requires level 3 and `time: "real"`.
       */
      readonly runAt?: number | undefined;
      /** The group to record in the key (queue-keys.ts). Requires level 4 and a `rank`. */
      readonly group?: string | undefined;
      /**
       * If the group has a job that has never been claimed, the step replaces that job's data, and from
       * level 10 on its name, instead of adding a job (queues/coalesce.ts).
       * The value in the reply is then `{"id":ID}`, with that
       * job's ID. Requires level 8 and the `group` of a schedule.
       */
      readonly coalesce?: CoalesceMode | undefined;
    }
  /**
   * Claims keys that are due by moving them to another prefix. The step deletes up to `limit` due
   * keys under `prefix`, starting with the first, and schedules their values under `into`. `limit`
   * may be 0.
   *
   * At level 3 and above, no keys are moved while the key `prefix + pauseMark` exists. At level 4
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
       * A second prefix from which to claim keys. Each key under this prefix includes a rank (a
       * priority). The keys under `prefix` have no rank and are ordered as if their rank were
       * `plainRank`. Requires level 3.
       */
      readonly ranked?: string | undefined;
      /**
       * The label to append to each claimed key that does not have one yet. Pass "" to keep the
       * existing labels without adding new ones. Omit the field to remove the existing labels.
       * Requires level 3.
       */
      readonly label?: string | undefined;
      readonly time?: TimeScale | undefined;
      /**
       * If true, the step also claims jobs that belong to groups. This flag applies to steps whose
       * `prefix` holds a queue's waiting jobs. The reply includes `blockedBy` and `rateRoom` only
       * if the flag is set. Requires level 4.
       */
      readonly withGroups?: true | undefined;
      /**
       * Maximum number of jobs to start per `rateWindowMs`. All steps with the same `rateWindowMs`
       * count toward the same limit. Requires `withGroups`.
       */
      readonly rateJobs?: number | undefined;
      readonly rateWindowMs?: number | undefined;
      /**
       * A job is suspected of crashing its workers once its lease has expired this many times. The
       * step claims at most `suspectsMax` such jobs. Requires feature level 5 and `withGroups`.
       */
      readonly suspectCrashes?: number | undefined;
      readonly suspectsMax?: number | undefined;
      /**
       * Has no effect, except that the step requires feature level 6. Requires `withGroups`. A
       * client adds such a step to writes that only the rules of that level give a meaning.
       */
      readonly needsLevel6?: true | undefined;
      /**
       * How many of the `limit` jobs the worker can start at once. It would prefetch the others,
       * which a rate limit allows only while it is at most half used (queues/take-jobs.ts).
       * Requires feature level 12 and `withGroups`.
       */
      readonly freeSlots?: number | undefined;
    }
  | AdmitStep;

/**
 * The reason why due jobs are not starting. "running" means that the queue or the jobs' groups have
 * reached their concurrency limit.
 */
export type Blocker = "pause" | "rate" | "running";

export type TimedReply =
  /**
   * The reply to a "schedule" or "take" step. `items` lists the keys that the step created, with
   * null values in the case of "schedule". For a "take" step, `nextMs` is the time until the next
   * unclaimed key is due, or null if no keys remain.
   */
  | {
      readonly kind: "scheduled";
      readonly revision: Revision;
      readonly items: readonly { readonly key: string; readonly value: Uint8Array | null }[];
      readonly nextMs: number | null;
      readonly blockedBy?: Blocker | undefined;
      /**
       * How many more jobs could start right now without exceeding the rate limit. Present only if
       * a rate limit applies.
       */
      readonly rateRoom?: number | undefined;
    }
  | AdmittedReply;

export const isTimedStep = (step: { readonly kind: string }): step is TimedStep =>
  step.kind === "schedule" || step.kind === "take" || step.kind === "admit";

/**
 * Maximum length of a stamp. A scheduled key consists of a prefix followed by a stamp (due time,
 * revision and position). The prefix must therefore leave this many bytes free within the maximum
 * key length.
 */
export const stampBytesMax = 32;

/** Returns true if the step uses a field that requires feature level 3. */
export const hasThirdLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "schedule"
    ? (step.rank ?? step.arrival ?? step.time ?? step.runAt) !== undefined
    : step.kind === "take" && (step.ranked ?? step.label ?? step.time) !== undefined);

/**
 * Returns true if the step uses a field that requires feature level 4. This includes an `arrival`
 * that is longer than `arrivalBytesMax`. Such long values occur when a worker renews the lease of a
 * job in a group, since `arrival` must then include the group's name.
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

/** Returns true if the step uses a field that requires feature level 6. */
export const hasSixthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) && step.kind === "take" && step.needsLevel6 === true;

/** Returns true if the step uses a field that requires feature level 12. */
export const hasTwelfthLevelField = (step: { readonly kind: string }): boolean =>
  isTimedStep(step) &&
  (step.kind === "admit"
    ? step.claimAgeMs !== undefined
    : step.kind === "take" && step.freeSlots !== undefined);

export const labelBytesMax = 200;
/**
 * Maximum length of the `arrival` suffix that follows a key's due time. The suffix can include the
 * original due time and a label.
 */
export const arrivalBytesMax = 18 + 14 + labelBytesMax;
export const groupBytesMax = 256;
export const groupedArrivalBytesMax = arrivalBytesMax + groupBytesMax + 1;
export const rankMax = 2 ** 32 - 1;
export const plainRank = 2 ** 31;
export const formatRank = hexFormat(8);
/**
 * The subprefixes for ranked keys. A key is under "later/" until it is due, and then moves to
 * "ready/". Both subprefixes have the same length, so the move uses no extra space and works even
 * in a full store.
 */
export const rankedLater = "later/";
export const rankedReady = "ready/";
/**
 * Suffix of the marker key that pauses "take" steps on a prefix. The marker sorts before all
 * scheduled keys under that prefix.
 */
export const pauseMark = "!paused";

const clockKeys = ({ clock, time }: Exclude<TimedStep, AdmitStep>): string[] =>
  clock === "" && time !== undefined ? [] : [clock];

/** Returns the `queue/NAME/:` part of a prefix, which all of the queue's keys start with. */
const queuePrefixIn = (prefix: string): string => prefix.slice(0, prefix.lastIndexOf(":") + 1);

/** Returns the keys and key prefixes that a step may read and write. */
export function keysOfTimedStep(step: TimedStep): Record<"keys" | "prefixes", readonly string[]> {
  switch (step.kind) {
    case "schedule": {
      const keys = clockKeys(step);
      if (step.unique !== "") keys.push(step.unique);
      // A coalescing step can change the `id/ID` key of any job in the queue.
      return { keys, prefixes: [step.coalesce ? queuePrefixIn(step.prefix) : step.prefix] };
    }
    case "take": {
      const ranked = step.ranked === undefined ? [] : [step.ranked];
      // A "take" step with `withGroups` can access any key of the queue.
      const queue = step.withGroups ? [queuePrefixIn(step.prefix)] : [];
      return { keys: clockKeys(step), prefixes: [step.prefix, step.into, ...ranked, ...queue] };
    }
    case "admit":
      return { keys: [step.key], prefixes: [] };
    default:
      return unreachable(step);
  }
}

/**
 * Maximum age of the clock key, which stores a queue's current time (schedule.ts). While scheduled
 * keys are waiting, a "take" step rewrites the clock key once it is this old.
 *
 * After a restore, the queue's clock resumes from the time in the clock key. If that time was 10
 * seconds old when the backup was taken, the waiting keys become due 10 seconds late. Limiting the
 * key's age limits this delay.
 */
export const clockAgeMsMax = 30_000;

export const digits = 12;
const clockBytes = 3 * digits + 2;
const clockPattern = /^[0-9a-f]{12} [0-9a-f]{12} [0-9a-f]{12}$/;
const formatTime = hexFormat(digits);
const formatRevision = hexFormat(digits);
export const formatDue = (time: number): string => formatTime(Math.min(time, idLimits.uint48Max));

/** Returns the part of a stamp that follows its due time. */
export const formatArrival = (revision: Revision, position: number): string =>
  `-${formatRevision(revision)}-${formatHex(position, 4)}`;

/**
 * Returns a `formatHex` for one length that remembers its last result. The jobs of one transaction
 * have the same revision, and usually the same due time and rank.
 */
function hexFormat(length: number): (number: number) => string {
  let last = Number.NaN;
  let text = "";
  return (number) => {
    if (number !== last) text = formatHex(number, length);
    last = number;
    return text;
  };
}

const lowDigits = 6;
const lowRange = 16 ** lowDigits;

/**
 * Formats a number as zero-padded hexadecimal. Runtimes format small integers several times faster
 * than other numbers, so a large integer is formatted in two parts.
 */
export function formatHex(number: number, length: number): string {
  if (number < lowRange || !Number.isInteger(number))
    return number.toString(16).padStart(length, "0");
  const high = Math.floor(number / lowRange);
  const low = (number - high * lowRange) | 0;
  return formatHex(high, length - lowDigits) + formatHex(low, lowDigits);
}

type ClockReading = { readonly now: number; readonly ageMs: number };

/**
 * Reads a queue's clock from its clock key, which lets the clock survive a restore (schedule.ts).
 * Returns the clock's current time and how long ago the key was written. If the key is missing or
 * malformed, `clusterTime` is used as the current time.
 */
export function readClock(
  stored: { readonly value: Uint8Array; readonly revision: Revision } | undefined,
  clusterTime: number,
): ClockReading {
  const text = stored?.value.length === clockBytes ? toBinaryString(stored.value) : "";
  if (text === "" || !clockPattern.test(text))
    return { now: clusterTime, ageMs: Number.POSITIVE_INFINITY };
  const [now = 0, writtenAt = 0, revision] = text.split(" ").map((hex) => Number.parseInt(hex, 16));
  const ageMs = clusterTime - writtenAt;
  const isRestored = revision !== stored?.revision || ageMs < 0;
  return isRestored ? { now, ageMs: Number.POSITIVE_INFINITY } : { now: now + ageMs, ageMs };
}
