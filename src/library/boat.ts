/** The client of the library: the operations of the command line as typed calls. */

import { assert } from "../base/assert.ts";
import { addMs, type Revision } from "../base/ids.ts";
import { Client, type ClientTarget } from "../platform/client.ts";
import {
  getOperation,
  type KeyExpiry,
  listAllKeys,
  type Operation,
  type PutCondition,
  putOperation,
} from "../store/command.ts";
import { untilAborted } from "./abort.ts";
import { checkArgument, checkFields, checkLimits } from "./arguments.ts";
import {
  abortError,
  type CallOptions,
  Calls,
  callOptions,
  type ReadOptions,
  readOptions,
} from "./calls.ts";
import { leader, type ObserveOptions, observe } from "./election.ts";
import { type Entry, encodeKey, encodeValue, entryOf, type Value } from "./entry.ts";
import { BoatError, conditionFailedError, replyError, toRevision } from "./errors.ts";
import { type HoldArguments, Holdings } from "./holdings.ts";
import type { Lease } from "./lease.ts";
import type { Held, Lock, LockOptions } from "./lock.ts";
import { type ClusterStatus, queryStatus } from "./status.ts";
import {
  decodeResult,
  encodeTransaction,
  type Transaction,
  type TxnResult,
} from "./transaction.ts";
import { type Watch, type WatchOptions, watch } from "./watch.ts";

/** Options of `put`. */
export type PutOptions = CallOptions & {
  /** Write only if the key does not exist. */
  readonly ifAbsent?: boolean;
  /** Write only if this is the revision of the key; 0: if it does not exist. */
  readonly ifRevision?: number;
  /** Delete the key after this time. */
  readonly ttlMs?: number;
  /** Delete the key when this lease ends. */
  readonly lease?: Lease;
  /** The key must exist, and keeps its lease or TTL. Needs feature level 2. */
  readonly keepLease?: boolean;
};

/** Keys that begin with `prefix`, are at least `from`, and less than `to`. An empty `to` is an error. */
export type Range = { readonly prefix?: string; readonly from?: string; readonly to?: string };

const defaultTimeoutMs = 5000;
const putOptions: readonly (keyof PutOptions)[] = [
  "ifAbsent",
  "ifRevision",
  "ttlMs",
  "lease",
  "keepLease",
  ...callOptions,
];

/** A client of the cluster, from `connect`. One per process is enough: calls at the same time share datagrams. */
export class Boat {
  readonly #calls: Calls;
  readonly #holdings: Holdings;

  private constructor(calls: Calls) {
    this.#calls = calls;
    this.#holdings = new Holdings(calls);
  }

  /** @internal For testing.ts: in the package, it can import only what index.ts exports. */
  static readonly checkFields = checkFields;

  /** @internal */
  static async open(target: ClientTarget, timeoutMs = defaultTimeoutMs, hint = ""): Promise<Boat> {
    checkLimits({ timeoutMs });
    const client = await Client.open(target);
    const deadline = addMs(client.now, timeoutMs);
    // A node names all members. So the client can continue if the nodes that it was given fail.
    for (const { address } of target.nodes)
      void client.submitToNode({ address, deadline, query: { kind: "status" } });
    return new Boat(new Calls(client, target, timeoutMs, hint));
  }

