/** Formats numbers, times, lists and keys for display in the web UI. */

/** Formats a short duration, for example `0.4 ms`, `12 ms` or `1.25 s`. */
export function formatMs(ms: number): string {
  if (ms >= 1000) return `${(ms / 1000).toFixed(ms < 10_000 ? 2 : 1)} s`;
  return `${ms < 10 && !Number.isInteger(ms) ? ms.toFixed(1) : Math.round(ms)} ms`;
}

/**
 * Formats a duration rounded down to a single unit, for example `12 s`, `5 min`, `3 h` or
 * `89 days`.
 */
export function formatSpan(ms: number): string {
  const [seconds, minutes, hours, days] = [1, 60, 3600, 86_400].map((unit) =>
    Math.floor(ms / 1000 / unit),
  );
  if (days! >= 2) return `${formatNumber(days!)} days`;
  if (hours! >= 2) return `${hours} h`;
  return minutes! >= 2 ? `${minutes} min` : `${seconds} s`;
}

export const formatNumber = (value: number): string => value.toLocaleString("en");

/** Formats a count with a singular or plural noun, for example `1 key` or `1,200 keys`. */
export const formatCount = (count: number, one: string, many = `${one}s`): string =>
  `${formatNumber(count)} ${count === 1 ? one : many}`;

/**
 * Formats a timestamp. Simulated time starts at 0 and is shown in seconds. A real cluster uses Unix
 * time, which is shown as local wall-clock time.
 */
export function formatTime(at: number, digits: 0 | 3 = 3): string {
  if (at < 1e11) return `${(at / 1000).toFixed(at % 1000 === 0 ? 0 : Math.max(1, digits))} s`;
  const time = new Date(at).toLocaleTimeString("sv");
  return digits === 0 ? time : `${time}.${`${Math.floor(at % 1000)}`.padStart(3, "0")}`;
}

/** Formats node IDs as `node 1`, `nodes 1 and 2` or `nodes 1, 2 and 3`. */
export function formatNodes(nodes: readonly number[]): string {
  const last = nodes.at(-1);
  if (nodes.length <= 1) return `node ${last ?? "?"}`;
  return `nodes ${nodes.slice(0, -1).join(", ")} and ${last}`;
}

/** Converts text to a key, which is a binary string of UTF-8 bytes (see base/bytes.ts). */
export const toKey = (text: string): string =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

export function formatKey(key: string): string {
  const bytes = Uint8Array.from(key, (character) => character.charCodeAt(0));
  return formatValue(bytes);
}

/**
 * UTF-8 decoder that preserves a leading byte order mark, since it is part of the stored key or
 * value.
 */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

export const formatValue = (bytes: Uint8Array): string => decoder.decode(bytes);

export const upperFirst = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** Formats a Unix timestamp like `2026-03-01 07:00:00`, in the browser's time zone. */
export const formatDateTime = (at: number): string => new Date(at).toLocaleString("sv");
