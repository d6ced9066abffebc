/**
 * Triggers a snapshot when the state has shrunk substantially. Deletes add little to the journal,
 * so they would not trigger a snapshot on their own. Until the next snapshot, the deleted data
 * still takes up disk space and has to be loaded into memory at startup.
 */
import { addMs, type Millis, noDeadline } from "../../base/ids.ts";

export const shrinkLimits = {
  /** Minimum amount by which the state must shrink, as a fraction of its remaining size. */
  shareMin: 1 / 5,
  /**
   * Delay before the snapshot starts. A large delete spans many log entries, and the delay allows
   * most of them to be applied first.
   */
  delayMs: 5000,
} as const;

export class ShrinkDetector {
  /** The time at which the snapshot should start, or `noDeadline` if none is needed. */
  dueAt: Millis = noDeadline;
  readonly #lostBytesMin: number;
  /** The largest size that the state has had since the last snapshot. */
  #peakBytes: number;

  constructor(options: { readonly snapshotBytes: number; readonly lostBytesMin: number }) {
    this.#peakBytes = options.snapshotBytes;
    this.#lostBytesMin = options.lostBytesMin;
  }

  observe(now: Millis, bytes: number): void {
    if (bytes > this.#peakBytes) this.#peakBytes = bytes;
    const lostBytesMin = Math.max(this.#lostBytesMin, bytes * shrinkLimits.shareMin);
    if (this.#peakBytes - bytes <= lostBytesMin) this.dueAt = noDeadline;
    else if (this.dueAt === noDeadline) this.dueAt = addMs(now, shrinkLimits.delayMs);
  }

  /**
   * Resets the peak size to `bytes`, the size of the state in a new snapshot. Further shrinkage is
   * measured from that size.
   */
  reset(bytes: number): void {
    this.#peakBytes = bytes;
    this.dueAt = noDeadline;
  }
}
