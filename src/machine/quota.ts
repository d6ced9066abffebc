/** How much state a server has room for. What the members have room for is replicated, as the quota of the state machine. */

export type Room = {
  /** The size of the state for which the memory is sufficient. */
  readonly memoryBytes: number;
  /** The same for the disk. At most `memoryBytes`, so that a disk with much room causes no log entries. */
  readonly diskBytes: number;
};

export type Capacity = Room & {
  /** Budget for what the machine keeps besides its state, such as old versions. */
  readonly historyBytes: number;
};

/** The state may grow to this size. */
export const quotaBytesOf = ({ memoryBytes, diskBytes }: Room): number =>
  Math.min(memoryBytes, diskBytes);

/** What a majority of the voters has room for. If `rooms` are fewer, the smallest of them. */
export function diskBytesOfMajority(rooms: readonly Room[], voterCount: number): number {
  const sizes = rooms.map(({ diskBytes }) => diskBytes).sort((a, b) => b - a);
  return sizes[Math.floor(voterCount / 2)] ?? sizes.at(-1) ?? Number.POSITIVE_INFINITY;
}

export type Resource = "memory" | "disk";

export const scarceResource = ({ memoryBytes, diskBytes }: Room): Resource =>
  diskBytes < memoryBytes ? "disk" : "memory";

/** From this share of the quota on, operators are warned. */
export const quotaWarningShare = 0.8;
