/** Determines how much of a quota the limiters' window counters (counter-keys.ts) use. */
import { routineShare, windowCounterShare } from "../limits.ts";
import type { SizeRules } from "./size-rules.ts";

/** The window counters under one quota, which is the store's or a named key's. */
export type WindowUsage = Readonly<Record<"windowBytes" | "quotaBytes" | "reserveBytes", number>>;

export const windowShareBytesOf = (quotaBytes: number): number =>
  Math.floor(windowCounterShare * quotaBytes);

/** Returns the part of the window counters that is in the reserve, and gives way to no other data. */
export const reservedWindowBytes = ({ windowBytes, reserveBytes }: WindowUsage): number =>
  Math.min(windowBytes, Math.floor(routineShare * reserveBytes));

/** Returns how much of the quota the window counters keep from caches and the data of jobs. */
export function keptWindowBytes(rules: SizeRules, usage: WindowUsage): number {
  if (!rules.evictsWindowsLast) return 0;
  const withinShareBytes = Math.min(usage.windowBytes, windowShareBytesOf(usage.quotaBytes));
  return Math.max(0, withinShareBytes - reservedWindowBytes(usage));
}
