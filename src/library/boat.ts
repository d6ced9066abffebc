/** The client of the library: the operations of the command line as typed calls. */

import { addMs } from "../base/ids.ts";
import { Client, type ClientTarget } from "../platform/client.ts";
import { untilAborted } from "./abort.ts";
import { checkFields, checkLimits, checkOptions, checkRevision } from "./arguments.ts";
import { abortError, type CallOptions, Calls, callOptions, type ReadOptions } from "./calls.ts";
import { leader, type ObserveOptions, observe } from "./election.ts";
import { type EmbeddedNode, targetOfEmbedded } from "./embedded-node.ts";
import type { Entry, Listed, ListedKey, Value } from "./entry.ts";
import { replyError } from "./errors.ts";
import { type HoldArguments, Holdings } from "./holdings.ts";
import type { Lease } from "./lease.ts";
import type { Held, Lock, LockOptions } from "./lock.ts";
import type { Range } from "./range.ts";
import type { HistoryOptions, ListOptions, Version } from "./reads.ts";
import * as reads from "./reads.ts";
import { type ClusterStatus, queryStatus } from "./status.ts";
import {
  type Transaction,
  type TxnListStep,
  type TxnResult,
  type TxnStep,
  transact,
} from "./transaction.ts";
import { type Watch, Watches, type WatchOptions } from "./watch.ts";
import type { DeleteOptions, IncrementOptions, PutOptions } from "./writes.ts";
import * as writes from "./writes.ts";

const defaultTimeoutMs = 5000;

/** A client of the cluster, from `connect`. One per process is enough: calls at the same time share datagrams. */
export class Boat {
  readonly #calls: Calls;
  readonly #holdings: Holdings;
  readonly #watches: Watches;

  private constructor(calls: Calls) {
    this.#calls = calls;
    this.#holdings = new Holdings(calls);
    this.#watches = new Watches(calls);
  }

  /** @internal For testing.ts: in the package, it can import only what index.ts exports. */
  static readonly checkFields = checkFields;

  /** @internal */
  static async open(target: ClientTarget, timeoutMs = defaultTimeoutMs, hint = ""): Promise<Boat> {
    checkLimits({ timeoutMs }, "connect");
    const client = await Client.open(target);
    const deadline = addMs(client.now, timeoutMs);
    // A node names all members. So the client can continue if the nodes that it was given fail.
    for (const { address } of target.nodes)
      void client.submitToNode({ address, deadline, query: { kind: "status" } });
    return new Boat(new Calls(client, target, timeoutMs, hint));
  }

  /** @internal The client and the node end together. */
  static async openEmbedded(node: EmbeddedNode, timeoutMs?: number): Promise<Boat> {
    const boat = await Boat.open(await targetOfEmbedded(node), timeoutMs);
    boat.#calls.adopt(node);
    return boat;
  }

  /** Returns the key and its value, or null if the key does not exist. */
  get(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    return reads.get(this.#calls, key, options);
  }

  /** Writes a key. Throws a ConditionFailedError if a condition is given and does not hold. */
  put(key: string, value: Value, options: PutOptions = {}): Promise<{ revision: number }> {
    return writes.put(this.#calls, { key, value }, options);
  }

  /**
   * Deletes one key, or all keys in a range. Returns how many existed. The range of all keys is `{ prefix: "" }`. An undefined bound is an error.
   * Throws a ConditionFailedError if `ifRevision` does not hold.
   */
  delete(keys: string | Range, options: DeleteOptions = {}): Promise<number> {
    return writes.deleteKeys(this.#calls, keys, options);
  }

  /** Returns the entries in the range at one moment, sorted by the bytes of their keys. */
  list(
    range: Range,
    options: ListOptions & { readonly keysOnly: true },
  ): Promise<Listed<ListedKey>>;
  list(range?: Range, options?: ListOptions): Promise<Listed>;
  list(range: Range = {}, options: ListOptions = {}): Promise<Listed<ListedKey>> {
    return reads.list(this.#calls, range, options);
  }

  /** Like `list`, in pages of at most 1,000 keys, which all show one revision. There is at least one page, and a page can be empty. */
  pages(
    range: Range,
    options: ListOptions & { readonly keysOnly: true },
  ): AsyncGenerator<Listed<ListedKey>, void>;
  pages(range?: Range, options?: ListOptions): AsyncGenerator<Listed, void>;
  pages(range: Range = {}, options: ListOptions = {}): AsyncGenerator<Listed<ListedKey>, void> {
    return reads.pages(this.#calls, range, options);
  }

  /** Returns the number of keys in the range at one moment. */
  count(range: Range = {}, options: ReadOptions = {}): Promise<number> {
    return reads.count(this.#calls, range, options);
  }

  /** Returns the versions of a key that are not compacted yet, the newest first. */
  history(key: string, options: HistoryOptions = {}): Promise<Version[]> {
    return reads.history(this.#calls, key, options);
  }

  /** Returns the milliseconds until the key expires: Infinity if it has no TTL or lease, null if it does not exist. */
  ttl(key: string, options: CallOptions = {}): Promise<number | null> {
    return reads.remainingTtl(this.#calls, key, options);
  }

  /** Adds `by` to a number, which is stored as text. A missing key counts as 0. Returns the sum. */
  increment(key: string, by = 1, options: IncrementOptions = {}): Promise<number> {
    return writes.increment(this.#calls, { key, by }, options);
  }

  /** Executes all steps of `do` if all conditions hold, otherwise all of `else`: either all take effect, or none. */
  txn(transaction: Transaction, options?: CallOptions): Promise<TxnResult>;
  txn(
    transaction: Transaction<TxnStep | TxnListStep>,
    options?: CallOptions,
  ): Promise<TxnResult<Listed>>;
  txn(
    transaction: Transaction<TxnStep | TxnListStep>,
    options: CallOptions = {},
  ): Promise<TxnResult<Listed<ListedKey>>> {
    return transact(this.#calls, transaction, options);
  }

  /**
   * Reports every change once and in order, also across restarts and changes of the leader. While no node answers, the
   * loop waits.
   */
  watch(options: WatchOptions = {}): Watch {
    return this.#watches.watch(options);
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
    const call = "compact";
    checkOptions(options, callOptions, call);
    const operation = {
      kind: "compact",
      revision: checkRevision(revision, { call, name: "revision" }),
    } as const;
    const { reply } = await this.#calls.send(operation, options);
    if (reply.kind !== "compacted") throw replyError(reply);
  }

  /** Asks every node for its state. Does not fail if nodes do not answer. */
  async status(options: CallOptions = {}): Promise<ClusterStatus> {
    checkOptions(options, callOptions, "status");
    const { signal, timeoutMs = this.#calls.timeoutMs } = options;
    this.#calls.checkCall(options);
    const status = queryStatus(this.#calls.currentTarget(), timeoutMs);
    return this.#calls.machine.wait(
      signal === undefined ? status : untilAborted(status, signal, () => abortError(signal)),
    );
  }

  /** Ends all watches and pending calls. An embedded node stops in the background. */
  close(): void {
    this.#calls.close();
  }

  /**
   * The orderly end, as with `await using`: aborts the work under the locks of this client and waits for it, releases its locks and
   * leases, and closes it. Keys with `ttlMs` stay. An embedded node hands over its leadership, and stops.
   */
  async dispose(): Promise<void> {
    try {
      await this.#holdings.releaseAll();
    } finally {
      this.close();
      await this.#calls.nodeStopped;
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.dispose();
  }
}
