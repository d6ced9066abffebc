/**
 * A named cache. Its entries are keys under a reserved prefix (operations/cache-keys.ts), which
 * the store evicts when it needs their space.
 */

import { freeBytes } from "../../base/bytes.ts";
import { type LogIndex, minIndex, noIndex } from "../../base/ids.ts";
import { cacheLevel, tagsLevel } from "../../machine/feature-level.ts";
import { cachePrefixOf } from "../../operations/cache-keys.ts";
import { tagHeaderBytes, tagKeyInCache, tagOfKeyInCache } from "../../operations/cache-tags.ts";
import {
  type Operation,
  type PutCondition,
  putOperation,
  storeLimits,
} from "../../operations/command.ts";
import { cacheShare } from "../../operations/limits.ts";
import { nameEnd } from "../../operations/name-end.ts";
import { untilAborted } from "../abort.ts";
import {
  type Argument,
  argumentError,
  checkOptions,
  checkTtl,
  checkValue,
  missingError,
  type Replacements,
  tooLongError,
} from "../arguments.ts";
import type { CallContext } from "../call-context.ts";
import { withStack, withStackOfCall } from "../call-stack.ts";
import {
  abortError,
  type CallOptions,
  type Calls,
  callOptions,
  type Requests,
  type SendOptions,
} from "../calls.ts";
import {
  checkedKey,
  decodedEntry,
  decodeKey,
  type Entry,
  encodeBound,
  encodeKey,
  encodeValue,
  entryAt,
  isLongerThan,
  type Value,
} from "../entry.ts";
import { hasCode, quote, replyError } from "../errors.ts";
import { checkNameType } from "../holdings.ts";
import type { PublicCalls } from "../host/host.ts";
import type { AsJson } from "../queue/json-types.ts";
import { warnOnce } from "../warnings.ts";
import { deleteLargeRange } from "../writes.ts";
import type { EntryReads } from "./entry-reads.ts";
import { fillConditionOf, type Loads, parseIfJson } from "./loads.ts";
import type { EntryRead, Hit } from "./local-copies.ts";
import { checkedTag, checkedTags, checkTagList, escapeValue, noTags } from "./tags.ts";

/** Options for a cache's `put`. */
export type CachePutOptions = CallOptions & {
  /** Milliseconds after which the entry expires. By default, it stays until it is evicted. */
  readonly ttlMs?: number;
  /** Tags by which `invalidate` can remove the entry. They require feature level 12. */
  readonly tags?: readonly string[];
};

/** Options for `getOrLoad`. */
export type GetOrLoadOptions = {
  /** Milliseconds after which a loaded value expires. */
  readonly ttlMs: number;
  /**
   * Tags by which `invalidate` can remove a loaded value. `load` can add to this array while it
   * runs. Only the tags of the call that loads are stored. They require feature level 12.
   */
  readonly tags?: readonly string[];
  /**
   * Milliseconds to wait for the cache before loading the value anyway. It does not limit the load.
   * Default: the `timeoutMs` passed to `connect`.
   */
  readonly timeoutMs?: number;
  /** Aborts this call. A load that has started continues, because other calls may share it. */
  readonly signal?: AbortSignal;
};

const writeOptions: readonly (keyof CachePutOptions)[] = ["ttlMs", "tags", ...callOptions];
const otherNames: Replacements = { ttl: "`ttlMs`, in milliseconds", tag: "`tags`, an array" };

/** @internal What `lookUp` has found. */
export type CacheLookup = {
  /** The stored entry, even if it has been invalidated. */
  readonly entry: Entry | null;
  /** The entry's tags that have been invalidated. If there are any, the entry is stale. */
  readonly invalidatedTags: readonly string[];
  /** Returns the log index of the lookup, or 0 if the store has been replaced since. */
  readonly index: () => LogIndex;
  /**
   * Stores a value that was computed after the lookup. Returns false if it does not fit, or if the
   * entry has changed or one of the new tags has been invalidated since the lookup. If the value
   * contains older data, `since` is the index of a lookup that preceded that data.
   */
  readonly fill: (value: Value, options?: CachePutOptions, since?: LogIndex) => Promise<boolean>;
};

/** A value to store. A fill has a condition. */
type EntryWrite = {
  readonly value: Uint8Array;
  readonly ttlMs: number | undefined;
  readonly tags: readonly string[];
  readonly condition?: PutCondition;
};

