/**
 * Decides by cost when a server takes a snapshot: it compares the time that a restart would need to replay the log with the time
 * that writing the state takes. So a restart takes a time that depends on the size of the state, and not on how much work has passed
 * through it. The limits on the size of the log (`SnapshotSettings`) apply in addition.
 *
 * All costs are estimates of the state machine in microseconds. Nothing is timed, so the decisions are deterministic.
 */
import type { MachineCosts } from "../../machine/state-machine.ts";
import type { SegmentLimit } from "../../storage/journal.ts";

export type CostRule = {
  /** A running server takes a snapshot when the replay would cost this many times as much as the snapshot, */
  readonly replayFactor: number;
  /** and at least this much. So the log of a new store stays complete for a while, and `inspect` can show it. */
  readonly replayUsMin: number;
  /** The same for a server that stops. */
  readonly stopReplayFactor: number;
  readonly stopReplayUsMin: number;
  /** A server that stops takes no snapshot that costs more. */
  readonly stopSnapshotUsMax: number;
  /**
   * A start reads every segment, also those that the snapshot covers. The only member of a cluster has no follower that could need
   * them. So it keeps only this much of the log before its snapshot, for `inspect`, and uses segments of this size.
   */
  readonly soleKeptBytes: number;
  readonly soleSegment: SegmentLimit;
};

export const defaultCostRule: CostRule = {
  replayFactor: 2,
  replayUsMin: 100_000,
  stopReplayFactor: 1 / 10,
  stopReplayUsMin: 10_000,
  stopSnapshotUsMax: 500_000,
  soleKeptBytes: 128 << 10,
  soleSegment: { entries: 8192, bytes: 4 << 20 },
};

/** Above this size of the state, segments grow in proportion to it, which bounds their number. */
const smallStateBytesMax = 64 << 20;

export class CostPolicy {
  readonly rule: CostRule;
  /** `MachineCosts.appliedUs` when the newest snapshot was started. */
  #appliedUsAtSnapshot = 0;
  /** The cost of that snapshot. */
  #snapshotUs = 0;

  constructor(rule: CostRule) {
    this.rule = rule;
  }

  onSnapshotStarted(costs: MachineCosts): void {
    this.#appliedUsAtSnapshot = costs.appliedUs;
    this.#snapshotUs = costs.snapshotUs();
  }

  /** The machine was replaced by that of a received snapshot, which counts from 0. */
  onSnapshotInstalled(): void {
    this.#appliedUsAtSnapshot = 0;
  }

  isDue(costs: MachineCosts): boolean {
    const { replayUsMin, replayFactor } = this.rule;
    const replayUs = costs.appliedUs - this.#appliedUsAtSnapshot;
    return replayUs >= replayUsMin && replayUs >= replayFactor * costs.snapshotUs();
  }

  isCheapAtStop(costs: MachineCosts): boolean {
    return costs.snapshotUs() <= this.rule.stopSnapshotUsMax;
  }

  isDueAtStop(costs: MachineCosts): boolean {
    const { stopReplayUsMin, stopReplayFactor } = this.rule;
    const replayUs = costs.appliedUs - this.#appliedUsAtSnapshot;
    return replayUs >= Math.max(stopReplayUsMin, stopReplayFactor * costs.snapshotUs());
  }

  /**
   * The share of the snapshot in progress that should be written by now. Until it is complete, a restart replays the new entries in
   * addition to the old ones. So it should be complete when they cost as much as the snapshot.
   */
  dueShare(costs: MachineCosts): number {
    return (costs.appliedUs - this.#appliedUsAtSnapshot) / this.#snapshotUs;
  }

  soleSegmentLimit(stateBytes: number): SegmentLimit {
    const { entries, bytes } = this.rule.soleSegment;
    const scale = Math.max(1, stateBytes / smallStateBytesMax);
    return { entries: scale * entries, bytes: scale * bytes };
  }
}
