/**
 * Estimates how long the store takes to apply commands and to write a snapshot.
 * replica/snapshots/cost-policy.ts compares these estimates with each other, so their ratios matter
 * more than their absolute values. The estimates are based on measurements of puts and jobs, on
 * both Bun and Node.js.
 */
import type { MachineCosts } from "../machine/state-machine.ts";
import type { Store } from "./store.ts";

/** Estimated cost of each unit of work, in microseconds. */
const prices = {
  /**
   * Cost of a plain put. This is deliberately below the measured cost of 1 µs. Using the measured
   * cost would trigger snapshots so often that put throughput would drop by 5%.
   */
  plainPut: 0.3,
  /**
   * Base cost of any command other than a plain put, including decoding it. Each key that the
   * command modifies adds the cost `change`.
   */
  command: 10,
  change: 10,
  commandByte: 0.002,
  /** Fixed cost of a snapshot, which comes from its fsyncs. */
  snapshot: 5000,
  /** Cost per key, lease or session in a snapshot, on top of the cost of its bytes. */
  snapshotItem: 1,
  /** Cost of encoding one byte of the keys or their history and writing it to disk. */
  snapshotByte: 0.0035,
} as const;

export class StoreCosts implements MachineCosts {
  appliedUs = 0;
  readonly #store: Store;

  constructor(store: Store) {
    this.#store = store;
  }

  addPlainPut(bytes: number): void {
    this.appliedUs += prices.plainPut + bytes * prices.commandByte;
  }

  addCommand(bytes: number): void {
    this.appliedUs += prices.command + bytes * prices.commandByte;
  }

  /**
   * Adds the cost of `count` changed keys. Changed keys are charged separately from the command's
   * size, because a command of a few bytes can change many keys. Claiming jobs and deleting a range
   * are two examples.
   */
  addChanges(count: number): void {
    this.appliedUs += count * prices.change;
  }

  snapshotUs(): number {
    const { keys, leases, sessions } = this.#store;
    const items = keys.size + leases.byId.size + sessions.byId.size;
    const bytes = keys.liveBytes + keys.historyBytes + sessions.replyBytes;
    return prices.snapshot + items * prices.snapshotItem + bytes * prices.snapshotByte;
  }
}
