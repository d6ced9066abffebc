/**
 * Estimates how long the store takes to apply commands and to write a snapshot, for replica/snapshots/cost-policy.ts. Only the
 * proportions matter much. They were measured with puts and with jobs, on Bun and on Node.js.
 */
import type { MachineCosts } from "../machine/state-machine.ts";
import type { Store } from "./store.ts";

/** In microseconds. */
const prices = {
  /** Lower than the measured 1 µs: at that price, the snapshots took 5 % of the throughput of puts. */
  plainPut: 0.3,
  /** Any other command, which must be decoded, and each key that it changes. */
  command: 10,
  change: 10,
  commandByte: 0.002,
  /** The syncs that every snapshot needs. */
  snapshot: 5000,
  /** A key, a lease or a session, in addition to its bytes. */
  snapshotItem: 1,
  /** Encoding a byte of the keys or their history, and writing it to the disk. */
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

  /** A command of a few bytes can change many keys, such as one that takes jobs or deletes a range. */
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
