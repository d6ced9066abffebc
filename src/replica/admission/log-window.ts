/**
 * Bounds the work that the leader has proposed but not applied. The log is first in, first out, so
 * every new write waits for all of that work.
 *
 * The window must also keep the server busy while entries wait for the network and the disks, so it
 * grows with the commit latency. That latency is measured only for an entry that finds the window
 * almost empty. Otherwise it would include the wait behind other entries, and the window would feed
 * its own growth. If commits become slow while the window is full, it is stretched instead
 * (window-stretch.ts).
 */
import { assert } from "../../base/assert.ts";
import type { LogIndex, Millis, NodeId, Term } from "../../base/ids.ts";
import type { HeartbeatResponse } from "../../raft/message.ts";
import { tallyVotes } from "../../raft/quorum.ts";
import type { RaftState } from "../../raft/state.ts";
import type { EntryId } from "../../raft/types.ts";
import { workLimits } from "./limits.ts";
import { type CommitSample, WindowStretch } from "./window-stretch.ts";

export type WindowUse = { readonly sizeUs: number; readonly usedUs: number };

/** The lowest of this many samples counts, so that a single stall does not widen the window. */
const samplesMax = 4;

/** With slow commits, even a trickle of small writes keeps the window from becoming empty. */
const almostEmptyUs = workLimits.windowUs / 8;

/**
 * A stretched window holds no more bytes than large values can put into an ordinary one, because
 * more bytes could make the fsyncs slower still.
 */
const stretchedBytesMax = 4 << 20;

type WindowEntry = Pick<EntryId, "term"> & {
  readonly windowUs: number;
  readonly bodyBytes: number;
};

type TimedEntry = CommitSample & {
  readonly index: LogIndex;
  readonly proposedAt: Millis;
  /** The servers that are known to have the entry in their logs. */
  holders: Set<NodeId> | null;
  /** When those servers became a quorum. */
  syncingSince: Millis | null;
};

type State = Pick<RaftState, "term" | "commitIndex" | "membership">;

export class LogWindow {
  readonly stretch = new WindowStretch();
  readonly #state: State;
  readonly #deliveryMs: () => number;
  #term: Term;
  #usedUs = 0;
  #usedBytes = 0;
  #baseUs: number = workLimits.windowUs;
  #sizeUs: number = workLimits.windowUs;
  #stretchedUs: number = workLimits.windowUs;
  /** The entry whose commit latency is being measured. */
  #timed: TimedEntry | null = null;
  readonly #latenciesMs = new Float64Array(samplesMax).fill(Number.POSITIVE_INFINITY);
  #nextSample = 0;
  /** The start of the latest turn, or null if that turn had a backlog of work. */
  #idleSince: Millis | null = null;

  /** `deliveryMs` returns how long messages have been waiting for delivery to a quorum. */
  constructor(state: State, deliveryMs: () => number) {
    this.#deliveryMs = deliveryMs;
    this.#state = state;
    this.#term = state.term;
  }

