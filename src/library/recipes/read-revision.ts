/**
 * The revision at which one attempt of a transaction reads. The first read determines it.
 *
 * Other clients' traffic can compact that revision while a slow attempt is still running. The
 * attempt then moves to the current revision, provided that everything it has read is the same
 * there. Its reads are therefore still those of one revision.
 */
import { hasCode } from "../errors.ts";

/** @internal What `ReadRevision` needs from its transaction. */
export type RevisionOwner = {
  /** Resolves when the first read may be sent. */
  readonly beforeReads: () => Promise<void>;
  /** Returns the current revision. Throws if anything that the attempt has read differs there. */
  readonly validateReads: () => Promise<number>;
  /** Called if a read fails because even a new revision was compacted before it could be read. */
  readonly onUnreadable: () => void;
};

/** How often one read may move the revision. */
const movesPerReadMax = 2;

/** @internal */
export class ReadRevision {
  readonly #owner: RevisionOwner;
  /** Resolves to the revision, or to 0 if no read has succeeded yet. Null before the first read. */
  #revision: Promise<number> | null = null;
  /** The number of moves that have begun. */
  #moves = 0;

  constructor(owner: RevisionOwner) {
    this.#owner = owner;
  }

  get hasRead(): boolean {
    return this.#revision !== null;
  }

  /**
   * Sends a read with the revision, or with 0 if this read is to determine the revision. Call it
   * inside `atOneRevision`.
   */
  send<Result extends { readonly revision: number }>(
    read: (at: number) => Promise<Result>,
  ): Promise<Result> {
    // Later reads wait only until the first read has determined the revision, and then run
    // concurrently.
    const before = this.#revision ?? this.#owner.beforeReads().then(() => 0);
    const result = before.then(read);
    this.#revision = before.then(
      (at) =>
        at ||
        result.then(
          ({ revision }) => revision,
          () => 0,
        ),
    );
    // Avoid an unhandled rejection if no later read awaits this promise. `result` still reports the
    // error.
    this.#revision.catch(() => undefined);
    return result;
  }

  /**
   * Runs `read`, and repeats it if the revision has moved meanwhile. The caller must add the result
   * to its read set without waiting for anything else, so that the next move validates it.
   */
  async atOneRevision<Result>(read: () => Promise<Result>): Promise<Result> {
    for (let ownMoves = 0; ;) {
      const moves = this.#moves;
      try {
        const result = await read();
        if (moves === this.#moves) return result;
      } catch (error) {
        if (!hasCode(error, "revision-unavailable")) throw error;
        if (ownMoves === movesPerReadMax) {
          this.#owner.onUnreadable();
          throw error;
        }
        ownMoves += 1;
        if (moves === this.#moves) this.#move();
      }
    }
  }

  /** If the move fails, so do the reads that wait for it. A later read tries again. */
  #move(): void {
    const former = this.#revision;
    this.#moves += 1;
    this.#revision = this.#owner.validateReads();
    this.#revision.catch(() => {
      this.#revision = former;
    });
  }
}
