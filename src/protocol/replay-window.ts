/**
 * Detects duplicate datagrams with a sliding window over their 32-bit sequence numbers, as in IPsec
 * (RFC 6479). Numbers that are too old for the window are treated as duplicates.
 */
const wordShift = 5;
const wordBits = 1 << wordShift;
const words = 64;

/**
 * Size of the window. A datagram is dropped if its number is at least this far behind the highest
 * one seen.
 */
export const replayWindowSize = (words - 1) * wordBits;

export class ReplayWindow {
  #highest = 0;
  /**
   * Bitmap of the numbers seen. It is a ring buffer, so numbers that are `words * wordBits` apart
   * share a bit.
   */
  readonly #seen = new Uint32Array(words);

  isRepeated(number: number): boolean {
    if (number > this.#highest) return false;
    if (this.#highest - number >= replayWindowSize) return true;
    return (this.#seen[wordOf(number)]! & bitOf(number)) !== 0;
  }

  /**
   * Marks a number as seen. Call it only for authenticated datagrams, because a forged number would
   * move the window.
   */
  add(number: number): void {
    const added = (number >>> wordShift) - (this.#highest >>> wordShift);
    for (let step = 0; step < added && step < words; step++) {
      this.#seen[wordOf(number - step * wordBits)] = 0;
    }
    this.#seen[wordOf(number)]! |= bitOf(number);
    if (number > this.#highest) this.#highest = number;
  }
}

const wordOf = (number: number): number => (number >>> wordShift) % words;
const bitOf = (number: number): number => 1 << (number % wordBits);