  /** Follows the term and the commit index. Call it before proposing in each turn. */
  advance(now: Millis, applied: LogIndex): void {
    const { term, commitIndex } = this.#state;
    if (term !== this.#term) {
      // The entries of an earlier term may have been truncated, so they may never be applied.
      this.#term = term;
      this.#usedUs = 0;
      this.#usedBytes = 0;
      this.#timed = null;
    }
    const timed = this.#timed;
    if (timed !== null) {
      timed.idleMs += now - (this.#idleSince ?? now);
      timed.syncingMs = now - (timed.syncingSince ?? now);
      if (this.#usedUs >= this.#sizeUs) {
        timed.deliveryMs = Math.max(timed.deliveryMs, this.#deliveryMs());
        this.stretch.onWaiting(timed);
      }
      if (commitIndex >= timed.index) this.#measure(timed, now);
    }
    this.#idleSince = applied < commitIndex ? null : now;
    this.#stretchedUs = this.#baseUs + this.stretch.extraUs(now);
  }

  #measure(timed: TimedEntry, now: Millis): void {
    const totalMs = now - timed.proposedAt;
    this.#timed = null;
    this.stretch.onCommitted(totalMs, timed);
    if (timed.aheadUs > almostEmptyUs) return;
    this.#latenciesMs[this.#nextSample] = totalMs;
    this.#nextSample = (this.#nextSample + 1) % samplesMax;
    let latencyMs = Number.POSITIVE_INFINITY;
    for (let at = 0; at < samplesMax; at++) latencyMs = Math.min(latencyMs, this.#latenciesMs[at]!);
    this.#sizeUs = this.#baseUs + workLimits.windowUsPerLatencyMs * latencyMs;
  }

  /**
   * Tells slow disks from overloaded followers. A heartbeat's response covers entries that are not
   * synced yet, but not those that a follower holds back (held-appends.ts).
   */
  onHeartbeatResponse({ from, to, term, matchIndex }: HeartbeatResponse, now: Millis): void {
    const timed = this.#timed;
    if (timed === null || term !== this.#term || matchIndex < timed.index) return;
    const holders = timed.holders ?? new Set([to]);
    timed.holders = holders.add(from);
    if (tallyVotes(this.#state.membership.current, (id) => holders.has(id)) === "won")
      timed.syncingSince ??= now;
  }

  /** Call it after `advance`. Reading a flood of requests must not be mistaken for a slow disk. */
  onFlooded(): void {
    this.#idleSince = null;
  }

  /** Lifts the limit, so that a server that is stopping completes the writes it has accepted. */
  lift(): void {
    this.#baseUs = Number.POSITIVE_INFINITY;
    this.#sizeUs = Number.POSITIVE_INFINITY;
  }

  get usedUs(): number {
    return this.#usedUs;
  }

  get isLifted(): boolean {
    return this.#baseUs === Number.POSITIVE_INFINITY;
  }

  /** Returns the window's field for the node's status. A lifted window has no size to report. */
  describe(): WindowUse | undefined {
    if (this.isLifted) return undefined;
    const sizeUs = Math.round(Math.max(this.#sizeUs, this.#stretchedUs));
    return { sizeUs, usedUs: this.#usedUs };
  }

  /** Small writes get extra space, so they need not wait for a large write to leave the window. */
  hasSpaceFor(workUs: number): boolean {
    const share = workUs <= workLimits.smallUs ? 1.5 : 1;
    if (this.#usedUs < share * this.#sizeUs) return true;
    return this.#usedUs < share * this.#stretchedUs && this.#usedBytes < share * stretchedBytesMax;
  }

  /**
   * Adds an entry, and returns the amount to pass to `remove`. An entry takes at most a third of the
   * window. While it is applied, a second one can then be acknowledged and a third one sent.
   */
  add(index: LogIndex, workUs: number, now: Millis, bodyBytes: number): number {
    if (this.#usedUs === 0 || this.#timed === null)
      this.#timed = {
        index,
        proposedAt: now,
        aheadUs: this.#usedUs,
        aheadBytes: this.#usedBytes,
        idleMs: 0,
        deliveryMs: 0,
        syncingMs: 0,
        holders: null,
        syncingSince: null,
      };
    const windowUs = Math.ceil(Math.min(workUs, Math.max(this.#sizeUs, this.#stretchedUs) / 3));
    this.#usedUs += windowUs;
    this.#usedBytes += bodyBytes;
    return windowUs;
  }

  remove({ term, windowUs, bodyBytes }: WindowEntry): void {
    if (term !== this.#term) return;
    this.#usedUs -= windowUs;
    this.#usedBytes -= bodyBytes;
    assert(this.#usedUs >= 0 && this.#usedBytes >= 0, "an entry leaves the window only once");
  }
}
