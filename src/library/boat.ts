/** The client of the library: the operations of the command line as typed calls. */

import { addMs } from "../base/ids.ts";
import { explainNewStore, type StorePin } from "../client/known-store.ts";
import { Client, type ClientTarget, holderOf } from "../connection/client.ts";
import type { QueueQuery, SweepStep, SweptReply } from "../store/operations/queue-operations.ts";
import { untilAborted } from "./abort.ts";
import { checkFields, checkLimits, checkOptions, checkRevision } from "./arguments.ts";
import {
  abortError,
  type CallOptions,
  Calls,
  callOptions,
  pinnedRequests,
  type ReadOptions,
  type Requests,
} from "./calls.ts";
import { leader, type ObserveOptions, observe } from "./election.ts";
import { type EmbeddedNode, targetOfEmbedded } from "./embedded-node.ts";
import {
  checkedKey,
  type Entry,
  encodeKey,
  type Listed,
  type ListedKey,
  type Value,
} from "./entry.ts";
import { replyError } from "./errors.ts";
import { type HoldArguments, Holdings } from "./holdings.ts";
import type { Lease } from "./lease.ts";
import type { Held, Lock, LockOptions } from "./lock.ts";
import { type Health, type HealthOptions, Monitor } from "./monitoring/monitor.ts";
import type { Identity, KeyOptions, NamedKey, NewKeyOptions } from "./named-keys.ts";
import * as namedKeys from "./named-keys.ts";
import { requestsBelow } from "./namespace.ts";
import * as queues from "./queue-requests.ts";
import type { Range } from "./range.ts";
import type { HistoryOptions, ListOptions, Version } from "./reads.ts";
import * as reads from "./reads.ts";
import { type CutJob, type DisposeOptions, windDown } from "./recipes/disposal.ts";
import type { Host } from "./recipes/host.ts";
import { Latches } from "./recipes/latches.ts";
import { Mirror, type MirrorOptions } from "./recipes/mirror.ts";
import type { QueueOptions } from "./recipes/queue/add-jobs.ts";
import { Queue } from "./recipes/queue/queue.ts";
import { queueNames } from "./recipes/queue/queue-admin.ts";
import {
  type RateLimitOptions,
  type RateLimitResult,
  rateLimit,
  refundRateLimit,
  resetRateLimit,
} from "./recipes/rate-limit.ts";
import { transact as runTransaction } from "./recipes/transact.ts";
import type { Tx } from "./recipes/tx.ts";
import { warn } from "./recipes/warnings.ts";
import { type ClusterStatus, queryStatus } from "./status.ts";
import { keysOfSecret } from "./target.ts";
import {
  type Admission,
  type AnyTxnResult,
  type AnyTxnStep,
  type Scheduled,
  type Transaction,
  type TxnListStep,
  type TxnResult,
  type TxnStep,
  type TxnTimedStep,
  transact,
} from "./transaction.ts";
import { type Watch, Watches, type WatchOptions } from "./watch.ts";
import type { DeleteOptions, IncrementOptions, PutOptions } from "./writes.ts";
import * as writes from "./writes.ts";

const defaultTimeoutMs = 5000;

/** Of a namespace, or of the calls that a recipe keeps in one store. */
type Origin = { readonly root: Boat; readonly prefix: string; readonly pin?: StorePin };

/** A client of the cluster, from `connect`. One per process is enough: calls at the same time share datagrams. */
export class Boat {
  readonly #calls: Calls;
  readonly #holdings: Holdings;
  readonly #watches: Watches;
  readonly #monitor: Monitor;
  /** The client without a namespace; `this` if there is no namespace. */
  readonly #root: Boat;
  /** The requests of `#calls`, with the prefix of the namespace. */
  readonly #requests: Requests;
  readonly #host: Host;
  readonly #pin: StorePin | undefined;

