/**
 * Implements the sliding windows of the "admit" step, which enforces rate limits. An *admission* is
 * a request that the rate limit has allowed.
 *
 * A rate limit is stored in one key. The key's value is text, with one `age:cost` pair for each
 * admission in the window, oldest first. Ages are in milliseconds before the key's last write. That
 * write also started the key's TTL, which expires when the last admission leaves the window. The
 * value therefore contains no absolute times that a restore could invalidate.
 *
 * At feature level 3 and above, each window duration has its own list of admissions, followed by
 * "/" and the duration. For example, `900:1 0:2/1000|900:1/60000` holds a one-second window and a
 * one-minute window. Below level 3, however, all windows share one list with no duration. At those
 * levels, a request with a short window discards admissions that a longer window still needs.
 *
 * At level 4 and above, the value for a queue's rate limit starts with the limit, as in
 * `limit=10 900:1/1000`. With the limit in the value, a reader can tell whether the window is full.
 */
import { fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { secondLevelLimits } from "./limits.ts";
import type { TimedReply, TimedStep } from "./queues/timed-steps.ts";

/**
 * Maximum number of admissions (allowed requests) stored per window. If a window has more, two
 * consecutive admissions are merged and given the time of the newer one. The older admission then
 * counts toward the rate limit for slightly longer than it should, by at most 1/63 of the window's
 * duration.
 */
export const admissionsMax = 128;
/**
 * Maximum number of windows with different durations that one rate limit key tracks. Once the key
 * has this many windows, a request with a new duration uses the existing window with the closest
 * duration.
 */
export const windowsMax = 8;

const admissionBytesMax = 32;

type Step = Extract<TimedStep, { kind: "admit" }>;
type Admission = { readonly ageMs: number; cost: number };
type Window = { lengthMs: number; admissions: Admission[] };

/** The current value of a window's key, and the time that has elapsed since it was written. */
type Stored = { readonly value: Uint8Array; readonly elapsedMs: number };

/**
 * The result of an "admit" step. `value` is the key's new value. It is null if the key is
 * unchanged, and empty if the key should be deleted.
 */
type Outcome = {
  readonly reply: Extract<TimedReply, { kind: "admitted" }>;
  readonly value: Uint8Array | null;
  readonly ttlMs: number;
};

export function admit(
  step: Omit<Step, "kind" | "key">,
  stored: Stored | null,
  level: number,
  statesLimit = false,
): Outcome {
  const { limit, windowMs, cost, mode } = step;
  const hasLengths = level >= 3;
  const windows = stored === null ? [] : parseWindows(stored, { windowMs, hasLengths });
  const window = windowFor(windows, windowMs);
  if (mode === "refund") takeBack(window.admissions, { cost, windowMs });
  const counted = window.admissions.filter(({ ageMs }) => ageMs < windowMs);
  const room = counted.reduce((left, admission) => left - admission.cost, limit);
  const retryAfterMs = cost > room ? waitMs(counted, { missing: cost - room, windowMs }) : 0;
  const isAdmitted = retryAfterMs === 0 && (mode ?? "count") === "count";
  if (isAdmitted) record(window.admissions, cost);
  const newestMs = isAdmitted ? 0 : (counted.at(-1)?.ageMs ?? windowMs);
  const reply = {
    ...({ kind: "admitted", retryAfterMs } as const),
    remaining: isAdmitted ? room - cost : Math.max(0, room),
    ...(mode === undefined ? {} : { resetMs: windowMs - newestMs }),
  };
  const isChanged = isAdmitted || (mode === "refund" && stored !== null);
  if (!isChanged) return { reply, value: null, ttlMs: windowMs };
  const used = windows.filter(({ admissions }) => admissions.length > 0);
  const text = used.map((one) => formatAdmissions(one) + (hasLengths ? `/${one.lengthMs}` : ""));
  const start = statesLimit && used.length > 0 ? `limit=${limit} ` : "";
  return { reply, value: fromBinaryString(start + text.join("|")), ttlMs: ttlMsOf(used) };
}

function ttlMsOf(windows: readonly Window[]): number {
  const endsMs = windows.map(({ lengthMs, admissions }) => lengthMs - admissions.at(-1)!.ageMs);
  return Math.max(secondLevelLimits.leaseMsMin, ...endsMs);
}

/**
 * Returns true if a queue's rate window has no capacity left. `remainingMs` is the remaining TTL of
 * the window's key. The optional `limit` overrides the limit stored in `value`.
 */
export function isWindowFull(
  { value, remainingMs }: { readonly value: Uint8Array; readonly remainingMs: number },
  { windowMs, limit }: { readonly windowMs: number; readonly limit?: number },
): boolean {
  const stated = /^limit=(\d+) /.exec(toBinaryString(value.subarray(0, 32)))?.[1];
  if (stated === undefined) return false;
  const written = parseWindows({ value, elapsedMs: 0 }, { windowMs, hasLengths: true });
  const elapsedMs = Math.max(0, ttlMsOf(written) - remainingMs);
  const look = { limit: limit ?? Number(stated), windowMs, cost: 1, mode: "look" } as const;
  return admit(look, { value, elapsedMs }, 3).reply.retryAfterMs > 0;
}

/**
 * Returns the window to use for the duration `lengthMs`, adding a new window to `windows` if
 * necessary.
 */
function windowFor(windows: Window[], lengthMs: number): Window {
  const distance = (window: Window): number => Math.abs(window.lengthMs - lengthMs);
  const [nearest] = windows.toSorted((a, b) => distance(a) - distance(b));
  if (nearest !== undefined && (distance(nearest) === 0 || windows.length >= windowsMax)) {
    nearest.lengthMs = Math.max(nearest.lengthMs, lengthMs);
    return nearest;
  }
  windows.push({ lengthMs, admissions: [] });
  return windows.at(-1)!;
}

/**
 * Returns how long it will take for `missing` units of capacity to become free. Capacity is freed
 * as previously admitted requests age out of the window.
 */
function waitMs(
  admissions: readonly Admission[],
  { missing, windowMs }: Readonly<Record<"missing" | "windowMs", number>>,
): number {
  let freed = 0;
  const awaited = admissions.find((admission) => {
    freed += admission.cost;
    return freed >= missing;
  });
  return windowMs - (awaited?.ageMs ?? 0);
}

function record(admissions: Admission[], cost: number): void {
  const last = admissions.at(-1);
  if (last?.ageMs === 0) last.cost += cost;
  else admissions.push({ ageMs: 0, cost });
  if (admissions.length > admissionsMax) mergeClosest(admissions);
}

/** Refunds `cost` units by subtracting them from the recorded admissions, newest first. */
function takeBack(
  admissions: Admission[],
  { cost, windowMs }: Pick<Step, "cost" | "windowMs">,
): void {
  for (let rest = cost; rest > 0; ) {
    const last = admissions.at(-1);
    if (last === undefined || last.ageMs >= windowMs) return;
    const taken = Math.min(rest, last.cost);
    rest -= taken;
    last.cost -= taken;
    if (last.cost === 0) admissions.pop();
  }
}

const formatAdmissions = ({ admissions }: Window): string =>
  admissions.map(({ ageMs, cost }) => `${ageMs}:${cost}`).join(" ");

/**
 * Parses a key's value into windows, dropping admissions that are malformed or have expired. If the
 * value does not state a window's duration, the duration defaults to `windowMs`.
 */
function parseWindows(
  { value, elapsedMs }: Stored,
  { windowMs, hasLengths }: { readonly windowMs: number; readonly hasLengths: boolean },
): Window[] {
  if (value.length > admissionsMax * admissionBytesMax * (hasLengths ? windowsMax + 1 : 1))
    return [];
  const text = toBinaryString(value);
  return (hasLengths ? text.split("|", windowsMax) : [text]).flatMap((part) => {
    const stated = hasLengths ? Number(/\/(\d{1,13})$/.exec(part)?.[1] ?? windowMs) : windowMs;
    const lengthMs = Math.min(stated, secondLevelLimits.leaseMsMax);
    const admissions = Array.from(part.matchAll(/(\d{1,15}):(\d{1,15})/g), ([, age, cost]) => ({
      ageMs: Number(age) + elapsedMs,
      cost: Number(cost),
    })).filter(({ ageMs }) => ageMs < lengthMs);
    return admissions.length === 0 ? [] : { lengthMs, admissions };
  });
}

/**
 * Merges two adjacent entries of `admissions` into one. Each entry represents all requests admitted
 * since the previous entry. To minimize the loss of precision, the function picks the pair that
 * covers the shortest time span.
 */
function mergeClosest(admissions: Admission[]): void {
  const spanAt = (at: number): number => admissions[at - 1]!.ageMs - admissions[at + 1]!.ageMs;
  let best = 1;
  for (let at = 2; at < admissions.length - 1; at++) if (spanAt(at) < spanAt(best)) best = at;
  admissions[best + 1]!.cost += admissions[best]!.cost;
  admissions.splice(best, 1);
}
