/**
 * The order in which the parts of a store give way if a quota is exceeded.
 *
 * The space comes from the caches or from the data of jobs, whichever is larger. Each of the two
 * therefore keeps half of the space that other data leaves, and can use more while the other does not
 * need it. Window counters go last, because a limiter that forgets admits requests that it should
 * refuse.
 *
 * At feature level 11, window counters beyond their reserve count on the side of the jobs, and go
 * before them. At level 10, the caches always go first, and at level 9, the data of jobs does.
 */
import type { SizeRules } from "../../operations/sizes/size-rules.ts";

type Part = "entries" | "windows" | "jobs";

/**
 * The number of bytes that each part can still free: the cache entries, the window counters beyond
 * their reserve, and the droppable parts of jobs.
 */
export type YieldingBytes = Readonly<Record<Part, number>>;

/**
 * Returns the parts from which the next key is taken. The first part that has a key gives way.
 * `canPostponeJobs` means that the command cannot drop more data, but later commands have time to.
 * `canSpareWindows` means that the other two parts can free the space, if necessary in later commands.
 */
export function evictionOrder(
  { firstToGiveWay, evictsWindowsLast }: SizeRules,
  left: YieldingBytes,
  {
    canPostponeJobs,
    canSpareWindows,
  }: Readonly<Record<"canPostponeJobs" | "canSpareWindows", boolean>>,
): readonly Part[] {
  if (firstToGiveWay === "jobs") return ["jobs", "entries", "windows"];
  // The data of jobs cannot be loaded again, so here it gives way only to evictable keys. What it must
  // yield to other writes is dropped before the write (make-space.ts).
  if (left.entries === 0 && left.windows === 0) return [];
  if (evictsWindowsLast) {
    const last: readonly Part[] = canSpareWindows ? [] : ["windows"];
    if (left.entries >= left.jobs) return ["entries", "jobs", ...last];
    return canPostponeJobs ? [] : ["jobs", "entries", ...last];
  }
  if (left.entries === 0) return ["windows"];
  if (firstToGiveWay === "caches" || left.entries >= left.windows + left.jobs)
    return ["entries", "windows", "jobs"];
  return canPostponeJobs ? [] : ["windows", "jobs", "entries"];
}

/**
 * Returns the most that new cache entries may take of `sharedBytes`, which is the space that other
 * data and the kept window counters leave. Entries that took more would be the first to give way themselves.
 */
export function spaceForEntries(
  { firstToGiveWay }: SizeRules,
  { sharedBytes, droppableBytes }: Readonly<Record<"sharedBytes" | "droppableBytes", number>>,
): number {
  if (firstToGiveWay !== "larger") return sharedBytes;
  return sharedBytes - Math.min(droppableBytes, Math.floor(sharedBytes / 2));
}
