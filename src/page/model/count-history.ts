/**
 * History of each queue's job counts, sampled while the web UI is open. The store does not keep
 * this history itself.
 */

export const chartedStates = ["waiting", "delayed", "running", "failed"] as const;

export type Counts = Readonly<Record<(typeof chartedStates)[number], number>>;
export type CountSample = Counts & { readonly at: number };

export const historyLimits = { samplesMax: 600, queuesMax: 200 } as const;

export class CountHistory {
  /** Samples by queue name, ordered from the least to the most recently updated queue. */
  readonly #samples = new Map<string, readonly CountSample[]>();

  of(queue: string): readonly CountSample[] {
    return this.#samples.get(queue) ?? [];
  }

  /**
   * Adds a sample to a queue's history. When the history is full, every other sample in the older
   * half is dropped. The remaining samples still cover the whole time span.
   */
  add(queue: string, sample: CountSample): void {
    const { samplesMax, queuesMax } = historyLimits;
    const earlier = this.of(queue).filter(({ at }) => at < sample.at);
    const isFull = earlier.length >= samplesMax;
    const kept = earlier.filter((_, at) => !isFull || at % 2 === 0 || at >= samplesMax / 2);
    this.#samples.delete(queue);
    this.#samples.set(queue, [...kept, sample]);
    if (this.#samples.size > queuesMax) this.#samples.delete(this.#samples.keys().next().value!);
  }
}
