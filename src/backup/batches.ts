/** Divides the changes of an import or a restore into batches. */

import type { Revision } from "../base/ids.ts";
import type { SavedLease } from "./export-format.ts";

/**
 * A key to write or delete. If `value` is null, the key is deleted, and `lease` is its current
 * lease.
 */
export type KeyChange = {
  readonly key: string;
  readonly value: Uint8Array | null;
  readonly lease?: SavedLease | undefined;
  /** True if the key is known to exist in the destination store. */
  readonly exists?: boolean;
  /**
   * Writes the key only if it still has this revision, where 0 means that it does not exist. Null
   * means that the key is already known to have changed.
   */
  readonly ifRevision?: Revision | null | undefined;
};

/** Maximum number of keys in a batch, which keeps each transaction short. */
export const batchKeysMax = 512;

/**
 * Maximum total size of the keys and values in a batch. A single key-value pair that exceeds this
 * size is sent in a separate batch.
 */
export const batchBytesMax = 256 * 1024;

export class Batches {
  #changes: KeyChange[] = [];
  #bytes = 0;
  readonly #keysMax: number;

  constructor(keysMax = batchKeysMax) {
    this.#keysMax = keysMax;
  }

  /**
   * Adds a change to the current batch and returns null. If the change does not fit, this method
   * instead puts the change in a new batch and returns the full batch.
   */
  add(change: KeyChange): readonly KeyChange[] | null {
    const bytes = change.key.length + (change.value?.length ?? 0);
    const { length } = this.#changes;
    const isFull = length === this.#keysMax || (length > 0 && this.#bytes + bytes > batchBytesMax);
    const previous = isFull ? this.take() : null;
    this.#changes.push(change);
    this.#bytes += bytes;
    return previous;
  }

  take(): readonly KeyChange[] {
    const changes = this.#changes;
    this.#changes = [];
    this.#bytes = 0;
    return changes;
  }
}
