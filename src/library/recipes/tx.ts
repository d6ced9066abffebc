/** One run of a function of `transact`: reads at one revision, collects writes, and gives the conditions under which the reads still hold. */

import { firstLevelLimits, isInRange } from "../../store/operations/command.ts";
import { checkArgument, checkCount, checkFields } from "../arguments.ts";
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
import { BoatError } from "../errors.ts";
import { markAbsolute } from "../namespace.ts";
import { encodeRange, type Range } from "../range.ts";
import type { AnyTxnStep, TxnCondition } from "../transaction.ts";
import { encodeExpiry, type PutOptions } from "../writes.ts";
import type { Host } from "./host.ts";
import { type JobOptions, jobOptions, keysOfQueue, newJob } from "./queue/jobs.ts";

/** `entry` is null for a delete. */
type Write = { readonly step: AnyTxnStep; readonly entry: Entry | null };

type ReadRange = {
  readonly range: Range;
  readonly revision: number;
  readonly entries: readonly Entry[];
};

/** One is the "and" of all. */
const conditionsMax = firstLevelLimits.compareNodesMax - 1;

/** The reads and writes of a transaction. Reads show one revision, and the writes before them. Nothing is written before the function returns. */
export class Tx {
  /** @internal The revision of the reads has been compacted. */
  isOutdated = false;
  /** @internal */
  hasEnded = false;
  readonly #host: Host;
  readonly #options: () => CallOptions;
  readonly #beforeReads: () => Promise<void>;
  /** Resolves when the first read has chosen it; to 0 if that has failed. */
  #revision: Promise<number> | null = null;
  /** The revisions of the keys that were read; 0: absent. */
  readonly #keys = new Map<string, number>();
  readonly #ranges = new Map<string, ReadRange>();
  readonly #writes = new Map<string, Write>();
  readonly #jobs: AnyTxnStep[] = [];

  /** @internal */
  constructor(host: Host, options: () => CallOptions, beforeReads: () => Promise<void>) {
    this.#beforeReads = beforeReads;
    this.#host = host;
    this.#options = options;
  }

  /** Returns the key and its value, or null. The revision of a key that this transaction has written is 0. */
  async get(key: string): Promise<Entry | null> {
    this.#checkRuns("get");
    checkedKey(key, { call: "tx.get", name: "key" });
    const written = this.#writes.get(key);
    if (written !== undefined) return written.entry;
    // Unlike `get`, `list` tells the revision of the store. No key with this prefix comes before the key itself.
    const range = key.length < 250 ? { from: key, to: `${key}\0` } : { prefix: key };
    const [first] = await this.#read(range, 1);
    const entry = first?.key === key ? first : null;
    this.#keys.set(key, entry?.revision ?? 0);
    return entry;
  }

  /** Returns the entries of a range, or its first `limit` ones. A key that is added to them or deleted before the commit is a conflict. */
  async list(range: Range = {}, options: { readonly limit?: number } = {}): Promise<Entry[]> {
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
    this.#addRange(range, stored);
    if (written.size === 0) return stored.slice(0, limit);
    const entries = [
      ...stored.filter(({ key }) => !written.has(key)),
      ...[...written.values()].flatMap(({ entry }) => entry ?? []),
    ];
    const sorted = entries.map((entry) => ({ entry, bytes: encodeKey(entry.key) }));
    sorted.sort((a, b) => (a.bytes < b.bytes ? -1 : 1));
    return sorted.slice(0, limit).map(({ entry }) => entry);
  }

  /** Writes a key at the commit. */
  put(
    key: string,
    value: Value | number | boolean | null,
    options: Pick<PutOptions, "ttlMs" | "lease"> = {},
  ): void {
    const call = "tx.put";
    this.#checkRuns("put");
    checkFields(options, ["ttlMs", "lease"], call, "the options");
    encodeExpiry(options, call);
    const bytes = encodeValue(value as Value, { call, name: "value" });
    const entry = entryOf({
      key: checkedKey(key, { call, name: "key" }),
      revision: 0,
      value: bytes.slice(),
    });
    this.#writes.set(key, { step: { put: key, value: bytes, ...options }, entry });
  }

