/**
 * Parses and formats durations. This is the project's only duration parser, and it accepts the
 * notations of Go, systemd and ISO 8601.
 */

const msPerUnit = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const nsPerMs = 1_000_000;

/**
 * The accepted units and their lengths in nanoseconds. Months and years are not accepted because
 * they have no fixed length.
 */
const units: readonly (readonly [names: RegExp, ns: number])[] = [
  [/^ns$/, 1],
  [/^[uµμ]s(ec)?$/, 1000],
  [/^(ms|msecs?|millis|milliseconds?)$/, nsPerMs],
  [/^(s|secs?|seconds?)$/, msPerUnit.s * nsPerMs],
  [/^(m|mins?|minutes?)$/, msPerUnit.m * nsPerMs],
  [/^(h|hrs?|hours?)$/, msPerUnit.h * nsPerMs],
  [/^(d|days?)$/, msPerUnit.d * nsPerMs],
  [/^(w|weeks?)$/, 7 * msPerUnit.d * nsPerMs],
];

/**
 * Maximum number of decimal places in a duration. The parser multiplies each number by
 * `10 ** placesMax` and uses integer arithmetic, because floating-point products can be inexact.
 */
const placesMax = 12;
const part = /(?=\.?\d)(\d*)(?:\.(\d{1,12}))?\s*([a-zµμ]+)\s*/gy;
/**
 * Matches a leading "M" unit that could mean months instead of minutes, as in `1M` or `1M 2w`. It
 * does not match `1H30M`, where the M clearly means minutes.
 */
const monthUnit = /^[\d.]+\s*M(?:$|\s*[\d.]+\s*(?:[wWdDh]|m(?:in|\b|\d)))/;
const isoDuration = /^P((?:[\d.]+[WD])*)(?:T((?:[\d.]+[HMS])+))?$/i;

/**
 * Parses a duration such as `250ms`, `1.5s`, `30 s`, `1h30m`, `7d`, `2 hours` or `PT30S` into
 * milliseconds.
 *
 * Returns null if the text is invalid. Fractions of a millisecond are invalid, and so is a nonzero
 * number without a unit. `1M` and `1M 2w` are also rejected, because systemd would read the M as
 * months.
 */
export function parseDuration(text: string): number | null {
  const trimmed = text.trim();
  if (trimmed === "0") return 0;
  if (monthUnit.test(trimmed)) return null;
  const parts = (isoDuration.exec(trimmed)?.slice(1).join("") ?? trimmed).toLowerCase();
  let sum = 0n;
  let parsedLength = 0;
  for (const [all, whole, fraction = "", name = ""] of parts.matchAll(part)) {
    const unit = units.find(([names]) => names.test(name));
    if (unit === undefined) return null;
    sum += BigInt(whole + fraction.padEnd(placesMax, "0")) * BigInt(unit[1]);
    parsedLength += all.length;
  }
  const scale = BigInt(nsPerMs) * 10n ** BigInt(placesMax);
  if (parts === "" || parsedLength < parts.length || sum % scale !== 0n) return null;
  const ms = Number(sum / scale);
  return Number.isSafeInteger(ms) ? ms : null;
}

const durationProblems: readonly (readonly [pattern: RegExp, problem: string])[] = [
  [/^-/, "a duration cannot be negative"],
  [/^[\d.]+$/, "the number needs a unit: ms, s, m, h, d or w"],
  [monthUnit, "M could mean minutes or months; use m, or give the number of days"],
  [/\d\s*(mo|y)|^P[^T]*[MY]/i, "months and years vary in length; give the number of days"],
  [/\d,\d/, "a comma could be a thousands separator or a decimal mark; omit it, or use a period"],
  [/^\d+:\d\d/, "a colon is ambiguous; use units, like 1h30m"],
];

/**
 * Explains why `parseDuration` rejects the text. Returns null if the text is valid, or if it
 * matches none of the common mistakes in `durationProblems`.
 */
export function explainDuration(text: string): string | null {
  if (parseDuration(text) !== null) return null;
  return durationProblems.find(([pattern]) => pattern.test(text.trim()))?.[1] ?? null;
}

/** Formats a duration in the largest unit (h, m, s or ms) that represents it exactly. */
export function formatDuration(ms: number): string {
  for (const unit of ["h", "m", "s"] as const) {
    if (ms >= msPerUnit[unit] && ms % msPerUnit[unit] === 0)
      return `${ms / msPerUnit[unit]}${unit}`;
  }
  return `${ms}ms`;
}

/** Returns `min * 2 ** times`, capped at `max`. */
export const exponentialBackoff = (range: { min: number; max: number }, times: number): number =>
  Math.min(range.max, range.min * 2 ** Math.min(times, 30));

const roughUnits = [
  ["days", 86_400_000],
  ["hours", 3_600_000],
  ["minutes", 60_000],
] as const;

/** Formats an approximate duration, such as "3 days" or "1.5 s". */
export function formatRoughly(ms: number): string {
  const unit = roughUnits.find(([, unitMs]) => ms >= 2 * unitMs);
  if (unit === undefined) return `${(ms / 1000).toFixed(1)} s`;
  return `${Math.round(ms / unit[1])} ${unit[0]}`;
}
