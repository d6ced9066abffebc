/** Estimates the smoothed round-trip time and its deviation, as TCP does (RFC 6298). */
export class RoundTrip {
  /** The smoothed round-trip time, or null before the first sample. */
  meanMs: number | null = null;
  #deviationMs = 0;

  addSample(ms: number): void {
    if (this.meanMs === null) {
      this.meanMs = ms;
      this.#deviationMs = ms / 2;
      return;
    }
    this.#deviationMs += (Math.abs(ms - this.meanMs) - this.#deviationMs) / 4;
    this.meanMs += (ms - this.meanMs) / 8;
  }

  /**
   * Returns a timeout that is long enough for almost all round trips, clamped between `min` and
   * `max`. Returns `initial` if no round trip has been measured yet.
   */
  timeoutMs(bounds: {
    readonly initial: number;
    readonly min: number;
    readonly max: number;
  }): number {
    if (this.meanMs === null) return bounds.initial;
    return Math.min(bounds.max, Math.max(bounds.min, this.meanMs + 4 * this.#deviationMs));
  }
}
