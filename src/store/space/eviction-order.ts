/** The order in which the parts of a store give way if a quota is exceeded. */
import type { SizeRules } from "../../operations/sizes/size-rules.ts";

/**
 * The number of bytes that each part can still free: the cache entries, the window counters beyond
 * their reserve, and the droppable parts of jobs.
 */
export type YieldingBytes = Readonly<Record<"entries" | "windows" | "jobs", number>>;

/** Returns the parts from which the next key is taken. The first part that has a key gives way. */
export function evictionOrder(
  { evictsBeforeDropping }: SizeRules,
  left: YieldingBytes,
): readonly (keyof YieldingBytes)[] {
  if (!evictsBeforeDropping) return ["jobs", "entries", "windows"];
  // The data of jobs cannot be loaded again, so it gives way only to entries. What it must yield to
  // other writes is dropped before the write (make-space.ts).
  return left.entries === 0 ? ["windows"] : ["entries", "windows", "jobs"];
}
