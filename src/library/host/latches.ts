/**
 * Latches are in-process locks that make one client's transactions take turns on contended keys
 * instead of conflicting. Latches are only an optimization. The store still decides whether a
 * transaction commits.
 */

/** @internal */
export type Latch = {
  readonly names: ReadonlySet<string>;
  /** Resolves when all earlier latches on any of these names have been released. */
  readonly ready: Promise<void>;
  /**
   * Releases the latch. This method may be called before `ready` resolves, and may be called more
   * than once. If `releasesAll` is true, all latches queued behind this latch proceed without
   * waiting for each other.
   */
  end(releasesAll?: boolean): void;
};

/** @internal */
export class Latches {
  /** For each name, a promise that resolves when the last latch in its queue is released. */
  readonly #lasts = new Map<string, Promise<boolean>>();

  isTaken(name: string): boolean {
    return this.#lasts.has(name);
  }

  /**
   * Creates a latch and adds it to the queue for each of the given names in one atomic step. Any
   * two latches are thus in the same order in every queue that they share, so latches cannot
   * deadlock.
   */
  join(names: ReadonlySet<string>): Latch {
    const earlier = new Set<Promise<boolean>>();
    for (const name of names) {
      const last = this.#lasts.get(name);
      if (last !== undefined) earlier.add(last);
    }
    let onEnded = (_releasesAll: boolean): void => undefined;
    const ended = new Promise<boolean>((resolve) => (onEnded = resolve));
    for (const name of names) this.#lasts.set(name, ended);
    const leave = (releasesAll: boolean): void => {
      for (const name of names) if (this.#lasts.get(name) === ended) this.#lasts.delete(name);
      onEnded(releasesAll);
    };
    let hasBegun = earlier.size === 0;
    const ready = Promise.all(earlier).then((releases) => {
      hasBegun = true;
      if (releases.includes(true)) leave(true);
    });
    const end = (releasesAll = false): void =>
      hasBegun ? leave(releasesAll) : void ready.then(() => leave(releasesAll));
    return { names, ready, end };
  }
}
