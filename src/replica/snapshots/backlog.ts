/**
 * Bounds the memory used by the *backlog*. The backlog consists of the committed log entries held
 * in memory, plus the old key versions that a snapshot in progress still needs. It grows while a
 * snapshot is being written or loaded.
 *
 * As the backlog approaches its capacity, the leader throttles writes in two steps
 * (log-throttle.ts). A follower also asks the leader to throttle writes if the follower's own
 * snapshot is filling its backlog. The leader complies only if the quorum needs that follower.
 *
 * If the backlog fills up anyway, the server restricts writes until its snapshot is complete. A
 * leader accepts only small coordination and upkeep writes, such as lock operations and deletes,
 * and a follower accepts no entries.
 */
import { addMs, distantPast, type LogIndex, type Millis, type NodeId } from "../../base/ids.ts";
import type { Slowdown } from "../../machine/slowdown.ts";
import { quorumValue } from "../../raft/quorum.ts";
import { isCaughtUp } from "../../raft/replication.ts";
import { knownLeader, type RaftState } from "../../raft/state.ts";
import type { Applier } from "../applier.ts";
import type { SnapshotSettings } from "./snapshot-file.ts";

export const backlogLimits = {
  /**
   * Three thresholds, as fractions of the backlog's capacity: the start of the first throttling
   * step, the start of the second, and the point at which the backlog is full.
   */
  stepShares: [1 / 2, 3 / 4, 1],
  /**
   * While the state is below its maximum size, some of the memory set aside for the state is
   * unused. The backlog may borrow this fraction of the unused memory, on top of `backlogBytesMax`.
   * Borrowing all of the unused memory would be unsafe, because the writes that fill the backlog
   * can also grow the state.
   */
  freeShare: 1 / 4,
  /**
   * The state machine's service (the watches) shares the backlog's memory. Whatever the service
   * uses beyond `freeServiceBytes` is taken from `backlogBytesMax`, but the backlog always keeps
   * `ownShare` of it. Watches alone therefore never cause throttling.
   */
  ownShare: 1 / 3,
  freeServiceBytes: 1 << 20,
  /**
   * Fraction of `backlogBytesMax` that is available while a snapshot is loading. Entries that
   * arrive during the load are not packed into compact blocks, so each entry takes up several times
   * its encoded size in memory.
   */
  loadingShare: 1 / 4,
  /**
   * Measuring the log's size is expensive, so a new measurement is taken only after this fraction
   * of the backlog's capacity has been written. While writes are throttled, the log is also
   * measured every `measureMs`.
   */
  unmeasuredShare: 1 / 64,
  measureMs: 50,
  /**
   * A follower's snapshot counts as advancing for this many election timeouts after its last
   * progress. After that, it may never finish, so writes are not throttled to wait for it.
   */
  recentProgressElectionTimeouts: 3,
} as const;

const fullStep = backlogLimits.stepShares.length;

/** Returns true if work that last made progress at `at` does not count as stalled yet. */
const isRecentProgress = ({ now, settings }: RaftState, at: Millis): boolean =>
  now < addMs(at, backlogLimits.recentProgressElectionTimeouts * settings.timing.electionMsMax);

/** How strongly writes are throttled, and why. */
type Throttling = Slowdown & { readonly step: number };

/** Progress of a snapshot that this server is writing or loading. */
export type SnapshotWork = { readonly kind: "writing" | "loading"; readonly bytes: number };

type BacklogOptions = {
  readonly settings: Pick<
    SnapshotSettings,
    "backlogBytesMax" | "stateBytesMax" | "borrowedStateBytes" | "lagMemoryBytesMax"
  >;
  readonly state: RaftState;
  readonly applier: Pick<Applier, "machine" | "isLoading" | "level">;
};

export class Backlog {
  readonly #options: BacklogOptions;
  /** Each follower's latest request to throttle writes. */
  readonly #requests = new Map<NodeId, { readonly step: number; readonly askedAt: Millis }>();
  /** When this server's own snapshot last made progress. */
  #workedAt: Millis = distantPast;
  #work: SnapshotWork | null = null;
  /**
   * The current throttling step, which is the number of thresholds in `stepShares` that the backlog
   * exceeds.
   */
  #step = 0;
  #roomBytes = Number.POSITIVE_INFINITY;
  /**
   * Bytes of old key versions that count toward the backlog. Old versions stay in memory while a
   * snapshot is in progress. Only the bytes that do not fit in the state's unused memory budget are
   * counted here.
   */
  #heldBytes = 0;
  #measured = { bytes: 0, base: 0, at: distantPast };
  #askAt: Millis = distantPast;

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /** True if the backlog has reached the first throttling threshold. */
  get isLarge(): boolean {
    return this.#step > 0;
  }

