/** `Boat`, the library's client. It offers the same operations as the CLI, as typed methods. */

import { dataFlag, withFlags } from "../base/data-flag.ts";
import { addMs } from "../base/ids.ts";
import { explainNewStore } from "../client/stores/known-store.ts";
import { Client, type ClientTarget, holderOf } from "../connection/client.ts";
import type { QueueQuery, SweepStep, SweptReply } from "../operations/queues/queue-operations.ts";
import { untilAborted } from "./abort.ts";
import { checkLimits, checkOptions, checkRevision } from "./arguments.ts";
import { Cache, type CacheHost } from "./cache/cache.ts";
import { type CacheOptions, checkCacheMemory, EntryReads } from "./cache/entry-reads.ts";
import { Loads } from "./cache/loads.ts";
import { CallContext, type ContextSettings } from "./call-context.ts";
import { withStack } from "./call-stack.ts";
import {
  abortError,
  type CallOptions,
  Calls,
  callOptions,
  type ReadOptions,
  type Requests,
} from "./calls.ts";
import { MessageJoiner } from "./channels/joiner.ts";
import { type PublishOptions, type PublishResult, publish } from "./channels/publish.ts";
import {
  type MessageHandler,
  type SubscribeOptions,
  Subscription,
} from "./channels/subscription.ts";
import { type JobTransaction, sweepQueueIf, transactEach } from "./conditional-requests.ts";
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
import { type Hint, replyError } from "./errors.ts";
import { type HoldArguments, Holdings, type LeaseSettings } from "./holdings.ts";
import {
  type CutJob,
  type DisposeOptions,
  deliverReports,
  finalBackupMs,
  timeoutIn,
  windDown,
} from "./host/disposal.ts";
import type { Host } from "./host/host.ts";
import { JobOffers } from "./host/job-offers.ts";
import { Latches } from "./host/latches.ts";
import { StoreTime } from "./host/store-time.ts";
import type { Lease } from "./lease.ts";
import type { Held, Lock, LockOptions } from "./lock.ts";
import { type Health, type HealthOptions, Monitor } from "./monitoring/monitor.ts";
import type { Identity, KeyOptions, NamedKey, NewKeyOptions } from "./named-keys.ts";
import * as namedKeys from "./named-keys.ts";
import { checkNamespace, type NamespaceOptions, namespacedRequests } from "./namespace.ts";
import type { QueueOptions } from "./queue/add-jobs.ts";
import { Queue } from "./queue/queue.ts";
import { queueNames } from "./queue/queue-summary.ts";
import * as queues from "./queue-requests.ts";
import type { Range } from "./range.ts";
import type { HistoryOptions, ListOptions, PagesOptions, Version } from "./reads.ts";
import * as reads from "./reads.ts";
import { Mirror, type MirrorOptions } from "./recipes/mirror.ts";
import {
  type RateLimitOptions,
  type RateLimitResult,
  rateLimit,
  refundRateLimit,
  resetRateLimit,
} from "./recipes/rate-limit.ts";
import { transact as runTransaction } from "./recipes/transact.ts";
import type { Tx } from "./recipes/tx.ts";
import { incrementWindow, type WindowCount, type WindowOptions } from "./recipes/window-counter.ts";
import type { Progress } from "./running-calls.ts";
import { type ClusterStatus, querySpace, queryStatus } from "./status.ts";
import {
  type Admission,
  type AnyTxnResult,
  type AnyTxnStep,
  type Scheduled,
  type Transaction,
  type TxnCondition,
  type TxnListStep,
  type TxnResult,
  type TxnStep,
  type TxnTimedStep,
  transact,
} from "./transaction.ts";
import { warn } from "./warnings.ts";
import { explainUnservedWatch, type Watch, Watches, type WatchOptions } from "./watch.ts";
import type { DeleteOptions, ExpireOptions, IncrementOptions, PutOptions } from "./writes.ts";
import * as writes from "./writes.ts";

/**
 * Describes how a client is derived from the root client. A derived client is a namespace, sends
 * its requests through a context, or both.
 */
type Origin = {
  readonly root: Boat;
  readonly prefix: string;
  readonly context?: CallContext;
};

