/**
 * Bounds the work that the leader has proposed but not applied. The log is first in, first out, so
 * every new write waits for all of that work.
 *
 * The window must also keep the server busy while entries wait for the network and the disks, so it
 * grows with the commit latency. That latency is measured only for an entry that finds the window
 * almost empty. Otherwise it would include the wait behind other entries, and the window would feed
 * its own growth. If commits become slow during a burst, the window therefore grows only afterward.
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

type State = Pick<RaftState, "term" | "commitIndex">;

export class LogWindow {
  readonly #state: State;
  #term: Term;
  #usedUs = 0;
  #baseUs: number = workLimits.windowUs;
  #sizeUs: number = workLimits.windowUs;
  /** The entry whose commit latency is being measured. */
  #timed: { readonly index: LogIndex; readonly proposedAt: Millis } | null = null;
  readonly #latenciesMs = new Float64Array(samplesMax).fill(Number.POSITIVE_INFINITY);
  #nextSample = 0;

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
      this.#timed = null;
    }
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
    return this.#usedUs < (workUs <= workLimits.smallUs ? 1.5 : 1) * this.#sizeUs;
  }

  /**
   * Adds an entry, and returns the amount to pass to `remove`. An entry takes at most a third of the
   * window. While it is applied, a second one can then be acknowledged and a third one sent.
   */
  add(index: LogIndex, workUs: number, now: Millis): number {
    const isTimed = this.#usedUs === 0 || (this.#timed === null && this.#usedUs <= almostEmptyUs);
    if (isTimed) this.#timed = { index, proposedAt: now };
    const windowUs = Math.ceil(Math.min(workUs, this.#sizeUs / 3));
    this.#usedUs += windowUs;
    return windowUs;
  }

  remove({ term, windowUs }: Pick<EntryId, "term"> & { readonly windowUs: number }): void {
    if (term === this.#term) this.#usedUs -= windowUs;
    assert(this.#usedUs >= 0, "an entry leaves the window only once");
  }
}