/** @internal */
export type CacheHost = {
  readonly calls: Calls;
  readonly loads: Loads;
  readonly reads: EntryReads;
  readonly context: CallContext;
  /** Returns a client for the keys under `prefix`, which sends its requests through `context`. */
  readonly viewOf: (prefix: string, context: CallContext) => PublicCalls;
};

/** Below the caches' level, their keys are ordinary keys that the store would never evict. */
const atCacheLevel = { levelMin: cacheLevel } as const;
const asFill: SendOptions = { ...atCacheLevel, isBackground: true };
const atTagsLevel = { levelMin: tagsLevel } as const;

/**
 * A cache, returned by `boat.cache`. Its entries may disappear at any time, oldest write first. They
 * never cause another write to be rejected.
 *
 * Once a `put`, `delete`, `invalidate` or `clear` has resolved, no later read on any client returns the
 * older value. Repeated hits come from the client's memory, and replacing or deleting an entry can take about
 * 10 ms longer while another client is reading the cache.
 */
export class Cache {
  readonly #host: CacheHost;
  readonly #name: string;
  /** The prefix of the entries' keys, as a binary string. */
  readonly #prefix: string;

  /** @internal */
  constructor(host: CacheHost, name: string) {
    checkName(name);
    this.#host = host;
    this.#name = name;
    this.#prefix = cachePrefixOf(encodeKey(name));
  }

