/**
 * Decides when the state has shrunk so much that it deserves a snapshot. Deletes write little to the journal, so without
 * this the files, and the memory for a start, would keep the size of the deleted data.
 */
import { addMs, type Millis, noDeadline } from "../../base/ids.ts";

export const shrinkLimits = {
  /** The state must lose this share of its remaining size. */
  shareMin: 1 / 5,
  /** A large delete consists of many entries. Most of them should come before the snapshot. */
  delayMs: 5000,
} as const;

export class ShrinkDetector {
  /** When the snapshot should start. */
  dueAt: Millis = noDeadline;
  readonly #lostBytesMin: number;
  /** The largest size since the last snapshot. */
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

  /** A snapshot of the state with this size will replace the files. */
  reset(bytes: number): void {
    this.#peakBytes = bytes;
    this.dueAt = noDeadline;
  }
}
