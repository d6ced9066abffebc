/**
 * Remembers which keys a restore's question covered: those that have not been written or deleted since.
 *
 * A key that exists shows this by its revision. A missing key has none, so one bit for each saved key
 * records whether it was already missing when the question was asked.
 */
import { noRevision, type Revision } from "../../base/ids.ts";
import type { Difference } from "../difference.ts";

export class CoveredKeys {
  readonly #revision: Revision;
  /** The bits, 32 in each element, in the order of the saved keys. */
  readonly #wasMissing: number[] = [];

  /** `revision` must have been read before the comparison on which the question is based. */
  constructor(revision: Revision) {
    this.#revision = revision;
  }

  /** Returns a function that must be called with each result of the question's comparison, in order. */
  recorder(): (difference: Difference) => boolean {
    return this.#visitor((word, bit) => {
      this.#wasMissing[word] = (this.#wasMissing[word] ?? 0) | bit;
      return true;
    });
  }

  /** Like `recorder`, for a later comparison. The function returns whether the key is covered. */
  checker(): (difference: Difference) => boolean {
    return this.#visitor((word, bit) => ((this.#wasMissing[word] ?? 0) & bit) !== 0);
  }

  #visitor(onMissing: (word: number, bit: number) => boolean): (difference: Difference) => boolean {
    let position = -1;
    return ({ kind, currentRevision }) => {
      if (kind !== "deleted") position += 1;
      if (currentRevision !== noRevision) return currentRevision <= this.#revision;
      return onMissing(position >>> 5, 1 << (position & 31));
    };
  }
}
