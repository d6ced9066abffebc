/** Divides the changes of an import or a restore into batches. */

import { batchKeysMax } from "./destination.ts";
import type { KeyChange } from "./live-keys.ts";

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
