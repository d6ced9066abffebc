/** The numbers of jobs that the page has read while it was open. The store keeps no such history. */

export const chartedStates = ["waiting", "delayed", "running", "failed"] as const;

export type Counts = Readonly<Record<(typeof chartedStates)[number], number>>;
export type CountSample = Counts & { readonly at: number };

export const historyLimits = { samplesMax: 600, queuesMax: 200 } as const;

export class CountHistory {
  /** The queue that was read last comes last. */
  readonly #samples = new Map<string, readonly CountSample[]>();

  of(queue: string): readonly CountSample[] {
    return this.#samples.get(queue) ?? [];
  }

  /** A full history drops every second sample of its older half, so it still begins where it began. */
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