  /** Deletes a key at the commit. */
  delete(key: string): void {
    this.#checkRuns("delete");
    checkedKey(key, { call: "tx.delete", name: "key" });
    this.#writes.set(key, { step: { delete: key }, entry: null });
  }

  /** Adds a job to a queue at the commit. Returns its id. */
  add<Data>(
    queue: { readonly name: string; add(data: Data): unknown },
    data: NoInfer<Data>,
    options: JobOptions = {},
  ): string {
    this.#checkRuns("add");
    const isQueue = typeof queue?.add === "function";
    checkArgument(isQueue, "`queue` must be the result of `boat.queue(name)`", "tx.add");
    checkFields(options, jobOptions, "tx.add", "the options");
    const { id, step } = newJob(
      keysOfQueue(queue.name),
      { data, random: this.#host.random },
      options,
    );
    this.#jobs.push(markAbsolute(step));
    return id;
  }

  /** @internal */
  get hasRead(): boolean {
    return this.#revision !== null;
  }

  /** @internal */
  steps(): AnyTxnStep[] {
    return [...Array.from(this.#writes.values(), ({ step }) => step), ...this.#jobs];
  }

  /**
   * @internal A range is unchanged if no key in it is newer than the read, and no key is missing. Only the second needs feature
   * level 2, and only if there are too many keys to name each.
   */
  conditions(): TxnCondition[] {
    const conditions: TxnCondition[] = Array.from(this.#keys, ([key, revision]) => ({
      key,
      revision,
    }));
    const ranges = [...this.#ranges.values()];
    const listed = ranges.flatMap(({ entries }) => entries);
    const namesEach =
      conditions.length + ranges.length + listed.length <= conditionsMax && !listed.some(isInexact);
    for (const { range, revision, entries } of ranges) {
      conditions.push({ ...range, maxRevision: revision });
      if (namesEach) conditions.push(...entries.map(({ key }) => ({ key, exists: true })));
      else conditions.push({ ...range, count: entries.length });
    }
    return conditions;
  }

  /** @internal Names for turns: of all that was read, or only of what this transaction also changes. */
  readNames(which: "all" | "written"): string[] {
    const { prefix } = this.#host;
    const keys = [...this.#keys.keys()];
    const names: string[] = [];
    for (const [name, { range, entries }] of this.#ranges) {
      for (const { key } of entries) keys.push(key);
      const encoded = encodeRange(range, "tx.list");
      const isWritten = [...this.#writes.keys()].some((key) => isInRange(encoded, encodeKey(key)));
      if (which === "all" || isWritten) names.push(`range ${prefix}${name}`);
    }
    for (const key of keys)
      if (which === "all" || this.#writes.has(key)) names.push(`key ${prefix}${key}`);
    return names;
  }

  /** What lies behind the last key of a limited list was not read. */
  #addRange({ prefix = "", from = "", to }: Range, stored: Listed): void {
    const entries = [...stored];
    const last = stored.hasMore ? entries.pop() : undefined;
    if (last !== undefined) this.#keys.set(last.key, last.revision);
    const end = last?.key ?? to;
    const range = { prefix, from, ...(end === undefined ? {} : { to: end }) };
    this.#ranges.set(JSON.stringify(range), { range, revision: stored.revision, entries });
  }

  async #read(range: Range, limit: number): Promise<Listed> {
    const read = (at: number): Promise<Listed> =>
      this.#host.boat.list(range, { ...this.#options(), limit, at });
    // A read waits for the one before it only until the revision is chosen.
    const before = this.#revision ?? this.#beforeReads().then(() => 0);
    const listed = before.then(read);
    this.#revision = before.then(
      (at) =>
        at ||
        listed.then(
          ({ revision }) => revision,
          () => 0,
        ),
    );
    try {
      return await listed;
    } catch (error) {
      if (error instanceof BoatError && error.code === "revision-unavailable")
        this.isOutdated = true;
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

/** Whether the key may have had bytes that are not UTF-8. */
const isInexact = ({ key }: Entry): boolean => key.includes("\ufffd");
