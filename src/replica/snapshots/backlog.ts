/**
 * Bounds the *backlog*: the committed log in memory, and the replaced versions that a snapshot in progress still needs. It grows
 * while a snapshot is written, sent or loaded, and while a follower lags. As it fills its room, the leader slows writes in two
 * steps (log-throttle.ts). A follower whose own snapshot fills its room asks the leader for the same. If the room is used up
 * nevertheless, a leader stops waiting for a follower. Until its own snapshot is complete, a leader then takes only the writes
 * of locks, and a follower no entries.
 */
import {
  addMs,
  distantPast,
  featureLevel,
  type LogIndex,
  type Millis,
  type NodeId,
} from "../../base/ids.ts";
import type { Slowdown } from "../../machine/slowdown.ts";
import { knownLeader, type RaftState } from "../../raft/state.ts";
import type { Applier } from "../applier.ts";
import type { SnapshotSettings } from "./snapshot-file.ts";

export const backlogLimits = {
  /** The shares of the room at which the two steps begin, and at which it is used up. */
  stepShares: [1 / 2, 3 / 4, 1],
  /** The room is the budget, and this share of what the state leaves free. The same writes can also fill the state. */
  freeShare: 1 / 4,
  /** The entries that wait for a snapshot to be loaded are not packed, so they take several times their size. */
  loadingShare: 1 / 4,
  /** Measuring the log takes time. It is done after this share of the room was written, and at an interval in a step. */
  unmeasuredShare: 1 / 64,
  measureMs: 50,
  /** Work that has not advanced for this many election timeouts slows no writes: it may never end. */
  stalledElectionTimeouts: 3,
} as const;

/** Earlier releases do not know the request of a follower. */
const requestLevel = featureLevel(3);

const fullStep = backlogLimits.stepShares.length;

/** Tells whether a number has grown recently. */
class Progress {
  #mark = 0;
  #at: Millis = distantPast;

  note(now: Millis): void {
    this.#at = now;
  }

