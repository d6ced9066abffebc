/**
 * Schedules snapshots by comparing the cost of replaying the log after a restart with the cost of
 * writing a snapshot. As a result, restart time depends on the size of the state rather than on the
 * number of operations processed. The log size limits in `SnapshotSettings` still apply as well.
 *
 * While a large store is being filled, a node writes a snapshot each time the store doubles in size.
 * Skipping these snapshots would save a tenth of the CPU time if the values are large, but every
 * later startup would take 45% longer.
 *
 * All costs are estimates in microseconds, supplied by the state machine. Nothing is actually
 * timed, so the decisions are deterministic.
 */
import { addMs, distantPast, type LogIndex, type Millis, noDeadline } from "../../base/ids.ts";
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

/**
 * For the same reason, a snapshot in progress pauses for `bursts.quietMs` whenever a burst has
 * deleted this much more of the state. The share also limits the number of pauses.
 */
const pausingShare = 1 / 128;

/** Whether a snapshot has become due during a burst. */
type NextSnapshot =
  | { readonly kind: "not-due" }
  | {
      readonly kind: "waiting";
      readonly overdueAt: Millis;
      /** The estimated cost of a snapshot when the wait began. */
      readonly snapshotUs: number;
      /** The index at which the writes that were waiting at that time will have been applied. */
      readonly awaitedIndex: number;
    };

const notDue: NextSnapshot = { kind: "not-due" };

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
  /** The snapshot in progress should not be written before this time. */
  pausedUntil: Millis = distantPast;
  #next: NextSnapshot = notDue;
  /** The value of `MachineCosts.appliedUs` when the most recent snapshot was started. */
  #appliedUsAtSnapshot = 0;
  /** Estimated cost of the most recent snapshot. */
  #snapshotUs = 0;
  /** The costs when that snapshot was started or last paused. Its pacing starts over from there. */
  #paced = { snapshotUs: 0, appliedUs: 0 };

  constructor(rule: CostRule) {
    this.rule = rule;
  }

  onSnapshotStarted(costs: MachineCosts): void {
    this.#appliedUsAtSnapshot = costs.appliedUs;
    this.#snapshotUs = costs.snapshotUs();
    this.#paced = { snapshotUs: this.#snapshotUs, appliedUs: costs.appliedUs };
    this.pausedUntil = distantPast;
    this.#next = notDue;
  }

  /**
   * Restarts the measurement of replay cost after a received snapshot has replaced the state
   * machine. The new state machine counts its costs from 0.
   */
  onSnapshotInstalled(): void {
    this.#appliedUsAtSnapshot = 0;
    this.#next = notDue;
  }

  postpone(now: Millis, costs: MachineCosts, { applied, waitingWrites }: BurstProgress): void {
    const snapshotUs = costs.snapshotUs();
    const quietAt = addMs(now, bursts.quietMs);
    if (snapshotUs < this.#paced.snapshotUs - pausingShare * this.#snapshotUs) {
      this.pausedUntil = quietAt;
      this.#paced = { snapshotUs, appliedUs: costs.appliedUs };
    }
    let next = this.#next;
    const mayWait =
      next.kind === "not-due" || snapshotUs <= (1 - bursts.shrunkShare) * next.snapshotUs;
    if (mayWait && this.isDue(costs)) {
      const overdueAt = addMs(now, Math.max(bursts.waitMs, Math.ceil(snapshotUs / 1000)));
      next = { kind: "waiting", overdueAt, snapshotUs, awaitedIndex: applied + waitingWrites };
    }
    if (next.kind === "waiting" && applied >= next.awaitedIndex) next = { ...next, overdueAt: now };
    this.#next = next;
    this.postponedUntil =
      next.kind === "waiting" && next.overdueAt < quietAt ? next.overdueAt : quietAt;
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
    return (costs.appliedUs - this.#paced.appliedUs) / this.#snapshotUs;
  }
}

export function soleSegmentLimit(rule: CostRule, stateBytes: number): SegmentLimit {
  const { entries, bytes } = rule.soleSegment;
  const scale = Math.max(1, stateBytes / smallStateBytesMax);
  return { entries: scale * entries, bytes: scale * bytes };
}