  /** Returns the key and its value, or null if the key does not exist. */
  async get(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    checkFields(options, readOptions);
    const { reply } = await this.#calls.read(
      getOperation(encodeKey(key), revisionOf(options)),
      options,
    );
    if (reply.kind === "absent") return null;
    if (reply.kind !== "found") throw replyError(reply);
    return entryOf({ ...reply, key: encodeKey(key) });
  }

  /** Writes a key. Throws a ConditionFailedError if a condition is given and does not hold. */
  async put(key: string, value: Value, options: PutOptions = {}): Promise<{ revision: number }> {
    checkFields(options, putOptions);
    const { ifAbsent = false, ifRevision, ttlMs, lease, keepLease = false } = options;
    checkArgument(typeof keepLease === "boolean", "`keepLease` must be true or false");
    checkArgument(
      !keepLease || (!ifAbsent && ttlMs === undefined && lease === undefined),
      "`keepLease` excludes `ifAbsent`, `ttlMs` and `lease`",
    );
    checkArgument(typeof ifAbsent === "boolean", "`ifAbsent` must be true or false");
    checkArgument(
      ttlMs === undefined || lease === undefined,
      "`ttlMs` and `lease` exclude each other",
    );
    checkArgument(
      !ifAbsent || ifRevision === undefined,
      "`ifAbsent` and `ifRevision` exclude each other",
    );
    const revision = ifAbsent ? 0 : ifRevision;
    const condition: PutCondition =
      revision === undefined
        ? { kind: "always" }
        : revision === 0
          ? { kind: "absent" }
          : { kind: "revision", revision: toRevision(revision) };
    const expiry: KeyExpiry | null =
      lease !== undefined
        ? { kind: "lease", lease: lease.id }
        : ttlMs === undefined
          ? null
          : { kind: "ttl", ttlMs };
    const put = putOperation(encodeKey(key), encodeValue(value), { condition, expiry });
    const operation: Operation = keepLease
      ? { ...put, kind: "update", expiry: { kind: "keep" } }
      : put;
    const { reply } = await this.#calls.send(operation, options);
    if (reply.kind === "absent") throw conditionFailedError(key, 0);
    if (reply.kind === "condition-failed") throw conditionFailedError(key, reply.revision);
    if (reply.kind === "written") return { revision: reply.revision };
    throw replyError(reply);
  }

  /** Deletes one key, or all keys in a range. Returns how many existed. The range of all keys is `{ prefix: "" }`. An undefined bound is an error. */
  async delete(keys: string | Range, options: CallOptions = {}): Promise<number> {
    checkFields(options, callOptions);
    checkArgument(
      typeof keys === "string" || isExplicitRange(keys),
      "`delete` takes a key, or a range that has strings as `prefix`, `from` or `to`, and nothing else",
    );
    const operation: Operation =
      typeof keys === "string"
        ? { kind: "delete", key: encodeKey(keys) }
        : { kind: "delete-range", ...encodeRange(keys) };
    const { reply } = await this.#calls.send(operation, options);
    if (reply.kind === "absent") return 0;
    if (reply.kind === "deleted") return 1;
    if (reply.kind === "range-deleted") return reply.keys;
    throw replyError(reply);
  }

  /** Returns all entries in the range at one moment, sorted by the bytes of their keys. */
  async list(range: Range = {}, options: ReadOptions = {}): Promise<Entry[]> {
    checkFields(options, readOptions);
    const entries: Entry[] = [];
    let operation: Operation & { kind: "list" } = {
      ...listAllKeys,
      ...encodeRange(range),
      includeValues: true,
      revision: revisionOf(options),
    };
    for (;;) {
      const { reply } = await this.#calls.read(operation, options);
      if (reply.kind !== "listed") throw replyError(reply);
      for (const item of reply.items) {
        assert(item.value !== null, "the list includes values");
        entries.push(entryOf({ ...item, value: item.value }));
      }
      const { revision, continueAfter: after } = reply;
      if (after === null) return entries;
      operation = { ...operation, after, revision };
    }
  }

  /** Adds `by` to a number, which is stored as text. A missing key counts as 0. Returns the sum. */
  async increment(key: string, by = 1, options: CallOptions = {}): Promise<number> {
    checkFields(options, callOptions);
    const { reply } = await this.#calls.send({ kind: "incr", key: encodeKey(key), by }, options);
    if (reply.kind === "incremented") return reply.value;
    throw replyError(reply);
  }

  /** Executes all steps of `do` if all conditions hold, otherwise all of `else`: either all take effect, or none. */
  async txn(transaction: Transaction, options: CallOptions = {}): Promise<TxnResult> {
    checkFields(options, callOptions);
    checkFields(transaction, ["if", "do", "else"]);
    const { reply } = await this.#calls.send(encodeTransaction(transaction), options);
    if (reply.kind !== "transacted") throw replyError(reply);
    return decodeResult(transaction, reply);
  }

  /**
   * Reports every change once and in order, also across restarts and changes of the leader. While no node answers, the
   * loop waits.
   */
  watch(options: WatchOptions = {}): Watch {
    return watch(this.#calls, options);
  }

  /** Waits for the lock. Release it, or use `await using`. */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /**
   * Runs `work` while the lock is held, and returns its result. Throws a LockLostError if the lock was lost before the end:
   * then another client may have done the same work.
   */
  lock<T>(name: string, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, options: LockOptions, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, work: (held: Held) => T | Promise<T>, options: LockOptions): Promise<T>;
  lock<T>(name: string, ...rest: HoldArguments<T>): Promise<T | Lock> {
    return this.#holdings.lock(name, rest);
  }

  /**
   * Like `lock`, for up to `limit` holders at the same time. They get it in the order of their calls. All processes must use the
   * same limit.
   */
  semaphore(name: string, limit: number, options?: LockOptions): Promise<Lock>;
  semaphore<T>(name: string, limit: number, work: (held: Held) => T | Promise<T>): Promise<T>;
  semaphore<T>(
    name: string,
    limit: number,
    options: LockOptions,
    work: (held: Held) => T | Promise<T>,
  ): Promise<T>;
  semaphore<T>(
    name: string,
    limit: number,
    work: (held: Held) => T | Promise<T>,
    options: LockOptions,
  ): Promise<T>;
  semaphore<T>(name: string, limit: number, ...rest: HoldArguments<T>): Promise<T | Lock> {
    return this.#holdings.semaphore(name, limit, rest);
  }

  /** Like `lock`, for a job that one process does as long as it lives. `leader` returns the `candidate` that does it. */
  elect<T>(
    name: string,
    candidate: string,
    work: (held: Held) => T | Promise<T>,
    options?: LockOptions,
  ): Promise<T>;
  elect<T>(
    name: string,
    candidate: string,
    options: LockOptions,
    work: (held: Held) => T | Promise<T>,
  ): Promise<T>;
  elect<T>(name: string, candidate: string, ...rest: HoldArguments<T>): Promise<T> {
    return this.#holdings.elect(name, candidate, rest);
  }

  /** Returns the candidate that leads an election, or null. */
  leader(name: string, options: ReadOptions = {}): Promise<string | null> {
    return leader(this.#calls, name, options);
  }

  /** Yields the candidate that leads an election, or null: first the current one, then each change. */
  observe(name: string, options: ObserveOptions = {}): AsyncGenerator<string | null, void> {
    return observe(this.#calls, name, options);
  }

  /**
   * Creates a lease, which this process renews. Its keys are deleted when it is revoked, or `ttlMs` after this process has died.
   *
   *     const lease = await boat.lease({ ttlMs: 10_000 });
   *     await boat.put("workers/7", "10.0.0.7", { lease });
   */
  async lease(options: CallOptions & { readonly ttlMs: number }): Promise<Lease> {
    return this.#holdings.lease(options);
  }

  /**
   * Deletes the versions of keys that only revisions before this one show. `get` and `list` at such a revision fail afterwards. The
   * cluster itself does so when there are many old versions.
   */
  async compact(revision: number, options: CallOptions = {}): Promise<void> {
    checkFields(options, callOptions);
    const operation = { kind: "compact", revision: toRevision(revision) } as const;
    const { reply } = await this.#calls.send(operation, options);
    if (reply.kind !== "compacted") throw replyError(reply);
  }

  /** Asks every node for its state. Does not fail if nodes do not answer. */
  async status(options: CallOptions = {}): Promise<ClusterStatus> {
    checkFields(options, callOptions);
    const { signal, timeoutMs = this.#calls.timeoutMs } = options;
    this.#calls.checkCall(options);
    const status = queryStatus(this.#calls.currentTarget(), timeoutMs);
    return this.#calls.machine.wait(
      signal === undefined ? status : untilAborted(status, signal, () => abortError(signal)),
    );
  }

  /** Ends all watches and pending calls. */
  close(): void {
    this.#calls.close();
  }

  /**
   * The orderly end, as with `await using`: aborts the work under the locks of this client and waits for it, releases its locks and
   * leases, and closes it. Keys with `ttlMs` stay.
   */
  async dispose(): Promise<void> {
    try {
      await this.#holdings.releaseAll();
    } finally {
      this.close();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.dispose();
  }
}

const revisionOf = ({ at = 0 }: ReadOptions): Revision => toRevision(at);

/** Whether the range has a bound, and none that is undefined by mistake. Otherwise a deletion would select too many keys. */
function isExplicitRange(range: Range): boolean {
  const isComplete = Object.values(range ?? {}).every((bound) => typeof bound === "string");
  return (
    isComplete && (range?.prefix !== undefined || range?.to !== undefined || Boolean(range?.from))
  );
}

function encodeRange(range: Range) {
  checkFields(range, ["prefix", "from", "to"]);
  const { prefix = "", from = "", to } = range;
  // For the store, an empty end means no end.
  if (to === "")
    throw new BoatError("the end of a range is empty", { code: "key-empty", applied: "no" });
  return { prefix: encodeKey(prefix), from: encodeKey(from), to: encodeKey(to ?? "") };
}
