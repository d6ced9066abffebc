/** Why a leader slows writes (replica/snapshots/backlog.ts), as its status and its log say it, and as clients read it. */
import { type Sexp, symbol, tagged } from "../base/sexpr.ts";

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

/** `(slows-writes lag 2)` */
export const slowdownToSexp = ({ cause, node }: Slowdown): Sexp =>
  tagged("slows-writes", symbol(cause), node);

/** Reads it from the status of a node, without parsing all of that. */
export function slowdownIn(status: string): Slowdown | null {
  const [, cause, node] = /\(slows-writes\s+(snapshot|lag)\s+(\d+)\)/.exec(status) ?? [];
  return cause === "snapshot" || cause === "lag" ? { cause, node: Number(node) } : null;
}

export function formatSlowdown({ cause, node }: Slowdown): string {
  const until = cause === "lag" ? "has caught up" : "has written its snapshot";
  return `writes are slowed until node ${node} ${until}, because the memory for them is nearly used up`;
}

export const slowdownAdvice =
  "this ends by itself; more memory, a smaller store, or a faster disk and network for that node make it rarer";
