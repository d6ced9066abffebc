/**
 * The sliding window of the step "admit". The value of its key is text: `age:cost` for each admission in the window, the oldest first.
 * An age is the milliseconds before the last admission. That one has started the lease of the key, whose TTL is the window. So the key
 * ends with its last admission, and contains no time that a restore could make wrong.
 */
import { fromBinaryString, toBinaryString } from "../base/bytes.ts";
import type { TimedReply, TimedStep } from "./operations/timed-command.ts";

/** Beyond this number, an admission is counted with the next one. It then leaves the window later, by at most 1/63 of its length. */
export const admissionsMax = 128;

const admissionBytesMax = 32;

type Admission = { readonly ageMs: number; cost: number };

/** `elapsedMs`: the time since the value was written. Returns the new value; null if the cost is not admitted. */
export function admit(
  { limit, windowMs, cost }: Extract<TimedStep, { kind: "admit" }>,
  stored: { readonly value: Uint8Array; readonly elapsedMs: number } | null,
): { readonly reply: TimedReply; readonly value: Uint8Array | null } {
  const admissions = (
    stored === null ? [] : parseAdmissions(stored.value, stored.elapsedMs)
  ).filter(({ ageMs }) => ageMs < windowMs);
  const room = admissions.reduce((left, admission) => left - admission.cost, limit);
  if (cost > room) {
    let freed = room;
    const awaited = admissions.find((admission) => {
      freed += admission.cost;
      return freed >= cost;
    });
    const retryAfterMs = windowMs - (awaited?.ageMs ?? 0);
    return { reply: { kind: "admitted", remaining: Math.max(0, room), retryAfterMs }, value: null };
  }
  const last = admissions.at(-1);
  if (last?.ageMs === 0) last.cost += cost;
  else admissions.push({ ageMs: 0, cost });
  if (admissions.length > admissionsMax) mergeClosest(admissions);
  const text = admissions.map((admission) => `${admission.ageMs}:${admission.cost}`).join(" ");
  const reply = { kind: "admitted", remaining: room - cost, retryAfterMs: 0 } as const;
  return { reply, value: fromBinaryString(text) };
}

/** What is malformed is no admission. */
function parseAdmissions(value: Uint8Array, elapsedMs: number): Admission[] {
  if (value.length > admissionsMax * admissionBytesMax) return [];
  return Array.from(toBinaryString(value).matchAll(/(\d{1,15}):(\d{1,15})/g), ([, age, cost]) => ({
    ageMs: Number(age) + elapsedMs,
    cost: Number(cost),
  }));
}

/** An admission stands for those since the one before it. This merges the two that together stand for the shortest time. */
function mergeClosest(admissions: Admission[]): void {
  const spanAt = (at: number): number => admissions[at - 1]!.ageMs - admissions[at + 1]!.ageMs;
  let best = 1;
  for (let at = 2; at < admissions.length - 1; at++) if (spanAt(at) < spanAt(best)) best = at;
  admissions[best + 1]!.cost += admissions[best]!.cost;
  admissions.splice(best, 1);
}
