/**
 * `Tx`, which represents one attempt of a `transact` callback. It performs all reads at one
 * revision (read-revision.ts), records them (read-set.ts) and buffers the writes.
 */

import { noRevision } from "../../base/ids.ts";
import { isInRange, storeLimits } from "../../operations/command.ts";
import { encodeInteger, incrementErrors, incrementValue } from "../../operations/increment.ts";
import { checkArgument, checkCount, checkFields, checkIncrement, checkTtl } from "../arguments.ts";
import type { CallOptions } from "../calls.ts";
import {
  checkedKey,
  type Entry,
  encodeKey,
  encodeValue,
  entryOf,
  type Listed,
  type Value,
} from "../entry.ts";
import { BoatError, quote, replyError } from "../errors.ts";
import type { Host, PublicCalls } from "../host/host.ts";
import { explainFullGroup } from "../queue/full-groups.ts";
import type { StoredJob } from "../queue/job-types.ts";
import type { QueueKeys } from "../queue/jobs.ts";
import { findJob } from "../queue/questions.ts";
import { type QueueOf, type TxJobOptions, TxJobs } from "../queue/tx-jobs.ts";
import { emptyRange, encodeRange, type Range } from "../range.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { encodeExpiry, type IncrementOptions, type PutOptions } from "../writes.ts";
import type { ExpiredReads } from "./expired-reads.ts";
import { ExpiryTimes, type OwnExpiry } from "./expiry-times.ts";
import { PendingReads, tooLargeError } from "./pending-reads.ts";
import { ReadRevision } from "./read-revision.ts";
import { isInexact, ReadSet, rangeOfKey } from "./read-set.ts";

type Write =
  | ({ readonly put: string; readonly value: Uint8Array } & OwnExpiry)
  | { readonly delete: string }
  | { readonly increment: string; readonly by: number; readonly ttlMs?: number };

/** One read of the store. `key` is set if the read looks only for that key. */
type Read = { readonly range: Range; readonly limit: number; readonly key?: string };

/** @internal The context that a `transact` call provides to each of its attempts. */
export type TxContext = {
  /**
   * Returns the signal and timeout for the next read. Throws if the call has timed out or been
   * aborted.
   */
  readonly options: () => CallOptions;
  readonly beforeReads: () => Promise<void>;
  readonly expiredReads: ExpiredReads;
  /** The number of steps that the commit needs in addition to the callback's writes. */
  readonly reservedSteps: number;
};

/** @internal The prefixes that distinguish key latches from range latches. */
export const latchKinds = { key: "key ", range: "range " } as const;

const nextMicrotask = Promise.resolve();
/**
 * The maximum number of reads in a read-write transaction. Each read becomes a comparison in the
 * commit. The "and" that combines them also counts toward the store's limit on comparisons.
 */
const comparedReadsMax = storeLimits.compareNodesMax - 1;

/**
 * The handle for reading and writing inside a transaction. All reads see the same store revision,
 * plus the transaction's own earlier writes. Writes are buffered until the transaction's callback
 * returns and are then committed together.
 */
export class Tx {
  /**
   * @internal Set if the attempt must be repeated because it is reading at an outdated revision.
   * `key` names the key that has expired or changed since, or is null if no such key is known.
   */
  outdated: { readonly key: string | null } | null = null;
  /** @internal */
  hasEnded = false;
  /** @internal */
  readonly reads = new ReadSet();
  /** @internal */
  readonly jobs: TxJobs;
  readonly #host: Host;
  readonly #context: TxContext;
  readonly #revision: ReadRevision;
  readonly #writes = new Map<string, Write>();
  #jobSteps = 0;
  /** The total size of the keys and values in all writes. */
  #bytes = 0;
  readonly #pending = new PendingReads();
  #expiryTimes: ExpiryTimes | undefined;

