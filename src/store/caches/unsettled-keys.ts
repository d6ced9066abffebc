/**
 * The keys that a transaction has changed together with a cache entry that is still unsettled
 * (read-windows.ts). A caller that has seen one of these changes knows that the entry has changed
 * too, so the replies and watch events that would reveal them are held as long as the entry's.
 */
import { unreachable } from "../../base/assert.ts";
import {
  distantPast,
  type Millis,
  maxTime,
  previousRevision,
  type Revision,
} from "../../base/ids.ts";
import { isInRange, type KeyRange, type Operation } from "../../operations/command.ts";
import { keysComparedBy, keysReadBy, stepsOf, targetsOf } from "../../operations/declarations.ts";
import { queueNameOf, queuePrefixOf } from "../../operations/queues/names-in-keys.ts";
import type { KeyTable } from "../keys/key-table.ts";

type Keys = readonly (string | KeyRange)[];

/** A larger transaction unsettles all keys, because listing its keys would hold up the node. */
export const unsettledKeysMax = 10_000;

export class UnsettledKeys {
  /** The time at which each key, and each revision, is settled. */
  readonly #keys = new Map<string, Millis>();
  readonly #revisions = new Map<Revision, Millis>();
  /** Until this time, any key can have an unsettled change in a revision up to `#unknownRevision`. */
  #unknownUntil: Millis = distantPast;
  #unknownRevision = 0;
  /** The time at which all keys are settled. */
  #until: Millis = distantPast;

  get until(): Millis {
    return this.#until;
  }

  /** Unsettles the keys of the table's latest revision. */
  add(table: KeyTable, until: Millis): void {
    const { revision, changesEnd } = table;
    const first = table.findChange(previousRevision(revision));
    if (revision < table.firstKnownRevision || changesEnd - first > unsettledKeysMax)
      return this.addAll(revision, until);
    this.#until = maxTime(this.#until, until);
    this.#revisions.set(revision, until);
    for (let at = first; at < changesEnd; at++) {
      const key = table.keyAt(at);
      this.#keys.set(key, maxTime(until, this.#keys.get(key) ?? distantPast));
    }
  }

  /** Unsettles all keys, and all revisions up to this one. */
  addAll(revision: Revision, until: Millis): void {
    this.#until = maxTime(this.#until, until);
    this.#unknownUntil = maxTime(this.#unknownUntil, until);
    this.#unknownRevision = revision;
  }

  /** Forgets what is settled. */
  sweep(now: Millis): void {
    for (const [key, until] of this.#keys) if (until <= now) this.#keys.delete(key);
    for (const [revision, until] of this.#revisions)
      if (until <= now) this.#revisions.delete(revision);
  }

  get isEmpty(): boolean {
    return this.#revisions.size === 0;
  }

  revisionSettledAt(revision: Revision): Millis {
    const unknownUntil = revision <= this.#unknownRevision ? this.#unknownUntil : distantPast;
    return maxTime(unknownUntil, this.#revisions.get(revision) ?? distantPast);
  }

  /** Returns the time at which all of these keys and ranges are settled. */
  settledAt(keys: Keys): Millis {
    let until = keys.length === 0 ? distantPast : this.#unknownUntil;
    for (const one of keys) {
      if (typeof one === "string") until = maxTime(until, this.#keys.get(one) ?? distantPast);
      else
        for (const [key, keyUntil] of this.#keys)
          if (keyUntil > until && isInRange(one, key)) until = keyUntil;
    }
    return until;
  }
}

const withPrefix = (prefix: string): Keys => [{ prefix, from: "", to: "" }];

function keysOfQueue(prefix: string): Keys {
  const queue = queueNameOf(prefix);
  return withPrefix(queue === undefined ? prefix : queuePrefixOf(queue));
}

/** Returns the keys whose changes a caller could learn of from the operation's reply. */
export function keysRevealedBy(operation: Operation): Keys {
  switch (operation.kind) {
    case "get":
    case "list":
    case "count":
    case "history":
    case "sizes":
    case "cache-check":
    case "update":
    case "cas":
    case "incr":
    case "delete":
    case "delete-range":
    case "admit":
      return targetsOf(operation);
    // The reply to a put depends on its key only if the put has a condition.
    case "put":
    case "tagged-put":
      return keysReadBy(operation);
    case "schedule":
      if (operation.coalesce !== undefined) return keysOfQueue(operation.prefix);
      return operation.unique === "" ? [] : [operation.unique];
    case "txn":
      return [...keysComparedBy(operation.compare), ...stepsOf(operation).flatMap(keysRevealedBy)];
    // The store picks the jobs, and any other job of the queue can affect its choice.
    case "take":
    case "sweep":
    case "queue-query":
      return keysOfQueue(operation.prefix);
    // Any key can belong to a lease, and a no-op fetches the cached reply of any write.
    case "leases":
    case "lease-keys":
    case "noop":
      return withPrefix("");
    case "publish":
    case "abort":
    case "lease-grant":
    case "lease-revoke":
    case "lease-keep-alive":
    case "leases-keep-alive":
    case "access":
    case "access-read":
    case "identity":
    case "time":
    case "compact":
    case "jump":
    case "keep-history":
    case "restore-begin":
    case "restore-end":
      return [];
    default:
      return unreachable(operation);
  }
}