/**
 * A client of the cluster, returned by `connect`. One client per process is usually enough, and
 * concurrent calls are batched into shared datagrams.
 */
export class Boat {
  readonly #calls: Calls;
  readonly #holdings: Holdings;
  readonly #watches: Watches;
  readonly #monitor: Monitor;
  readonly #cacheMemoryBytes: number | undefined;
  /** What all caches share. Only the root client has it, and only once a cache is used. */
  #caches: Pick<CacheHost, "reads" | "loads"> | null = null;
  /** Only the root client has it, and only once a message has been published. */
  #joiner: MessageJoiner | null = null;
  /** Only the root client has it, and only once a window has been incremented. */
  #storeTime: StoreTime | null = null;
  /** The root client, which has no namespace prefix. For the root client itself, this is `this`. */
  readonly #root: Boat;
  readonly #prefix: string;
  readonly #context: CallContext;
  /** Sends requests, and adds the namespace prefix to their keys. */
  readonly #requests: Requests;
  /** A derived client gets its host on demand, because most of them make only a few requests. */
  #cachedHost: Host | null = null;

  private constructor(calls: Calls, origin?: Origin, cacheMemoryBytes?: number) {
    this.#calls = calls;
    this.#prefix = origin?.prefix ?? "";
    if (origin === undefined) {
      this.#root = this;
      this.#context = new CallContext(calls, calls.runningCalls);
      this.#requests = calls;
      this.#holdings = new Holdings(calls);
      this.#watches = new Watches(calls);
      this.#cacheMemoryBytes = cacheMemoryBytes;
      const { machine, timeoutMs, closed } = calls;
      this.#cachedHost = {
        ...this.#ownHostFields(),
        root: this,
        timeoutMs,
        closed,
        window: calls.window,
        level: () => calls.client.level,
        startTimeoutMs: calls.startTimeoutMs,
        onStoreReplaced: calls.connection.onStoreReplaced,
        whenReconnected: calls.reconnection.after,
        onTimeSkipped: machine.onTimeSkipped ?? (() => () => undefined),
        clock: machine.clock,
        random: machine.random(),
        wait: machine.wait,
        holder: holderOf(machine),
        writablePrefixes: namedKeys.writablePrefixes(calls),
        unixMs: machine.unixMs ?? Date.now,
        clusterFlags: () => calls.clusterFlags,
        readSpace: (limitMs) => machine.wait(querySpace(calls.currentTarget(), limitMs)),
        latches: new Latches(),
        workers: { running: new Set(), isDisposing: false, offers: new JobOffers() },
      };
      this.#monitor = new Monitor(calls, this.within({ isUrgent: true }));
      return;
    }
    const { root, prefix, context } = origin;
    this.#root = root;
    this.#context = context ?? root.#context;
    const requests = context ?? calls;
    this.#requests = prefix === "" ? requests : namespacedRequests(requests, encodeKey(prefix));
    this.#holdings = root.#holdings;
    this.#watches = root.#watches;
    this.#monitor = root.#monitor;
  }

  get #host(): Host {
    if (this.#cachedHost !== null) return this.#cachedHost;
    const context = this.#context;
    const isPlain = context === this.#root.#context;
    const root = isPlain ? this.#root : this.#prefix === "" ? this : this.#viewOf("", context);
    this.#cachedHost = { ...this.#root.#host, ...this.#ownHostFields(), root };
    return this.#cachedHost;
  }

  #ownHostFields(): Pick<Host, "boat" | "prefix" | "inOneStore" | "run"> {
    return {
      boat: this,
      prefix: this.#prefix,
      inOneStore: (pin) => this.within({ pin }).#host,
      run: (name, options, work) => this.run(name, options, (boat) => work(boat.#host)),
    };
  }

  #viewOf(prefix: string, context: CallContext): Boat {
    return new Boat(this.#calls, { root: this.#root, prefix, context });
  }

  /** @internal */
  static async open(
    target: ClientTarget & CacheOptions,
    timeoutMs?: number,
    hint?: Hint,
  ): Promise<Boat> {
    checkCacheMemory(target.cacheMemoryBytes);
    if (timeoutMs !== undefined) checkLimits({ timeoutMs }, "connect");
    const client = await Client.open(target);
    const complete = (text: string): string => withFlags(text, target.clusterFlags ?? []);
    client.onStoreReplaced(() => warn("store-replaced", complete(explainNewStore(client.store))));
    client.onOtherStore((text) => warn("other-store", complete(text)));
    client.onWatchUnserved((nodes) => warn("watch-unserved", explainUnservedWatch(nodes)));
    const calls = new Calls(client, target, timeoutMs, hint);
    const deadline = addMs(client.now, calls.timeoutMs);
    // Request each node's status now, because the reply lists all cluster members. If the
    // configured nodes fail later, the client can switch to the other members.
    for (const { address } of target.nodes)
      void client.submitToNode({ address, deadline, query: { kind: "status", isShort: true } });
    return new Boat(calls, undefined, target.cacheMemoryBytes);
  }

  /**
   * @internal Opens a client that owns an embedded node. Closing the client stops the node, and a
   * node failure closes the client.
   */
  static async openEmbedded(
    node: EmbeddedNode,
    timeoutMs?: number,
    cacheMemoryBytes?: number,
  ): Promise<Boat> {
    const target = { ...(await targetOfEmbedded(node)), clusterFlags: [dataFlag(node.folder)] };
    const boat = await Boat.open({ ...target, cacheMemoryBytes }, timeoutMs);
    boat.#calls.adopt(node);
    return boat;
  }

  /** Reads a key. Returns its entry, or null if the key does not exist. */
  get(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    return reads.get(this.#requests, key, options);
  }

  /**
   * Writes a key and returns the revision of the write. Throws a ConditionFailedError if the
   * options include a condition that is not met.
   */
  put(key: string, value: Value, options: PutOptions = {}): Promise<{ revision: number }> {
    return writes.put(this.#requests, { key, value }, options);
  }

  /** @internal Replaces the value and expiry of a key. Returns false if the key does not exist. */
  putIfPresent(key: string, value: Value, options: ExpireOptions): Promise<boolean> {
    return writes.putIfPresent(this.#requests, { key, value }, options);
  }

  /**
   * Deletes one key or all keys in a range, and returns the number of keys deleted. To delete every
   * key, pass `{ prefix: "" }`. A range bound that is `undefined` is rejected. Throws a
   * ConditionFailedError if `ifRevision` does not match.
   */
  delete(keys: string | Range, options: DeleteOptions = {}): Promise<number> {
    if (options?.inParts !== true)
      return writes.deleteKeys(this.#requests, keys, options, this.#context);
    return this.run("delete", options, (boat) =>
      writes.deleteKeys(boat.#requests, keys, options, boat.#context),
    );
  }

  /**
   * Returns the entries in a range, all read at the same revision and sorted by key in byte order.
   */
  list(
    range: Range,
    options: ListOptions & { readonly keysOnly: true },
  ): Promise<Listed<ListedKey>>;
  list(range?: Range, options?: ListOptions): Promise<Listed>;
  list(range: Range = {}, options: ListOptions = {}): Promise<Listed<ListedKey>> {
    return reads.list(this.#requests, range, options);
  }

  /**
   * Like `list`, but yields pages of at most 1,000 keys, all read at the same revision unless you
   * pass `live`. It always yields at least one page, and a page can be empty.
   */
  pages(
    range: Range,
    options: PagesOptions & { readonly keysOnly: true },
  ): AsyncGenerator<Listed<ListedKey>, void>;
  pages(range?: Range, options?: PagesOptions): AsyncGenerator<Listed, void>;
  pages(range: Range = {}, options: PagesOptions = {}): AsyncGenerator<Listed<ListedKey>, void> {
    return reads.pages(this.#requests, range, options);
  }

  /** Returns the number of keys in a range, counted at a single revision. */
  count(range: Range = {}, options: ReadOptions = {}): Promise<number> {
    return reads.count(this.#requests, range, options);
  }

  /** Returns the versions of a key that have not been compacted yet, newest first. */
  history(key: string, options: HistoryOptions = {}): Promise<Version[]> {
    return reads.history(this.#requests, key, options);
  }

  /**
   * Returns the milliseconds until a key expires. Returns Infinity if the key has no TTL or lease,
   * and null if it does not exist.
   */
  ttl(key: string, options: CallOptions = {}): Promise<number | null> {
    return reads.remainingTtl(this.#requests, key, options);
  }

  /**
   * Gives an existing key a new TTL, and returns whether the key exists. The call keeps the value
   * and never creates a key. Like a `put`, it raises the key's revision, notifies watches, and
   * replaces the key's previous TTL or lease.
   */
  expire(key: string, options: ExpireOptions): Promise<boolean> {
    return writes.expire(this.#requests, key, options);
  }

  /**
   * Atomically adds `by` (default: 1) to a counter and returns the new value. The counter is stored
   * as decimal text, and a missing key counts as 0. Passing `undefined` for `by` is an error.
   */
  increment(key: string, by?: number, options?: IncrementOptions): Promise<number>;
  increment(key: string, ...rest: [by?: number, options?: IncrementOptions]): Promise<number> {
    const [by, options = {}] = rest.length === 0 ? [1] : rest;
    return writes.increment(this.#requests, { key, by }, options);
  }

  /**
   * Runs a conditional transaction: the steps in `do` if all conditions hold, otherwise the steps
   * in `else`. The steps are atomic, so either all of them take effect or none does.
   */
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

  /**
   * Returns the store's wall-clock time in Unix milliseconds, like `Date.now()`. The time follows
   * the clocks of a majority of the nodes.
   */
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
  sweepQueue(step: SweepStep): Promise<SweptReply> {
    return queues.sweepQueue(this.#requests, step);
  }

  /** @internal */
  sweepQueueIf(conditions: readonly TxnCondition[], step: SweepStep): Promise<SweptReply | null> {
    return sweepQueueIf(this.#requests, conditions, step);
  }

  /** @internal */
  txnEach(transactions: readonly JobTransaction[], options?: CallOptions): Promise<number> {
    return transactEach(this.#requests, transactions, options);
  }

  /** @internal */
  removalRequests(): ReturnType<typeof queues.removalRequests> {
    return queues.removalRequests(this.#requests);
  }

  /** @internal See `KeyCalls.origin`. */
  get origin(): object {
    return this.#root;
  }

  /** @internal See `CallContext.within`. */
  within(settings: ContextSettings): Boat {
    return this.#viewOf(this.#prefix, this.#context.within(settings));
  }

  /** @internal See `CallContext.run`. */
  run<T>(name: string, options: CallOptions, work: (boat: Boat) => Promise<T>): Promise<T> {
    return this.#context.run(name, options, (context) => work(this.#viewOf(this.#prefix, context)));
  }

  /** @internal See `CallContext.report`. */
  report(progress: Progress): void {
    this.#context.report(progress);
  }

  /** @internal Returns the client outside all namespaces, and the prefix of this namespace. */
  scope(): { readonly root: Boat; readonly prefix: string } {
    return { root: this.#root, prefix: this.#prefix };
  }

  /** @internal Returns what an adapter needs for background work, such as the client's clock. */
  host(): Host {
    return this.#host;
  }

  /**
   * Returns the current time of a clock key, in milliseconds. A clock key is a key that is passed
   * as `clock` to the `schedule` and `take` transaction steps.
   */
  readClock(key: string, options: CallOptions = {}): Promise<number> {
    return reads.readClock(this.#requests, key, options);
  }

  /**
   * Runs `work` as a serializable transaction and returns the result of `work`. After a conflict,
   * `work` runs again. If `work` throws, nothing is written.
   *
   * `timeoutMs` limits the whole call. If you omit `timeoutMs`, each request uses the client's
   * default timeout.
   */
  transact<T>(work: (tx: Tx) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    return this.run("transact", options, (boat) => runTransaction(boat.#host, work, options));
  }

  /**
   * Returns a local copy of the keys under a prefix. The copy updates automatically as the store
   * changes.
   */
  mirror<T = unknown>(options: MirrorOptions<T> = {}): Promise<Mirror<T>> {
    return Mirror.open(this.#host, options);
  }

  /**
   * Sends a message to the current subscribers of a channel. The message can be any value that `put`
   * accepts. One client's messages on a channel keep their order, whether or not you await them.
   * Messages are synced to disk, but are kept only with `keepMs`. The call then resolves to the
   * message's ID. Requires feature level 9.
   */
  publish(
    channel: string,
    message: Value,
    options: PublishOptions & { readonly keepMs: number },
  ): Promise<PublishResult>;
  publish(channel: string, message: Value, options?: PublishOptions): Promise<void>;
  publish(channel: string, message: Value, options: PublishOptions = {}): Promise<unknown> {
    const calls = this.#calls;
    this.#root.#joiner ??= new MessageJoiner(calls);
    return publish(
      { calls, joiner: this.#root.#joiner },
      { namespace: this.#prefix, channel, value: message },
      options,
    );
  }

  /**
   * Calls `handler` for each message that is published on a channel after this call has resolved.
   * Pass `{ prefix }` for all channels whose names start with it. Every subscriber gets the messages
   * once and in the same order, even across a failover. If it may have missed any, `onMissed` is
   * called, and the subscription continues. Pass `after` to get kept messages first. Without a
   * handler, read the subscription with `for await`. Requires feature level 9.
   */
  subscribe(
    channel: string | { readonly prefix: string },
    handler: MessageHandler,
    options?: SubscribeOptions,
  ): Promise<Subscription>;
  subscribe(
    channel: string | { readonly prefix: string },
    options?: SubscribeOptions,
  ): Promise<Subscription>;
  subscribe(
    channel: string | { readonly prefix: string },
    handlerOrOptions?: MessageHandler | SubscribeOptions,
    options?: SubscribeOptions,
  ): Promise<Subscription> {
    const client = { host: this.#host, calls: this.#calls, watches: this.#watches };
    return Subscription.open(client, { channels: channel, handlerOrOptions, options });
  }

  /**
   * Returns the cache with this name, which must not be empty or contain `/:`. No request is sent.
   * Unlike other keys, a cache's entries are evicted when the store needs their space. Requires
   * feature level 9.
   */
  cache(name: string): Cache {
    const calls = this.#calls;
    const viewOf: CacheHost["viewOf"] = (prefix, context) => this.#viewOf(prefix, context);
    const host = { calls, context: this.#context, ...this.#root.#openCaches(), viewOf };
    return new Cache(host, this.#named(name));
  }

  #openCaches(): Pick<CacheHost, "reads" | "loads"> {
    if (this.#caches === null) {
      const reads = new EntryReads(this.#calls, this.#cacheMemoryBytes);
      this.#caches = { reads, loads: new Loads(this.#calls, reads) };
    }
    return this.#caches;
  }

  /**
   * Returns the job queue with this name, which must not contain `/:`. No request is sent; the
   * queue is created by the first write to it.
   */
  queue<Data = unknown, Result = unknown>(
    name: string,
    options?: QueueOptions,
  ): Queue<Data, Result>;
  queue<Data = unknown, Result = unknown>(name: string): Queue<Data, Result>;
  queue(name: string, options?: QueueOptions): Queue {
    return new Queue(this.#host, this.#named(name), options);
  }

  /** Returns the names of all queues in the store. */
  async queues(options: CallOptions = {}): Promise<string[]> {
    const { root, prefix } = this.#host;
    const names = await queueNames(root, prefix, options);
    return names.filter((name) => name !== prefix).map((name) => name.slice(prefix.length));
  }

  /**
   * Checks a sliding-window rate limit. If fewer than `limit` calls with this name were counted in
   * the last `windowMs`, the call is allowed and counted. Pass `cost: 0` to check the limit without
   * counting a call.
   */
  rateLimit(name: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return rateLimit(this.#host, name, options);
  }

  /**
   * Refunds `cost` to a rate limit by removing the most recent calls from its window. Returns the
   * resulting state, as `rateLimit` with `cost: 0` would.
   */
  refundRateLimit(name: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return refundRateLimit(this.#host, name, options);
  }

  /**
   * Resets a rate limit by clearing the calls counted in all its windows. Returns true if any calls
   * were cleared.
   */
  resetRateLimit(name: string, options: CallOptions = {}): Promise<boolean> {
    return resetRateLimit(this.#host, name, options);
  }

  /**
   * Counts a call in a fixed window, which starts with the first call for this name. Unlike a rate
   * limit, the counter may be evicted, so a flood of names cannot fill the store. It also works in a
   * full store.
   */
  incrementWindow(name: string, options: WindowOptions): Promise<WindowCount> {
    const root = this.#root;
    root.#storeTime ??= new StoreTime(root);
    return incrementWindow({ host: this.#host, time: root.#storeTime }, name, options);
  }

  /**
   * Returns a client that prepends `prefix` to every key and to the name of every lock, election,
   * queue, cache, channel and rate limit. End the prefix with a separator such as `/`. A prefix
   * that ends in a letter or digit is an error, because `tenant/1` would also cover `tenant/12`.
   *
   * The returned client shares its parent's connection and is closed when the parent is closed.
   * Calling `close` or `dispose` on the returned client does nothing.
   */
  namespace(prefix: string, options: NamespaceOptions = {}): Boat {
    checkNamespace(prefix, options);
    const whole = this.#prefix + prefix;
    checkedKey(whole, { call: "namespace", name: "prefix" });
    return new Boat(this.#calls, { root: this.#root, prefix: whole });
  }

  /**
   * Watches keys for changes. Every change is delivered exactly once and in order, even across node
   * restarts and leader changes. Once started, the watch waits while no node is reachable.
   */
  watch(options: WatchOptions = {}): Watch {
    return this.#watches.watch(options, encodeKey(this.#prefix), { pin: this.#context.pin });
  }

  /**
   * Waits until the lock is acquired and returns it. Call `release` when you are done, or declare
   * it with `await using`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /**
   * Acquires the lock, runs the `work` callback, releases the lock, and returns the callback's
   * result. Throws a LockLostError if the lock was lost before the callback finished. In that case,
   * another client may have done the same work.
   */
  lock<T>(name: string, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, options: LockOptions, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, work: (held: Held) => T | Promise<T>, options: LockOptions): Promise<T>;
  lock<T>(name: string, ...rest: HoldArguments<T>): Promise<T | Lock> {
    return this.#holdings.lock(this.#named(name), rest);
  }

  /**
   * Like `lock`, but allows up to `limit` holders at a time. Callers acquire the semaphore in
   * first-come, first-served order. All processes must use the same limit.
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

  /**
   * Joins a leader election and runs the `work` callback once this process is elected. This method
   * behaves like `lock`, but is meant for long-running tasks that continue until the process exits.
   * While this process is the leader, the `leader` method returns the `candidate` string passed
   * here.
   */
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

  /** Returns the candidate that currently leads an election, or null if there is no leader. */
  leader(name: string, options: ReadOptions = {}): Promise<string | null> {
    return leader(this.#calls, this.#named(name), options);
  }

  /**
   * Yields the current leader of an election, and then the new leader after each change. Yields
   * null when there is no leader.
   */
  observe(name: string, options: ObserveOptions = {}): AsyncGenerator<string | null, void> {
    return observe(this.#calls, this.#named(name), options);
  }

  /**
   * Creates a lease that this process renews automatically. Keys attached to the lease are deleted
   * when the lease is revoked, or `ttlMs` after this process dies.
   *
   *     const lease = await boat.lease({ ttlMs: 10_000 });
   *     await boat.put("workers/7", "10.0.0.7", { lease });
   */
  async lease(options: CallOptions & { readonly ttlMs: number }): Promise<Lease> {
    return await this.#holdings.lease(options);
  }

  /** @internal */
  leaseWith(ttlMs: number, settings: LeaseSettings): Promise<Lease> {
    return this.#holdings.lease({ ttlMs }, settings);
  }

  /**
   * Discards the key history before `revision`. Afterwards, `get` and `list` fail for earlier
   * revisions. The cluster also compacts automatically when many old versions have accumulated.
   */
  async compact(revision: number, options: CallOptions = {}): Promise<void> {
    const call = "compact";
    checkOptions(options, callOptions, call);
    const operation = {
      kind: "compact",
      revision: checkRevision(revision, { call, name: "revision" }),
    } as const;
    const { reply } = await withStack(this.#calls.send(operation, options));
    if (reply.kind !== "compacted") throw replyError(reply);
  }

  /**
   * Creates a named key (a credential with limited rights) and returns the contents of its key
   * file. Save the result, because the cluster does not keep a copy. Requires an operator key.
   *
   *     const secret = await boat.createKey("billing", { write: "billing/", read: "config/" });
   */
  createKey(name: string, options: NewKeyOptions): Promise<string> {
    const scope = { calls: this.#calls, prefix: this.#prefix };
    return this.#context.run("createKey", options, (context) =>
      namedKeys.createKey({ ...scope, context }, name, options),
    );
  }

  /**
   * Revokes a named key and its child keys. Returns false if there is no key with this name.
   * Requires an operator key.
   */
  revokeKey(name: string, options: CallOptions = {}): Promise<boolean> {
    return namedKeys.revokeKey(this.#calls, name, options);
  }

  /** Returns all named keys, including expired ones, sorted by name. Requires an operator key. */
  namedKeys(options: CallOptions = {}): Promise<NamedKey[]> {
    return namedKeys.namedKeys(this.#calls, options);
  }

  /**
   * Creates a short-lived credential with a subset of the rights of this client's named key, for
   * example to hand to a browser. Nothing is written to the store. The child key expires after
   * `ttlMs`, or earlier if its parent expires or is revoked.
   */
  childKey(options: KeyOptions & { readonly ttlMs: number }): Promise<string> {
    return namedKeys.childKey({ calls: this.#calls, prefix: this.#prefix }, options);
  }

  /** Returns the name and access rights of the key that this client authenticates with. */
  identity(options: CallOptions = {}): Promise<Identity> {
    return namedKeys.identity(this.#calls, options);
  }

  /** Queries the status of every node. A node that does not respond does not make the call fail. */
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
   * Returns metrics for the embedded node, the queues and the backup, in the Prometheus text format
   * of `/metrics`. If the client was created by `connect`, the metrics cover all nodes. Nodes that
   * do not respond are omitted.
   */
  metrics(options: CallOptions = {}): Promise<string> {
    return this.#monitor.metrics(options);
  }

  /**
   * Tests whether this instance can use the store, for a readiness probe. By default, a client from
   * `open` runs the `/readyz` checks on its embedded node, and a client from `connect` tests whether
   * the cluster answers its reads. A failed check is reported in the result and does not make the
   * call throw.
   */
  health(options: HealthOptions = {}): Promise<Health> {
    return this.#monitor.health(options);
  }

  /**
   * Closes the client immediately, which ends all watches and pending calls. An embedded node stops
   * in the background. For a graceful shutdown, use `dispose`.
   */
  close(): void {
    if (this.#root === this) this.#calls.close();
  }

  /**
   * Shuts the client down gracefully. `await using` does the same.
   *
   * The client first lets running jobs finish. Next, it aborts any callbacks that are running under
   * its locks and waits for those callbacks to return. Finally, the client waits for its
   * earlier writes, releases all locks and leases, and closes its connection. Keys written with
   * `ttlMs` are kept. An embedded node transfers its leadership and stops. For the details, see
   * docs/reference/package.md.
   *
   * If you pass options, the result lists the jobs that had to be aborted. Those jobs will run
   * again.
   */
  dispose(options: DisposeOptions): Promise<{ cutJobs: CutJob[] }>;
  dispose(): Promise<void>;
  async dispose(options?: DisposeOptions): Promise<unknown> {
    const resultOf = (cutJobs: CutJob[]) => (options === undefined ? undefined : { cutJobs });
    if (this.#root !== this) return resultOf([]);
    const timeoutMs = timeoutIn(options ?? {});
    const { clock } = this.#host;
    const startedAt = clock.now();
    try {
      return resultOf(await windDown(this.#host, this.#holdings, timeoutMs));
    } finally {
      this.close();
      await this.#calls.waitForNode(finalBackupMs(timeoutMs, clock.now() - startedAt));
      await deliverReports(this.#calls.runningCalls);
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.dispose();
  }

  /**
   * Prepends the namespace prefix to a name. An empty or non-string name is returned unchanged, so
   * that validation still rejects it.
   */
  #named(name: string): string {
    return typeof name === "string" && name !== "" ? this.#prefix + name : name;
  }
}
