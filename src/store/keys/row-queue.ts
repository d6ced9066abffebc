/**
 * A FIFO queue whose rows consist of 32-bit integers. The rows are stored in pages, so the garbage
 * collector has few objects to scan and the queue can grow without copying.
 */
import { assert } from "../../base/assert.ts";

const pageBits = 10;
const pageRows = 1 << pageBits;

export class RowQueue {
  /** Position of the first row. Positions only increase. */
  begin = 0;
  /** Position after the last row. */
  end = 0;
  readonly #columns: number;
  readonly #pages: Int32Array[] = [];
  /** Queue position at which `#pages[0]` starts. */
  #pagesBegin = 0;
  /**
   * The most recently dropped page, kept for reuse so that a queue of constant length never
   * allocates.
   */
  #sparePage: Int32Array | null = null;

  constructor(columns: number) {
    this.#columns = columns;
  }

  push(row: readonly number[]): void {
    const offset = ((this.end - this.#pagesBegin) & (pageRows - 1)) * this.#columns;
    if (offset === 0) {
      this.#pages.push(this.#sparePage ?? new Int32Array(pageRows * this.#columns));
      this.#sparePage = null;
    }
    const page = this.#pages[this.#pages.length - 1]!;
    for (let column = 0; column < this.#columns; column++) page[offset + column] = row[column]!;
    this.end += 1;
  }

  get(position: number, column: number): number {
    const row = this.#rowOf(position);
    return this.#pages[row >> pageBits]![(row & (pageRows - 1)) * this.#columns + column]!;
  }

  set(position: number, column: number, value: number): void {
    const row = this.#rowOf(position);
    this.#pages[row >> pageBits]![(row & (pageRows - 1)) * this.#columns + column] = value;
  }

  dropBefore(position: number): void {
    assert(position <= this.end, "the position is in the queue");
    this.begin = position;
    for (; position - this.#pagesBegin >= pageRows; this.#pagesBegin += pageRows)
      this.#sparePage = this.#pages.shift()!;
  }

  #rowOf(position: number): number {
    assert(position >= this.begin && position < this.end, "the position is in the queue");
    return position - this.#pagesBegin;
  }
}
