/**
 * A lock's queue, stored as keys (the etcd lock recipe).
 *
 * Each waiter writes a key under the lock's prefix and attaches the key to the waiter's own lease.
 * The key's revision is both the waiter's position and the waiter's fencing token. The waiter with
 * the lowest revision holds the lock. In a semaphore, the first `limit` waiters are all holders. A
 * key is deleted when the waiter releases the lock or the lease expires.
 *
 * Revisions only increase, so no waiter can overtake another. The first waiter stays first for as
 * long as its key exists, and fencing tokens increase from one holder to the next.
 */

import { encodeUtf8, toBinaryString } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import {
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  type Operation,
  putOperation,
} from "../../operations/command.ts";
import { isWaiterKey, type LockName, lockPrefixOf } from "../../operations/lock-keys.ts";

export const lockTiming = {
  /**
   * Delay before retrying a failed request, and the polling interval if the queue cannot be
   * watched.
   */
  retryMs: 200,
  /**
   * The waiter that is next in line rereads the queue if its watch has reported nothing for this
   * long.
   */
  recheckMs: 5_000,
  /**
   * Delay before a holder starts watching its own entry, so that a briefly held lock needs no
   * watch. The watch still reports changes made during the delay.
   */
  entryWatchMs: 100,
  /**
   * If the watch on a holder's entry ends, the holder waits this long, rereads the entry and starts
   * a new watch.
   */
  entryReadMs: 500,
  /** A request that accesses a lock's queue is retried if there is no response within this time. */
  requestTimeoutMs: 5_000,
} as const;

/** Formats a lock's name for messages, for example `lock "a"` or `leadership of "a"`. */
export const formatLockName = ({ kind, name }: LockName): string =>
  `${kind === "elect" ? "leadership of" : kind} ${JSON.stringify(name)}`;

/** Returns the key prefix shared by all entries in a lock's queue. */
export const queuePrefix = (lock: LockName): string =>
  toBinaryString(encodeUtf8(lockPrefixOf(lock)));

export const enqueueOperation = (options: {
  readonly key: string;
  readonly value: Uint8Array;
  readonly ttlMs: number;
}): Operation =>
  putOperation(options.key, options.value, {
    condition: { kind: "absent" },
    expiry: { kind: "ttl", ttlMs: options.ttlMs },
  });

const inQueueOrder = <Waiter extends { readonly revision: number }>(
  waiters: Iterable<Waiter>,
): readonly Waiter[] => [...waiters].sort((a, b) => a.revision - b.revision);

/**
 * Returns the operation that lists the first page of a queue. Values are included because they
 * identify the owner of each entry.
 */
export const listQueueOperation = (prefix: string): ListOperation => ({
  ...listAllKeys,
  prefix,
  includeValues: true,
});

/**
 * Indicates that `leader` became the first entry in the queue at `revision`. `leader` is undefined
 * if the queue became empty.
 */
export type LeaderChange = { readonly leader: KeyVersion | undefined; readonly revision: Revision };

/**
 * A local copy of a lock's queue. It is built from a list result and kept up to date with watch
 * events.
 */
export class LockQueue {
  readonly prefix: string;
  /** The entries by key, in queue order. */
  readonly #entries = new Map<string, KeyVersion>();
  #revision: Revision;

  constructor(prefix: string, listed: { items: readonly KeyVersion[]; revision: Revision }) {
    this.prefix = prefix;
    this.#revision = listed.revision;
    for (const item of inQueueOrder(listed.items)) this.#set(item);
  }

  /** The store revision that this copy reflects. */
  get revision(): Revision {
    return this.#revision;
  }

  get first(): KeyVersion | undefined {
    return this.#entries.values().next().value;
  }

  /** Returns the entries in queue order. */
  entries(): KeyVersion[] {
    return [...this.#entries.values()];
  }

  /**
   * Applies watch events and returns the resulting leader changes. The events must cover whole
   * revisions. The leader is determined only at the end of each revision, so intermediate states
   * are never reported.
   */
  apply(events: readonly KeyVersion[]): readonly LeaderChange[] {
    const changes: LeaderChange[] = [];
    let leader = this.first;
    for (const [at, event] of events.entries()) {
      const { key, value, revision } = event;
      this.#entries.delete(key);
      if (value !== null) this.#set(event);
      this.#revision = revision;
      if (events[at + 1]?.revision === revision || this.first === leader) continue;
      leader = this.first;
      changes.push({ leader, revision });
    }
    return changes;
  }

  #set(entry: KeyVersion): void {
    if (isWaiterKey(this.prefix, entry.key)) this.#entries.set(entry.key, entry);
  }
}
