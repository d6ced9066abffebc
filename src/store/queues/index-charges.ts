/**
 * The memory that the queues' metadata (queue-table.ts) takes, as the store's quota counts it at
 * feature level 6 and above. The charges are calculated from the keys alone, so all replicas reject
 * the same writes. Once a level has been released, its charges must never change.
 *
 * A waiting job is charged as if it were delayed or had failed, and a group as if it had started a
 * job. Working through a backlog therefore does not raise the charges, even if every job fails.
 */

/** Each function takes the length of the name or key that the structure holds. */
export const indexCharges = {
  queue: (nameLength: number): number => 256 + nameLength,
  /** A queue's `JobIndex`. */
  index: 352,
  /** The part of a `JobIndex` that only a queue with groups has. */
  groups: 448,
  /** A group, including its place in the round robin. */
  group: (nameLength: number): number => 304 + nameLength,
  /** The jobs with the same group and rank, including their timer. */
  lane: (groupLength: number): number => 144 + 4 * groupLength,
  /** A waiting or delayed job that has a rank, or a failed job that has a group. */
  job: (groupLength: number, idLength = 0): number => 72 + groupLength + idLength,
  /** The table of a queue's groups that have completed jobs, and one group in that table. */
  completedGroups: 192,
  completedGroup: (nameLength: number): number => 160 + nameLength,
  /** A completed job whose data can be dropped. */
  droppable: (keyLength: number): number => 32 + keyLength + (keyLength >> 2),
} as const;

/** The most that one key with names of valid length can add to the charges. */
export const indexChargeMax = (keyLength: number): number => 3072 + 8 * keyLength;

/**
 * The first part of the charges is free, so that a small store holds as many groups and queues as
 * it does at lower feature levels. A node sets this memory aside along with its runtime.
 */
export const freeIndexBytes = 1 << 20;
