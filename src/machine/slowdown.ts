/** Why a leader slows writes (replica/snapshots/backlog.ts), as its status and its log say it, and as clients read it. */

export const slowedWrites = {
  /** For each kind of write, in the first and in the second step. In the third, only coordination goes on, as in the second. */
  bytesPerMs: [2048, 128],
  smallBytesMax: 16 << 10,
} as const;

export type Slowdown = {
  /** "snapshot": the node writes one. "lag": it is a follower that catches up. */
  readonly cause: "snapshot" | "lag";
  readonly node: number;
};

export function formatSlowdown({ cause, node }: Slowdown): string {
  const until = cause === "lag" ? "has caught up" : "has written its snapshot";
  return `writes are slowed until node ${node} ${until}, because the memory for them is nearly used up`;
}

export const slowdownAdvice =
  "this ends by itself; more memory, a smaller store, or a faster disk and network for that node make it rarer";
