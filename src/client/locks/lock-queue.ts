/**
 * The queue of a lock, stored as keys (the etcd lock recipe). Each waiter writes a key of its own
 * below the lock's prefix, with a lease of its own. The revision of the key is the waiter's
 * position and its fencing token. The waiter with the lowest revision holds the lock; of a
 * semaphore, as many as its limit. The key disappears when its owner releases the lock or its lease
 * expires.
 *
 * Revisions only grow. So no waiter can get ahead of another one, the first one stays first while
 * its key exists, and fencing tokens grow from holder to holder.
 */
import { encodeUtf8, toBinaryString } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import {
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  type Operation,
  putOperation,
} from "../../store/operations/command.ts";

export const lockTiming = {
  /** Pause before a failed request is sent again, and before the queue is read if it cannot be watched. */
  retryMs: 200,
  /** If its watch has reported nothing for this time, the next waiter reads the queue. */
  recheckMs: 5_000,
  /** A holder begins to watch its entry after this time, so a short hold costs no watch. It misses no earlier change. */
  entryWatchMs: 100,
  /** If that watch ends, the holder reads its entry after this time, and watches again. */
  entryReadMs: 500,
  /** Deadline of a queue request. It is sent again after that. */
  requestTimeoutMs: 5_000,
} as const;

/** Locks, elections and semaphores work the same way, below different prefixes. */
export type LockName = {
  readonly kind: "lock" | "elect" | "semaphore";
  readonly name: string;
};

/** `lock "a"` or `leadership of "a"`. */
export const formatLockName = ({ kind, name }: LockName): string =>
  `${kind === "elect" ? "leadership of" : kind} ${JSON.stringify(name)}`;

/** Prefix of the keys of all waiters. */
export const queuePrefix = ({ kind, name }: LockName): string =>
  toBinaryString(encodeUtf8(`${kind}/${name}/`));

const nonceDigits = 12;

const noncePattern = new RegExp(`^[0-9a-f]{${nonceDigits}}$`);

export const nonceMax = 16 ** nonceDigits;

/** `nonce` is a new random number for each queue entry. */
export const waiterKey = (prefix: string, nonce: number): string =>
  prefix + nonce.toString(16).padStart(nonceDigits, "0");

/** A lock name can be a prefix of another one: `lock/a/` and `lock/a/b/`. */
export const isWaiterKey = (prefix: string, key: string): boolean =>
  key.startsWith(prefix) && noncePattern.test(key.slice(prefix.length));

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

/** The first page of a queue. The values name the owners. */
export const listQueueOperation = (prefix: string): ListOperation => ({
  ...listAllKeys,
  prefix,
  includeValues: true,
});

/** From this revision on, another entry is the first of the queue; undefined: the queue is empty. */
export type LeaderChange = { readonly leader: KeyVersion | undefined; readonly revision: Revision };

/** A copy of a queue, from a list. The events of a watch keep it current. */
export class LockQueue {
  readonly prefix: string;
  /** By key, in queue order. */
  readonly #entries = new Map<string, KeyVersion>();
  #revision: Revision;

  constructor(prefix: string, listed: { items: readonly KeyVersion[]; revision: Revision }) {
    this.prefix = prefix;
    this.#revision = listed.revision;
    for (const item of inQueueOrder(listed.items)) this.#set(item);
  }

  /** The copy shows the queue at this revision. */
  get revision(): Revision {
    return this.#revision;
  }

  get first(): KeyVersion | undefined {
    return this.#entries.values().next().value;
  }

  /** In queue order. */
  entries(): KeyVersion[] {
    return [...this.#entries.values()];
  }

  /** Applies the events of whole revisions. An entry that is first only within a revision never leads. */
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
