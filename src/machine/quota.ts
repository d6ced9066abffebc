/**
 * The amount of state that a server can hold in memory and on disk. The leader combines the
 * capacities of all members into a single replicated quota for the state machine.
 */

export type StateCapacity = {
  /** The maximum state size that fits in memory. */
  readonly memoryBytes: number;
  /**
   * The maximum state size that fits on disk, capped at `memoryBytes`. Any change to this value can
   * add an entry to the log. The cap avoids needless entries by keeping the value constant while
   * the disk has plenty of free space.
   */
  readonly diskBytes: number;
  /**
   * Memory that the server needs in addition if the state consists of many small items. The state
   * machine counts up to this much more for such a state. Omitted if it is 0, and below level 6.
   */
  readonly surchargeBytes?: number | undefined;
};

export type Capacity = StateCapacity & {
  /**
   * Size limit for data that the state machine keeps in addition to its state, such as old
   * versions.
   */
  readonly historyBytes: number;
};

/** Returns the maximum size that the state may grow to. */
export const quotaBytesOf = ({ memoryBytes, diskBytes }: StateCapacity): number =>
  Math.min(memoryBytes, diskBytes);

/**
 * Returns the largest state size that a majority of the voters can fit on disk. If `rooms` covers
 * less than a majority of the voters, returns its smallest `diskBytes`.
 */
export function diskBytesOfMajority(rooms: readonly StateCapacity[], voterCount: number): number {
  const sizes = rooms.map(({ diskBytes }) => diskBytes).sort((a, b) => b - a);
  return sizes[Math.floor(voterCount / 2)] ?? sizes.at(-1) ?? Number.POSITIVE_INFINITY;
}

/** Returns the maximum size of a state of many small items that fits in memory. */
export const smallItemsBytesOf = ({ memoryBytes, surchargeBytes = 0 }: StateCapacity): number =>
  memoryBytes - surchargeBytes;

/** Returns the memory limit and the surcharge with which a state fits into each of `rooms`. */
export function smallestMemory(rooms: readonly StateCapacity[]): Omit<StateCapacity, "diskBytes"> {
  const memoryBytes = Math.min(...rooms.map((room) => room.memoryBytes));
  const surchargeBytes = memoryBytes - Math.min(...rooms.map(smallItemsBytesOf));
  return surchargeBytes === 0 ? { memoryBytes } : { memoryBytes, surchargeBytes };
}

export type Resource = "memory" | "disk";

export const scarceResource = ({ memoryBytes, diskBytes }: StateCapacity): Resource =>
  diskBytes < memoryBytes ? "disk" : "memory";

/** Operators are warned when usage reaches this fraction of the quota. */
export const quotaWarningShare = 0.8;
