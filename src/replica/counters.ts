/** Named counters and latency histograms, reported in a server's status and metrics. */
import { type Durations, durationBucketsMs } from "../protocol/activity.ts";

export class Counters {
  readonly #counts = new Map<string, number>();

  add(name: string, by = 1): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + by);
  }

  get(name: string): number {
    return this.#counts.get(name) ?? 0;
  }

  /**
   * Returns the counters sorted by name, so that the same counts always produce the same output.
   */
  sorted(): readonly (readonly [string, number])[] {
    return [...this.#counts].sort(([a], [b]) => (a < b ? -1 : 1));
  }
}

/**
 * Histogram of durations. It uses the buckets defined in protocol/activity.ts, whose bounds grow by
 * a factor of the square root of two.
 */
export class DurationCounter {
  readonly #counts = new Array<number>(durationBucketsMs.length + 1).fill(0);
  #sumMs = 0;

  add(ms: number): void {
    const bucket =
      ms <= durationBucketsMs[0]! ? 0 : Math.ceil(2 * Math.log2(ms / durationBucketsMs[0]!));
    const last = this.#counts.length - 1;
    this.#counts[Math.min(bucket, last)]! += 1;
    this.#sumMs += ms;
  }

  get total(): Durations {
    return { counts: [...this.#counts], sumMs: this.#sumMs };
  }
}

export const noDurations: Durations = new DurationCounter().total;
