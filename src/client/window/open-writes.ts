/**
 * Lets the end of a piece of work wait for the application's writes that were made during it. Like
 * `KeyOrder`, this list drops the closed links in sweeps.
 */
import type { Link } from "../call.ts";
import { onChangeOf } from "../link.ts";

/** The writes with a serial number >= `from` and < `before` that pass the test. */
export type Selection = {
  readonly from: number;
  readonly before: number;
  readonly test: (link: Link) => boolean;
};

const sweptWritesMin = 1024;

export class OpenWrites {
  /** In the order of their serial numbers. */
  #writes: Link[] = [];
  #sweepAt = sweptWritesMin;

  add(serial: number, link: Link): void {
    if (this.#writes.length >= this.#sweepAt) this.sweep();
    link.serial = serial;
    this.#writes.push(link);
  }

  sweep(): void {
    this.#writes = this.#writes.filter((link) => link.state !== "closed");
    this.#sweepAt = Math.max(sweptWritesMin, 2 * this.#writes.length);
  }

  has(selection: Selection): boolean {
    return this.#newestIn(selection) !== null;
  }

  /** Calls `onDone` once no write is selected any more. Returns a function that stops the wait. */
  follow(selection: Selection, onDone: () => void): () => void {
    let { before } = selection;
    let cancel = (): void => undefined;
    // Writes mostly end in order, so the newest one is usually the only one to wait for.
    const waitForNewest = (): void => {
      const newest = this.#newestIn({ ...selection, before });
      if (newest === null) return onDone();
      before = newest.serial + 1;
      cancel = onChangeOf(newest, waitForNewest);
    };
    waitForNewest();
    return () => cancel();
  }

  #newestIn({ from, before, test }: Selection): Link | null {
    const writes = this.#writes;
    let low = 0;
    let high = writes.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (writes[middle]!.serial < before) low = middle + 1;
      else high = middle;
    }
    for (let at = low - 1; at >= 0 && writes[at]!.serial >= from; at--)
      if (test(writes[at]!)) return writes[at]!;
    return null;
  }
}
