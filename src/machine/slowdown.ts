/**
 * Defines the reasons why a leader throttles writes (replica/snapshots/backlog.ts), and a message
 * for each reason. The leader logs the current reason and also reports it to clients in the node
 * status. The same goes for followers that are too slow to catch up.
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

export type Slowdown = {
  /**
   * The reason for throttling: "snapshot" if `node` is writing a snapshot, or "lag" if `node` is a
   * follower that is catching up. Only leaders up to release 0.7.0 report "lag".
   */
  readonly cause: "snapshot" | "lag";
  readonly node: number;
};

export function formatSlowdown({ cause, node }: Slowdown): string {
  const until = cause === "lag" ? "has caught up" : "has written its snapshot";
  const space = cause === "lag" ? "space" : "memory";
  return `writes are throttled until node ${node} ${until}, because the ${space} that holds them is nearly used up`;
}

export const slowdownAdvice = ({ cause }: Slowdown): string =>
  cause === "lag"
    ? "that node needs a faster link or disk, or the leader more free disk space; `rusty-boat cluster doctor` shows if the node is too slow"
    : "this resolves itself; more memory, a smaller store, or a faster disk and network on that node make it less frequent";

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
