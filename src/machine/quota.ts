/**
 * How much state a server has the capacity to hold. The members' capacity is replicated and becomes
 * the state machine's quota.
 */

export type Room = {
  /** The maximum state size that fits in memory. */
  readonly memoryBytes: number;
  /**
   * The maximum state size that fits on disk. Capped at `memoryBytes`, so that changes in free
   * space on a large disk do not generate log entries.
   */
  readonly diskBytes: number;
};

export type Capacity = Room & {
  /**
   * Budget for data that the state machine keeps in addition to its state, such as old versions.
   */
  readonly historyBytes: number;
};

/** Returns the maximum size that the state may grow to. */
export const quotaBytesOf = ({ memoryBytes, diskBytes }: Room): number =>
  Math.min(memoryBytes, diskBytes);

/**
 * Returns the largest state size that fits on the disks of a majority of the voters. If `rooms`
 * covers less than a majority, returns the smallest size in it.
 */
export function diskBytesOfMajority(rooms: readonly Room[], voterCount: number): number {
  const sizes = rooms.map(({ diskBytes }) => diskBytes).sort((a, b) => b - a);
  return sizes[Math.floor(voterCount / 2)] ?? sizes.at(-1) ?? Number.POSITIVE_INFINITY;
}

export type Resource = "memory" | "disk";

export const scarceResource = ({ memoryBytes, diskBytes }: Room): Resource =>
  diskBytes < memoryBytes ? "disk" : "memory";

/** The fraction of the quota at which operators are warned. */
export const quotaWarningShare = 0.8;
