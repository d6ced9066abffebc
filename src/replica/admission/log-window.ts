/**
 * Bounds the work that the leader has proposed but not applied. The log is first in, first out, so
 * every new write waits for all of that work.
 *
 * The window must also keep the server busy while entries wait for the network and the disks, so it
 * grows with the commit latency. That latency is measured only for an entry that finds the window
 * almost empty. Otherwise it would include the wait behind other entries, and the window would feed
 * its own growth.
 *
 * A disk can also become slow during a burst. The window is then stretched by the time that the
 * leader has waited idly, as far as its own fsyncs explain that wait. Other waits do not count,
 * because on a saturated link a wider window would only delay the other clients.
 */
import { assert } from "../../base/assert.ts";
import type { LogIndex, Millis, Term } from "../../base/ids.ts";
import type { RaftState } from "../../raft/state.ts";
import type { EntryId } from "../../raft/types.ts";
import { workLimits } from "./limits.ts";

/** The lowest of this many samples counts, so that a single stall does not widen the window. */
const samplesMax = 4;
/**
 * The window grows by three times the commit latency, because an entry can wait for two syncs, and
 * a server can be faster than the estimates assume.
 */
const windowUsPerLatencyMs = 3000;

/** With slow commits, even a trickle of small writes keeps the window from becoming empty. */
const almostEmptyUs = workLimits.windowUs / 8;

/**
 * A stretched window holds no more bytes than large values can put into an ordinary one, because
 * more bytes could make the fsyncs slower still.
 */
const stretch = { ignoredMsMax: 100, bytesMax: 4 << 20 } as const;

type WindowEntry = Pick<EntryId, "term"> & { readonly windowUs: number; readonly bytes: number };

type State = Pick<RaftState, "term" | "commitIndex">;

export class LogWindow {
  /** The duration of the journal's latest fsync. */
  syncMs = 0;
  readonly #state: State;
  #term: Term;
  #usedUs = 0;
  #usedBytes = 0;
  #baseUs: number = workLimits.windowUs;
  #sizeUs: number = workLimits.windowUs;
  /** The entry whose commit latency is being measured. */
  #timed: { readonly index: LogIndex; readonly proposedAt: Millis } | null = null;
  readonly #latenciesMs = new Float64Array(samplesMax).fill(Number.POSITIVE_INFINITY);
  #nextSample = 0;
  /** When the window filled up, or null if an entry has left it since. */
  #fullSince: Millis | null = null;
  /** The longest time that the window has stayed full since it was last almost empty. */
  #waitedMs = 0;

  constructor(state: State) {
    this.#state = state;
    this.#term = state.term;
  }

  /** Follows the term and the commit index. Call it before proposing in each turn. */
  advance(now: Millis): void {
    const { term, commitIndex } = this.#state;
    if (term !== this.#term) {
      // The entries of an earlier term may have been truncated, so they may never be applied.
      this.#term = term;
      this.#usedUs = 0;
      this.#usedBytes = 0;
      this.#timed = null;
      this.#fullSince = null;
    }
    if (this.#usedUs <= almostEmptyUs) this.#waitedMs = 0;
    else if (this.#fullSince !== null)
      this.#waitedMs = Math.max(this.#waitedMs, now - this.#fullSince);
    if (this.#timed === null || commitIndex < this.#timed.index) return;
    this.#latenciesMs[this.#nextSample] = now - this.#timed.proposedAt;
    this.#nextSample = (this.#nextSample + 1) % samplesMax;
    this.#timed = null;
    let latencyMs = Number.POSITIVE_INFINITY;
    for (let at = 0; at < samplesMax; at++) latencyMs = Math.min(latencyMs, this.#latenciesMs[at]!);
    this.#sizeUs = this.#baseUs + windowUsPerLatencyMs * latencyMs;
  }

  /** Lifts the limit, so that a server that is stopping completes the writes it has accepted. */
  lift(): void {
    this.#baseUs = Number.POSITIVE_INFINITY;
    this.#sizeUs = Number.POSITIVE_INFINITY;
  }

  get isLifted(): boolean {
    return this.#baseUs === Number.POSITIVE_INFINITY;
  }

  /** Small writes get extra space, so they need not wait for a large write to leave the window. */
  hasSpaceFor(workUs: number): boolean {
    const share = workUs <= workLimits.smallUs ? 1.5 : 1;
    if (this.#usedUs < share * this.#sizeUs) return true;
    const latencyMs = Math.min(this.syncMs, this.#waitedMs);
    if (latencyMs <= stretch.ignoredMsMax || this.#usedBytes >= share * stretch.bytesMax)
      return false;
    return this.#usedUs < share * (this.#baseUs + windowUsPerLatencyMs * latencyMs);
  }

  /**
   * Adds an entry, and returns the amount to pass to `remove`. An entry takes at most a third of the
   * window. While it is applied, a second one can then be acknowledged and a third one sent.
   */
  add(index: LogIndex, workUs: number, now: Millis, bytes: number): number {
    const isTimed = this.#usedUs === 0 || (this.#timed === null && this.#usedUs <= almostEmptyUs);
    if (isTimed) this.#timed = { index, proposedAt: now };
    const windowUs = Math.ceil(Math.min(workUs, this.#sizeUs / 3));
    this.#usedUs += windowUs;
    this.#usedBytes += bytes;
    if (this.#usedUs >= this.#sizeUs) this.#fullSince ??= now;
    return windowUs;
  }

  remove({ term, windowUs, bytes }: WindowEntry): void {
    if (term !== this.#term) return;
    this.#usedUs -= windowUs;
    this.#usedBytes -= bytes;
    this.#fullSince = null;
    assert(this.#usedUs >= 0 && this.#usedBytes >= 0, "an entry leaves the window only once");
  }
}
