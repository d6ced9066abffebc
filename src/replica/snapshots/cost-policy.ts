/**
 * Schedules snapshots by comparing the cost of replaying the log after a restart with the cost of
 * writing a snapshot. As a result, restart time depends on the size of the state rather than on the
 * number of operations processed. The log size limits in `SnapshotSettings` still apply as well.
 *
 * All costs are estimates in microseconds, supplied by the state machine. Nothing is actually
 * timed, so the decisions are deterministic.
 */
import { addMs, type LogIndex, type Millis, noDeadline } from "../../base/ids.ts";
import type { MachineCosts } from "../../machine/state-machine.ts";
import type { SegmentLimit } from "../../storage/journal.ts";

export type CostRule = {
  /**
   * A running server takes a snapshot once replaying the log would cost this many times as much as
   * writing a snapshot.
   */
  readonly replayFactor: number;
  /**
   * Minimum replay cost that can trigger a snapshot. This delays the first snapshot of a new store,
   * so that `inspect` can show the complete log for a while.
   */
  readonly replayUsMin: number;
  /**
   * The value of `replayFactor` to use during shutdown. Likewise, `stopReplayUsMin` replaces
   * `replayUsMin`.
   */
  readonly stopReplayFactor: number;
  readonly stopReplayUsMin: number;
  /**
   * Maximum estimated cost of the final snapshot at shutdown, in microseconds. A more expensive
   * snapshot is skipped.
   */
  readonly stopSnapshotUsMax: number;
  /**
   * The journal segment size in a single-node cluster. At startup, such a node reads only the
   * segments that its snapshot does not cover completely, so small segments speed up startup.
   */
  readonly soleSegment: SegmentLimit;
};

export const defaultCostRule: CostRule = {
  replayFactor: 2,
  replayUsMin: 100_000,
  stopReplayFactor: 1 / 10,
  stopReplayUsMin: 10_000,
  stopSnapshotUsMax: 500_000,
  soleSegment: { entries: 8192, bytes: 4 << 20 },
};

/**
 * State size above which journal segments grow in proportion to the state, to keep the number of
 * segments bounded.
 */
const smallStateBytesMax = 64 << 20;

/**
 * A burst of writes is applied in many turns (admission/turn-budget.ts). Snapshots between those
 * turns would be outdated at once, and could double the burst's time. A snapshot that is due
 * therefore waits until the server has kept up for `quietMs`. To keep restarts quick, it waits no
 * longer than `waitMs` or its own estimated duration, whichever is more. The wait starts over
 * whenever the burst has deleted `shrunkShare` of the state, because waiting then makes the
 * snapshot cheaper.
 */
const bursts = { quietMs: 250, waitMs: 1500, shrunkShare: 1 / 8 } as const;

export type BurstProgress = {
  readonly applied: LogIndex;
  /**
   * The number of writes that have yet to be applied, or infinity to rely on the time limits alone.
   * A due snapshot does not wait for writes that arrive after these.
   */
  readonly waitingWrites: number;
};

export class CostPolicy {
  readonly rule: CostRule;
  /** When to call `resume`, or `noDeadline` if no burst is postponing snapshots. */
  postponedUntil: Millis = noDeadline;
  /** The limit for `postponedUntil`, or `noDeadline` until a snapshot is due during a burst. */
  #overdueAt: Millis = noDeadline;
  /** The estimated cost of a snapshot at the time when `#overdueAt` was set. */
  #postponedUs = 0;
  /** The index at which the writes that were waiting at that time will have been applied. */
  #awaitedIndex = Number.POSITIVE_INFINITY;
  /** The value of `MachineCosts.appliedUs` when the most recent snapshot was started. */
  #appliedUsAtSnapshot = 0;
  /** Estimated cost of the most recent snapshot. */
  #snapshotUs = 0;

  constructor(rule: CostRule) {
    this.rule = rule;
  }

  onSnapshotStarted(costs: MachineCosts): void {
    this.#appliedUsAtSnapshot = costs.appliedUs;
    this.#snapshotUs = costs.snapshotUs();
    this.#overdueAt = noDeadline;
  }

  /**
   * Restarts the measurement of replay cost after a received snapshot has replaced the state
   * machine. The new state machine counts its costs from 0.
   */
  onSnapshotInstalled(): void {
    this.#appliedUsAtSnapshot = 0;
    this.#overdueAt = noDeadline;
  }

  postpone(now: Millis, costs: MachineCosts, { applied, waitingWrites }: BurstProgress): void {
    const snapshotUs = costs.snapshotUs();
    const hasShrunk = snapshotUs <= (1 - bursts.shrunkShare) * this.#postponedUs;
    if ((this.#overdueAt === noDeadline || hasShrunk) && this.isDue(costs)) {
      this.#overdueAt = addMs(now, Math.max(bursts.waitMs, Math.ceil(snapshotUs / 1000)));
      this.#postponedUs = snapshotUs;
      this.#awaitedIndex = applied + waitingWrites;
    }
    if (this.#overdueAt !== noDeadline && applied >= this.#awaitedIndex) this.#overdueAt = now;
    this.postponedUntil = Math.min(addMs(now, bursts.quietMs), this.#overdueAt) as Millis;
  }

  resume(): void {
    this.postponedUntil = noDeadline;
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
   * Returns the fraction of the snapshot in progress that should have been written by now.
   *
   * Until the new snapshot is complete, a restart has to replay the log from the previous snapshot.
   * Every entry added in the meantime makes that replay more expensive. The new snapshot is
   * therefore paced to finish by the time the added replay cost equals the cost of writing the
   * snapshot.
   */
  dueShare(costs: MachineCosts): number {
    return (costs.appliedUs - this.#appliedUsAtSnapshot) / this.#snapshotUs;
  }
}

export function soleSegmentLimit(rule: CostRule, stateBytes: number): SegmentLimit {
  const { entries, bytes } = rule.soleSegment;
  const scale = Math.max(1, stateBytes / smallStateBytesMax);
  return { entries: scale * entries, bytes: scale * bytes };
}
