/**
 * Holds back a read until the writes ahead of it have been answered. A node does not order a read
 * after a write that it has yet to commit, and the two can leave the line together even though the
 * application made them seconds apart.
 *
 * A later write that may change the read's result ends the hold, so that it cannot pass the read. If
 * that write waited instead, alternating reads and writes would each take a round trip.
 */
import type { SendOrder } from "../request.ts";
import type { WrittenKeys } from "./footprint.ts";

/** A run of consecutive writes. It is done once they and all earlier writes have their results. */
type Generation = { count: number; isDone: boolean };

/** The reads of one key that are being held. `count` includes those that have been sent since. */
type Hold = { count: number; isLifted: boolean };

export type Hooks = { readonly order?: () => SendOrder; readonly onEnd: () => void };

export class ReadHolds {
  #newWrites: Generation = { count: 0, isDone: false };
  /** The earlier generations that are not done, oldest first. */
  readonly #oldWrites: Generation[] = [];
  /** The key is null for reads of ranges. */
  readonly #holds = new Map<string | null, Hold>();

  /** Registers a write that is being sent. `onEnd` must be called when it has its result. */
  addWrite(): Hooks {
    const generation = this.#newWrites;
    generation.count += 1;
    const onEnd = (): void => {
      generation.count -= 1;
      while (this.#oldWrites[0]?.count === 0) this.#oldWrites.shift()!.isDone = true;
    };
    return { onEnd };
  }

  /** Registers a read that must see the writes in flight. Returns null if it need not wait. */
  addRead(key: string | null): Hooks | null {
    if (this.#newWrites.count > 0) {
      this.#oldWrites.push(this.#newWrites);
      this.#newWrites = { count: 0, isDone: false };
    }
    const writes = this.#oldWrites.at(-1);
    if (writes === undefined) return null;
    const hold = this.#holds.get(key) ?? { count: 0, isLifted: false };
    this.#holds.set(key, hold);
    hold.count += 1;
    return {
      order: () => (writes.isDone || hold.isLifted ? "any" : "later"),
      onEnd: () => {
        hold.count -= 1;
        if (hold.count === 0 && !hold.isLifted) this.#holds.delete(key);
      },
    };
  }

  get isEmpty(): boolean {
    return this.#holds.size === 0;
  }

  /** Lets the reads go that a write to these keys must not pass. */
  lift(keys: WrittenKeys): void {
    for (const key of keys === "unknown" ? this.#holds.keys() : [null, ...keys]) {
      const hold = this.#holds.get(key);
      if (hold !== undefined) hold.isLifted = true;
      this.#holds.delete(key);
    }
  }
}
