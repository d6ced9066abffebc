/**
 * The reasons why a leader throttles writes (replica/snapshots/backlog.ts), and their wording.
 * Shared by the leader's status and log output and by the clients that read them.
 */

export const slowedWrites = {
  /**
   * The allowed rate for each class of writes in throttling stages 1 and 2. In stage 3, only
   * coordination writes such as locks continue, at the stage 2 rate.
   */
  bytesPerMs: [2048, 128],
  smallBytesMax: 16 << 10,
} as const;

export type Slowdown = {
  /**
   * "snapshot" if the node is writing a snapshot, or "lag" if it is a follower that is catching up.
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
