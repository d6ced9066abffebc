/**
 * Keeps an import, or a restore into a store that is in use, from overwriting the keys that running
 * applications own.
 *
 * - Lock entries are never written or deleted, because only the process that created an entry can
 *   renew the entry.
 * - A queue is written only if the store has no keys for that queue. Restoring an earlier state of
 *   an existing queue would run completed jobs again. If saved jobs are left out for this reason,
 *   `checkQueues` fails the command.
 * - A rate limit is never written back to its original store, where the saved time window has
 *   already passed. Another store receives the rate limit only if that store does not have it yet.
 *
 * The store checks these conditions in the same transaction that writes the keys.
 *
 * Writing a queue can take several transactions, and workers start using the queue as soon as the
 * first transaction commits. An interrupted import must therefore resume instead of starting over.
 * Until the import finishes, the marker key `queue/NAME/:import` records the input's revision and
 * the last key written. A rerun continues after the recorded key.
 */

import { decodeUtf8, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { Revision } from "../base/ids.ts";
import { pluralize } from "../base/plural.ts";
import { formatLockName } from "../client/locks/lock-queue.ts";
import {
  type Compare,
  getOperation,
  type LeaseId,
  type ListedLease,
  type Operation,
  putOperation,
  type TxnOperation,
  type TxnOperationReply,
} from "../operations/command.ts";
import { isCounterKey } from "../operations/counter-keys.ts";
import { splitLeaseId } from "../operations/lease-tags.ts";
import { parseLockEntry } from "../operations/lock-keys.ts";
import { queuePrefixOf, queuesPrefix } from "../operations/queues/names-in-keys.ts";
import { batchKeysMax, type KeyChange } from "./batches.ts";
import type { Destination } from "./destination.ts";
import { holdsQueueData, importMarkOf, queueOfKey } from "./job-keys.ts";
import { expiryOf } from "./saved-expiry.ts";

/** Describes the saved store that the keys come from. */
export type Origin = {
  readonly revision: number;
  /** Maps a saved key to its name in the destination store (see job-keys.ts). */
  readonly nameOf?: (key: string) => string;
  /** Returns whether the keys were saved from the same store that they are being written to. */
  readonly isOwn: () => Promise<boolean>;
};

export type Sorted<Item> = {
  /** Ordinary keys, which the caller still has to write. */
  readonly rest: Item[];
  /** Keys that were written by this call or by an earlier, interrupted attempt. */
  readonly written: Item[];
  /** The revisions of the log entries that this call wrote. */
  readonly revisions: number[];
};

type LiveKeysOptions<Item> = {
  /**
   * If true, only lock entries are protected, and queues and rate limits are overwritten. A restore
   * of all keys sets this option, because queues and rate limits must be consistent with the other
   * restored keys.
   */
  readonly sparesOnlyLocks?: boolean;
  readonly isDryRun?: boolean;
  readonly onLeftOut?: (change: Item) => void;
};

type Kind = "lock" | "queue" | "rate-limit";

/** Keys that are written together under a single condition. */
type Group<Item> = { readonly kind: Kind; readonly name: string; readonly changes: Item[] };

/**
 * Tracks how much of a queue this import has written. Assuming that the input is sorted, `last` is
 * the last key written. `seen` is the most recent input key. As soon as a key arrives out of order,
 * `seen` becomes null.
 */
type OwnQueue = { readonly revision: number; last: string; seen: string | null };

/** Matches the key of an etcd lock or election: the name, followed by the lease ID in hex. */
const etcdLockPattern = /^(.+)\/([0-9a-f]{1,16})$/s;
/**
 * Minimum number of hex digits for a key's suffix to be trusted as a lease ID. A shorter suffix
 * could be an ordinary number that equals the lease ID by chance.
 */
const distinctDigitsMin = 8;
const ratePrefix = "rate-limit/";
const shownNamesMax = 3;

function formatNames(names: ReadonlySet<string>): string {
  const shown = [...names].slice(0, shownNamesMax).join(", ");
  return names.size > shownNamesMax ? `${shown} and others` : shown;
}

const textOf = (name: string): string => decodeUtf8(fromBinaryString(name)) ?? name;

export class LiveKeys<Item extends KeyChange = KeyChange> {
  readonly #destination: Destination;
  readonly #options: LiveKeysOptions<Item>;
  /**
   * Import progress by queue name. Null means that the queue already exists in the store and must
   * be left alone.
   */
  readonly #queues = new Map<string, OwnQueue | null>();
  readonly #leftOut = new Map<Kind, { keys: number; readonly names: Set<string> }>();
  /** The first few queues whose saved jobs, schedules or settings were left out. */
  readonly #droppedQueues = new Set<string>();
  #leases: Promise<ReadonlyMap<LeaseId, ListedLease>> | null = null;

  constructor(destination: Destination, options: LiveKeysOptions<Item> = {}) {
    this.#destination = destination;
    this.#options = options;
  }

  get leftOutKeys(): number {
    return [...this.#leftOut.values()].reduce((sum, { keys }) => sum + keys, 0);
  }

  get warnings(): readonly string[] {
    const reasons = {
      lock: "of locks, which belong to running processes",
      queue: "of queues that exist in this store",
      "rate-limit": "of rate limits that are in use",
    };
    return Array.from(this.#leftOut, ([kind, { keys, names }]) => {
      const advice =
        kind === "queue"
          ? "; to replace a queue, first delete it with `rusty-boat client queue remove NAME`"
          : "";
      return `${this.#destination.name} skips ${pluralize(keys, "key")} ${reasons[kind]}: ${formatNames(names)}${advice}`;
    });
  }

  /** Throws if saved jobs, schedules or settings were left out because their queue exists. */
  checkQueues(): void {
    if (this.#droppedQueues.size === 0) return;
    throw new OperatorError({
      code: "queue-exists",
      message: `cannot write the saved jobs of queues that exist in this store: ${formatNames(this.#droppedQueues)}`,
      reason: "merging two states of a queue could run completed jobs again",
      suggestions: [
        "to replace a queue, stop the applications that use it, and delete it with `rusty-boat client queue remove NAME`",
        "to write everything except these queues, pass --skip-existing-queues",
      ],
      exitCode: exitCodes.negative,
      effect: "nothing was written",
    });
  }

  /**
   * Divides the changes into three categories by key:
   *
   * - Keys that belong to running applications are skipped.
   * - Keys of queues and rate limits that are not in use are written by this method.
   * - Ordinary keys are returned for the caller to write.
   *
   * Calls to this method must not overlap.
   */
  async sort(changes: readonly Item[], origin: Origin): Promise<Sorted<Item>> {
    const sorted: Sorted<Item> = { rest: [], written: [], revisions: [] };
    const groups = new Map<string, Group<Item>>();
    const add = (id: string, kind: Kind, name: string, change: Item): void => {
      if (!groups.has(id)) groups.set(id, { kind, name, changes: [] });
      groups.get(id)!.changes.push(change);
    };
    const sparesAll = this.#options.sparesOnlyLocks !== true;
    for (const change of changes) {
      const { key, value, lease } = change;
      const queue = sparesAll ? queueOfKey(key) : null;
      const lock = lockNameOf(key);
      if (queue !== null) {
        // Skip the marker key of an unfinished import, because it is meaningless in another store.
        if (key === importMarkOf(queue)) continue;
        if (value === null) this.#leaveOut({ kind: "queue", name: queue, changes: [change] });
        else add(queuesPrefix + queue, "queue", queue, change);
      } else if (lease === undefined) {
        // The input may omit leases, so a key without a lease can still be a lock entry. If the
        // key's name looks like a lock entry, use a conditional write.
        if (lock !== null && value !== null && sparesAll && change.ifRevision !== null)
          add(key, "lock", lock, change);
        else sorted.rest.push(change);
      } else if (sparesAll && isRateLimit(change)) {
        const name = key.slice(ratePrefix.length);
        if (value !== null && !(await origin.isOwn())) add(key, "rate-limit", name, change);
        else this.#leaveOut({ kind: "rate-limit", name, changes: [change] });
      } else {
        const name = lock ?? (await this.#etcdLockOf(key, lease.id));
        if (name === null) sorted.rest.push(change);
        else this.#leaveOut({ kind: "lock", name, changes: [change] });
      }
    }
    for (let rest = [...groups.values()]; rest.length > 0;) {
      const part = rest.splice(0, batchKeysMax);
      rest = [...(await this.#write(part, origin, sorted)), ...rest];
    }
    return sorted;
  }

  async finish(): Promise<void> {
    if (this.#options.isDryRun === true) return;
    const names = [...this.#queues].flatMap(([name, own]) => (own === null ? [] : name));
    while (names.length > 0) {
      const part = names.splice(0, batchKeysMax);
      const deletes = part.map(
        (name): TxnOperation => ({ kind: "delete", key: importMarkOf(name) }),
      );
      await this.#destination.expect(txn(always, deletes));
    }
  }

  async #etcdLockOf(key: string, lease: LeaseId): Promise<string | null> {
    const [, name, hex] = etcdLockPattern.exec(key) ?? [];
    if (hex === undefined || splitLeaseId(BigInt(`0x${hex}`)).lease !== lease) return null;
    if (hex.length < distinctDigitsMin) {
      this.#leases ??= this.#destination.source.leases();
      if ((await this.#leases).get(lease)?.origin !== "grant") return null;
    }
    return formatLockName({ kind: "lock", name: textOf(name!) });
  }

  /**
   * Writes several groups of keys in one transaction, with a separate condition for each group.
   * Returns the groups that must be retried. A retry is needed if a group belongs to a queue that
   * an earlier, interrupted import has partly written.
   */
  async #write(
    candidates: readonly Group<Item>[],
    origin: Origin,
    sorted: Sorted<Item>,
  ): Promise<readonly Group<Item>[]> {
    const destination = this.#destination;
    const steps = candidates.flatMap((group) => this.#stepOf(group, origin, sorted) ?? []);
    if (steps.length === 0) return [];
    const operation = txn(
      always,
      steps.map((step) => step.operation),
    );
    const reply = await destination.expect(operation);
    const again: Group<Item>[] = [];
    const writtenBefore = sorted.written.length;
    for (const [at, { group, queue }] of steps.entries()) {
      const inner = reply.replies[at] as Extract<TxnOperationReply, { kind: "transacted" }>;
      const isWritten = inner.branch === "then";
      const own = isWritten ? queue : parseMark(inner.replies[0], origin.revision);
      if (group.kind === "queue") this.#queues.set(group.name, own);
      if (isWritten) sorted.written.push(...group.changes);
      else if (own === null) this.#leaveOut(group);
      else again.push(group);
    }
    if (sorted.written.length > writtenBefore) sorted.revisions.push(reply.revision);
    return again;
  }

  /**
   * Builds the conditional write for one group of keys, or returns null if there is nothing to
   * write. The result's `queue` field records how much of the queue will have been imported once
   * the write succeeds.
   */
  #stepOf(group: Group<Item>, { revision, nameOf = (key) => key }: Origin, sorted: Sorted<Item>) {
    const { kind, name } = group;
    const step = (compare: Compare, changes: Item[], queue: OwnQueue | null = null) => {
      const puts = changes.map((change) => toPut({ ...change, key: nameOf(change.key) }));
      if (queue !== null)
        puts.push(
          putOperation(importMarkOf(name), fromBinaryString(`${queue.revision} ${queue.last}`)),
        );
      const failure = queue === null ? [] : [getOperation(importMarkOf(name))];
      const operation = txn(compare, this.#options.isDryRun === true ? [] : puts, failure);
      return { group: { ...group, changes }, queue, operation };
    };
    const { key } = group.changes[0]!;
    if (kind === "rate-limit") return step(absent(key), group.changes);
    if (kind === "lock") {
      const field = { kind: "number", field: "lease", keys: key } as const;
      const hasNoLease: Compare = { ...field, relation: "=", operand: 0 };
      const { ifRevision } = group.changes[0]!;
      if (typeof ifRevision !== "number") return step(hasNoLease, group.changes);
      return step(
        { kind: "and", operands: [hasNoLease, hasRevision(key, ifRevision)] },
        group.changes,
      );
    }
    const known = this.#queues.get(name);
    if (known === null) {
      this.#leaveOut(group);
      return null;
    }
    const queue = { ...(known ?? { revision, last: "", seen: "" }) };
    const missing = group.changes.filter((change) => {
      queue.seen = queue.seen !== null && change.key > queue.seen ? change.key : null;
      const isWritten = queue.seen !== null && change.key <= queue.last;
      if (isWritten) sorted.written.push(change);
      else queue.last = queue.seen ?? queue.last;
      return !isWritten;
    });
    if (missing.length === 0) {
      this.#queues.set(name, queue);
      return null;
    }
    const isNew = absent({ prefix: queuePrefixOf(name), from: "", to: "" });
    return step(known === undefined ? isNew : always, missing, queue);
  }

  #leaveOut({ kind, name, changes }: Group<Item>): void {
    const leftOut = this.#leftOut.get(kind) ?? { keys: 0, names: new Set<string>() };
    this.#leftOut.set(kind, leftOut);
    leftOut.keys += changes.length;
    if (leftOut.names.size <= shownNamesMax)
      leftOut.names.add(kind === "lock" ? name : JSON.stringify(textOf(name)));
    const isDropped = kind === "queue" && changes.some(holdsQueueData);
    if (isDropped && this.#droppedQueues.size <= shownNamesMax)
      this.#droppedQueues.add(JSON.stringify(textOf(name)));
    for (const change of changes) this.#options.onLeftOut?.(change);
  }
}

/**
 * Returns whether the key holds the state of a rate limit or a counter. See
 * operations/rate-window.ts for the value format of a rate limit.
 */
const isRateLimit = ({ key, value }: KeyChange): boolean =>
  key.startsWith(ratePrefix) &&
  (value === null || isCounterKey(key) || /^\d+:\d/.test(toBinaryString(value.subarray(0, 32))));

function lockNameOf(key: string): string | null {
  const lock = parseLockEntry(key);
  return lock && formatLockName({ ...lock, name: textOf(lock.name) });
}

/**
 * Parses a queue's import marker. Returns null unless the marker exists and was left by an import
 * of the same revision.
 */
function parseMark(reply: TxnOperationReply | undefined, revision: number): OwnQueue | null {
  const text = reply?.kind === "found" ? toBinaryString(reply.value) : "";
  const start = `${revision} `;
  return text.startsWith(start) ? { revision, last: text.slice(start.length), seen: "" } : null;
}

const always: Compare = { kind: "and", operands: [] };

export const hasRevision = (key: string, revision: Revision): Compare => ({
  kind: "number",
  field: "revision",
  keys: key,
  relation: "=",
  operand: revision,
});

const absent = (keys: Extract<Compare, { kind: "exists" }>["keys"]): Compare => ({
  kind: "not",
  operand: { kind: "exists", keys },
});

const txn = (
  compare: Compare,
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
): Extract<Operation, { kind: "txn" }> => ({ kind: "txn", compare, success, failure });

const toPut = ({ key, value, lease }: KeyChange): TxnOperation =>
  putOperation(key, value!, lease && { expiry: expiryOf(lease) });
