/**
 * Latches: local locks on the keys over which the transactions of one client would conflict. Latches only save work: whether a
 * transaction commits is decided by the store.
 */

/** @internal */
export type Latch = {
  readonly names: ReadonlySet<string>;
  /** Resolves when all earlier latches on these names have ended. */
  readonly ready: Promise<void>;
  /** Can be called before `ready`, and several times. `releasesAll`: the later waiters stop waiting for each other. */
  end(releasesAll?: boolean): void;
};

/** @internal */
export class Latches {
  /** For each name, the end of the last latch in its line. */
  readonly #lasts = new Map<string, Promise<boolean>>();

  isTaken(name: string): boolean {
    return this.#lasts.has(name);
  }

  /** Joins all lines at one moment, so latches cannot wait for each other in a circle. */
  join(names: ReadonlySet<string>): Latch {
    const earlier = new Set([...names].flatMap((name) => this.#lasts.get(name) ?? []));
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
