/** One run of a function of `transact`: reads at one revision (read-set.ts), and collects the writes. */

import { noRevision } from "../../base/ids.ts";
import { isInRange, storeLimits } from "../../store/operations/command.ts";
import {
  encodeInteger,
  incrementErrors,
  incrementValue,
} from "../../store/operations/increment.ts";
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
import { BoatError, hasCode, quote, replyError } from "../errors.ts";
import { encodeRange, type Range } from "../range.ts";
import type { AnyTxnStep } from "../transaction.ts";
import { encodeExpiry, type IncrementOptions, type PutOptions } from "../writes.ts";
import type { ExpiredReads } from "./expired-reads.ts";
import type { Host } from "./host.ts";
import { PendingReads, tooLargeError } from "./pending-reads.ts";
import { findJob } from "./queue/job-lookup.ts";
import type { StoredJob } from "./queue/job-types.ts";
import type { QueueKeys } from "./queue/jobs.ts";
import { type QueueOf, type TxJobOptions, TxJobs } from "./queue/tx-jobs.ts";
import { isInexact, ReadSet, rangeOfKey } from "./read-set.ts";

type Write =
  | { readonly put: string; readonly value: Uint8Array }
  | { readonly delete: string }
  | { readonly increment: string; readonly by: number; readonly ttlMs?: number };

/** @internal What a run needs of the call that it belongs to. */
export type TxContext = {
  /** The limits of the next read. Throws if the call has ended. */
  readonly options: () => CallOptions;
  readonly beforeReads: () => Promise<void>;
  readonly expiredReads: ExpiredReads;
  /** Operations that the commit needs besides the writes. */
  readonly reservedSteps: number;
};

/** @internal The name of a latch begins with one of these prefixes. */
export const latchKinds = { key: "key ", range: "range " } as const;

const nextMicrotask = Promise.resolve();
/** Each read is a comparison of the commit. The "and" around them counts as one more. */
const comparedReadsMax = storeLimits.compareNodesMax - 1;

/** The reads and writes of a transaction. Reads show one revision, and the writes before them. Nothing is written before the function returns. */
export class Tx {
  /** @internal The revision of the reads has been compacted, or shows this key after its TTL. */
  outdated: { readonly key: string | null } | null = null;
  /** @internal */
  hasEnded = false;
  /** @internal */
  readonly reads = new ReadSet();
  /** @internal */
  readonly jobs: TxJobs;
  readonly #host: Host;
  readonly #context: TxContext;
  /** Resolves when the first read has chosen it; to 0 if that has failed. */
  #revision: Promise<number> | null = null;
  readonly #writes = new Map<string, Write>();
  #jobSteps = 0;
  /** Of the keys and values of all writes. */
  #bytes = 0;
  readonly #pending = new PendingReads();