  /** @internal */
  constructor(host: Host, context: TxContext) {
    this.#host = host;
    this.#context = context;
    this.#revision = new ReadRevision({
      beforeReads: context.beforeReads,
      validateReads: () => this.#validateReads(),
      onUnreadable: () => {
        this.outdated ??= { key: null };
      },
    });
    const reserve = (steps: readonly AnyTxnStep[], call: string): void => {
      this.#grow(
        { steps: steps.length, bytes: steps.reduce((sum, step) => sum + bytesOf(step), 0) },
        call,
      );
      this.#jobSteps += steps.length;
    };
    this.jobs = new TxJobs(host, { reserve, find: (keys, id) => this.#findJob(keys, id) });
  }

  /**
   * Reads a key. Returns its entry, or null if the key does not exist. If this transaction has
   * written the key, the entry's `revision` is 0. A `ttlMs` only starts at the commit, so its
   * `expiresAt` is an estimate.
   */
  get(key: string): Promise<Entry | null> {
    const refusal = this.#pending.add({ call: "get", keys: [key] });
    if (refusal !== null) return refusal;
    const write = this.#writes.get(key);
    if (!this.#pending.isCrowded) return this.#get(key, write);
    // Many reads are already pending, so defer this one. A deferred read needs far less memory than
    // a read in progress.
    return nextMicrotask.then(() => this.#pending.refusal ?? this.#get(key, write));
  }

  async #get(key: string, write: Write | undefined): Promise<Entry | null> {
    try {
      this.#checkRuns("get");
      checkedKey(key, { call: "tx.get", name: "key" });
      if (write !== undefined && !("increment" in write))
        return await this.#afterWrite(write, null);
      const [first] = await this.#read(readOfKey(key));
      const entry = first?.key === key ? first : null;
      this.reads.keys.set(key, entry?.revision ?? 0);
      if (this.#stepCount > 0) this.#checkComparisons("tx.get");
      return write === undefined ? entry : await this.#afterWrite(write, entry);
    } finally {
      this.#pending.remove({ call: "get", keys: [key] });
    }
  }

  /**
   * Returns the entries in a range, or only the first `limit` of them. If a key in the returned
   * part of the range is added, changed or deleted before the commit, the transaction has a
   * conflict and runs again.
   */
  list(range: Range = {}, options: { readonly limit?: number } = {}): Promise<Entry[]> {
    const read = { call: "list", keys: [range?.prefix, range?.from, range?.to] } as const;
    return (
      this.#pending.add(read) ??
      this.#list(range, options).finally(() => this.#pending.remove(read))
    );
  }

  async #list(range: Range, options: { readonly limit?: number }): Promise<Entry[]> {
    this.#checkRuns("list");
    const encoded = encodeRange(range, "tx.list");
    checkFields(options, ["limit"], "tx.list", "the options");
    const limit = checkCount(options.limit, { call: "tx.list", name: "limit" });
    const written = new Map(
      [...this.#writes].filter(([key]) => isInRange(encoded, encodeKey(key))),
    );
    let stored = await this.#read({ range, limit: limit + written.size });
    // If the limit cuts a read short, the range that we record ends at the last key returned.
    // However, a key that is not valid UTF-8 cannot be the end of a range. If the last key is such
    // a key, read the whole range instead.
    if (stored.hasMore && isInexact(stored.at(-1)!))
      stored = await this.#read({ range, limit: Infinity });
    this.reads.addRange(range, stored);
    if (this.#stepCount > 0) this.#checkComparisons("tx.list");
    if (written.size === 0) return stored.slice(0, limit);
    const entries = new Map<string, Entry | null>(stored.map((entry) => [entry.key, entry]));
    for (const [key, write] of written)
      entries.set(key, await this.#afterWrite(write, entries.get(key) ?? null));
    const sorted = [...entries.values()].flatMap((entry) =>
      entry === null ? [] : { entry, bytes: encodeKey(entry.key) },
    );
    sorted.sort((a, b) => (a.bytes < b.bytes ? -1 : 1));
    return sorted.slice(0, limit).map(({ entry }) => entry);
  }

  /** Writes a key when the transaction commits. */
  put(
    key: string,
    value: Value | number | boolean | null,
    options: Pick<PutOptions, "ttlMs" | "expiresAt" | "lease"> = {},
  ): void {
    const call = "tx.put";
    this.#checkRuns("put");
    checkFields(options, ["ttlMs", "expiresAt", "lease"], call, "the options");
    encodeExpiry(options, call);
    const bytes = encodeValue(value as Value, { call, name: "value" });
    checkedKey(key, { call, name: "key" });
    this.#write(key, { put: key, value: bytes, ...options }, call);
  }

  /** Deletes a key when the transaction commits. */
  delete(key: string): void;
  delete(key: string, surplus?: unknown): void {
    this.#checkRuns("delete");
    // A callback of `forEach` also receives an index, which is harmless.
    checkArgument(
      typeof surplus !== "object" || surplus === null,
      "there are no options. To delete the key only at some revision, compare the `revision` that `tx.get` returns",
      "tx.delete",
    );
    checkedKey(key, { call: "tx.delete", name: "key" });
    this.#write(key, { delete: key }, "tx.delete");
  }

  /**
   * Adds `by` to a counter when the transaction commits, like `boat.increment`. The method does not
   * read the key. Concurrent changes to the key therefore cause a conflict only if the transaction
   * reads the key separately.
   */
  increment(key: string, by?: number, options?: Pick<IncrementOptions, "ttlMs">): void;
  increment(key: string, ...rest: [by?: number, options?: Pick<IncrementOptions, "ttlMs">]): void {
    const [amount, options = {}] = rest.length === 0 ? [1] : rest;
    const call = "tx.increment";
    this.#checkRuns("increment");
    checkedKey(key, { call, name: "key" });
    const by = checkIncrement(amount, { call, name: "by" });
    checkFields(options, ["ttlMs"], call, "the options");
    const ttlMs = checkTtl(options.ttlMs, { call, name: "ttlMs" });
    const expiry = ttlMs === undefined ? {} : { ttlMs };
    const earlier = this.#writes.get(key);
    let write: Write;
    if (earlier === undefined) write = { increment: key, by, ...expiry };
    else if ("increment" in earlier)
      write = { ...expiry, ...earlier, by: checkIncrement(earlier.by + by, { call, name: "by" }) };
    else if ("put" in earlier)
      write = {
        ...earlier,
        value: sumOf(key, earlier.value, by),
        ...(isPermanent(earlier) && expiry),
      };
    else write = { put: key, value: sumOf(key, null, by), ...expiry };
    this.#write(key, write, call);
  }

  /** Adds a job to a queue when the transaction commits. Returns the job's ID. */
  add<Data>(queue: QueueOf<Data>, data: NoInfer<Data>, options?: TxJobOptions): string;
  add<Data>(
    queue: QueueOf<Data>,
    data: Data,
    options: TxJobOptions = {},
    ...surplus: unknown[]
  ): string {
    this.#checkRuns("add");
    checkArgument(
      surplus.length === 0,
      "expected at most three arguments. To name a job, call `tx.add(queue, data, { name, ...options })`",
      "tx.add",
    );
    return this.jobs.add(queue, data, options);
  }

  /**
   * Cancels a job when the transaction commits, like `queue.cancel`. Returns true if the job can be
   * canceled, meaning that it is waiting, delayed or running. If this result changes before the
   * commit, the transaction has a conflict and runs again.
   */
  cancel(queue: QueueOf<never>, id: string): Promise<boolean> {
    // This method is deliberately not async. If it were, a failed job lookup in a call that is not
    // awaited would crash the process as an unhandled rejection. As written, a failed lookup only
    // fails the transaction.
    try {
      this.#checkRuns("cancel");
      return this.#pending.refusal ?? this.jobs.cancel(queue, id);
    } catch (error) {
      return this.hasEnded ? Promise.reject(error) : this.jobs.rejectCancel(error);
    }
  }

  /**
   * @internal A rejected promise if any read exceeded a limit, or null otherwise. A read counts
   * even if the transaction's callback did not await it.
   */
  get refusal(): Promise<never> | null {
    return this.#pending.refusal;
  }

  get #stepCount(): number {
    return this.#writes.size + this.#jobSteps;
  }

  #checkComparisons(call: string): void {
    if (this.reads.size > comparedReadsMax)
      throw tooLargeError(`${comparedReadsMax} keys and ranges that it reads, if it writes`, call);
  }

  #findJob(keys: QueueKeys, id: string): Promise<StoredJob | null> {
    const read = { call: "cancel", keys: [] } as const;
    return (
      this.#pending.add(read) ?? this.#readJob(keys, id).finally(() => this.#pending.remove(read))
    );
  }

  async #readJob(keys: QueueKeys, id: string): Promise<StoredJob | null> {
    const key = keys.id + id;
    const { root } = this.#host;
    const { listed, job } = await this.#revision.atOneRevision(async () => {
      const listed = await this.#readOnce(readOfKey(key), root);
      const options = { ...this.#context.options(), at: listed.revision };
      return { listed, job: (await findJob(root, keys, id, options)).job };
    });
    this.reads.absoluteKeys.set(key, listed[0]?.key === key ? listed[0].revision : 0);
    return job;
  }

  /** @internal */
  get hasRead(): boolean {
    return this.#revision.hasRead;
  }

  /** @internal */
  steps(): AnyTxnStep[] {
    return [...this.#writes.values(), ...this.jobs.steps()];
  }

  /**
   * @internal Rethrows the error of a failed commit. When the store rejects an increment, it
   * reports only the step's position in the transaction. This method tries to find the affected key
   * so that the error can name the key.
   */
  async explainRefusal(error: unknown, options: () => CallOptions): Promise<never> {
    if (!(error instanceof BoatError && incrementErrors.some((code) => code === error.code)))
      throw await explainFullGroup(this.#host, error);
    for (const write of this.#writes.values()) {
      if (!("increment" in write)) continue;
      const stored = await this.#host.boat.get(write.increment, options());
      sumOf(write.increment, stored?.bytes ?? null, write.by);
    }
    throw error;
  }

  /** @internal Returns the written keys, including their namespace prefix. */
  writtenKeys(): string[] {
    return [...this.#writes.keys()].map((key) => this.#host.prefix + key);
  }

  /**
   * @internal Returns the latch names for the keys and ranges that this transaction has read. If
   * `which` is "written", the result is limited to the keys and ranges that the transaction also
   * writes to.
   */
  readNames(which: "all" | "written"): string[] {
    const { prefix } = this.#host;
    const keys = [...this.reads.keys.keys()];
    const names: string[] = [];
    for (const [name, { range, entries }] of this.reads.ranges) {
      for (const { key } of entries) keys.push(key);
      const encoded = encodeRange(range, "tx.list");
      const isWritten = [...this.#writes.keys()].some((key) => isInRange(encoded, encodeKey(key)));
      if (which === "all" || isWritten) names.push(latchKinds.range + prefix + name);
    }
    for (const key of keys)
      if (which === "all" || this.#writes.has(key)) names.push(latchKinds.key + prefix + key);
    return names;
  }

  /** Returns the entry that a read should see once the buffered write is applied to `stored`. */
  async #afterWrite(write: Write, stored: Entry | null): Promise<Entry | null> {
    if ("delete" in write) return null;
    const [key, value] =
      "put" in write
        ? [write.put, write.value.slice()]
        : [write.increment, sumOf(write.increment, stored?.bytes ?? null, write.by)];
    this.#expiryTimes ??= new ExpiryTimes(this.#host, this.#context.options);
    const keepsExpiry =
      "increment" in write && stored !== null && !(await this.#getsExpiry(write, stored));
    const expiresAt = keepsExpiry ? stored.expiresAt : await this.#expiryTimes.get(write);
    return entryOf({ key: encodeKey(key), revision: 0, value, expiresAt });
  }

  /** Returns whether the increment gives its TTL to the stored key. */
  async #getsExpiry({ ttlMs }: { readonly ttlMs?: number }, stored: Entry): Promise<boolean> {
    if (ttlMs === undefined || stored.expiresAt !== undefined) return false;
    // An entry does not tell whether its key has a lease.
    return (await this.#host.boat.ttl(stored.key, this.#context.options())) === Infinity;
  }

  #write(key: string, write: Write, call: string): void {
    const earlier = this.#writes.get(key);
    const bytes = bytesOf(write) - (earlier === undefined ? 0 : bytesOf(earlier));
    this.#grow({ steps: earlier === undefined ? 1 : 0, bytes }, call);
    this.#writes.set(key, write);
  }

  /**
   * Counts new writes toward the transaction's size limits, and throws if a limit is exceeded. The
   * commit would also reject an oversized transaction, but by then the buffered writes could have
   * used up all memory.
   */
  #grow({ steps, bytes }: Readonly<Record<"steps" | "bytes", number>>, call: string): void {
    const { txnOperationsMax, requestBytesMax } = storeLimits;
    const stepsMax = txnOperationsMax - this.#context.reservedSteps;
    if (this.#stepCount + steps > stepsMax) throw tooLargeError(`${stepsMax} writes`, call);
    if (this.#bytes + bytes > requestBytesMax)
      throw tooLargeError(`${requestBytesMax} bytes of keys and values`, call);
    this.#checkComparisons(call);
    this.#bytes += bytes;
  }

  #read(read: Read): Promise<Listed> {
    return this.#revision.atOneRevision(() => this.#readOnce(read, this.#host.boat));
  }

  async #readOnce({ range, limit, key }: Read, calls: PublicCalls): Promise<Listed> {
    if (this.#pending.isCrowded) await null;
    if (this.#pending.refusal !== null) return this.#pending.refusal;
    const { expiredReads, options } = this.#context;
    let isFirst = false;
    const entries = await this.#revision.send((at) => {
      isFirst = at === 0;
      if (this.#pending.refusal !== null) return this.#pending.refusal;
      // A `get` is cheaper, but the first read must be a `list`, which reports its revision.
      if (key !== undefined && !isFirst)
        return calls.get(key, { at, ...options() }).then((entry) => asListed(entry, at));
      return calls.within({ followsWrites: "to-range" }).list(range, { ...options(), limit, at });
    });
    if (isFirst) return entries;
    const expired = await expiredReads.find(this, { calls, range, limit, entries }, options);
    if (expired === null) return entries;
    const prefix = calls === this.#host.boat ? this.#host.prefix : "";
    throw this.#outdate(prefix + expired, "has expired");
  }

  /** Returns the current revision, if everything that this attempt has read is the same there. */
  async #validateReads(): Promise<number> {
    const { options } = this.#context;
    const { revision: at } = await this.#host.root.list(emptyRange, options());
    const key = await this.reads.findChange(this.#host, () => ({ ...options(), at }));
    if (key !== null) throw this.#outdate(key, "has changed");
    return at;
  }

  /** Marks this attempt to be repeated, and returns the error that its read fails with. */
  #outdate(key: string, event: "has expired" | "has changed"): BoatError {
    this.outdated ??= { key };
    return new BoatError(`the key ${quote(key)} ${event}, so the transaction will run again`, {
      code: "conflict",
      applied: "no",
    });
  }

  #checkRuns(call: string): void {
    checkArgument(
      !this.hasEnded,
      "the transaction has ended; use `tx` only until its function returns",
      `tx.${call}`,
    );
  }
}

const readOfKey = (key: string): Read => ({ range: rangeOfKey(key), limit: 1, key });

const asListed = (entry: Entry | null, revision: number): Listed =>
  Object.assign(entry === null ? [] : [entry], { revision, hasMore: false });

const isPermanent = (put: Pick<PutOptions, "ttlMs" | "expiresAt" | "lease">): boolean =>
  (put.ttlMs ?? put.expiresAt ?? put.lease) === undefined;

function sumOf(key: string, value: Uint8Array | null, by: number): Uint8Array {
  const result = incrementValue(value, by);
  if (result.kind === "incremented") return encodeInteger(result.value);
  const error = replyError({
    kind: "not-incremented",
    reason: result.reason,
    revision: noRevision,
  });
  error.message = `tx.increment of ${quote(key)}: ${error.message}`;
  throw error;
}

/**
 * Returns a lower bound for the size of a step's keys and values, counting each character as one
 * byte.
 */
const bytesOf = (step: AnyTxnStep): number =>
  Object.values(step).reduce<number>(
    (sum, field) =>
      sum + (typeof field === "string" || field instanceof Uint8Array ? field.length : 0),
    0,
  );
