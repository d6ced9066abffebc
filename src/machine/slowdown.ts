/**
 * Defines the reasons why a leader throttles writes (replica/snapshots/backlog.ts) and the messages
 * that describe them. The leader uses these in its status and log output, and clients use them when
 * they read the status.
 */

export const slowedWrites = {
  /**
   * The allowed rate for each class of writes, in bytes per millisecond. The two values apply to
   * throttling stages 1 and 2. In stage 3, only coordination writes such as locks are accepted, and
   * they keep the stage 2 rate.
   */
  bytesPerMs: [2048, 128],
  smallBytesMax: 16 << 10,
} as const;

export type Slowdown = {
  /**
   * The reason for throttling: "snapshot" if `node` is writing a snapshot, or "lag" if `node` is a
   * follower that is catching up.
   */
  readonly cause: "snapshot" | "lag";
  readonly node: number;
};

export function formatSlowdown({ cause, node }: Slowdown): string {
  const until = cause === "lag" ? "has caught up" : "has written its snapshot";
  return `writes are throttled until node ${node} ${until}, because the memory that holds them is nearly used up`;
}

export const slowdownAdvice =
  "this resolves itself; more memory, a smaller store, or a faster disk and network on that node make it less frequent";