  /** @internal */
  constructor(host: Host, context: TxContext) {
    this.#host = host;
    this.#context = context;
    const reserve = (steps: readonly AnyTxnStep[], call: string): void => {
      this.#grow(
        { steps: steps.length, bytes: steps.reduce((sum, step) => sum + bytesOf(step), 0) },
        call,
      );
      this.#jobSteps += steps.length;
    };
    this.jobs = new TxJobs(host, { reserve, find: (keys, id) => this.#findJob(keys, id) });
  }

  /** Returns the key and its value, or null. The revision of a key that this transaction has written is 0. */
  get(key: string): Promise<Entry | null> {
    const refusal = this.#pending.add({ call: "get", keys: [key] });
    if (refusal !== null) return refusal;
    const write = this.#writes.get(key);
    if (!this.#pending.isCrowded) return this.#get(key, write);
    // A closure takes a fraction of the memory of a read that has begun.
    return nextMicrotask.then(() => this.#pending.refusal ?? this.#get(key, write));
  }

  async #get(key: string, write: Write | undefined): Promise<Entry | null> {
    try {
      this.#checkRuns("get");
      checkedKey(key, { call: "tx.get", name: "key" });
      if (write !== undefined && !("increment" in write)) return afterWrite(write, null);
      const [first] = await this.#read(rangeOfKey(key), 1);
      const entry = first?.key === key ? first : null;
      this.reads.keys.set(key, entry?.revision ?? 0);
      if (this.#stepCount > 0) this.#checkComparisons("tx.get");
      return write === undefined ? entry : afterWrite(write, entry);
    } finally {
      this.#pending.remove({ call: "get", keys: [key] });
    }
  }

  /** Returns the entries of a range, or its first `limit` ones. A key that is added to them or deleted before the commit is a conflict. */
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
    let stored = await this.#read(range, limit + written.size);
    // A key that is not UTF-8 cannot be the end of a range.
    if (stored.hasMore && isInexact(stored.at(-1)!)) stored = await this.#read(range, Infinity);
    this.reads.addRange(range, stored);
    if (this.#stepCount > 0) this.#checkComparisons("tx.list");
    if (written.size === 0) return stored.slice(0, limit);
    const entries = new Map<string, Entry | null>(stored.map((entry) => [entry.key, entry]));
    for (const [key, write] of written)
      entries.set(key, afterWrite(write, entries.get(key) ?? null));
    const sorted = [...entries.values()].flatMap((entry) =>
      entry === null ? [] : { entry, bytes: encodeKey(entry.key) },
    );
    sorted.sort((a, b) => (a.bytes < b.bytes ? -1 : 1));
    return sorted.slice(0, limit).map(({ entry }) => entry);
  }

  /** Writes a key at the commit. */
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

  /** Deletes a key at the commit. */
  delete(key: string): void {
    this.#checkRuns("delete");
    checkedKey(key, { call: "tx.delete", name: "key" });
    this.#write(key, { delete: key }, "tx.delete");
  }

  /**
   * Adds `by` to a number at the commit, as `boat.increment` does. It does not read the key, so a change of the key is no conflict,
   * unless the transaction also reads it.
   */
  increment(key: string, by = 1, options: Pick<IncrementOptions, "ttlMs"> = {}): void {
    const call = "tx.increment";
    this.#checkRuns("increment");
    checkedKey(key, { call, name: "key" });
    checkIncrement(by, { call, name: "by" });
    checkFields(options, ["ttlMs"], call, "the options");
    const ttlMs = checkTtl(options.ttlMs, { call, name: "ttlMs" });
    const expiry = ttlMs === undefined ? {} : { ttlMs };
    const earlier = this.#writes.get(key);
    let write: Write;
    if (earlier === undefined) write = { increment: key, by, ...expiry };
    else if ("increment" in earlier)
      write = { ...earlier, by: checkIncrement(earlier.by + by, { call, name: "by" }) };
    else if ("put" in earlier) write = { ...earlier, value: sumOf(key, earlier.value, by) };
    else write = { put: key, value: sumOf(key, null, by), ...expiry };
    this.#write(key, write, call);
  }

  /** Adds a job to a queue at the commit. Returns its id. */
  add<Data>(queue: QueueOf<Data>, data: NoInfer<Data>, options: TxJobOptions = {}): string {
    this.#checkRuns("add");
    return this.jobs.add(queue, data, options);
  }

  /**
   * Cancels a job at the commit, as `queue.cancel` does. Returns whether it is waiting, delayed or running; if that changes before the commit,
   * it is a conflict. Needs feature level 3.
   */
  cancel(queue: QueueOf<never>, id: string): Promise<boolean> {
    // Not async: if the caller does not await the result, its error ends the run, not the process.
    try {
      this.#checkRuns("cancel");
      return this.#pending.refusal ?? this.jobs.cancel(queue, id);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** @internal Rejects if a read was above a limit, also if the function has not awaited it. */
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
    const listed = await this.#read(rangeOfKey(key), 1, this.#host.root);
    this.reads.absoluteKeys.set(key, listed[0]?.key === key ? listed[0].revision : 0);
    const options = { ...this.#context.options(), at: listed.revision };
    return (await this.#atRevision(findJob(this.#host.root, keys, id, options))).job;
  }

  /** @internal */
  get hasRead(): boolean {
    return this.#revision !== null;
  }

  /** @internal */
  steps(): AnyTxnStep[] {
    return [...this.#writes.values(), ...this.jobs.steps()];
  }

  /** @internal Throws the error of a commit. The store names a refused increment only by its position, so this looks for the key. */
  async explainRefusal(error: unknown, options: () => CallOptions): Promise<never> {
    if (!(error instanceof BoatError && incrementErrors.some((code) => code === error.code)))
      throw error;
    for (const write of this.#writes.values()) {
      if (!("increment" in write)) continue;
      const stored = await this.#host.boat.get(write.increment, options());
      afterWrite(write, stored);
    }
    throw error;
  }

  /** @internal With the prefix of the namespace. */
  writtenKeys(): string[] {
    return Array.from(this.#writes.keys(), (key) => this.#host.prefix + key);
  }

  /** @internal Names for latches: of all that was read, or only of what this transaction also changes. */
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

  #write(key: string, write: Write, call: string): void {
    const earlier = this.#writes.get(key);
    const bytes = bytesOf(write) - (earlier === undefined ? 0 : bytesOf(earlier));
    this.#grow({ steps: earlier === undefined ? 1 : 0, bytes }, call);
    this.#writes.set(key, write);
  }

  /** The commit would refuse the writes too, but only after the function has filled the memory with them. */
  #grow({ steps, bytes }: Readonly<Record<"steps" | "bytes", number>>, call: string): void {
    const { txnOperationsMax, requestBytesMax } = storeLimits;
    const stepsMax = txnOperationsMax - this.#context.reservedSteps;
    if (this.#stepCount + steps > stepsMax) throw tooLargeError(`${stepsMax} writes`, call);
    if (this.#bytes + bytes > requestBytesMax)
      throw tooLargeError(`${requestBytesMax} bytes of keys and values`, call);
    this.#checkComparisons(call);
    this.#bytes += bytes;
  }

  async #read(range: Range, limit: number, calls = this.#host.boat): Promise<Listed> {
    if (this.#pending.isCrowded) await null;
    if (this.#pending.refusal !== null) return this.#pending.refusal;
    const read = (at: number): Promise<Listed> =>
      this.#pending.refusal ?? calls.list(range, { ...this.#context.options(), limit, at });
    // A read waits for the one before it only until the revision is chosen.
    const before = this.#revision ?? this.#context.beforeReads().then(() => 0);
    const listed = before.then(read);
    this.#revision = before.then(
      (at) =>
        at ||
        listed.then(
          ({ revision }) => revision,
          () => 0,
        ),
    );
    // `listed` reports an error of `beforeReads`. There may be no later read to handle this copy.
    this.#revision.catch(() => undefined);
    const entries = await this.#atRevision(listed);
    if ((await before) === 0) return entries;
    const { expiredReads, options } = this.#context;
    const expired = await expiredReads.find(this, { calls, range, limit, entries }, options);
    if (expired === null) return entries;
    const key = calls === this.#host.boat ? this.#host.prefix + expired : expired;
    this.outdated ??= { key };
    throw new BoatError(`the key ${quote(key)} has expired, so the transaction runs again`, {
      code: "conflict",
      applied: "no",
    });
  }

  async #atRevision<Result>(read: Promise<Result>): Promise<Result> {
    try {
      return await read;
    } catch (error) {
      if (hasCode(error, "revision-unavailable")) this.outdated ??= { key: null };
      throw error;
    }
  }

  #checkRuns(call: string): void {
    checkArgument(
      !this.hasEnded,
      "the transaction has ended; use `tx` only until its function returns",
      `tx.${call}`,
    );
  }
}

/** The entry that a read shows after the write. */
function afterWrite(write: Write, stored: Entry | null): Entry | null {
  if ("delete" in write) return null;
  const [key, value] =
    "put" in write
      ? [write.put, write.value.slice()]
      : [write.increment, sumOf(write.increment, stored?.bytes ?? null, write.by)];
  return entryOf({ key: encodeKey(key), revision: 0, value });
}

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

/** A lower bound of its keys and values: a character has at least one byte. */
const bytesOf = (step: AnyTxnStep): number =>
  Object.values(step).reduce<number>(
    (sum, field) =>
      sum + (typeof field === "string" || field instanceof Uint8Array ? field.length : 0),
    0,
  );
