/**
 * Splits large commands into slices. One command can change millions of keys, and slicing lets the
 * node send heartbeats while it applies such a command. The reply is computed up front, and nothing
 * reads the store until the last slice has run (replica/applier.ts). Clients therefore never see a
 * partly applied command.
 */

/**
 * Default number of keys per slice. A slice of this size takes about 5 ms. All nodes must use the same
 * number, because it decides whether a put precedes the drops that make space for it in its revision.
 */
export const sliceKeysDefault = 2000;

export class Slices {
  readonly #keysMax: number;
  readonly #queue: { readonly count: number; readonly change: (at: number) => void }[] = [];
  /** The index of the next change to run, counted within the first item of `#queue`. */
  #next = 0;

  constructor(keysMax: number = sliceKeysDefault) {
    this.#keysMax = keysMax;
  }

  get hasWork(): boolean {
    return this.#queue.length > 0;
  }

  /**
   * Calls `change` for each index from 0 to `count - 1`, after all previously added changes. The
   * calls run immediately if they fit in one slice and nothing is queued. Otherwise, `advance` runs
   * them.
   */
  add(count: number, change: (at: number) => void): void {
    if (this.hasWork || count > this.#keysMax) this.#queue.push({ count, change });
    else for (let at = 0; at < count; at++) change(at);
  }

  advance(): void {
    for (let left = this.#keysMax; left > 0 && this.hasWork;) {
      const { count, change } = this.#queue[0]!;
      for (; this.#next < count && left > 0; left--) change(this.#next++);
      if (this.#next < count) return;
      this.#queue.shift();
      this.#next = 0;
    }
  }
}
