/**
 * Computes the side-by-side view of all node logs: a range of log indexes, and the state of each
 * entry on each node. When entries are written faster than a person can follow, each column
 * represents several entries.
 */
import type { ClusterView, NodeView } from "./cluster-view.ts";
import { lastAt, type NodeTrack, type Recording } from "./recording.ts";

/** The stages that a log entry passes through on a node, in order. */
const stages = ["missing", "memory", "disk", "committed", "applied"] as const;
export type Stage = (typeof stages)[number];

export type LogColumn = { readonly from: number; readonly to: number };

export type LogCell = {
  readonly stage: Stage;
  /** The entry's term, or null if it is unknown. */
  readonly term: number | null;
  /**
   * The term of the entry that was recently removed from this index because it conflicted with the
   * leader's log. Null if there is no such entry.
   */
  readonly removedTerm: number | null;
};

const limits = {
  columnsPerSecondMax: 8,
  rateMs: 3000,
  /** How long a removed entry stays visible. */
  removedMs: 10_000,
} as const;

function stageOf(node: NodeView, index: number): Stage {
  if (index > node.last) return "missing";
  if (index <= node.applied) return "applied";
  if (index <= node.commit) return "committed";
  return index <= node.durable ? "disk" : "memory";
}

/**
 * Returns the log index range of each visible column. When the log grows past the last column, the
 * view scrolls by half of the visible columns. Scrolling in such large steps keeps the entries from
 * moving most of the time.
 */
export function logColumns(
  recording: Recording,
  { at, nodes }: ClusterView,
  count: number,
): readonly LogColumn[] {
  const last = Math.max(0, ...nodes.map((node) => node.last));
  const size = columnSize(recording, at);
  const half = Math.max(1, Math.floor(count / 2));
  const lastColumn = Math.max(0, Math.ceil(last / size) - 1);
  const first = Math.max(0, Math.floor(lastColumn / half) - 1) * half;
  return Array.from({ length: half * 2 }, (_, column) => ({
    from: (first + column) * size + 1,
    to: (first + column + 1) * size,
  }));
}

/**
 * Returns the number of entries per column. This is a power of ten, and is 1 unless the cluster is
 * busy.
 */
export function columnSize(recording: Recording, at: number): number {
  const committed = (time: number) =>
    Math.max(0, ...recording.nodes.map(({ progress }) => lastAt(progress, time)?.commit ?? 0));
  const before = committed(at - limits.rateMs);
  if (before === 0) return 1;
  const perSecond = (committed(at) - before) / (limits.rateMs / 1000);
  const factor = perSecond / limits.columnsPerSecondMax;
  return factor <= 1 ? 1 : 10 ** Math.ceil(Math.log10(factor));
}

export function logCell(track: NodeTrack, node: NodeView, column: LogColumn, at: number): LogCell {
  const index = Math.min(column.to, Math.max(column.from, node.last));
  const stage = stageOf(node, index);
  const versions = track.entries.get(index) ?? [];
  const removed = versions.findLast(
    ({ removedAt }) => removedAt !== null && removedAt <= at && at - removedAt < limits.removedMs,
  );
  return {
    stage,
    term: stage === "missing" ? null : track.termAt(index, at),
    removedTerm: removed?.term ?? null,
  };
}
