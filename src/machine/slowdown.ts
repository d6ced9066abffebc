/**
 * Defines how a leader throttles writes (replica/snapshots/backlog.ts), and the message that it logs
 * and reports to clients in the node status. The same goes for followers that are too slow to catch up.
 */
import { formatBytes } from "../base/byte-size.ts";

export const slowedWrites = {
  /**
   * Write rate limits, in bytes per millisecond, for throttling steps 1 and 2. A step's limit
   * applies separately to large writes, small writes and coordination writes (such as lock
   * operations). At step 3, the leader accepts only coordination writes, at the rate of step 2.
   */
  bytesPerMs: [2048, 128],
  smallBytesMax: 16 << 10,
} as const;

/**
 * While an embedded node waits for a watcher, each client may still write `stepBytes` in every
 * `periodMs` (replica/admission/write-pacer.ts).
 */
export const pacedWrites = { stepBytes: 128 << 10, periodMs: 64 } as const;

export type Slowdown = {
  /** The leader throttles writes because `node` is writing a snapshot. */
  readonly cause: "snapshot";
  readonly node: number;
};

export const formatSlowdown = ({ node }: Slowdown): string =>
  `writes are throttled until node ${node} has written its snapshot, because the memory that holds them is nearly used up`;

export const slowdownAdvice =
  "this resolves itself; more memory, a smaller store, or a faster disk and network on that node make it less frequent";

/** A follower that receives data more slowly than clients write it. */
export type SlowFollower = {
  readonly node: number;
  readonly receivedBytesPerSecond: number;
  readonly writtenBytesPerSecond: number;
};

export function formatSlowFollower(follower: SlowFollower): string {
  const received = formatBytes(follower.receivedBytesPerSecond);
  const written = formatBytes(follower.writtenBytesPerSecond);
  return `node ${follower.node} cannot catch up, because it receives ${received}/s while clients write ${written}/s; give it a faster link or disk, or write less`;
}
