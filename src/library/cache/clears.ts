/**
 * The `clear` calls that are in progress in one client. A large cache is cleared in parts, because
 * deleting it in one request would hold up all other writes. The client's later reads follow only the
 * first request, so they must not return an entry that a later part would delete.
 */

/** @internal `isAtomic` says whether the first request has deleted all entries, and is null until its reply. */
export type Clear = { readonly prefix: string; isAtomic: boolean | null };

const noClears: readonly Clear[] = [];

/** @internal */
export class Clears {
  readonly #running = new Set<Clear>();

  async run(prefix: string, deleteAll: (clear: Clear) => Promise<unknown>): Promise<void> {
    const clear: Clear = { prefix, isAtomic: null };
    this.#running.add(clear);
    try {
      await deleteAll(clear);
    } finally {
      this.#running.delete(clear);
    }
  }

  /** Returns the running calls that cover the key. */
  covering(key: string): readonly Clear[] {
    if (this.#running.size === 0) return noClears;
    return [...this.#running].filter(({ prefix }) => key.startsWith(prefix));
  }
}
