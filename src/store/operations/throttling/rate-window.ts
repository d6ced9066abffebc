/**
 * The sliding windows of the step "admit". The value of its key is text: `age:cost` for each admission in the window, the oldest first.
 * An age is the milliseconds before the last write. That one has started the TTL of the key, which ends with its last admission. So the
 * value contains no time that a restore could make wrong.
 *
 * From feature level 3 on, each length of window has its own admissions: `900:1 0:2/1000|900:1/60000`. Below it, the key has one list
 * without a length, and a short window forgets the admissions of a long one.
 *
 * From level 4 on, the window of a queue begins with its limit, so that a reader can tell whether it is full: `limit=10 900:1/1000`.
 */
import { fromBinaryString, toBinaryString } from "../../../base/bytes.ts";
import { secondLevelLimits } from "../limits.ts";
import type { TimedReply, TimedStep } from "../timed-command.ts";

/** Beyond this number, an admission is counted with the next one. It then leaves the window later, by at most 1/63 of its length. */
export const admissionsMax = 128;
/** A further window shares the admissions of the one with the nearest length. */
export const windowsMax = 8;

const admissionBytesMax = 32;

type Step = Extract<TimedStep, { kind: "admit" }>;
type Admission = { readonly ageMs: number; cost: number };
type Window = { lengthMs: number; admissions: Admission[] };

/** `elapsedMs`: the time since the value was written. */
type Stored = { readonly value: Uint8Array; readonly elapsedMs: number };

/** `value` is null if the key stays as it is, and empty if the key is to be deleted. */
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

/** For a reader of a queue's window, whose key expires after `remainingMs`. `limit` replaces the stated one. */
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

/** Adds the window if it is new. */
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

/** The time until admissions with the `missing` cost have left the window. */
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

/** From the newest admissions. */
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

/** What is malformed is no admission. A list without a length belongs to `windowMs`. Leaves out what has left its window. */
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

/** An admission stands for those since the one before it. This merges the two that together stand for the shortest time. */
function mergeClosest(admissions: Admission[]): void {
  const spanAt = (at: number): number => admissions[at - 1]!.ageMs - admissions[at + 1]!.ageMs;
  let best = 1;
  for (let at = 2; at < admissions.length - 1; at++) if (spanAt(at) < spanAt(best)) best = at;
  admissions[best + 1]!.cost += admissions[best]!.cost;
  admissions.splice(best, 1);
}
