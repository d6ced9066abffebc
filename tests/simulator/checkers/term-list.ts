/**
 * The terms of consecutive log entries. Unlike an array, the list can begin at any index, also
 * above 2^32.
 */
import type { Term } from "../../../src/base/ids.ts";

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

  /** Replaces the list by one that begins with this entry. */
  restart(index: number, term: Term): void {
    this.#first = index;
    this.#terms = [term];
  }
}