  private constructor(calls: Calls, origin?: Origin) {
    this.#calls = calls;
    this.#pin = origin?.pin;
    const inOneStore = (pin: StorePin): Host => this.#inOneStore(pin);
    if (origin === undefined) {
      this.#root = this;
      this.#requests = calls;
      this.#holdings = new Holdings(calls);
      this.#watches = new Watches(calls);
      this.#monitor = new Monitor(calls, this);
      const { machine, timeoutMs, closed } = calls;
      this.#host = {
        boat: this,
        root: this,
        prefix: "",
        timeoutMs,
        closed,
        inOneStore,
        startTimeoutMs: calls.startTimeoutMs,
        onStoreReplaced: calls.connection.onStoreReplaced,
        onTimeSkipped: machine.onTimeSkipped ?? (() => () => undefined),
        clock: machine.clock,
        random: machine.random(),
        wait: machine.wait,
        holder: holderOf(machine),
        writablePrefixes: namedKeys.writablePrefixes(calls),
        supports: (feature) => calls.connection.supports(feature),
        unixMs: machine.unixMs ?? Date.now,
        latches: new Latches(),
        workers: { running: new Set(), isDisposing: false },
      };
      return;
    }
    const { root, prefix, pin } = origin;
    this.#root = root;
    const requests = pin === undefined ? calls : pinnedRequests(calls, pin);
    const isWhole = pin !== undefined && prefix === "";
    this.#requests = isWhole ? requests : requestsBelow(requests, encodeKey(prefix));
    this.#holdings = root.#holdings;
    this.#watches = root.#watches;
    this.#monitor = root.#monitor;
    this.#host = { ...root.#host, boat: this, prefix, inOneStore };
  }

  /** @internal For testing.ts: in the package, it can import only what index.ts exports. */
  static readonly checkFields = checkFields;
  /** @internal */
  static readonly keysOfSecret = keysOfSecret;

  /** @internal */
  static async open(target: ClientTarget, timeoutMs = defaultTimeoutMs, hint = ""): Promise<Boat> {
    checkLimits({ timeoutMs }, "connect");
    const client = await Client.open(target);
    client.onStoreReplaced(() => warn("store-replaced", explainNewStore(client.store)));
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
    return reads.get(this.#requests, key, options);
  }

  /** Writes a key. Throws a ConditionFailedError if a condition is given and does not hold. */
  put(key: string, value: Value, options: PutOptions = {}): Promise<{ revision: number }> {
    return writes.put(this.#requests, { key, value }, options);
  }

  /**
   * Deletes one key, or all keys in a range. Returns how many existed. The range of all keys is `{ prefix: "" }`. An undefined bound is an error.
   * Throws a ConditionFailedError if `ifRevision` does not hold.
   */
  delete(keys: string | Range, options: DeleteOptions = {}): Promise<number> {
    return writes.deleteKeys(this.#requests, keys, options);
  }

  /** Returns the entries in the range at one moment, sorted by the bytes of their keys. */
  list(
    range: Range,
    options: ListOptions & { readonly keysOnly: true },
  ): Promise<Listed<ListedKey>>;
  list(range?: Range, options?: ListOptions): Promise<Listed>;
  list(range: Range = {}, options: ListOptions = {}): Promise<Listed<ListedKey>> {
    return reads.list(this.#requests, range, options);
  }

  /** Like `list`, in pages of at most 1,000 keys, which all show one revision. There is at least one page, and a page can be empty. */
  pages(
    range: Range,
    options: ListOptions & { readonly keysOnly: true },
  ): AsyncGenerator<Listed<ListedKey>, void>;
  pages(range?: Range, options?: ListOptions): AsyncGenerator<Listed, void>;
  pages(range: Range = {}, options: ListOptions = {}): AsyncGenerator<Listed<ListedKey>, void> {
    return reads.pages(this.#requests, range, options);
  }

  /** Returns the number of keys in the range at one moment. */
  count(range: Range = {}, options: ReadOptions = {}): Promise<number> {
    return reads.count(this.#requests, range, options);
  }

  /** Returns the versions of a key that are not compacted yet, the newest first. */
  history(key: string, options: HistoryOptions = {}): Promise<Version[]> {
    return reads.history(this.#requests, key, options);
  }

  /** Returns the milliseconds until the key expires: Infinity if it has no TTL or lease, null if it does not exist. */
  ttl(key: string, options: CallOptions = {}): Promise<number | null> {
    return reads.remainingTtl(this.#requests, key, options);
  }

  /** Adds `by` to a number, which is stored as text. A missing key counts as 0. Returns the sum. */
  increment(key: string, by = 1, options: IncrementOptions = {}): Promise<number> {
    return writes.increment(this.#requests, { key, by }, options);
  }

  /** Executes all steps of `do` if all conditions hold, otherwise all of `else`: either all take effect, or none. */
  txn(transaction: Transaction, options?: CallOptions): Promise<TxnResult>;
  txn(
    transaction: Transaction<TxnStep | TxnListStep>,
    options?: CallOptions,
  ): Promise<TxnResult<Listed>>;
  txn(
    transaction: Transaction<TxnStep | TxnListStep | TxnTimedStep>,
    options?: CallOptions,
  ): Promise<TxnResult<Listed | Scheduled | Admission>>;
  txn(transaction: Transaction<AnyTxnStep>, options: CallOptions = {}): Promise<AnyTxnResult> {
    return transact(this.#requests, transaction, options);
  }

  /** Returns the time of day of the store, in milliseconds like `Date.now()`. A majority of the nodes decides it. Needs feature level 3. */
  async now(options: CallOptions = {}): Promise<number> {
    return (await this.readTime(options)).unixMs;
  }

  /** @internal */
  readTime(
    options: CallOptions = {},
    fields: { readonly withShifts?: true } = {},
  ): ReturnType<typeof reads.readTime> {
    return reads.readTime(this.#requests, options, fields);
  }

  /** @internal */
  queryQueue<Topic extends QueueQuery["topic"]>(
    query: queues.Query<Topic>,
    options: CallOptions,
  ): Promise<queues.QueryReply<Topic>> {
    return queues.queryQueue(this.#requests, query, options);
  }

  /** @internal */
  sweepQueue(step: SweepStep, options: CallOptions): Promise<SweptReply> {
    return queues.sweepQueue(this.#requests, step, options);
  }

  /** @internal */
  removalRequests(options: CallOptions): ReturnType<typeof queues.removalRequests> {
    return queues.removalRequests(this.#requests, options);
  }

  /** Returns the time of a key that the steps `schedule` and `take` use as their `clock`, in milliseconds. */
  readClock(key: string, options: CallOptions = {}): Promise<number> {
    return reads.readClock(this.#requests, key, options);
  }

  /**
   * Runs `work` as a serializable transaction, and returns its result. After a conflict, `work` runs again. If it throws, nothing is
   * written. `timeoutMs` limits the whole call; without it, each request has the timeout of the client.
   */
  transact<T>(work: (tx: Tx) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    return runTransaction(this.#host, work, options);
  }

  /** Returns a local copy of the keys with a prefix, which follows the store. */
  mirror<T = unknown>(options: MirrorOptions<T> = {}): Promise<Mirror<T>> {
    return Mirror.open(this.#host, options);
  }

  /** Returns the queue with this name, which must not contain `/:`. Sends nothing: a queue exists from its first job on. */
  queue<Data = unknown, Result = unknown>(
    name: string,
    options?: QueueOptions,
  ): Queue<Data, Result>;
  queue<Data = unknown, Result = unknown>(name: string): Queue<Data, Result>;
  queue(name: string, options?: QueueOptions): Queue {
    return new Queue(this.#host, this.#named(name), options);
  }

  /** Returns the names of the queues that have had a job. */
  async queues(options: CallOptions = {}): Promise<string[]> {
    const { root, prefix } = this.#host;
    const names = await queueNames(root, prefix, options);
    return names.filter((name) => name !== prefix).map((name) => name.slice(prefix.length));
  }

  /**
   * Counts a call, unless there have been `limit` calls with this name in the last `windowMs`. Needs feature level 2.
   * With `cost: 0`, it only looks whether a call would be allowed.
   */
  rateLimit(name: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return rateLimit(this.#host, name, options);
  }

  /** Takes `cost` back from the newest calls in this window of a rate limit. Returns what a look would. Needs feature level 3. */
  refundRateLimit(name: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return refundRateLimit(this.#host, name, options);
  }

  /** Forgets the calls of a rate limit, in all its windows. Returns whether it had any. */
  resetRateLimit(name: string, options: CallOptions = {}): Promise<boolean> {
    return resetRateLimit(this.#host, name, options);
  }

  /**
   * Returns the same calls below a prefix: it comes before each key, and before the name of each lock, election, queue and rate
   * limit. The namespace uses this client and ends with it; its own `close` and `dispose` do nothing.
   */
  namespace(prefix: string): Boat {
    const argument = { call: "namespace", name: "prefix" };
    checkedKey(prefix, argument);
    const whole = this.#host.prefix + prefix;
    checkedKey(whole, argument);
    return new Boat(this.#calls, { root: this.#root, prefix: whole });
  }

  /**
   * Reports every change once and in order, also across restarts and changes of the leader. While no node answers, the
   * loop waits.
   */
  watch(options: WatchOptions = {}): Watch {
    return this.#watches.watch(options, encodeKey(this.#host.prefix), this.#pin);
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
    return this.#holdings.lock(this.#named(name), rest);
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
    return this.#holdings.semaphore(this.#named(name), limit, rest);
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
    return this.#holdings.elect(this.#named(name), candidate, rest);
  }

  /** Returns the candidate that leads an election, or null. */
  leader(name: string, options: ReadOptions = {}): Promise<string | null> {
    return leader(this.#calls, this.#named(name), options);
  }

  /** Yields the candidate that leads an election, or null: first the current one, then each change. */
  observe(name: string, options: ObserveOptions = {}): AsyncGenerator<string | null, void> {
    return observe(this.#calls, this.#named(name), options);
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

  /**
   * Creates a named key, and returns the content of its key file. The cluster does not keep that. Needs an operator key.
   *
   *     const secret = await boat.createKey("billing", { write: "billing/", read: "config/" });
   */
  createKey(name: string, options: NewKeyOptions): Promise<string> {
    return namedKeys.createKey({ calls: this.#calls, prefix: this.#host.prefix }, name, options);
  }

  /** Ends a named key and its children. Returns false if no key has this name. Needs an operator key. */
  revokeKey(name: string, options: CallOptions = {}): Promise<boolean> {
    return namedKeys.revokeKey(this.#calls, name, options);
  }

  /** Returns the named keys, sorted by name, also those that have expired. Needs an operator key. */
  namedKeys(options: CallOptions = {}): Promise<NamedKey[]> {
    return namedKeys.namedKeys(this.#calls, options);
  }

  /**
   * Makes a short-lived key with some of the rights of this client's named key, for example for a browser. Nothing is written: it ends
   * after `ttlMs`, or with its parent.
   */
  childKey(options: KeyOptions & { readonly ttlMs: number }): Promise<string> {
    return namedKeys.childKey({ calls: this.#calls, prefix: this.#host.prefix }, options);
  }

  /** Returns the name and the rights of this client's key. */
  identity(options: CallOptions = {}): Promise<Identity> {
    return namedKeys.identity(this.#calls, options);
  }

  /** Asks every node for its state. Does not fail if nodes do not answer. */
  async status(options: CallOptions = {}): Promise<ClusterStatus> {
    checkOptions(options, callOptions, "status");
    const { signal, timeoutMs = this.#calls.timeoutMs } = options;
    this.#calls.checkCall(options);
    const status = queryStatus(this.#calls.currentTarget(), timeoutMs, this.#calls.backupStatus);
    return this.#calls.machine.wait(
      signal === undefined ? status : untilAborted(status, signal, () => abortError(signal)),
    );
  }

  /**
   * Returns the text of `/metrics` for Prometheus: of the embedded node, the queues and the backup. After `connect`, it covers all
   * nodes. A node that does not answer is left out.
   */
  metrics(options: CallOptions = {}): Promise<string> {
    return this.#monitor.metrics(options);
  }

  /** Runs the checks of `/readyz` or `/livez` on the embedded node; after `connect`, on all nodes. A failed node is a result, not an error. */
  health(options: HealthOptions = {}): Promise<Health> {
    return this.#monitor.health(options);
  }

  /** Ends all watches and pending calls. An embedded node stops in the background. */
  close(): void {
    if (this.#root === this) this.#calls.close();
  }

  /**
   * The orderly end, as with `await using`. It lets running jobs finish, aborts the work under the
   * locks of this client and waits for it, releases its locks and leases, and closes it. Keys with
   * `ttlMs` stay. An embedded node hands over its leadership, and stops. With options, it returns
   * the jobs that it had to cut off; these run again.
   */
  dispose<Outcome extends { cutJobs: CutJob[] }>(options: DisposeOptions): Promise<Outcome>;
  // With that type parameter, `async () => {}` is still a valid test double for both overloads.
  dispose(): Promise<void>;
  async dispose(options?: DisposeOptions): Promise<unknown> {
    const resultOf = (cutJobs: CutJob[]) => (options === undefined ? undefined : { cutJobs });
    if (this.#root !== this) return resultOf([]);
    try {
      return resultOf(await windDown(this.#host, this.#holdings, options ?? {}));
    } finally {
      this.close();
      await this.#calls.nodeStopped;
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.dispose();
  }

  #inOneStore(pin: StorePin): Host {
    const below = (prefix: string): Boat =>
      new Boat(this.#calls, { root: this.#root, prefix, pin });
    const root = below("");
    const { prefix } = this.#host;
    return { ...this.#host, root, boat: prefix === "" ? root : below(prefix) };
  }

  /** A name that is invalid stays so. */
  #named(name: string): string {
    return typeof name === "string" && name !== "" ? this.#host.prefix + name : name;
  }
}
