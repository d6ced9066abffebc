/** Models rate limits as specified in docs/guides/rate-limits.md. */
import type { RateCall } from "./calls.ts";
import { after, type Clock, type Deadline, hasPassed, msUntil } from "./time.ts";

/**
 * One unit of cost that was allowed. It counts toward the limit until `end`. Admissions are stored
 * oldest first.
 */
export type Admission = {
  readonly name: string;
  readonly windowMs: number;
  readonly end: Deadline;
};

export type Rates = Set<Admission>;

export function expireRates(rates: Rates, clock: Clock): void {
  for (const admission of rates) if (hasPassed(clock, admission.end)) rates.delete(admission);
}

/** Applies a rate limit call to the model and returns the expected reply. */
export function callRates(rates: Rates, clock: Clock, call: RateCall): unknown {
  const named = [...rates].filter(({ name }) => name === call.name);
  if (call.kind === "resetRate") return named.filter((one) => rates.delete(one)).length > 0;
  const { name, limit, windowMs } = call;
  // Calls with different window lengths are counted separately.
  const counted = named.filter((one) => one.windowMs === windowMs);
  if (call.kind === "refund") for (const one of counted.splice(-call.cost)) rates.delete(one);
  // A refund or a call with cost 0 reports whether a call with cost 1 would be allowed.
  const isLook = call.kind === "refund" || call.cost === 0;
  const excess = counted.length + (isLook ? 1 : call.cost) - limit;
  const allowed = excess <= 0;
  for (let unit = 0; allowed && !isLook && unit < call.cost; unit++) {
    const admission = { name, windowMs, end: after(clock, windowMs) };
    rates.add(admission);
    counted.push(admission);
  }
  return {
    allowed,
    remaining: Math.max(0, limit - counted.length),
    retryAfterMs: allowed ? 0 : msUntil(clock, counted[excess - 1]!.end),
    resetMs: counted.length === 0 ? 0 : msUntil(clock, counted.at(-1)!.end),
  };
}
