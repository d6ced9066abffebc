/**
 * The terms of consecutive log entries. Unlike an array, the list can start at any index, even one
 * above 2^32.
 */
import type { Term } from "../../../../src/base/ids.ts";

export class TermList {
  #first: number;
  #terms: Term[];

  constructor(index: number, term: Term) {
    this.#first = index;
    this.#terms = [term];
  }

  get lastIndex(): number {
    return this.#first + this.#terms.length - 1;
  }

  at(index: number): Term | undefined {
    return this.#terms[index - this.#first];
  }

  push(term: Term): void {
    this.#terms.push(term);
  }

  /** Removes all entries after `last`. */
  truncate(last: number): void {
    this.#terms.length = Math.min(this.#terms.length, Math.max(0, last + 1 - this.#first));
  }

  /** Clears the list and starts it again with the given entry. */
  restart(index: number, term: Term): void {
    this.#first = index;
    this.#terms = [term];
  }
}
