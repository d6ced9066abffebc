/** The client of the library: the operations of the command line as typed calls. */

import { formatAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { addMs, type Millis, nextRevision, previousRevision, type Revision } from "../base/ids.ts";
import { inQueueOrder, isWaiterKey, type LockName, queuePrefix } from "../client/lock-queue.ts";
import {
  formatNodeReports,
  isAppliedReply,
  type ReadConsistency,
  type RequestId,
  type RequestResult,
} from "../client/request.ts";
import { Client, type ClientMachine, type ClientTarget, machineOf } from "../platform/client.ts";
import { queryCluster } from "../platform/node-client.ts";
import { WatchStream } from "../platform/watch-stream.ts";
import {
  getOperation,
  isReadOperation,
  type KeyExpiry,
  listAllKeys,
  noLease,
  type Operation,
  type PutCondition,
  putOperation,
  storeLimits,
} from "../store/command.ts";
import { addAbortListener, untilAborted } from "./abort.ts";
import {
  type Change,
  decodeKey,
  type Entry,
  encodeKey,
  encodeValue,
  entryOf,
  type Value,
} from "./entry.ts";
import {
  AbortError,
  BoatError,
  checkArgument,
  checkFields,
  checkLimits,
  closedError,
  conditionFailedError,
  invalidOperationError,
  rejectionError,
  replyError,
  type SettledOutcome,
  TimeoutError,
  toRevision,
} from "./errors.ts";
import { Lease } from "./lease.ts";
import { type Held, Lock, type LockOptions, lockLostError } from "./lock.ts";
import { describeOperation, isTraced, traced } from "./tracing.ts";
import {
  decodeResult,
  encodeTransaction,
  type Transaction,
  type TxnResult,
} from "./transaction.ts";

/** Options of every call. */
export type CallOptions = {
  /** Ends the call. A write that was sent before may still take effect. */
  readonly signal?: AbortSignal;
  /** Time after which a call without a conclusive response fails. Default: that of `connect`. */
  readonly timeoutMs?: number;
};

/** Options of `get`, `list` and `leader`. */
export type ReadOptions = CallOptions & {
  /** Read the store as it was at this revision. Default: the current one. */
  readonly at?: number;
  /**
   * `false`: the first node that responds answers from its own copy. This is faster and works without a leader, but the answer can be outdated.
   * Default: the result contains every write that was acknowledged before the call.
   */
  readonly linearizable?: boolean;
};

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

/** Options of `watch`. */
export type WatchOptions = {
  /** Report only keys that begin with this text. */
  readonly prefix?: string;
  /** Report the changes after this revision. Default: those after the call. */
  readonly after?: number;
  /** Ends the loop. */
  readonly signal?: AbortSignal;
};

type SendOptions = {
  readonly consistency?: ReadConsistency;
  readonly retryOf?: RequestId | null;
};

type Committed = Extract<RequestResult, { kind: "committed" }>;

const defaultTimeoutMs = 5000;
const callOptions: readonly (keyof CallOptions)[] = ["signal", "timeoutMs"];
const readOptions: readonly (keyof ReadOptions)[] = ["at", "linearizable", ...callOptions];
const putOptions: readonly (keyof PutOptions)[] = [
  "ifAbsent",
  "ifRevision",
  "ttlMs",
  "lease",
  "keepLease",
  ...callOptions,
];
const lockOptions: readonly (keyof LockOptions)[] = ["ttlMs", "waitMs", "signal"];

/** A client of the cluster, from `connect`. One per process is enough: calls at the same time share datagrams. */
export class Boat {
  readonly #client: Client;
  readonly #target: ClientTarget;
  readonly #machine: ClientMachine;
  readonly #timeoutMs: number;
  /** Added to the error if no node answers. */
  readonly #hint: string;
  readonly #closed = new AbortController();
  /** The last watch that has asked for its first revision. Later writes wait for the answer, because it must report them. */
  #startingWatch: Promise<unknown> | null = null;

  private constructor(client: Client, target: ClientTarget, timeoutMs: number, hint: string) {
    this.#client = client;
    this.#target = target;
    this.#machine = machineOf(target);
    this.#timeoutMs = timeoutMs;
    this.#hint = hint;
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
    return new Boat(client, target, timeoutMs, hint);
  }

  /** Returns the key and its value, or null if the key does not exist. */
  async get(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    checkFields(options, readOptions);
    const { reply } = await this.#read(getOperation(encodeKey(key), revisionOf(options)), options);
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
    const { reply } = await this.#send(operation, options);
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
    const { reply } = await this.#send(operation, options);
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
      const { reply } = await this.#read(operation, options);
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
    const { reply } = await this.#send({ kind: "incr", key: encodeKey(key), by }, options);
    if (reply.kind === "incremented") return reply.value;
    throw replyError(reply);
  }

  /** Executes all steps of `do` if all conditions hold, otherwise all of `else`: either all take effect, or none. */
  async txn(transaction: Transaction, options: CallOptions = {}): Promise<TxnResult> {
    checkFields(options, callOptions);
    checkFields(transaction, ["if", "do", "else"]);
    const { reply } = await this.#send(encodeTransaction(transaction), options);
    if (reply.kind !== "transacted") throw replyError(reply);
    return decodeResult(transaction, reply);
  }

  /**
   * Reports every change once and in order, also across restarts and changes of the leader. While no node answers, the
   * loop waits.
   */
  watch(options: WatchOptions = {}): AsyncGenerator<Change, void> {
    checkFields(options, ["prefix", "after", "signal"]);
    checkLimits(options);
    const { prefix = "", after, signal } = options;
    if (encodeKey(prefix).length > storeLimits.keyBytesMax)
      throw invalidOperationError("key-too-long");
    if (after !== undefined) {
      // The first reported revision must be valid, too.
      toRevision(after + 1);
      return this.#changes(Promise.resolve(toRevision(after)), options);
    }
    const start = this.#currentRevision(signal);
    const onStarted = (): void => {
      if (this.#startingWatch === starting) this.#startingWatch = null;
    };
    const starting = start.then(onStarted, onStarted);
    this.#startingWatch = starting;
    return this.#changes(start, options);
  }

  async *#changes(
    start: Promise<Revision>,
    { prefix = "", signal }: WatchOptions,
  ): AsyncGenerator<Change, void> {
    const signals = [this.#closed.signal, ...(signal === undefined ? [] : [signal])];
    const hasEnded = (): boolean => signals.some(({ aborted }) => aborted);
    let from: Revision;
    try {
      from = await start;
    } catch (error) {
      if (hasEnded()) return;
      throw error;
    }
    const stream = await WatchStream.open(this.#currentTarget(), {
      prefix: encodeKey(prefix),
      from: nextRevision(from),
    });
    const close = () => stream.close();
    for (const one of signals) addAbortListener(one, close);
    try {
      while (!hasEnded()) {
        const update = await this.#machine.wait(
          stream.next(Number.POSITIVE_INFINITY),
          stream.nextRevision,
        );
        if (update.kind === "closed") return;
        if (update.kind === "silence") continue;
        if (update.kind !== "events") {
          const last = previousRevision(update.next);
          throw new BoatError(`the changes after revision ${last} are not available any more`, {
            code: update.kind,
            applied: "no",
          });
        }
        for (const { value, ...event } of update.events) {
          if (hasEnded()) return;
          yield value === null
            ? { type: "delete", key: decodeKey(event.key), revision: event.revision }
            : { type: "put", ...entryOf({ ...event, value }) };
        }
      }
    } finally {
      for (const one of signals) one.removeEventListener("abort", close);
      stream.close();
    }
  }

  /** Waits for the lock. Release it, or use `await using`. */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /**
   * Runs `work` while the lock is held, and returns its result. Throws a LockLostError if the lock was lost before the end:
   * then another client may have done the same work.
   */
  lock<T>(name: string, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, options: LockOptions, work: (held: Held) => T | Promise<T>): Promise<T>;
  lock<T>(
    name: string,
    second: LockOptions | ((held: Held) => T | Promise<T>) = {},
    third?: (held: Held) => T | Promise<T>,
  ): Promise<T | Lock> {
    const [options, work] = typeof second === "function" ? [{}, second] : [second, third];
    return this.#hold({ kind: "lock", name }, options, work);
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
    third: LockOptions | ((held: Held) => T | Promise<T>) = {},
    fourth?: (held: Held) => T | Promise<T>,
  ): Promise<T | Lock> {
    const [options, work] = typeof third === "function" ? [{}, third] : [third, fourth];
    return this.#hold({ kind: "semaphore", name, limit }, options, work);
  }

  /** Like `lock`, for a job that one process does as long as it lives. `leader` returns the `candidate` that does it. */
  elect<T>(
    name: string,
    candidate: string,
    work: (held: Held) => T | Promise<T>,
    options: LockOptions = {},
  ): Promise<T> {
    return this.#hold({ kind: "elect", name, candidate }, options, work) as Promise<T>;
  }

  /** Returns the candidate that leads an election, or null. */
  async leader(name: string, options: ReadOptions = {}): Promise<string | null> {
    const prefix = decodeKey(queuePrefix({ kind: "elect", name }));
    const entries = await this.list({ prefix }, options);
    const candidates = entries.filter(({ key }) => isWaiterKey(prefix, key));
    return inQueueOrder(candidates)[0]?.text() ?? null;
  }

  async #hold<T>(
    { limit = 1, candidate = "", ...name }: LockName & { limit?: number; candidate?: string },
    options: LockOptions,
    work: ((held: Held) => T | Promise<T>) | undefined,
  ): Promise<T | Lock> {
    checkFields(options, lockOptions);
    if (encodeKey(name.name) === "")
      throw new BoatError("the name of a lock is empty", { code: "name-empty", applied: "no" });
    if (!Number.isSafeInteger(limit) || limit < 1) {
      const text = `the limit of a semaphore is a number from 1, not ${limit}`;
      throw new BoatError(text, { code: "invalid-limit", applied: "no" });
    }
    this.#checkCall(options);
    const acquire = (): Promise<Lock> =>
      Lock.acquire({
        ...options,
        client: this.#client,
        machine: this.#machine,
        name,
        limit,
        value: encodeValue(candidate),
        timeoutMs: this.#timeoutMs,
        closed: this.#closed.signal,
        hint: this.#hint,
      });
    let lock: Lock;
    try {
      lock = await (isTraced() ? traced(name.kind, name.name, acquire) : acquire());
    } catch (error) {
      throw withStackOfCall(error);
    }
    if (work === undefined) return lock;
    let wasHeld = false;
    let result: T;
    try {
      result = await work(lock);
    } finally {
      wasHeld = await lock.end();
    }
    if (!wasHeld) throw lockLostError(name);
    return result;
  }

  /**
   * Creates a lease, which this process renews. Its keys are deleted when it is revoked, or `ttlMs` after this process has died.
   *
   *     const lease = await boat.lease({ ttlMs: 10_000 });
   *     await boat.put("workers/7", "10.0.0.7", { lease });
   */
  async lease(options: CallOptions & { readonly ttlMs: number }): Promise<Lease> {
    checkFields(options, ["ttlMs", ...callOptions]);
    const { ttlMs } = options;
    const requestedAt = this.#client.now;
    const { reply } = await this.#send({ kind: "lease-grant", ttlMs, lease: noLease }, options);
    if (reply.kind !== "lease-granted") throw replyError(reply);
    const { lease: id } = reply;
    const revoke = (): Promise<unknown> => this.#send({ kind: "lease-revoke", lease: id }, {});
    const closed = this.#closed.signal;
    return new Lease({ client: this.#client, id, ttlMs, requestedAt, revoke, closed });
  }

  /**
   * Deletes the versions of keys that only revisions before this one show. `get` and `list` at such a revision fail afterwards. The
   * cluster itself does so when there are many old versions.
   */
  async compact(revision: number, options: CallOptions = {}): Promise<void> {
    checkFields(options, callOptions);
    const operation = { kind: "compact", revision: toRevision(revision) } as const;
    const { reply } = await this.#send(operation, options);
    if (reply.kind !== "compacted") throw replyError(reply);
  }

  /** Asks every node for its state. Does not fail if nodes do not answer. */
  async status(options: CallOptions = {}): Promise<ClusterStatus> {
    checkFields(options, callOptions);
    const { signal, timeoutMs = this.#timeoutMs } = options;
    this.#checkCall(options);
    const status = queryStatus(this.#currentTarget(), timeoutMs);
    return this.#machine.wait(
      signal === undefined ? status : untilAborted(status, signal, () => abortError(signal)),
    );
  }

  /** Ends all watches and pending calls. */
  close(): void {
    if (this.#closed.signal.aborted) return;
    this.#closed.abort();
    this.#client.timeOutAll();
    this.#client.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /** The nodes that the client knows now. Those that it was given may have left the cluster. */
  #currentTarget(): ClientTarget {
    return { ...this.#target, nodes: this.#client.report() };
  }

  async #currentRevision(signal: AbortSignal | undefined): Promise<Revision> {
    const options = signal === undefined ? {} : { signal };
    const { reply } = await this.#read({ ...listAllKeys, limit: 1 }, options);
    if (reply.kind === "listed") return reply.revision;
    throw replyError(reply);
  }

  #read(operation: Operation, options: ReadOptions): Promise<Committed> {
    const consistency = options.linearizable === false ? "stale" : "linearizable";
    return this.#send(operation, options, { consistency });
  }

  /** Throws if the call must not begin. */
  #checkCall(options: CallOptions): void {
    checkLimits(options);
    if (this.#closed.signal.aborted) throw closedError();
    if (options.signal?.aborted === true) throw abortError(options.signal);
  }

  async #send(
    operation: Operation,
    options: CallOptions,
    how: SendOptions = {},
  ): Promise<Committed> {
    this.#checkCall(options);
    try {
      if (!isTraced()) return await this.#request(operation, options, how);
      const { name, subject } = describeOperation(operation);
      return await traced(name, subject, () => this.#request(operation, options, how));
    } catch (error) {
      throw withStackOfCall(error);
    }
  }

  #request(
    operation: Operation,
    { signal, timeoutMs = this.#timeoutMs }: CallOptions,
    { consistency = "linearizable", retryOf = null }: SendOptions,
  ): Promise<Committed> {
    const isRead = isReadOperation(operation);
    const deadline = addMs(this.#client.now, timeoutMs);
    let canHaveEffect = false;
    const response = new Promise<Committed>((resolve, reject) => {
      const submit = (): void => {
        if (this.#closed.signal.aborted) return reject(closedError());
        if (signal?.aborted === true) return reject(abortError(signal));
        canHaveEffect = !isRead;
        this.#client.submit({ operation, consistency, deadline, retryOf }, (result) => {
          if (result.kind === "committed") resolve(result);
          else reject(this.#toError(result, isRead));
        });
      };
      if (this.#startingWatch === null || isRead) submit();
      else void this.#endOf(this.#startingWatch, deadline).then(submit);
    });
    if (signal === undefined) return this.#machine.wait(response);
    const toError = (): AbortError =>
      abortError(signal, canHaveEffect ? () => this.#outcomeOf(response) : undefined);
    return this.#machine.wait(untilAborted(response, signal, toError));
  }

  /** What happened to a write whose call was aborted. The client still waits for the response. */
  async #outcomeOf(response: Promise<Committed>): Promise<SettledOutcome> {
    try {
      const { reply } = await this.#machine.wait(response);
      return { applied: isAppliedReply(reply) };
    } catch (error) {
      if (error instanceof BoatError) return error.settle();
      throw error;
    }
  }

  /** Resolves when the promise does, or at the deadline. */
  async #endOf(promise: Promise<unknown>, deadline: Millis): Promise<void> {
    let cancel = (): void => undefined;
    const timeout = new Promise<void>((resolve) => {
      cancel = this.#client.clock.scheduleAt(deadline, resolve);
    });
    await Promise.race([promise, timeout]);
    cancel();
  }

  #toError(result: Exclude<RequestResult, Committed>, isRead: boolean): BoatError {
    if (result.kind === "rejected")
      return this.#closed.signal.aborted ? closedError() : rejectionError(result, this.#hint);
    assert(result.kind === "unknown", "only a request to a node has another result");
    const { requestId, nodes } = result;
    return new TimeoutError(
      `no response; the request may have been applied: ${formatNodeReports(nodes)}`,
      {
        code: "outcome-unknown",
        applied: isRead ? "no" : "unknown",
        settle: requestId === null ? undefined : () => this.#settle(requestId),
      },
    );
  }

  /** A no-op with the same id returns the reply of the request, or takes its place. */
  async #settle(retryOf: RequestId): Promise<SettledOutcome> {
    try {
      const { reply } = await this.#send({ kind: "noop" }, {}, { retryOf });
      return { applied: isAppliedReply(reply) };
    } catch (error) {
      if (!(error instanceof BoatError) || error.applied === "unknown") throw error;
      // The no-op had no effect. That says nothing about the request.
      const { message, code } = error;
      throw new BoatError(message, {
        code,
        applied: "unknown",
        settle: () => this.#settle(retryOf),
      });
    }
  }
}

/** An error is created where its response arrives. This replaces its stack, so that it names the line that made the call. */
function withStackOfCall(error: unknown): unknown {
  if (error instanceof Error) Error.captureStackTrace(error, withStackOfCall);
  return error;
}

/** `settle`: finds out whether the request took effect, if it was sent. */
const abortError = (signal: AbortSignal, settle?: () => Promise<SettledOutcome>): AbortError =>
  new AbortError("the call was aborted", {
    code: "aborted",
    applied: settle === undefined ? "no" : "unknown",
    cause: signal.reason,
    settle,
  });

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

/** A node as it reports itself. The other fields are null if it does not answer. */
export type NodeStatus = {
  readonly id: number | null;
  readonly address: string;
  readonly role: string | null;
  /** The last log entry that its store contains. */
  readonly applied: number | null;
  /** Why there is no status. */
  readonly error: string | null;
};

/** What `status` returns. */
export type ClusterStatus = {
  /** The id of the leader; null if no node that answers is the leader. */
  readonly leader: number | null;
  readonly term: number;
  /** Whether the cluster accepts writes. "unknown": too few nodes answer. */
  readonly quorum: "yes" | "no" | "unknown";
  readonly nodes: readonly NodeStatus[];
};

async function queryStatus(target: ClientTarget, timeoutMs: number): Promise<ClusterStatus> {
  const { cluster: clusterId, keys, machine } = target;
  const nodes = target.nodes.map((node) => ({ ...node, pid: null }));
  const query = { nodes, clusterId, keys, machine };
  const status = await queryCluster(query, timeoutMs);
  return {
    leader: status.leader,
    term: status.term,
    quorum: status.quorum,
    nodes: status.nodes.map(({ id, address, status: reported, error }) => ({
      id,
      address: formatAddress(address),
      error,
      role: reported?.role ?? null,
      applied: reported?.applied ?? null,
    })),
  };
}