  /**
   * Returns the cached value. After a miss, calls `load`, and stores its result without waiting for
   * the write. Either way, the result is parsed from JSON, so a Date becomes a string. The result is
   * not stored if it is `undefined`, or while the client has a backlog.
   *
   * Concurrent misses of one client share one load, unless it has taken more than 30 seconds. If any
   * client writes the key, invalidates one of its tags or clears the cache during a load, the loaded
   * value is not stored, and later calls do not share it.
   * If the read times out, the call emits a warning and loads the value. During an outage, it does
   * so at once, and the client runs one load for each key at a time.
   */
  async getOrLoad<T>(
    key: string,
    load: () => T | PromiseLike<T>,
    options: GetOrLoadOptions,
  ): Promise<AsJson<T>> {
    const call = "cache.getOrLoad";
    const keyInCache = this.#encodeKey(key, call);
    checkValue(load, typeof load === "function", "`load` must be a function", call);
    checkOptions(options ?? {}, writeOptions, call, otherNames);
    const ttlMs = checkTtl(options?.ttlMs, { call, name: "ttlMs" });
    if (ttlMs === undefined) throw missingError({ call, name: "ttlMs" });
    const { tags = noTags } = options;
    checkTagList(tags, call);
    const { calls, loads, reads } = this.#host;
    calls.checkCall(options);
    const hit = reads.copies?.hit(this.#prefix, keyInCache) ?? null;
    const parsed = hit === null ? undefined : parseIfJson(hit.text);
    if (parsed !== undefined) return parsed as AsJson<T>;
    checkedTags(tags, call);
    const storedKey = this.#prefix + keyInCache;
    const { signal, timeoutMs } = options;
    const value = loads.getOrLoad(storedKey, {
      cache: this.#name,
      signal,
      timeoutMs,
      load,
      tags: () => checkedTags(tags, call),
      write: async (json, fill) => {
        const value = encodeIfFits(json, fill.tags, call);
        if (value === null) this.#warnOfSize(storeLimits.valueBytesMax);
        else await this.#put(storedKey, { value, ttlMs, ...fill }, {}, asFill);
      },
    });
    return (await (signal === undefined
      ? value
      : untilAborted(value, signal, () => abortError(signal)))) as AsJson<T>;
  }

  /** Returns the entry, or null after a miss. During an outage, it fails at once. */
  async get(key: string, options: CallOptions = {}): Promise<Entry | null> {
    const call = "cache.get";
    const keyInCache = this.#encodeKey(key, call);
    checkOptions(options, callOptions, call);
    const { calls, reads } = this.#host;
    calls.checkCall(options);
    const hit = reads.copies?.hit(this.#prefix, keyInCache) ?? null;
    if (hit !== null) return entryOfHit(key, hit);
    const read = await reads.read(this.#prefix + keyInCache, options);
    return read.invalidated === undefined ? entryOfRead(key, read) : null;
  }

  /**
   * @internal Like `get`, for an adapter whose framework reads and writes in separate calls, and
   * serves an invalidated entry while it computes the next one.
   */
  async lookUp(key: string, options: CallOptions = {}): Promise<CacheLookup> {
    const call = "cache.lookUp";
    const keyInCache = this.#encodeKey(key, call);
    const storedKey = this.#prefix + keyInCache;
    checkOptions(options, callOptions, call);
    const { calls, reads } = this.#host;
    calls.checkCall(options);
    const hit = reads.copies?.hit(this.#prefix, keyInCache) ?? null;
    const read: Omit<EntryRead, "writtenAt"> =
      hit === null
        ? await reads.read(storedKey, options)
        : { found: hit.stored, index: reads.copies!.indexOf(storedKey) };
    const { index } = read;
    const ownCondition = fillConditionOf(read);
    const { store } = calls.client;
    return {
      entry: hit === null ? entryOfRead(key, read) : entryOfHit(key, hit),
      invalidatedTags: read.invalidated?.map((one) => decodeKey(tagOfKeyInCache(one))) ?? noTags,
      index: () => (store?.isReplaced === true ? noIndex : index),
      fill: async (value, limits = {}, since = index) => {
        const write = this.#prepareWrite(value, limits, "cache.fill");
        if (write !== null && this.#isInOutage) return await reads.outages.reject();
        // The log index of the lookup means nothing in another store.
        if (write === null || store?.isReplaced === true) return false;
        const condition = { ...ownCondition, unwrittenSince: minIndex(index, since) };
        return await this.#put(storedKey, { ...write, condition }, limits, atTagsLevel);
      },
    };
  }

  /**
   * Stores a value, and returns true. If the value is too large or other data fills the store,
   * returns false, and the key's previous value is deleted. A cache's first value that is too large
   * also causes a warning. During an outage, it fails at once.
   */
  async put(key: string, value: Value, options: CachePutOptions = {}): Promise<boolean> {
    const call = "cache.put";
    const storedKey = this.#storedKey(key, call);
    const write = this.#prepareWrite(value, options, call);
    if (write !== null && this.#isInOutage) return await this.#host.reads.outages.reject();
    this.#host.loads.discard(storedKey);
    if (write !== null) return await this.#put(storedKey, write, options, atCacheLevel);
    await this.#delete(storedKey, options, atCacheLevel);
    return false;
  }

  /**
   * Invalidates all entries of this cache that have the tag, with one small write. Loads with the tag
   * that have already begun are not stored. Requires feature level 12.
   */
  async invalidate(tag: string, options: CallOptions = {}): Promise<void> {
    const call = "cache.invalidate";
    const tagKey = this.#prefix + tagKeyInCache(checkedTag(tag, { call, name: "tag" }));
    checkOptions(options, callOptions, call);
    await this.#delete(tagKey, options, atTagsLevel);
  }

  /** Deletes an entry. Returns whether it was stored, even if one of its tags was invalidated. */
  async delete(key: string, options: CallOptions = {}): Promise<boolean> {
    const call = "cache.delete";
    const storedKey = this.#storedKey(key, call);
    checkOptions(options, callOptions, call);
    this.#host.loads.discard(storedKey);
    return await this.#delete(storedKey, options, atCacheLevel);
  }

  /**
   * Deletes all entries of this cache. A large cache takes several requests. Until the call has
   * resolved, this client's reads then miss, and new entries may be deleted too.
   */
  clear(options: CallOptions = {}): Promise<void> {
    return this.clearPrefix("", options);
  }

  /** @internal Deletes the entries whose keys start with `start`, for the adapters' namespaces. */
  async clearPrefix(start: string, options: CallOptions = {}): Promise<void> {
    const call = "cache.clear";
    const prefix = this.#prefix + encodeBound(start, { call, name: "prefix" });
    checkOptions(options, callOptions, call);
    this.#host.loads.discardAll(prefix);
    await this.#host.context.within(atCacheLevel).run(call, options, (context) =>
      this.#host.reads.clears.run(prefix, (clear) => {
        const send: Requests["send"] = async (operation, limits, how) => {
          const committed = await context.send(operation, limits, how);
          clear.isAtomic ??= committed.reply.kind === "range-deleted";
          return committed;
        };
        const requests = { read: context.read.bind(context), send };
        return deleteLargeRange(requests, { prefix, from: "", to: "" }, context);
      }),
    );
  }

  /** @internal Returns calls with which the adapters list, watch and delete many entries. */
  entries(): PublicCalls {
    return this.#host.viewOf(cachePrefixOf(this.#name), this.#host.context.within(atCacheLevel));
  }

  #storedKey(key: string, call: string): string {
    return this.#prefix + this.#encodeKey(key, call);
  }

  #encodeKey(key: string, call: string): string {
    const argument = { call, name: "key" };
    checkLength(argument, key, this.#prefix.length);
    return checkedKey(key, argument);
  }

  get #isInOutage(): boolean {
    return this.#host.reads.outages.state === "outage";
  }

  /** Checks the arguments of a write. Returns null if the value is too large. */
  #prepareWrite(given: Value, options: CachePutOptions, call: string): EntryWrite | null {
    checkOptions(options, writeOptions, call, otherNames);
    const ttlMs = checkTtl(options.ttlMs, { call, name: "ttlMs" });
    const tags = options.tags === undefined ? noTags : checkedTags(options.tags, call);
    const value = encodeIfFits(given, tags, call);
    this.#host.calls.checkCall(options);
    if (value !== null) return { value, ttlMs, tags };
    this.#warnOfSize(storeLimits.valueBytesMax);
    return null;
  }

