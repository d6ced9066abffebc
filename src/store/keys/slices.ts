/**
 * One command can change millions of keys. They are changed in slices, between which the server sends its heartbeats. The reply
 * is known before, and nothing reads the store until the last slice (replica/applier.ts), so slices do not show in the state.
 */

/** Keys in one slice. They take about 5 ms. */
export const sliceKeysDefault = 2000;

export class Slices {
  readonly #keysMax: number;
  readonly #queue: { readonly count: number; readonly change: (at: number) => void }[] = [];
  /** The next change of the first item in the queue. */
  #next = 0;

  constructor(keysMax: number = sliceKeysDefault) {
    this.#keysMax = keysMax;
  }

  get hasWork(): boolean {
    return this.#queue.length > 0;
  }

  /** Calls `change` for 0 to `count` - 1, after all earlier changes: at once if they are few, otherwise in `advance`. */
  add(count: number, change: (at: number) => void): void {
    if (this.hasWork || count > this.#keysMax) this.#queue.push({ count, change });
    else for (let at = 0; at < count; at++) change(at);
  }

  advance(): void {
    for (let left = this.#keysMax; left > 0 && this.hasWork; ) {
      const { count, change } = this.#queue[0]!;
      for (; this.#next < count && left > 0; left--) change(this.#next++);
      if (this.#next < count) return;
      this.#queue.shift();
      this.#next = 0;
    }
  }
}