  observe(now: Millis, mark: number): void {
    if (mark > this.#mark) this.#at = now;
    this.#mark = mark;
  }

  isRecent({ now, settings }: RaftState): boolean {
    const ms = backlogLimits.stalledElectionTimeouts * settings.timing.electionMsMax;
    return now < addMs(this.#at, ms);
  }
}

type Follower = { readonly progress: Progress; step: number; askedAt: Millis };

/** The snapshot that this server writes or loads. */
export type SnapshotWork = { readonly kind: "writing" | "loading"; readonly bytes: number };

type BacklogOptions = {
  readonly settings: Pick<SnapshotSettings, "backlogBytesMax" | "stateBytesMax">;
  readonly state: RaftState;
  readonly applier: Pick<Applier, "machine" | "isLoading" | "level">;
};

export class Backlog {
  readonly #options: BacklogOptions;
  readonly #followers = new Map<NodeId, Follower>();
  readonly #ownProgress = new Progress();
  #work: SnapshotWork | null = null;
  /** The number of `stepShares` that are exceeded. */
  #step = 0;
  #roomBytes = Number.POSITIVE_INFINITY;
  /** The part of the backlog that is not the log. */
  #heldBytes = 0;
  #measured = { bytes: 0, base: 0, at: distantPast };
  /** The follower that holds the oldest entry. */
  #lagging: NodeId | null = null;
  #askAt: Millis = distantPast;

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /** Whether the backlog has reached the first step. */
  get isLarge(): boolean {
    return this.#step > 0;
  }

  /** What the log keeps although nothing needs it must not slow writes. */
  get keptLogBytesMax(): number {
    return (backlogLimits.stepShares[0] * this.#roomBytes) / 2;
  }

  /** Only a snapshot of its own makes a server refuse, because that ends without further entries. */
  get refusesEntries(): boolean {
    return this.#step === fullStep && this.#work !== null;
  }

  /** Called in each turn. Returns whether it has measured the log. */
  measure(journalBytes: number, work: SnapshotWork | null): boolean {
    const { settings, state, applier } = this.#options;
    const { backlogBytesMax, stateBytesMax = 0 } = settings;
    if (backlogBytesMax === undefined) return false;
    const { freeShare, loadingShare, unmeasuredShare, measureMs, stepShares } = backlogLimits;
    const { log, now, commitIndex } = state;
    this.#work = work;
    this.#ownProgress.observe(now, work === null ? 0 : 1 + work.bytes);
    const { pacing } = applier.machine;
    const heldBytes = pacing?.heldBytes() ?? 0;
    const freeBytes = Math.max(0, stateBytesMax - (pacing?.memoryBytes() ?? 0)) - heldBytes;
    this.#heldBytes = Math.max(0, -freeBytes);
    this.#roomBytes = applier.isLoading
      ? loadingShare * backlogBytesMax
      : backlogBytesMax + freeShare * Math.max(0, freeBytes);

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

  // On the leader.

  /** `mark` grows as the follower advances; null: it has waited for this server until now. */
  observe(id: NodeId, mark: number | null): void {
    const { now } = this.#options.state;
    const { progress } = this.#follower(id);
    if (mark === null) progress.note(now);
    else progress.observe(now, mark);
  }

  /** Whether the log up to `last` is kept for a follower that has everything up to `index`. */
  holdsLog(id: NodeId, { index, last }: { index: LogIndex; last: LogIndex }): boolean {
    if (!this.isLarge) return true;
    if (!this.#follower(id).progress.isRecent(this.#options.state)) return false;
    return index >= this.#oldestWithin(1, last);
  }

  /** null: no follower holds more of the log than is kept anyway. */
  setLagging(id: NodeId | null): void {
    this.#lagging = id;
  }

  /** A follower reports that its snapshot advances, and the step that it needs. */
  onRequest(from: NodeId, step: number): void {
    const { now } = this.#options.state;
    const follower = this.#follower(from);
    follower.progress.note(now);
    follower.step = Math.min(step, fullStep - 1);
    follower.askedAt = now;
  }

  #follower(id: NodeId): Follower {
    const known = this.#followers.get(id);
    if (known !== undefined) return known;
    const follower = { progress: new Progress(), step: 0, askedAt: distantPast };
    this.#followers.set(id, follower);
    return follower;
  }

  /** How much, and why, this leader is to slow writes. */
  get slowdown(): (Slowdown & { readonly step: number }) | null {
    const { role, now, settings } = this.#options.state;
    if (role.kind !== "leader") return null;
    if (this.refusesEntries) return { step: fullStep, cause: "snapshot", node: settings.me };
    const step = Math.min(this.#step, fullStep - 1);
    let result: (Slowdown & { step: number }) | null = null;
    if (step > 0 && this.#lagging !== null) result = { step, cause: "lag", node: this.#lagging };
    else if (step > 0) result = { step, cause: "snapshot", node: settings.me };
    for (const [node, { step, askedAt }] of this.#followers) {
      if (!role.followers.has(node)) this.#followers.delete(node);
      else if (step > (result?.step ?? 0) && now < addMs(askedAt, settings.timing.electionMsMin))
        result = { step, cause: "snapshot", node };
    }
    return result;
  }

  // On a follower.

  /**
   * The step to ask the leader for now; null: no message is due. A follower that loads a snapshot asks for step 0: the leader
   * has the entries, and only needs to know that it is worth waiting.
   */
  drainRequest(): { readonly to: NodeId; readonly step: number } | null {
    const { state, applier } = this.#options;
    const work = this.#work;
    if (work === null || state.now < this.#askAt || applier.level < requestLevel) return null;
    const to = knownLeader(state);
    if (to === null || to === state.settings.me || !this.#ownProgress.isRecent(state)) return null;
    if (work.kind === "writing" && !this.isLarge) return null;
    this.#askAt = addMs(state.now, backlogLimits.measureMs);
    return { to, step: work.kind === "loading" ? 0 : this.#step };
  }
}