  /**
   * Takes ownership of the value, and returns whether it was stored. If it does not fit, the store
   * deletes the old value.
   */
  async #put(
    key: string,
    { value, ttlMs, tags, condition = { kind: "always" } }: EntryWrite,
    options: CallOptions,
    how: SendOptions,
  ): Promise<boolean> {
    const expiry = ttlMs === undefined ? null : ({ kind: "ttl", ttlMs } as const);
    const put: Operation =
      tags.length === 0
        ? putOperation(key, value, { condition, expiry })
        : { kind: "tagged-put", key, value, condition, expiry, tags };
    try {
      const { reply } = await this.#host.calls.send(
        put,
        options,
        tags.length === 0 ? how : { ...how, ...atTagsLevel },
      );
      if (reply.kind === "condition-failed") return false;
      if (reply.kind !== "written" && reply.kind !== "store-full") throw replyError(reply);
      if (reply.kind === "written") {
        freeBytes(value);
        return true;
      }
      // Under a small quota, even an empty cache has no space for a large value.
      const share = reply.resource === "named-key" ? 1 : cacheShare;
      const bytesMax = Math.floor(share * reply.quotaBytes);
      if (value.length > bytesMax) this.#warnOfSize(bytesMax);
      return false;
    } catch (error) {
      throw withStackOfCall(error);
    }
  }

  /** Callers rarely check the result of a write, and `getOrLoad` has none. */
  #warnOfSize(bytesMax: number): void {
    const cache = `the cache ${quote(this.#name)}`;
    const text = `${cache} does not store values that are larger than ${bytesMax} bytes, so reads of them always miss; compress or split such values`;
    warnOnce("cache-failing", text, `a large value in ${cache}`);
  }

  async #delete(key: string, options: CallOptions, how: SendOptions): Promise<boolean> {
    const sent = this.#host.calls.send({ kind: "delete", key }, options, how);
    const { reply } = await withStack(sent);
    if (reply.kind !== "deleted" && reply.kind !== "absent") throw replyError(reply);
    return reply.kind === "deleted";
  }
}

function checkName(name: string): void {
  const call = "cache";
  // At least one byte must remain for an entry's key.
  checkLength({ call, name: "name" }, name, cachePrefixOf("").length + 1);
  checkNameType(name, call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  checkValue(name, !name.includes(nameEnd), `\`name\` must be a string without "${nameEnd}"`, call);
}

/** Throws unless `text` fits into a key together with `otherBytes`. */
function checkLength(argument: Argument, text: string, otherBytes: number): void {
  const bytesMax = storeLimits.keyBytesMax - otherBytes;
  if (isLongerThan(text, bytesMax))
    throw tooLongError(argument, `at most ${bytesMax} bytes long`, text);
}

const entryOfHit = (key: string, { stored, text }: Hit): Entry =>
  decodedEntry(key, stored, { bytes: stored.value.slice(), decoded: text });

function entryOfRead(
  key: string,
  { found, text }: Pick<EntryRead, "found" | "text">,
): Entry | null {
  if (found === null || text === undefined) return found && entryAt(encodeKey(key), found);
  return decodedEntry(key, found, { bytes: found.value, decoded: text });
}

/** Like `encodeValue`, but returns null if the value and its tags are too large. */
function encodeIfFits(value: Value, tags: readonly string[], call: string): Uint8Array | null {
  try {
    const encoded = encodeValue(value, { call, name: "value" });
    const bytes = tags.length === 0 ? escapeValue(encoded) : encoded;
    const headerBytes = tags.length === 0 ? 0 : tagHeaderBytes(tags);
    return headerBytes + bytes.length <= storeLimits.valueBytesMax ? bytes : null;
  } catch (error) {
    if (hasCode(error, "value-too-long")) return null;
    throw error;
  }
}