  /**
   * Maximum total size of the already applied log entries that are kept in case they are needed
   * again. It is half of the size at which write throttling begins, so these entries alone never
   * trigger throttling.
   */
  get keptLogBytesMax(): number {
    return (backlogLimits.stepShares[0] * this.#roomBytes) / 2;
  }

  /**
   * True if the server must reject new entries because its backlog is full. The server does so only
   * while it is writing or loading a snapshot. Both tasks can finish without new entries, so
   * rejecting entries cannot cause a deadlock.
   */
  get refusesEntries(): boolean {
    return this.#step === fullStep && this.#work !== null;
  }

  /**
   * Updates the backlog's capacity. If a measurement is due, also measures the log, updates the
   * throttling step and returns true. Called on every replica turn.
   */
  measure(journalBytes: number, work: SnapshotWork | null): boolean {
    const { settings, state, applier } = this.#options;
    const { backlogBytesMax, stateBytesMax = 0, borrowedStateBytes = 0 } = settings;
    if (backlogBytesMax === undefined) return false;
    const { freeShare, loadingShare, unmeasuredShare, measureMs, stepShares } = backlogLimits;
    const { log, now, commitIndex } = state;
    if (work !== null && work.bytes > (this.#work?.bytes ?? -1)) this.#workedAt = now;
    this.#work = work;
    const { pacing } = applier.machine;
    const heldBytes = pacing?.heldBytes() ?? 0;
    const freeBytes = Math.max(0, stateBytesMax - (pacing?.memoryBytes() ?? 0)) - heldBytes;
    this.#heldBytes = Math.max(0, -freeBytes);
    const serviceBytes = (pacing?.serviceBytes ?? 0) - backlogLimits.freeServiceBytes;
    const lentBytesMax = (1 - backlogLimits.ownShare) * backlogBytesMax;
    const stateBytes = borrowedStateBytes - Math.max(0, freeBytes);
    const lentBytes = Math.min(Math.max(0, serviceBytes) + Math.max(0, stateBytes), lentBytesMax);
    this.#roomBytes = applier.isLoading
      ? loadingShare * backlogBytesMax
      : backlogBytesMax - lentBytes + freeShare * Math.max(0, freeBytes);

    const measured = { bytes: journalBytes + heldBytes, base: log.base.index, at: now };
    const hasChanged =
      Math.abs(measured.bytes - this.#measured.bytes) >= unmeasuredShare * this.#roomBytes;
    const isDue =
      this.isLarge &&
      (measured.base !== this.#measured.base || now >= addMs(this.#measured.at, measureMs));
    if (!hasChanged && !isDue) return false;
    this.#measured = measured;
    const exceeds = (share: number): boolean =>
      this.#heldBytes > share * this.#roomBytes ||
      this.#oldestWithin(share, commitIndex) > log.base.index;
    this.#step = 0;
    while (this.#step < fullStep && exceeds(stepShares[this.#step]!)) this.#step += 1;
    return true;
  }

  #oldestWithin(share: number, last: LogIndex): LogIndex {
    const bytes = Math.max(0, share * this.#roomBytes - this.#heldBytes);
    return this.#options.state.log.compactionPoint(last, { entries: Infinity, bytes });
  }

  // Methods used on the leader.

  /** Returns true if the committed entries after `index` fit in memory without any throttling. */
  canKeepAfter(index: LogIndex): boolean {
    const { log, commitIndex } = this.#options.state;
    const { lagMemoryBytesMax = this.keptLogBytesMax } = this.#options.settings;
    const retain = { entries: Infinity, bytes: lagMemoryBytesMax };
    return !this.isLarge && index >= log.compactionPoint(commitIndex, retain);
  }

  /**
   * Handles a follower's request to throttle writes. `step` says how strongly to throttle them. The
   * request also shows that the follower's snapshot is making progress.
   */
  onRequest(from: NodeId, step: number): void {
    const { now } = this.#options.state;
    this.#requests.set(from, { step: Math.min(step, fullStep - 1), askedAt: now });
  }

  /** Returns true if a follower has recently reported progress in loading a snapshot. */
  isLoadingSnapshot(id: NodeId): boolean {
    const request = this.#requests.get(id);
    return request?.step === 0 && isRecentProgress(this.#options.state, request.askedAt);
  }

  /**
   * How strongly this leader should throttle writes (`step`), and why. Null if no throttling is
   * needed.
   */
  get slowdown(): Throttling | null {
    const { role, settings } = this.#options.state;
    if (role.kind !== "leader") return null;
    if (this.refusesEntries) return { step: fullStep, cause: "snapshot", node: settings.me };
    const step = Math.min(this.#step, fullStep - 1);
    let result: Throttling | null =
      step > 0 ? { step, cause: "snapshot", node: settings.me } : null;
    for (const node of this.#requests.keys()) {
      const step = this.#requestedStep(node);
      if (!role.followers.has(node)) this.#requests.delete(node);
      else if (step > (result?.step ?? 0) && step <= this.#quorumStep)
        result = { step, cause: "snapshot", node };
    }
    return result;
  }

  #requestedStep(id: NodeId): number {
    const { now, settings } = this.#options.state;
    const request = this.#requests.get(id);
    if (request === undefined) return 0;
    return now < addMs(request.askedAt, settings.timing.electionMsMin) ? request.step : 0;
  }

  /**
   * The lowest throttling step that satisfies a quorum of voters that have caught up. A follower
   * that asks for more protects itself by refusing entries, and catches up later.
   */
  get #quorumStep(): number {
    const { state } = this.#options;
    const stepOf = (id: NodeId): number =>
      id === state.settings.me || isCaughtUp(state, id) ? this.#requestedStep(id) : fullStep;
    return -quorumValue(state.membership.current, (id) => -stepOf(id));
  }

  // Methods used on a follower.

  /**
   * Returns the throttling request to send to the leader, or null if no request is due.
   *
   * A follower that is loading a snapshot requests step 0 (no throttling), just to tell the leader
   * that loading is still making progress. This follower does not need throttling, because it can
   * reject new entries once its own backlog is full. The leader still has those entries, and only
   * needs to know that the follower has not stalled.
   */
  drainRequest(): { readonly to: NodeId; readonly step: number } | null {
    const { state } = this.#options;
    const work = this.#work;
    if (work === null || state.now < this.#askAt) return null;
    const to = knownLeader(state);
    if (to === null || to === state.settings.me || !isRecentProgress(state, this.#workedAt))
      return null;
    if (work.kind === "writing" && !this.isLarge) return null;
    this.#askAt = addMs(state.now, backlogLimits.measureMs);
    return { to, step: work.kind === "loading" ? 0 : this.#step };
  }
}
