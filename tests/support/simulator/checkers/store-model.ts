/**
 * A reference model of the store, kept as simple as possible. It applies the committed log and can
 * compute the correct reply at any index.
 *
 * The model is implemented independently of store/. For example, integers are bigints, and a
 * transaction collects a list of changes. It reuses only the store's conversions between clocks,
 * which are tested in a separate simulation.
 */

import { assert, must } from "../../../../src/base/assert.ts";
import { bytesEqual, emptyBytes, encodeUtf8, toBinaryString } from "../../../../src/base/bytes.ts";
import {
  addMs,
  type LogIndex,
  type Millis,
  millis,
  noDeadline,
  noIndex,
  noRevision,
  type Revision,
  type Term,
  revision as toRevision,
} from "../../../../src/base/ids.ts";
import { formatRequestId, type RequestId } from "../../../../src/client/request.ts";
import type { Capacity } from "../../../../src/machine/quota.ts";
import { encodeTaggedValue } from "../../../../src/operations/cache-tags.ts";
import { realTimeMin } from "../../../../src/operations/clock-operations.ts";
import type { StoreLimits } from "../../../../src/operations/command.ts";
import {
  type Compare,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type LeaseTag,
  type ListedLease,
  type ListOperation,
  listAllKeys,
  type Operation,
  type OwnExpiry,
  type ReadOperation,
  type Reply,
  type StoreCommand,
  type StoredValue,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
  type WriteOperation,
} from "../../../../src/operations/command.ts";
import { isReadOperation } from "../../../../src/operations/declarations.ts";
import type { IdentityOperation, StoreIdentity } from "../../../../src/operations/identity.ts";
import { isPlainPut } from "../../../../src/operations/plain-put.ts";
import type { QueueQuery } from "../../../../src/operations/queues/queue-operations.ts";
import { isTimedStep } from "../../../../src/operations/queues/timed-steps.ts";
import {
  clusterTimeOf,
  deadlineAt,
  realTime,
  type StoreClock,
  setClock,
  unsetClock,
  useClock,
  wallClockTimeOf,
} from "../../../../src/store/time/clock.ts";
import { Coverage } from "../coverage.ts";

type Request = Extract<StoreCommand, { kind: "request" }>;

/** A key's version from the given log index onward. A null value means that the key was deleted. */
type Version = KeyVersion & { readonly index: LogIndex };

/** A named key. The model assumes that its requests stay within its rights. */
type NamedKey = { readonly name: string; readonly prefixes: readonly string[]; quotaBytes: number };

const cachesPrefix = "~boat-cache/";
const isChannelKey = (key: string): boolean => key.startsWith("~boat-channel/");

/** Returns the keys that a write names in any of its branches. A fill names none. */
function keysWrittenBy(operation: Operation): readonly (string | KeyRange)[] {
  if (operation.kind === "txn")
    return [...operation.success, ...operation.failure].flatMap(keysWrittenBy);
  if (operation.kind === "restore-begin")
    return [cachesPrefix].map((prefix) => ({ prefix, from: "", to: "" }));
  if (operation.kind === "delete-range") return [operation];
  const isFill = "condition" in operation && "unwrittenSince" in operation.condition;
  return "key" in operation && operation.kind !== "get" && !isFill ? [operation.key] : [];
}

/** Returns the prefix for which a range counts as a write to entries, or null if it can have none. */
function widenedPrefixOf({ prefix, from, to }: KeyRange): string | null {
  const first = [prefix, from, cachesPrefix].sort().at(-1)!;
  if (!first.startsWith(cachesPrefix) || !isIn({ prefix, from, to }, first)) return null;
  let length = 0;
  while (length < from.length && from[length] === to[length]) length += 1;
  return length > prefix.length ? from.slice(0, length) : prefix;
}

type Session = {
  acknowledged: number;
  /** Replies with a sequence number below this one were deleted to stay within the size limit. */
  deletedBelow: number;
  readonly replies: Map<number, Reply>;
  usedAt: Millis;
  usedBy: LogIndex;
};

/** The command at an index of the committed log, with its reply. */
type AppliedCommand = {
  readonly command: StoreCommand;
  readonly execute: Reply;
  readonly at: CommitPoint;
};

type LostReplyReason = "session-expired" | "reply-deleted";

const unopenedLease: LeaseId = -1;

const deletedReply: Reply = { kind: "already-acknowledged" };

function replySize(reply: Reply): number {
  if (reply.kind === "found") return 64 + reply.value.length;
  if (reply.kind === "leases-renewed") return 64 + 8 * (reply.unknown.length + reply.ttlsMs.length);
  if (reply.kind === "transacted") return sum([64, ...reply.replies.map(replySize)]);
  if (reply.kind !== "listed") return 64;
  return sum([64, ...reply.items.map(({ key, value }) => 64 + key.length + (value?.length ?? 0))]);
}

function emptyLists<One extends Reply>(reply: One): One {
  if (reply.kind === "listed") return { ...reply, items: [], continueAfter: "" };
  return reply.kind === "transacted" ? { ...reply, replies: reply.replies.map(emptyLists) } : reply;
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

const repliesSize = ({ replies }: Session): number => sum([...replies.values()].map(replySize));

export class StoreModel {
  readonly #versions = new Map<string, Version[]>();
  /** All versions, in log order. */
  readonly #changes: Version[] = [];
  /** Every revision of the store, with the index of the entry that created it. */
  readonly #revisions = [{ at: noIndex, revision: toRevision(1) }];
  readonly #sessions = new Map<number, Session>();
  readonly #outcomes = new Map<number, AppliedCommand>();
  /** The log index at which each request took effect, keyed by request ID. */
  readonly #effects = new Map<string, LogIndex>();
  readonly leases: LeaseModel;
  /** The index of the last command that was applied. */
  lastIndex: LogIndex = noIndex;
  /** The real time of the last transaction, or its cluster time if the store's clock was not set. */
  lastTransactionTime = 0;
  quota: Capacity | null = null;
  readonly #namedKeys = new Map<string, NamedKey>();
  /** The named key that sent the current command. */
  #sender: NamedKey | undefined;
  /** The puts that hold several messages, with their number. */
  readonly #joinedCounts = new Map<Version, number>();
  readonly #authors = new Map<Version, string>();
  /** The store size above which the reserve (extra space beyond the quota) starts. */
  #reserveBase = Number.POSITIVE_INFINITY;
  /** The leases from which the current entry may have detached a key. */
  readonly #leftLeases = new Set<LeaseId>();
  /** Every feature level so far, with its limits and the index of the entry that enabled it. */
  readonly #levels: {
    readonly at: LogIndex;
    readonly level: number;
    readonly limits: StoreLimits;
  }[];
  /**
   * The changes that have not been compacted, each with the size of the old versions that it keeps
   * in memory.
   */
  readonly #history: { readonly revision: Revision; readonly bytes: number }[] = [];
  /** Every compaction, with its log index and the lowest revision that is readable after it. */
  readonly #compactions: { readonly at: LogIndex; readonly revision: Revision }[] = [];
  /**
   * The retention period set by "keep-history". `#marks` holds samples of the store's revision,
   * taken at intervals since it was set.
   */
  #retainedMs = 0;
  readonly #marks: { readonly time: Millis; readonly revision: Revision }[] = [];
  /** Whether the latest restore was an operator's, and no recovery has followed it. */
  isRestoredByOperator = false;
  /** Every identity that the store has had, with the index of the entry that set it. */
  readonly #identities: { readonly at: LogIndex; readonly identity: StoreIdentity }[] = [
    { at: noIndex, identity: { id: 0, parent: 0, unnamedUntil: toRevision(0), restoreMark: null } },
  ];
  /** The writes that have named cache entries. No run has enough of them for the store to forget one. */
  readonly #entryWrites: { readonly at: LogIndex; readonly keys: string | KeyRange }[] = [];
  readonly #coverage: Coverage;
  /**
   * The requests whose replies are no longer available, each as a string of reason and request ID.
   */
  readonly #lostReplies = new Set<string>();

  constructor(limits: StoreLimits = storeLimits, coverage = new Coverage()) {
    this.#levels = [{ at: noIndex, level: 1, limits }];
    this.#coverage = coverage;
    this.leases = new LeaseModel(coverage);
  }

  get level(): number {
    return this.#levels.at(-1)!.level;
  }

  get #limits(): StoreLimits {
    const { limits } = this.#levels.at(-1)!;
    if (this.quota === null) return limits;
    const historyBytesMax = Math.min(limits.historyBytesMax, this.quota.historyBytes);
    const replyBytesMax = Math.min(limits.replyBytesMax, this.quota.historyBytes / 2);
    return { ...limits, historyBytesMax, replyBytesMax };
  }

  /** The store's size without its cache entries and window counters. */
  get size(): number {
    return this.#sizeWith(new Map());
  }

  get hasCaches(): boolean {
    return this.level >= 9;
  }

  hasNamedKey(name: string): boolean {
    return this.#namedKeys.has(name);
  }

  /** Returns true if the key is a cache entry's after the log entry at `index`. */
  isEntry(key: string, index = Number.POSITIVE_INFINITY): boolean {
    return (
      key.startsWith(cachesPrefix) && this.#levels.findLast(({ at }) => at <= index)!.level >= 9
    );
  }

  /** Returns true if a change put an entry whose value has left the history by `index`. */
  isForgotten({ key, value, revision }: KeyVersion, index = Number.POSITIVE_INFINITY): boolean {
    return (
      value !== null && this.isEntry(key, index) && this.versionAt(key, index)!.revision > revision
    );
  }

  /** The cache entries, oldest write first. */
  get #entries(): readonly (StoredValue & { readonly key: string })[] {
    return this.keys
      .flatMap((key) => {
        const held = this.isEntry(key) ? this.#valueAt(key, Number.POSITIVE_INFINITY) : null;
        return held === null ? [] : { ...held, key };
      })
      .sort((a, b) => a.revision - b.revision);
  }

  get cacheSize(): number {
    return sum(this.#entries.map((entry) => entrySize(entry.key, entry)));
  }

  #isWindowCounter(key: string, { lease }: ModelWrite): boolean {
    return this.level >= 10 && lease !== 0 && /^rate-limit\/.*~window~boat-count$/s.test(key);
  }

  /** The window counters, oldest write first. */
  get #windowCounters(): readonly (StoredValue & { readonly key: string })[] {
    return this.keys
      .flatMap((key) => {
        const held = this.#valueAt(key, Number.POSITIVE_INFINITY);
        return held !== null && this.#isWindowCounter(key, held) ? { ...held, key } : [];
      })
      .sort((a, b) => a.revision - b.revision);
  }

  get windowCountersSize(): number {
    return this.#windowsSize(false);
  }

  get #quotaBytes(): number {
    const { memoryBytes = Infinity, diskBytes = Infinity } = this.quota ?? {};
    return Math.min(memoryBytes, diskBytes);
  }

  get #cacheShareBytes(): number {
    return Math.floor(0.75 * this.#quotaBytes);
  }

  #belongsToSender(key: string): boolean {
    const name = this.isEntry(key)
      ? key.slice(cachesPrefix.length)
      : key.replace(/^(rate-limit|queue)\//, "");
    return this.#sender?.prefixes.some((prefix) => name.startsWith(prefix)) ?? false;
  }

  #itemSize(key: string, { value }: ModelWrite): number {
    return (this.level >= 6 ? 72 + key.length : 160 + 2 * key.length) + value.length;
  }

  /** Returns the size of the sender's keys after `writes`, without evictable ones. */
  #senderSizeWith(writes: ReadonlyMap<string, ModelWrite | null>): number {
    let size = 0;
    for (const key of new Set([...this.#versions.keys(), ...writes.keys()])) {
      const held = writes.has(key) ? writes.get(key) : this.#valueAt(key, Number.POSITIVE_INFINITY);
      if (held == null || this.isEntry(key) || this.#isWindowCounter(key, held)) continue;
      if (this.#belongsToSender(key)) size += this.#itemSize(key, held);
    }
    return size;
  }

  /**
   * Returns the completed jobs that have data worth dropping, oldest first. With `isOwn`, returns
   * only the sender's. The simulator writes such jobs at level 9 and above.
   */
  #jobsWithData(isOwn: boolean): readonly JobWithData[] {
    return this.keys
      .flatMap((key) => {
        if (!/^queue\/.*\/:id\//.test(key) || (isOwn && !this.#belongsToSender(key))) return [];
        const held = this.#valueAt(key, Number.POSITIVE_INFINITY);
        return (held && parseJobWithData(key, held.value)) ?? [];
      })
      .sort((a, b) => a.finishedAt - b.finishedAt);
  }

  #dropData({ key, rest }: JobWithData): void {
    this.#change(this.lastIndex, key, { value: rest, lease: 0 }, { hasAuthor: false });
  }

  #windowCountersOf(isOwn: boolean): readonly (StoredValue & { readonly key: string })[] {
    return this.#windowCounters.filter(({ key }) => !isOwn || this.#belongsToSender(key));
  }

  #windowsSize(isOwn: boolean): number {
    return sum(this.#windowCountersOf(isOwn).map((counter) => entrySize(counter.key, counter)));
  }

  /**
   * Returns what the window counters within their share count toward a quota, beyond their reserve of
   * 32 KiB. Below level 12, the simulator's quotas are so small that the share fits in that reserve.
   */
  #keptWindowsSize(quotaBytes: number, isOwn: boolean): number {
    if (this.level < 12) return 0;
    return Math.max(0, Math.min(this.#windowsSize(isOwn), Math.floor(0.2 * quotaBytes)) - 32_768);
  }

  /** Returns how much of a quota new entries may take, if ordinary keys and jobs have `otherSize` bytes. */
  #roomForEntries(quotaBytes: number, otherSize: number, isOwn: boolean): number {
    const size = otherSize + this.#keptWindowsSize(quotaBytes, isOwn);
    const dataBytes = dataBytesOf(this.#jobsWithData(isOwn));
    const sharedBytes = quotaBytes - size + dataBytes;
    return this.level < 11 ? sharedBytes : Math.max(quotaBytes - size, Math.ceil(sharedBytes / 2));
  }

  /**
   * Returns the entries among `writes` that would not fit even if all older entries were evicted,
   * each with the reply that refuses it.
   */
  #unfitEntries(writes: ReadonlyMap<string, ModelWrite | null>): ReadonlyMap<string, Reply> {
    const unfit = new Map<string, Reply>();
    let storeRoom = Math.min(
      this.#cacheShareBytes,
      this.#roomForEntries(this.#quotaBytes, this.#sizeWith(writes), false),
    );
    const senderBytes = this.#sender?.quotaBytes ?? Infinity;
    let senderRoom = this.#roomForEntries(senderBytes, this.#senderSizeWith(writes), true);
    for (const [key, write] of writes) {
      if (write === null || !this.isEntry(key)) continue;
      if (this.#itemSize(key, write) > senderRoom) unfit.set(key, this.#fullForSender());
      else if (entrySize(key, write) > storeRoom) unfit.set(key, this.#fullStore());
      else {
        senderRoom -= this.#itemSize(key, write);
        storeRoom -= entrySize(key, write);
      }
    }
    this.#coverage.add("entries-unfit", unfit.size);
    return unfit;
  }

  #fullForSender(): Reply {
    return { kind: "store-full", resource: "named-key", quotaBytes: this.#sender!.quotaBytes };
  }

  #fullStore(): Extract<Reply, { kind: "store-full" }> {
    const resource = this.#quotaBytes < this.quota!.memoryBytes ? "disk" : "memory";
    return { kind: "store-full", resource, quotaBytes: this.#quotaBytes };
  }

  /** Evicts keys and drops the data of jobs, one at a time, until the store is within its limits. */
  #evict(index: LogIndex, command: StoreCommand): void {
    const sender = this.#sender;
    const isOlder = ({ key }: { readonly key: string }): boolean =>
      this.versionAt(key, index)!.index < index;
    const entriesOf = (isOwn: boolean) =>
      this.#entries.filter(({ key }) => !isOwn || this.#belongsToSender(key));
    const cacheSizeOf = (isOwn: boolean): number =>
      isOwn ? sum(entriesOf(true).map((one) => this.#itemSize(one.key, one))) : this.cacheSize;
    const evictOldest = (isOwn: boolean): boolean => {
      const oldest = entriesOf(isOwn).find(isOlder);
      if (oldest === undefined) return false;
      this.#change(index, oldest.key, null, { hasAuthor: false });
      this.#coverage.add(isOwn ? "evictions-for-named-key" : "evictions");
      if (command.kind === "quota") this.#coverage.add("evictions-for-lower-quota");
      return true;
    };
    const dropOldest = (isOwn: boolean): boolean => {
      const oldest = this.#jobsWithData(isOwn).find(isOlder);
      if (oldest === undefined) return false;
      this.#dropData(oldest);
      this.#coverage.add(isOwn ? "data-dropped-for-own-caches" : "data-dropped-for-caches");
      return true;
    };
    const evictWindow = (isOwn: boolean): boolean => {
      const oldest = this.#windowCountersOf(isOwn).find(isOlder);
      if (oldest === undefined) return false;
      this.#change(index, oldest.key, null, { hasAuthor: false });
      this.#coverage.add(isOwn ? "windows-evicted-for-named-key" : "windows-evicted");
      return true;
    };
    const freeOne = (isOwn: boolean): boolean => {
      const cacheSize = cacheSizeOf(isOwn);
      const areJobsLarger = dataBytesOf(this.#jobsWithData(isOwn)) > cacheSize;
      return this.level === 9 || (this.level >= 11 && areJobsLarger)
        ? dropOldest(isOwn) || evictOldest(isOwn)
        : evictOldest(isOwn) || dropOldest(isOwn);
    };
    if (!this.hasCaches) return;
    // A lease that ends with an evicted window counter still counts for this command.
    const ordinarySizeOfStore = this.size - dataBytesOf(this.#jobsWithData(false));
    const fit = (quotaBytes: number, isOwn: boolean, hadEntries: boolean): void => {
      while (this.#windowsSize(isOwn) > Math.floor(0.2 * quotaBytes) && evictWindow(isOwn));
      const ordinarySize = isOwn
        ? this.#senderSizeWith(new Map()) - dataBytesOf(this.#jobsWithData(true))
        : ordinarySizeOfStore;
      for (;;) {
        const size = ordinarySize + dataBytesOf(this.#jobsWithData(isOwn));
        const windowsSize = this.#keptWindowsSize(quotaBytes, isOwn);
        const evictableSize = cacheSizeOf(isOwn) + windowsSize;
        if (size + evictableSize <= quotaBytes) return;
        if (this.level >= 10 ? evictableSize === 0 : !hadEntries) return;
        if (freeOne(isOwn)) continue;
        // Window counters give way only if they do not fit beside the ordinary data.
        if (windowsSize === 0 || ordinarySize + windowsSize <= quotaBytes) return;
        if (!evictWindow(isOwn)) return;
      }
    };
    const hadEntries = this.cacheSize > 0;
    if (sender !== undefined) fit(sender.quotaBytes, true, cacheSizeOf(true) > 0);
    while (this.cacheSize > this.#cacheShareBytes && evictOldest(false));
    fit(this.#quotaBytes, false, hadEntries);
  }

  #changeAccess(change: Extract<Operation, { kind: "access" }>["change"]): Reply {
    const answer = (kind: "changed" | "exists" | "missing"): Reply => ({
      kind: "access",
      answer: { kind },
    });
    assert(
      change.kind === "create-key" || change.kind === "set-key-quota",
      "the other changes have a simulation of their own",
    );
    const { name, quotaBytes = Infinity } = change;
    const known = this.#namedKeys.get(name);
    if (change.kind === "set-key-quota") {
      if (known !== undefined) known.quotaBytes = quotaBytes;
      return answer(known === undefined ? "missing" : "changed");
    }
    if (known !== undefined) return answer("exists");
    this.#namedKeys.set(name, {
      name,
      prefixes: change.grants.map(({ from }) => from),
      quotaBytes,
    });
    return answer("changed");
  }

  /**
   * Returns the size that the store would have after `writes`. If a write refers to a lease that
   * does not exist, that lease is counted as newly created.
   */
  #sizeWith(writes: ReadonlyMap<string, ModelWrite | null>): number {
    const granted = this.leases.openIds.filter((id) => this.leases.findOpen(id)?.origin !== "put");
    const leases = new Set([0, ...granted]);
    let size = 0;
    for (const key of new Set([...this.#versions.keys(), ...writes.keys()])) {
      const held = writes.has(key) ? writes.get(key) : this.#valueAt(key, Number.POSITIVE_INFINITY);
      if (held == null || this.isEntry(key)) continue;
      if (this.#isWindowCounter(key, held)) {
        if (!isAttached(held)) continue;
        size += 88 + key.length;
        leases.add(held.lease);
        continue;
      }
      size += this.level >= 6 && !isAttached(held) ? 72 + key.length : 160 + 2 * key.length;
      size += held.value.length;
      if (held.expiresAt === undefined) leases.add(held.lease);
      else size += this.level >= 6 ? 80 : 40;
    }
    return size + 512 * (leases.size - 1);
  }

  /**
   * Returns a `store-full` reply if the writes would grow the store beyond its quota and any
   * reserve that they may use. Otherwise drops the data of jobs as far as necessary, and returns
   * null. `sums` are the results of the increments.
   */
  #refusal(
    writes: ReadonlyMap<string, ModelWrite | null>,
    grantedLeases = 0,
    sums: Sums = new Map(),
  ): Reply | null {
    const counts = new Map([...sums].filter(([key]) => this.level >= 9 && isCounter(key)));
    const beyondShare = this.#refusalOfCounts(counts);
    if (beyondShare !== null) return beyondShare;
    const senderSize = this.#senderSizeWith(writes);
    const senderGrows = senderSize > this.#senderSizeWith(new Map());
    const senderLacks = senderGrows ? senderSize - this.#sender!.quotaBytes : 0;
    const storeLacks = this.#lackingBytes(writes, grantedLeases, counts);
    const jobsOf = (isOwn: boolean) =>
      this.#jobsWithData(isOwn).filter(({ key }) => !writes.has(key));
    if (senderLacks > dataBytesOf(jobsOf(true))) return this.#fullForSender();
    if (storeLacks > dataBytesOf(jobsOf(false))) {
      const full = this.#fullStore();
      this.#coverage.add(full.resource === "disk" ? "full-by-disk" : "full-by-memory");
      return full;
    }
    let freedBytes = 0;
    for (const isOwn of [true, false])
      for (const job of jobsOf(isOwn)) {
        if (freedBytes >= (isOwn ? senderLacks : storeLacks)) break;
        freedBytes += job.dataBytes;
        this.#dropData(job);
        this.#coverage.add("data-dropped-for-writes");
      }
    return null;
  }

  /** Returns by how much the writes exceed the store's quota and any reserve that they may use. */
  #lackingBytes(
    writes: ReadonlyMap<string, ModelWrite | null>,
    grantedLeases: number,
    counts: Sums,
  ): number {
    if (this.quota === null) return 0;
    const quotaBytes = this.#quotaBytes;
    const size = this.#sizeWith(writes) + 512 * grantedLeases;
    if (size <= quotaBytes) return 0;
    if (size <= this.size) {
      this.#coverage.add("writes-above-quota");
      return 0;
    }
    const share = this.level >= 3 ? this.#reserveShare(writes, counts) : 0;
    if (share === 0) return size - quotaBytes;
    this.#reserveBase = Math.max(quotaBytes, Math.min(this.#reserveBase, this.size));
    this.#coverage.add("reserve-used");
    const shareBytes = share * Math.max(256 << 10, this.quota.memoryBytes / 16);
    const isOfCounters = this.level >= 12 && share <= 0.125;
    if (isOfCounters && this.#countersSizeWith(new Map(), {}) + size - this.size <= shareBytes)
      return 0;
    return size - this.#reserveBase - shareBytes;
  }

  #countersSizeWith(writes: Sums, { isOwn = false, ttlBytes = this.level >= 10 ? 80 : 0 }): number {
    return sum(
      [...new Set([...this.keys, ...writes.keys()])].map((key) => {
        const held = writes.get(key) ?? this.#valueAt(key, Number.POSITIVE_INFINITY);
        if (held === null || !key.startsWith("rate-limit/")) return 0;
        if (this.#isWindowCounter(key, held) || (isOwn && !this.#belongsToSender(key))) return 0;
        return this.#itemSize(key, held) + (held.lease === 0 ? 0 : ttlBytes);
      }),
    );
  }

  /** Returns a `store-full` reply if the counters would outgrow the rate limits' share. */
  #refusalOfCounts(counts: Sums): Reply | null {
    const sizeWith = this.#countersSizeWith.bind(this);
    const hasNewName = [...counts].some(([key, write]) => {
      const held = this.#valueAt(key, Number.POSITIVE_INFINITY);
      return !this.#isWindowCounter(key, write) && (!held || this.#isWindowCounter(key, held));
    });
    const refusal = (bytes: number, isOwn: boolean): Reply | null => {
      const quotaBytes = Math.floor(bytes * (hasNewName ? 0.2 : 0.25));
      const before = sizeWith(new Map(), { isOwn });
      if (sizeWith(counts, { isOwn }) <= Math.max(quotaBytes, before)) return null;
      // In a share that is already exceeded, existing counters are held to the rule of level 9.
      const fitsLevel9 = isOwn || sizeWith(counts, { ttlBytes: 0 }) <= quotaBytes;
      if (!hasNewName && before > quotaBytes && fitsLevel9) return null;
      this.#coverage.add("counters-refused");
      return { kind: "store-full", resource: "rate-limits", quotaBytes };
    };
    if (counts.size === 0) return null;
    const ownBytes = this.level >= 10 ? this.#sender?.quotaBytes : undefined;
    return refusal(this.#quotaBytes, false) ?? refusal(ownBytes ?? Infinity, true);
  }

  #hasNewKey(counts: Sums): boolean {
    return [...counts.keys()].some((key) => this.#valueAt(key, Number.POSITIVE_INFINITY) === null);
  }

  /**
   * Returns the fraction of the reserve that `writes` may use. An empty map stands for a lease
   * grant. Queue jobs are not modeled here, because they have their own tests.
   */
  #reserveShare(writes: ReadonlyMap<string, ModelWrite | null>, counts: Sums): number {
    const puts = [...writes].flatMap(([key, write]) =>
      write === null || this.isEntry(key)
        ? []
        : { key, ...write, bytes: 160 + 2 * key.length + write.value.length },
    );
    const areLocks = puts.every(
      ({ key, lease, bytes }) =>
        /^(lock|elect|semaphore)\//.test(key) && lease !== 0 && bytes <= 16_384,
    );
    if (writes.size > 0 && areLocks) return 1;
    const endWithSession = puts.every(
      ({ lease, bytes }) => this.leases.findOpen(lease)?.origin === "grant" && bytes <= 1024,
    );
    if (endWithSession) return 0.75;
    if (
      [...writes].some(([key, write]) => write !== null && write.value !== counts.get(key)?.value)
    )
      return 0;
    this.#coverage.add("counters-in-reserve");
    return this.#hasNewKey(counts) ? 0.1 : 0.125;
  }

  raiseLevel(at: LogIndex, level: number, limits: StoreLimits): void {
    const hadCaches = this.hasCaches;
    this.#levels.push({ at, level, limits });
    if (hadCaches || !this.hasCaches) return;
    const reserved = this.#changes.findLast(({ key }) => /^~boat-(cache|channel)\//.test(key));
    if (reserved !== undefined && reserved.revision > this.compactedRevision)
      this.#compact(at, reserved.revision);
  }

  apply(at: CommitPoint, command: StoreCommand): void {
    this.lastIndex = at.index;
    this.#limitHistory(at);
    if (command.kind === "request" && !isPlainPut(command))
      this.leases.setClock(at.index, useClock(this.leases.clockAt(at.index)));
    const before = this.#changes.length;
    this.#leftLeases.clear();
    this.#sender = "author" in command ? this.#namedKeys.get(command.author!.name) : undefined;
    this.#outcomes.set(at.index, { command, execute: this.#reply(at, command), at });
    this.#evict(at.index, command);
    // A lease that was created by a put is removed along with its last key.
    for (const id of this.#leftLeases) {
      const isUsed = this.#keysOfLease(id, at.index).length > 0;
      if (!isUsed && this.leases.findOpen(id)?.origin === "put") this.leases.end(id, at.index);
    }
    for (const change of this.#changes.slice(before)) {
      const { key, value, revision } = change;
      const overhead = 64;
      const size = (content: Uint8Array) => overhead + key.length + content.length;
      const versions = this.#versions.get(key)!;
      const replaced = versions[versions.lastIndexOf(change) - 1]?.value ?? null;
      const bytes = replaced === null ? overhead : size(this.isEntry(key) ? emptyBytes : replaced);
      this.#history.push({ revision, bytes: value === null ? bytes + size(emptyBytes) : bytes });
    }
  }

  #limitHistory({ index, time }: CommitPoint): void {
    const { historyBytesMax, historyChangesMax, retainedBytesMax } = this.#limits;
    const durationMs = this.#retainedMs;
    const marks = this.#marks;
    if (durationMs > 0 && time >= (marks.at(-1)?.time ?? -Infinity) + durationMs / 32)
      marks.push({ time, revision: this.revision });
    marks.splice(
      0,
      Math.max(
        0,
        marks.findLastIndex((mark) => time - mark.time >= durationMs),
      ),
    );
    const expired = marks.find((mark) => time - mark.time >= durationMs)?.revision ?? 0;
    const roomBytes = () => Math.max(0, this.#quotaBytes - this.size - this.cacheSize);
    for (let first = this.#history[0]; first !== undefined; first = this.#history[0]) {
      const bytes = sum(this.#history.map((change) => change.bytes));
      if (this.#history.length <= historyChangesMax && bytes <= historyBytesMax) return;
      const isRetained = durationMs > 0 && first.revision > expired;
      if (isRetained && bytes <= Math.min(retainedBytesMax, historyBytesMax + roomBytes()))
        return this.#coverage.add("history-retained");
      this.#compact(index, first.revision);
    }
  }

  get compactedRevision(): Revision {
    return this.#compactedAt(Number.POSITIVE_INFINITY);
  }

  #compact(at: LogIndex, revision: Revision): void {
    while ((this.#history[0]?.revision ?? Number.POSITIVE_INFINITY) <= revision)
      this.#history.shift();
    this.#compactions.push({ at, revision });
  }

  get revision(): Revision {
    return this.#revisions.at(-1)!.revision;
  }

  #revisionAt(index: number): Revision {
    return this.#revisions.findLast(({ at }) => at <= index)!.revision;
  }

  /** Returns the revision for the current entry's changes, and creates it on the first call. */
  #newRevision(index: LogIndex): Revision {
    const isCompacted = this.compactedRevision === this.revision;
    if (this.#revisions.at(-1)?.at !== index || isCompacted)
      this.#revisions.push({ at: index, revision: toRevision(this.revision + 1) });
    return this.revision;
  }

  /** Returns the lowest readable revision after the entry at `index` has been applied. */
  #compactedAt(index: number): Revision {
    return this.#compactions.findLast(({ at }) => at <= index)?.revision ?? toRevision(1);
  }

  /** Returns true if `revision` is readable after the entry at `index` has been applied. */
  #isReadable(revision: number, index: number): boolean {
    return revision <= this.#revisionAt(index) && revision >= this.#compactedAt(index);
  }

  #reply(at: CommitPoint, command: StoreCommand): Reply {
    if (command.kind === "register") return this.#register(at.index, at.time);
    if (command.kind === "client-urls") return { kind: "done" };
    if (command.kind === "time") {
      const before = this.leases.clockAt(at.index);
      this.leases.setClock(at.index, setClock(before, at.time, command, this.level));
      if (this.level >= 4) this.leases.shiftFixedDeadlines(at.index, before);
      for (const id of before.isSet ? [] : this.leases.openIds)
        if (!this.#keysOfLease(id, at.index).some(isLockEntry)) this.leases.convert(id, at.index);
      return { kind: "done" };
    }
    if (command.kind === "store-id") {
      const { identity } = this;
      if (identity.id !== 0 && !command.isRecovery) return { kind: "done" };
      const unnamedUntil = command.isRecovery ? toRevision(0) : this.revision;
      const changed = { ...identity, id: command.id, parent: identity.id, unnamedUntil };
      this.#identities.push({ at: at.index, identity: changed });
      this.leases.idOffset = Math.max(this.leases.idOffset, command.leasesAbove - at.index);
      if (command.isRecovery) this.#sessions.clear();
      this.isRestoredByOperator = false;
      return { kind: "done" };
    }
    if (command.kind === "quota") {
      this.#coverage.add("quotas-set");
      const { memoryBytes = 0, diskBytes = 0 } = this.quota ?? {};
      this.#reserveBase = Math.max(this.#reserveBase, Math.min(memoryBytes, diskBytes));
      this.quota = command.quota;
      return { kind: "done" };
    }
    return command.kind === "expire"
      ? this.#expireLeases(at, command.leases)
      : this.#request(at, command);
  }

  get identity(): StoreIdentity {
    return this.#identities.at(-1)!.identity;
  }

  #restoreStep(at: CommitPoint, step: Exclude<IdentityOperation, { kind: "identity" }>): Reply {
    const { identity } = this;
    const refused = (reason: "not-empty" | "other-restore"): Reply => ({
      kind: "restore-refused",
      reason,
      identity,
    });
    const change = (fields: Partial<StoreIdentity>): Reply => {
      this.#identities.push({ at: at.index, identity: { ...identity, ...fields } });
      return { kind: "identity", identity: this.identity };
    };
    const restoreMark = step.kind === "restore-end" ? null : step.mark;
    const becomeSuccessor = (fields: Partial<StoreIdentity>): Reply => {
      this.isRestoredByOperator = this.level >= 10 && !step.mark.includes('"isAutomatic":true');
      return change({ ...fields, restoreMark, unnamedUntil: toRevision(0) });
    };
    if (identity.restoreMark === step.mark && "parent" in step && step.parent !== undefined)
      return becomeSuccessor({ parent: step.parent });
    if (identity.restoreMark === step.mark) return change({ restoreMark });
    const isFree =
      identity.restoreMark === null ||
      ("replaces" in step && step.replaces === identity.restoreMark);
    if (step.kind === "restore-end" || step.successor === null)
      return isFree ? change({ restoreMark }) : refused("other-restore");
    if (this.keys.some((key) => this.#valueAt(key, at.index) !== null && !this.isEntry(key)))
      return refused(isFree ? "not-empty" : "other-restore");
    for (const { key } of this.#entries) this.#change(at.index, key, null);
    const { id, parent, revision } = step.successor;
    this.#write(at, { kind: "jump", revision, compactsAlways: true });
    for (const lease of this.leases.openIds) this.leases.end(lease, at.index);
    for (const [name, { usedBy }] of this.#sessions)
      if (usedBy !== at.index) this.#sessions.delete(name);
    return becomeSuccessor({ id, parent });
  }

  outcomeAt(index: number): AppliedCommand | null {
    return this.#outcomes.get(index) ?? null;
  }

  effectIndexOf(id: RequestId): LogIndex | null {
    return this.#effects.get(formatRequestId(id)) ?? null;
  }

  /**
   * Returns true if the request was ever answered with an error because its reply was lost for the
   * given reason.
   */
  hadLostReply(id: RequestId, reason: LostReplyReason): boolean {
    return this.#lostReplies.has(`${reason} ${formatRequestId(id)}`);
  }

  #addLostReply(id: RequestId, reason: LostReplyReason): void {
    this.#lostReplies.add(`${reason} ${formatRequestId(id)}`);
  }

  /** The log index of every request that took effect, keyed by request ID. */
  get allEffects(): ReadonlyMap<string, LogIndex> {
    return this.#effects;
  }

  get keys(): readonly string[] {
    return [...this.#versions.keys()].sort();
  }

  /** The session IDs, least recently used first. */
  get sessionIds(): readonly number[] {
    const byUse = [...this.#sessions].sort(([, a], [, b]) => a.usedBy - b.usedBy);
    return byUse.map(([name]) => name);
  }

  /** Replays the log to return the model as it was after the entry at `index`. */
  asOf(index: number): StoreModel {
    const [first, ...raises] = this.#levels;
    const pastModel = new StoreModel(first!.limits);
    const raiseUpTo = (last: number): void => {
      while (raises[0] !== undefined && raises[0].at <= last) {
        const { at, level, limits } = raises.shift()!;
        pastModel.raiseLevel(at, level, limits);
      }
    };
    for (const { command, at } of this.#outcomes.values()) {
      if (at.index > index) break;
      raiseUpTo(at.index);
      pastModel.apply(at, command);
    }
    raiseUpTo(index);
    return pastModel;
  }

  /**
   * Returns a session's acknowledged sequence number and cached replies, or null if it is unknown.
   */
  sessionOf(name: number): Pick<Session, "acknowledged" | "replies"> | null {
    return this.#sessions.get(name) ?? null;
  }

  /**
   * Returns the correct reply to a read after the entry at `index`. `now` is only copied into lease
   * listings, where it is not checked.
   */
  read(operation: ReadOperation, index: number, now = millis(0)): Reply {
    if (operation.kind === "leases") {
      const keysOf = (id: LeaseId): number => this.#keysOfLease(id, index).length;
      return { kind: "leases-listed", now, ...this.leases.listAt(index, operation, keysOf) };
    }
    if (operation.kind === "lease-keys") {
      const all = operation.lease === 0 ? [] : this.#keysOfLease(operation.lease, index);
      const keys = all.filter((key) => key > operation.after);
      return { kind: "lease-keys-listed", keys, hasMore: false };
    }
    assert(operation.kind !== "access-read", "named keys have a simulation of their own");
    assert(operation.kind !== "sizes", "the clients of the simulator do not ask for sizes");
    assert(operation.kind !== "time", "the time of day has a simulation of its own");
    if (operation.kind === "identity")
      return {
        kind: "identity",
        identity: this.#identities.findLast(({ at }) => at <= index)!.identity,
      };
    if (operation.kind === "cache-check") {
      const { key, known } = operation;
      const held = this.#valueAt(key, index);
      const found = held?.revision === known ? { ...held, value: emptyBytes } : held;
      return { kind: "cache-checked", found, writtenAt: this.#writtenAt(key, index) };
    }
    if (operation.kind === "history") return this.#versionsOf(operation, index);
    const { revision = noRevision } = operation;
    if (revision !== 0 && !this.#isReadable(revision, index))
      return { kind: "revision-unavailable", revision };
    // A revision lasts until the entry just before the one that creates the next revision.
    const next = this.#revisions.find((later) => later.revision > revision);
    const readAt = revision === 0 ? index : (next?.at ?? index + 1) - 1;
    const view: View = {
      revision: revision === 0 ? this.#revisionAt(index) : revision,
      keys: this.keys,
      read: (key) => {
        const version = this.versionAt(key, readAt);
        return version && this.isForgotten(version, index)
          ? null
          : this.#valueAt(key, readAt, index);
      },
    };
    if (operation.kind === "queue-query") return answerQuestion(view, operation);
    if (operation.kind === "count") {
      const keys = view.keys.filter(
        (key) => isIn(operation, key) && key > operation.after && view.read(key) !== null,
      );
      return { kind: "counted", revision: view.revision, keys: keys.length, continueAfter: null };
    }
    return operation.kind === "get" ? found(view.read(operation.key)) : list(view, operation);
  }

  #versionsOf(
    { key, before, limit }: Extract<ReadOperation, { kind: "history" }>,
    index: number,
  ): Reply {
    const compacted = this.#compactedAt(index);
    const known = (this.#versions.get(key) ?? []).filter((version) => version.index <= index);
    const oldest = known.findLastIndex(({ revision }) => revision <= compacted);
    const readable = known
      .slice(Math.max(0, oldest))
      .filter(({ revision, value }) => revision > compacted || value !== null)
      .filter((version) => !this.isForgotten(version, index))
      .filter(({ revision }) => before === 0 || revision < before)
      .toReversed();
    let bytes = 0;
    const end = readable.findIndex(({ value }, at) => {
      bytes += key.length + (value?.length ?? 0);
      return at > 0 && (at >= limit || bytes > storeLimits.listBytesMax);
    });
    const items = (end < 0 ? readable : readable.slice(0, end)).map((version) => {
      const author = this.#authors.get(version);
      return author === undefined ? withoutIndex(version) : { ...withoutIndex(version), author };
    });
    const revision = this.#revisionAt(index);
    return { kind: "history", compacted, revision, items, hasMore: end >= 0 };
  }

  versionAt(key: string, index: number): Version | null {
    return this.#versions.get(key)?.findLast((version) => version.index <= index) ?? null;
  }

  /**
   * Returns the key's value after the entry at `index`, or null. The expiry time is taken from the
   * key's TTL as of the log index `now`, and is omitted if that TTL no longer exists.
   */
  #valueAt(key: string, index: number, now = index): StoredValue | null {
    const version = this.versionAt(key, index);
    if (version === null || version.value === null) return null;
    const { index: _index, key: _key, value, ...metadata } = version;
    return { ...metadata, value, ...this.leases.expiryOf(version.lease, now) };
  }

  /**
   * Returns the changes under `prefix` within the inclusive revision range, ordered by revision and
   * then by key.
   */
  changesIn(
    prefix: string,
    range: { readonly from: number; readonly to: number },
  ): readonly KeyVersion[] {
    return this.#changes
      .filter(
        ({ key, revision }) =>
          revision >= range.from && revision <= range.to && key.startsWith(prefix),
      )
      .sort((a, b) => a.revision - b.revision || (a.key < b.key ? -1 : 1))
      .flatMap((change) => splitJoined(withoutIndex(change), this.#joinedCounts.get(change) ?? 1));
  }

  #register(index: LogIndex, time: Millis): Reply {
    for (const [name, session] of this.#sessions)
      if (this.#isIdle(session, time)) this.#expire(name);
    while (this.#sessions.size >= this.#limits.sessionsMax) {
      this.#sessions.delete(must(this.sessionIds[0], "there is one too many"));
      this.#coverage.add("sessions-evicted");
    }
    const replies = new Map<number, Reply>();
    const acknowledgement = { acknowledged: 1, deletedBelow: 1 };
    const session = this.identity.id + index;
    this.#sessions.set(session, { ...acknowledgement, replies, usedAt: time, usedBy: index });
    return { kind: "registered", session };
  }

  #isIdle({ usedAt }: Session, time: Millis): boolean {
    return usedAt + this.#limits.sessionIdleMs <= time;
  }

  #expire(name: number): void {
    this.#sessions.delete(name);
    this.#coverage.add("sessions-expired");
  }

  #request(at: CommitPoint, command: Request): Reply {
    const { index, time } = at;
    const known = this.#sessions.get(command.session);
    if (known !== undefined && this.#isIdle(known, time)) this.#expire(command.session);
    const session = this.#sessions.get(command.session);
    if (session === undefined) {
      this.#addLostReply(command, "session-expired");
      return { kind: "session-unknown" };
    }
    session.usedAt = time;
    session.usedBy = index;
    this.#acknowledge(session, command.acknowledged);
    const { sequence, operation } = command;
    if (sequence < session.deletedBelow) this.#addLostReply(command, "reply-deleted");
    if (sequence < session.acknowledged) return deletedReply;
    if (sequence >= session.acknowledged + this.#limits.sessionWindow) {
      return { kind: "window-exceeded" };
    }
    const earlier = session.replies.get(sequence);
    if (earlier !== undefined) {
      this.#coverage.add("duplicate-requests");
      if (earlier === deletedReply) this.#addLostReply(command, "reply-deleted");
      return earlier;
    }
    if (isReadOperation(operation)) return this.read(operation, index, at.time);
    if (this.level >= 10)
      for (const keys of keysWrittenBy(operation)) this.#entryWrites.push({ at: index, keys });
    const reply = this.#write(at, operation);
    if (onlyReads(operation)) return reply;
    const dropsLists = "isUnbounded" in operation && replySize(reply) > 2048;
    const cached = dropsLists ? emptyLists(reply) : reply;
    const size = replySize(cached);
    const isTooLarge = size > 64 && repliesSize(session) + size > this.#limits.sessionReplyBytesMax;
    session.replies.set(sequence, isTooLarge ? deletedReply : cached);
    if (isTooLarge) this.#coverage.add("replies-deleted");
    this.#effects.set(formatRequestId(command), index);
    this.#deleteOldReplies(session);
    return reply;
  }

  /** Returns the last index up to `index` at which a write other than a fill named the entry. */
  #writtenAt(key: string, index: number): LogIndex {
    const namesKey = (keys: string | KeyRange): boolean =>
      typeof keys === "string" ? keys === key : key.startsWith(widenedPrefixOf(keys) ?? "none");
    return (
      this.#entryWrites.findLast(({ at, keys }) => at <= index && namesKey(keys))?.at ?? noIndex
    );
  }

  #acknowledge(session: Session, acknowledged: number): void {
    session.acknowledged = Math.max(session.acknowledged, acknowledged);
    for (const sequence of session.replies.keys())
      if (sequence < session.acknowledged) session.replies.delete(sequence);
  }

  #deleteOldReplies(current: Session): void {
    const sessions = [...this.#sessions.values()];
    const size = (): number => sum(sessions.map(repliesSize));
    if (size() <= this.#limits.replyBytesMax) return;
    for (const session of sessions.sort((a, b) => a.usedBy - b.usedBy)) {
      if (size() <= this.#limits.replyBytesMax / 2) return;
      if (session === current || session.replies.size === 0) continue;
      this.#coverage.add("replies-deleted", session.replies.size);
      session.deletedBelow = Math.max(...session.replies.keys()) + 1;
      this.#acknowledge(session, session.deletedBelow);
    }
  }

  #write(at: CommitPoint, operation: WriteOperation): Reply {
    const { index } = at;
    switch (operation.kind) {
      case "noop":
        return { kind: "done" };
      case "abort":
        return { kind: "txn-refused", reason: "aborted", operationIndex: 0 };
      case "keep-history":
        this.#retainedMs = operation.durationMs;
        if (operation.durationMs === 0) this.#marks.length = 0;
        return { kind: "history-kept" };
      case "compact": {
        const { revision } = operation;
        if (!this.#isReadable(revision, index)) return { kind: "revision-unavailable", revision };
        this.#coverage.add("compactions");
        this.#compact(index, revision);
        return { kind: "compacted", revision };
      }
      case "jump": {
        const { revision } = operation;
        this.#coverage.add("jumps");
        if (revision > this.revision) this.#revisions.push({ at: index, revision });
        const isEmpty = this.keys.every((key) => this.#valueAt(key, index) === null);
        if (isEmpty || operation.compactsAlways) this.#compact(index, this.revision);
        this.leases.idOffset = Math.max(this.leases.idOffset, revision - index);
        return { kind: "jumped", revision: this.revision };
      }
      case "restore-begin":
      case "restore-end":
        return this.#restoreStep(at, operation);
      case "txn":
        return this.#transact(at, operation);
      case "delete-range": {
        const deleted = this.keys.filter(
          (key) => isIn(operation, key) && this.#valueAt(key, index) !== null,
        );
        for (const key of deleted) this.#change(index, key, null);
        return { kind: "range-deleted", revision: this.#revisionAt(index), keys: deleted.length };
      }
      case "lease-grant":
      case "lease-revoke":
      case "lease-keep-alive":
        return this.#writeLease(at, operation);
      case "leases-keep-alive": {
        const unknown = operation.leases.filter((id) => !this.leases.canRenew(id, at));
        for (const id of operation.leases) if (!unknown.includes(id)) this.leases.renew(id, at);
        const ttlsMs = operation.leases.flatMap((id) =>
          unknown.includes(id) ? [] : this.leases.findOpen(id)!.ttlMs,
        );
        return { kind: "leases-renewed", unknown, ttlsMs };
      }
      default:
    }
    if (operation.kind === "access") return this.#changeAccess(operation.change);
    assert(!isTimedStep(operation), "timed steps have a simulation of their own");
    assert(operation.kind !== "sweep", "queues have a simulation of their own");
    if (operation.kind === "publish") return this.#publish(at, operation);
    if (operation.kind === "tagged-put") return this.#putWithTags(at, operation);
    const { key } = operation;
    const held = this.#valueAt(key, index);
    const revision = held?.revision ?? noRevision;
    const next = toRevision(this.revision + 1);
    const refusal = (value: Uint8Array, lease: LeaseId, created: NewLease | null = null) => {
      const expiry =
        created === null
          ? this.leases.expiryOf(lease, index)
          : this.leases.expiryOfNew(created, index);
      const write = { value, lease: created === null ? lease : unopenedLease, ...expiry };
      const sums: Sums = new Map(operation.kind === "incr" ? [[key, write]] : []);
      if (!this.isEntry(key)) return this.#refusal(new Map([[key, write]]), 0, sums);
      if (isAttached(write)) return noLeaseForEntry;
      const full = this.#unfitEntries(new Map([[key, write]])).get(key) ?? null;
      if (full !== null && held !== null) this.#change(index, key, null);
      return full;
    };
    if (operation.kind === "delete") {
      if (held === null) return { kind: "absent" };
      this.#change(index, key, null);
      return { kind: "deleted", revision: next };
    }
    if (operation.kind === "incr") {
      const result = addInteger(held, operation.by);
      if (typeof result === "string") return { kind: "not-incremented", reason: result, revision };
      const created = takesExpiry(held, key, this.level)
        ? this.leases.describeNew(key, expiryOfIncrement(operation), { ...at, level: this.level })
        : null;
      const value = encodeUtf8(`${result}`);
      const full = refusal(value, held?.lease ?? 0, created);
      if (full !== null) return full;
      const lease =
        created === null
          ? (held?.lease ?? 0)
          : this.leases.grant({ id: 0, origin: "put", ...created }, at);
      this.#change(index, key, { value, lease });
      return { kind: "incremented", revision: next, value: Number(result) };
    }
    if (operation.kind === "update") {
      const { expiry } = operation;
      if (expiry?.kind === "lease" && this.leases.findOpen(expiry.lease) === null)
        return { kind: "lease-unknown", lease: expiry.lease };
      if (held === null) return { kind: "absent" };
      const kept = held.lease === 0 ? null : ({ kind: "lease", lease: held.lease } as const);
      const value = operation.value ?? held.value;
      return this.#write(at, {
        ...operation,
        kind: "put",
        value,
        expiry: expiry?.kind === "keep" ? kept : expiry,
      });
    }
    const { value } = operation;
    if (operation.kind === "cas") {
      if (held === null || !bytesEqual(held.value, operation.expected))
        return { kind: "condition-failed", revision };
      const full = refusal(value, held.lease);
      if (full !== null) return full;
      this.#change(index, key, { value, lease: held.lease });
      return { kind: "written", revision: next, lease: held.lease };
    }
    const { condition, expiry } = operation;
    const isMet =
      condition.kind === "always" ||
      (condition.kind === "absent" ? held === null : condition.revision === revision);
    const since = condition.kind === "revision" ? condition.unwrittenSince : undefined;
    const isOutdated = since !== undefined && this.#writtenAt(key, index) > since;
    if (!isMet || isOutdated) return { kind: "condition-failed", revision };
    if (expiry?.kind === "lease" && this.leases.findOpen(expiry.lease) === null)
      return { kind: "lease-unknown", lease: expiry.lease };
    const named = expiry?.kind === "lease" ? expiry.lease : 0;
    const created =
      expiry?.kind === "lease"
        ? null
        : this.leases.describeNew(key, expiry, { ...at, level: this.level });
    const full = refusal(value, named, created);
    if (full !== null) return full;
    const lease =
      created === null ? named : this.leases.grant({ id: 0, origin: "put", ...created }, at);
    this.#change(index, key, { value, lease });
    return { kind: "written", revision: next, lease };
  }

  #putWithTags(at: CommitPoint, put: Extract<Operation, { kind: "tagged-put" }>): Reply {
    assert(this.level >= 12, "entries have tags only at level 12");
    const { index } = at;
    const { key, condition, tags } = put;
    const tagKeys = tags.map((tag) => `${key.slice(0, key.indexOf("/:"))}/:\xff${tag}`);
    const held = this.#valueAt(key, index)?.revision ?? noRevision;
    if (condition.kind === "revision") {
      const since = condition.unwrittenSince ?? Infinity;
      const isOutdated = [key, ...tagKeys].some((one) => this.#writtenAt(one, index) > since);
      if (isOutdated || condition.revision !== held)
        return { kind: "condition-failed", revision: held };
    }
    const revision = toRevision(this.revision + 1);
    const value = encodeTaggedValue({ revision, tags }, put.value);
    const created = this.leases.describeNew(key, put.expiry, { ...at, level: this.level });
    const expiry: Omit<ModelWrite, "value"> =
      created === null
        ? { lease: 0 }
        : { lease: unopenedLease, ...this.leases.expiryOfNew(created, index) };
    const writes = new Map<string, ModelWrite>([[key, { value, ...expiry }]]);
    for (const tagKey of tagKeys) {
      const own = this.#valueAt(tagKey, index);
      const keepsOwn =
        own !== null && (own.expiresAt ?? Infinity) >= (expiry.expiresAt ?? Infinity);
      const kept = keepsOwn ? { lease: own.lease, expiresAt: own.expiresAt } : expiry;
      writes.set(tagKey, { value: new Uint8Array(), ...kept });
    }
    const [full] = this.#unfitEntries(writes).values();
    if (full !== undefined) {
      if (held !== noRevision) this.#change(index, key, null);
      return full;
    }
    const lease =
      created === null ? 0 : this.leases.grant({ id: 0, origin: "put", ...created }, at);
    for (const [one, write] of writes)
      this.#change(index, one, {
        ...write,
        lease: write.lease === unopenedLease ? lease : write.lease,
      });
    return { kind: "written", revision, lease };
  }

  #publish(at: CommitPoint, publication: Publication): Reply {
    assert(this.level >= 11, "messages are joined only at level 11");
    this.#recordMessages(at.index, publication);
    this.#coverage.add(publication.count > 1 ? "joined-writes" : "messages");
    this.#keep(at, this.#planKeeping([publication], this.revision), this.#beginTransaction(at));
    return { kind: "transacted", revision: this.revision, branch: "then", replies: [] };
  }

  #recordMessages(index: LogIndex, { key, count, value, keepMs }: Publication): void {
    this.#change(index, key, { value, lease: 0 });
    const put = this.#changes.at(-1)!;
    if (count > 1) this.#joinedCounts.set(put, count);
    this.#change(index, key, null);
    // The put of kept messages is marked with a lease ID, which refers to no lease.
    if (keepMs !== undefined) Object.assign(put, { lease: 1 });
  }

  /**
   * Returns the entries for kept messages, and the empty ones for plain messages that follow them.
   * `pending` are the writes of the same command that have not been made yet.
   */
  #planKeeping(
    publications: readonly Publication[],
    revision: number,
    pending: ReadonlyMap<string, ModelWrite | null> = new Map(),
  ): KeptEntries {
    const hex = (number: number, digits: number) => number.toString(16).padStart(digits, "0");
    const writes = new Map<string, KeptEntry>();
    for (const { key, count, value, keepMs } of publications) {
      assert(keepMs === undefined || this.level >= 12, "messages are kept only at level 12");
      const prefix = `${key.replace("~boat-channel/", cachesPrefix)}\xff`;
      const older = this.#entries.map((one) => one.key).filter((one) => one.startsWith(prefix));
      const start = prefix + hex(revision, 12);
      if (keepMs !== undefined)
        writes.set(start + hex(count, 3), { value, lease: unopenedLease, older, keepMs });
      else if (older.at(-1)?.endsWith("000") === false)
        writes.set(`${start}000`, { value: emptyBytes, lease: unopenedLease, older, keepMs: 100 });
    }
    const others = [...pending].filter(([key]) => !this.isEntry(key));
    return { writes, unfit: this.#unfitEntries(new Map([...others, ...writes])) };
  }

  #keep(at: CommitPoint, { writes, unfit }: KeptEntries, leases: TransactionModel): void {
    for (const [key, { value, older, keepMs }] of writes) {
      if (unfit.has(key)) {
        for (const one of older) this.#change(at.index, one, null);
        if (older.length > 0) this.#coverage.add("messages-unfit");
        continue;
      }
      const now = realTime(this.leases.clockAt(at.index), at.time);
      const leftMs = older.map((one) => {
        const { deadlines } = this.leases.findOpen(this.#valueAt(one, at.index)!.lease)!;
        return deadlines.at(-1)!.deadline - now;
      });
      const stepMs = [256, 128, 64, 32, 16].find((ms) => ms <= keepMs / 4)!;
      let wantedMs = keepMs;
      while ((now + wantedMs) % stepMs !== 0) wantedMs += 1;
      const expiry = { kind: "ttl", ttlMs: Math.max(wantedMs, leftMs.at(-1) ?? 0) } as const;
      const lease = leases.leaseFor(key, expiry);
      const { created } = leases.newLeases.find(({ id }) => id === lease)!;
      if (this.leases.findOpen(lease) === null)
        this.leases.grant({ id: lease, origin: "put", ...created }, at);
      this.#change(at.index, key, { value, lease });
      this.#coverage.add(key.endsWith("000") ? "message-holes" : "messages-kept");
      if (expiry.ttlMs > wantedMs) this.#coverage.add("messages-kept-longer");
    }
  }

  #writeLease(
    at: CommitPoint,
    operation: Extract<Operation, { kind: "lease-grant" | "lease-revoke" | "lease-keep-alive" }>,
  ): Reply {
    const { lease } = operation;
    const known = this.leases.findOpen(lease);
    if (operation.kind === "lease-grant") {
      if (known !== null) return { kind: "lease-exists", lease };
      const { ttlMs } = operation;
      const full = this.#refusal(new Map(), 1);
      if (full !== null) return full;
      return {
        kind: "lease-granted",
        revision: this.revision,
        lease: this.leases.grant(
          { id: lease, origin: "grant", ttlMs, tag: operation.leaseTag },
          at,
        ),
      };
    }
    if (known === null) return { kind: "lease-unknown", lease };
    if (operation.kind === "lease-revoke") {
      const newer = this.#keysOfLease(lease, at.index)
        .toSorted()
        .map((key) => this.#valueAt(key, at.index)!.revision)
        .find((written) => written > (operation.untilRevision ?? Number.POSITIVE_INFINITY));
      if (newer !== undefined) return { kind: "condition-failed", revision: newer };
      this.#coverage.add("leases-revoked");
      const keys = this.#endLease(lease, at.index);
      return { kind: "lease-revoked", revision: this.revision, lease, keys };
    }
    if (!this.leases.canRenew(lease, at)) return { kind: "lease-unknown", lease };
    this.leases.renew(lease, at);
    return { kind: "lease-renewed", lease, ttlMs: known.ttlMs };
  }

  /** Expires the named leases. A lease whose deadline has not been reached is skipped. */
  #expireLeases({ index, time }: CommitPoint, named: readonly LeaseId[]): Reply {
    const leases = named.filter((id) => this.leases.deadlineOf(id) <= time);
    this.#coverage.add("leases-expired", leases.length);
    this.#coverage.add("lease-expiries-skipped", named.length - leases.length);
    return { kind: "expired", leases, keys: sum(leases.map((id) => this.#endLease(id, index))) };
  }

  #keysOfLease(id: LeaseId, index: number): readonly string[] {
    return this.keys.filter((key) => this.#valueAt(key, index)?.lease === id);
  }

  #endLease(id: LeaseId, index: LogIndex): number {
    const keys = this.#keysOfLease(id, index);
    this.leases.end(id, index);
    for (const key of keys) this.#change(index, key, null);
    return keys.length;
  }

  #change(
    index: LogIndex,
    key: string,
    content: ModelWrite | null,
    { hasAuthor } = { hasAuthor: true },
  ): void {
    const before = this.#valueAt(key, index);
    const revision = this.#newRevision(index);
    const created = content === null ? noRevision : (before?.created ?? revision);
    const version = content === null ? 0 : (before?.version ?? 0) + 1;
    const { value, lease } = content ?? { value: null, lease: 0 };
    const changed = {
      value,
      lease,
      index,
      key,
      revision,
      created,
      version,
      ...this.leases.tagOf(lease),
      ...this.leases.expiryOf(lease, index),
    };
    this.#changes.push(changed);
    if (hasAuthor && this.#sender !== undefined) this.#authors.set(changed, this.#sender.name);
    this.#versions.set(key, [...(this.#versions.get(key) ?? []), changed]);
    if (before !== null) this.#leftLeases.add(before.lease);
  }

  #timeOfTransaction({ index, time }: CommitPoint): number {
    const clock = this.leases.clockAt(index);
    return clock.isSet ? realTime(clock, time) : time;
  }

  #beginTransaction(at: CommitPoint): TransactionModel {
    const { index } = at;
    const now = this.#timeOfTransaction(at);
    return new TransactionModel({
      level: this.level,
      msUntil: (due) => due - (due >= realTimeMin ? now : at.time),
      firstLeaseId: index + this.leases.idOffset,
      revision: this.#revisionAt(index),
      keys: this.keys,
      read: (key) => this.#valueAt(key, index),
      hasLease: (id) => this.leases.findOpen(id) !== null,
      tagOf: (id) => this.leases.tagOf(id),
      expiryOf: (id) => this.leases.expiryOf(id, index),
      describeNew: (key, expiry) =>
        this.leases.describeNew(key, expiry, { ...at, level: this.level }),
      expiryOfNew: (created) => this.leases.expiryOfNew(created, index),
    });
  }

  /** Runs a transaction and applies its writes. A rejected transaction changes nothing. */
  #transact(at: CommitPoint, operation: Transaction): Reply {
    const { index } = at;
    this.lastTransactionTime = this.#timeOfTransaction(at);
    const transaction = this.#beginTransaction(at);
    const reply = transaction.execute(operation);
    if (reply.kind === "txn-refused") return reply;
    const { writes } = transaction;
    if (
      [...writes].some(([key, write]) => write !== null && this.isEntry(key) && isAttached(write))
    )
      return noLeaseForEntry;
    for (const key of this.#unfitEntries(writes).keys()) writes.set(key, null);
    const isPublished = ({ key }: Publication): boolean =>
      writes.get(key) === null && this.level >= 9 && isChannelKey(key);
    const publications = [...transaction.lastPuts.values()].filter(isPublished);
    const kept =
      publications.length === 0 ? null : this.#planKeeping(publications, this.revision + 1, writes);
    const full = this.#refusal(writes, 0, transaction.sums);
    if (full !== null) return full;
    if (writes.size > 0) this.#newRevision(index);
    for (const { id, created } of transaction.newLeases) {
      const isUsed = [...writes.values()].some((write) => write?.lease === id);
      if (isUsed) this.leases.grant({ id, origin: "put", ...created }, at);
    }
    for (const [key, write] of writes) {
      const put = transaction.lastPuts.get(key);
      if (put !== undefined && isPublished(put)) {
        this.#recordMessages(index, put);
        this.#coverage.add(put.count === 1 ? "messages" : "joined-steps");
      }
      if (write !== null || this.#valueAt(key, index) !== null) this.#change(index, key, write);
    }
    if (kept !== null) this.#keep(at, kept, transaction);
    return reply;
  }
}

type KeptEntry = ModelWrite & { readonly older: readonly string[]; readonly keepMs: number };
type KeptEntries = {
  readonly writes: ReadonlyMap<string, KeptEntry>;
  readonly unfit: ReadonlyMap<string, Reply>;
};

/** Returns true if a key has a lease other than a TTL. */
const isAttached = ({ lease, expiresAt }: ModelWrite): boolean =>
  lease !== 0 && expiresAt === undefined;

const entrySize = (key: string, { value, lease }: ModelWrite): number =>
  160 + 2 * key.length + value.length + (lease === 0 ? 0 : 80);

/** A completed job. `rest` is its record without its data. */
type JobWithData = {
  readonly key: string;
  readonly finishedAt: number;
  readonly dataBytes: number;
  readonly rest: Uint8Array;
};

function parseJobWithData(key: string, value: Uint8Array): JobWithData | null {
  const { data, ...fields } = JSON.parse(toBinaryString(value));
  if (data === undefined || JSON.stringify(data).length < 256) return null;
  const rest = encodeUtf8(JSON.stringify(fields));
  return { key, finishedAt: fields.end.finishedAt, dataBytes: value.length - rest.length, rest };
}

const dataBytesOf = (jobs: readonly JobWithData[]): number => sum(jobs.map((job) => job.dataBytes));

const noLeaseForEntry: Reply = { kind: "lease-limit", of: "keys" };

const withoutIndex = ({ index: _, ...version }: Version): KeyVersion => version;

/** Returns a put for each of the `count` messages in a change, with deletes between them. */
export function splitJoined(change: KeyVersion, count: number): readonly KeyVersion[] {
  if (count === 1) return [change];
  const bytes = Buffer.from(change.value!);
  const deletion = { ...change, value: null, created: noRevision, version: 0, lease: 0 };
  let end = 4 * (count - 1);
  return Array.from({ length: count }, (_, at) => {
    const begin = end;
    end = at === count - 1 ? bytes.length : end + bytes.readUInt32LE(4 * at);
    const value = new Uint8Array(bytes.subarray(begin, end));
    return [deletion, { ...change, value, created: change.revision, version: 1 }];
  })
    .flat()
    .slice(1);
}

const onlyReads = (operation: Operation): boolean =>
  isReadOperation(operation) ||
  operation.kind === "abort" ||
  (operation.kind === "txn" && [...operation.success, ...operation.failure].every(onlyReads));

const isIn = ({ prefix, from, to }: KeyRange, key: string): boolean =>
  key.startsWith(prefix) && key >= from && (to === "" || key < to);

/** The state of the store as seen by a read. */
type View = {
  readonly revision: Revision;
  readonly keys: readonly string[];
  readonly read: (key: string) => StoredValue | null;
};

const found = (stored: StoredValue | null): Extract<Reply, { kind: "found" | "absent" }> =>
  stored === null ? { kind: "absent" } : { kind: "found", ...stored };

/**
 * Answers the questions of workload/queue-questions.ts, whose queue has only running and failed
 * jobs. The time in a reply is not checked.
 */
function answerQuestion(view: View, { topic, prefix, id, limit }: QueueQuery): Reply {
  const existing = view.keys.filter((key) => key.startsWith(prefix) && view.read(key) !== null);
  const running = existing.filter((key) => key.startsWith(`${prefix}running/`));
  const failed = existing.filter((key) => key.startsWith(`${prefix}failed/`));
  const pageOf = (keys: readonly string[], includeValues: boolean) =>
    list({ ...view, keys }, { ...listAllKeys, limit, includeValues });
  if (topic === "counts") {
    const counts = { waiting: 0, delayed: 0, running: running.length, failed: failed.length };
    return { kind: "jobs-counted", ...counts };
  }
  if (topic === "first-keys") {
    const queueOf = (key = ""): string => /^queue\/.+?\/:/.exec(key)?.[0] ?? key;
    const firstKeys = existing.filter((key, at) => queueOf(key) !== queueOf(existing[at - 1]));
    return pageOf(firstKeys, false);
  }
  assert(topic === "job" || topic === "running-jobs", "the library's model checks other topics");
  const holdsJob = (key: string): boolean =>
    Buffer.from(view.read(key)!.value).includes(`"id":"${id}"`);
  const keys = topic === "job" ? [...failed, ...running].filter(holdsJob).slice(0, 1) : running;
  const page = pageOf(keys, true);
  const continueAfter = page.continueAfter?.slice(`${prefix}running/`.length) ?? null;
  const now = { cluster: 0, realTime: 0, unixMs: 0 };
  return { ...page, kind: "jobs-listed", now, continueAfter };
}

function list(
  { revision, keys, read }: View,
  operation: ListOperation,
): Extract<Reply, { kind: "listed" }> {
  const { after, includeValues, limit } = operation;
  const items: KeyVersion[] = [];
  let bytes = 0;
  const isReversed = operation.isReversed === true;
  for (const key of isReversed ? keys.toReversed() : keys) {
    const stored = read(key);
    const isListed = after !== "" && (isReversed ? key >= after : key <= after);
    if (stored === null || !isIn(operation, key) || isListed) continue;
    const value = includeValues ? stored.value : null;
    bytes += key.length + (value?.length ?? 0);
    if (items.length > 0 && (items.length >= limit || bytes > storeLimits.listBytesMax))
      return { kind: "listed", revision, items, continueAfter: items.at(-1)?.key ?? null };
    items.push({ ...stored, key, value });
  }
  return { kind: "listed", revision, items, continueAfter: null };
}

/**
 * Returns true if two replies are equal. The current time in a lease listing is ignored, because it
 * depends on the leader that answers.
 */
export const repliesEqual = (a: Reply, b: Reply): boolean =>
  a.kind === "leases-listed" && b.kind === "leases-listed"
    ? valuesEqual({ ...a, now: 0 }, { ...b, now: 0 })
    : valuesEqual(a, b);

/**
 * Compares objects, arrays and bytes by content, regardless of field order. Ignores `changedAt`,
 * which the model does not track.
 */
export function valuesEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (a instanceof Uint8Array && b instanceof Uint8Array) return bytesEqual(a, b);
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false;
  const fieldsOf = (one: object) => Object.entries(one).filter(([name]) => name !== "changedAt");
  const [fields, others] = [fieldsOf(a), new Map(fieldsOf(b))];
  return (
    fields.length === others.size &&
    fields.every(([name, value]) => others.has(name) && valuesEqual(value, others.get(name)))
  );
}

type Transaction = Extract<Operation, { kind: "txn" }>;
type Publication = Extract<Operation, { kind: "publish" }>;
type Transacted = Extract<Reply, { kind: "transacted" }>;
type Refused = Extract<Reply, { kind: "txn-refused" }>;
type Expiry = { readonly expiresAt?: number | undefined };
type ModelWrite = { readonly value: Uint8Array; readonly lease: LeaseId } & Expiry;
/**
 * A lease that a write is about to create. `deadline` is in real time, and is set only if the lease
 * implements a key's TTL.
 */
type NewLease = { readonly ttlMs: number; readonly deadline?: number; readonly isMoment?: boolean };

/** What the last increment of each key wrote. */
type Sums = ReadonlyMap<string, ModelWrite>;

const isCounter = (key: string): boolean => /^rate-limit\/.*~boat-count$/s.test(key);

const isLockEntry = (key: string): boolean =>
  /^(lock|elect|semaphore)\/(.*\/)?[0-9a-f]{12}$/s.test(key);

function expiryOfIncrement({
  ttlMs,
  expiresAt,
}: Extract<Operation, { kind: "incr" }>): OwnExpiry | null {
  if (expiresAt !== undefined) return { kind: "at", expiresAt };
  return ttlMs === undefined ? null : { kind: "ttl", ttlMs };
}

/** Whether an increment's expiry applies: to a new key, or from level 10 on to a permanent one. */
const takesExpiry = (held: StoredValue | null, key: string, level: number): boolean =>
  held === null || (level >= 10 && held.lease === 0 && !isCounter(key));

const maxInteger = 2n ** 53n - 1n;

/** Adds `by` to the stored integer. Returns the sum, or the reason why the increment fails. */
function addInteger(
  held: StoredValue | null,
  by: number,
): bigint | "not-an-integer" | "out-of-range" {
  const text = held === null ? "0" : new TextDecoder("latin1").decode(held.value);
  if (!/^-?\d+$/.test(text) || String(BigInt(text)) !== text) return "not-an-integer";
  const before = BigInt(text);
  if (before > maxInteger || before < -maxInteger) return "not-an-integer";
  const sum = before + BigInt(by);
  return sum > maxInteger || sum < -maxInteger ? "out-of-range" : sum;
}

type TransactionStart = View & {
  readonly level: number;
  /** Returns the milliseconds from the transaction until a job's due time. */
  readonly msUntil: (due: number) => number;
  readonly firstLeaseId: LeaseId;
  readonly hasLease: (id: LeaseId) => boolean;
  readonly tagOf: (id: LeaseId) => LeaseTag;
  readonly expiryOf: (id: LeaseId) => Expiry;
  readonly describeNew: (key: string, expiry: OwnExpiry) => NewLease | null;
  readonly expiryOfNew: (created: NewLease) => Expiry;
};

/** Evaluates a transaction without modifying the store model. */
class TransactionModel {
  /** The transaction's writes so far, by key. A null value means that the key is deleted. */
  readonly writes = new Map<string, ModelWrite | null>();
  /** The last value that the transaction has put into each key, as the message that it can become. */
  readonly lastPuts = new Map<string, Publication>();
  readonly sums = new Map<string, ModelWrite>();
  /** The leases that the transaction creates. Writes with the same TTL share one lease. */
  readonly newLeases: { id: LeaseId; created: NewLease; isShared: boolean }[] = [];
  readonly #store: TransactionStart;
  #replyBytes = 0;

  constructor(store: TransactionStart) {
    this.#store = store;
  }

  /**
   * Evaluates a transaction and returns its reply. All conditions, including nested ones, see the
   * store as it was before the transaction.
   */
  execute(transaction: Transaction): Transacted | Refused {
    const branch = compareHolds(transaction.compare, this.#store) ? "then" : "else";
    const replies: TxnOperationReply[] = [];
    const operations = branch === "then" ? transaction.success : transaction.failure;
    for (const [operationIndex, operation] of operations.entries()) {
      const reply = operation.kind === "txn" ? this.execute(operation) : this.#apply(operation);
      if (typeof reply === "string") return { kind: "txn-refused", reason: reply, operationIndex };
      if (reply.kind === "txn-refused") return { ...reply, operationIndex };
      if (operation.kind !== "txn") this.#replyBytes += replySize(reply);
      if (this.#replyBytes > storeLimits.txnReplyBytesMax)
        return { kind: "txn-refused", reason: "reply-too-large", operationIndex };
      replies.push(reply);
    }
    return { kind: "transacted", revision: this.#revision, branch, replies };
  }

  /** The store's revision after the operations executed so far. */
  get #revision(): Revision {
    return toRevision(this.#store.revision + (this.writes.size > 0 ? 1 : 0));
  }

  get #view(): View {
    const keys = [...new Set([...this.#store.keys, ...this.writes.keys()])].sort();
    return { revision: this.#revision, keys, read: (key) => this.#read(key) };
  }

  #read(key: string): StoredValue | null {
    const write = this.writes.get(key);
    const before = this.#store.read(key);
    if (write === undefined) return before;
    if (write === null) return null;
    const revision = toRevision(this.#store.revision + 1);
    const created = before?.created ?? revision;
    return {
      ...write,
      ...this.#store.tagOf(write.lease),
      revision,
      created,
      version: (before?.version ?? 0) + 1,
    };
  }

  leaseFor(key: string, expiry: OwnExpiry): LeaseId {
    const [created, isShared] = [this.#store.describeNew(key, expiry)!, expiry.kind === "ttl"];
    const same = this.newLeases.find(
      (one) => isShared && one.isShared && valuesEqual(one.created, created),
    );
    if (same !== undefined) return same.id;
    let id: LeaseId = this.#store.firstLeaseId;
    while (this.#store.hasLease(id) || this.newLeases.some((one) => one.id === id))
      id = (id + 2 ** 40 + 1) % 2 ** 48;
    this.newLeases.push({ id, created, isShared });
    return id;
  }

  #put(key: string, value: Uint8Array, lease: LeaseId): void {
    const { created } = this.newLeases.find(({ id }) => id === lease) ?? {};
    const expiry =
      created === undefined ? this.#store.expiryOf(lease) : this.#store.expiryOfNew(created);
    this.writes.set(key, { value, lease, ...expiry });
    this.lastPuts.delete(key);
    this.lastPuts.set(key, { kind: "publish", key, count: 1, value });
  }

  #apply(operation: Exclude<TxnOperation, Transaction>): TxnOperationReply | Refused["reason"] {
    const revision = toRevision(this.#store.revision + 1);
    if (operation.kind === "abort") return "aborted";
    if (operation.kind === "list") return list(this.#view, operation);
    if (operation.kind === "delete-range") {
      const { keys, read } = this.#view;
      const deleted = keys.filter((key) => isIn(operation, key) && read(key) !== null);
      for (const key of deleted) this.writes.set(key, null);
      return { kind: "range-deleted", revision: this.#revision, keys: deleted.length };
    }
    assert(!isTimedStep(operation), "timed steps have a simulation of their own");
    assert(operation.kind !== "sweep", "queues have a simulation of their own");
    const { key } = operation;
    const held = this.#read(key);
    switch (operation.kind) {
      case "get":
        return found(held);
      case "put": {
        const { expiry } = operation;
        const named = expiry?.kind === "lease" ? expiry.lease : 0;
        if (named !== 0 && !this.#store.hasLease(named)) return "no-such-lease";
        const lease =
          expiry?.kind === "ttl" || expiry?.kind === "at" ? this.leaseFor(key, expiry) : named;
        this.#put(key, operation.value, lease);
        return { kind: "written", revision, lease };
      }
      case "update": {
        const { value, expiry } = operation;
        const isUnknown =
          expiry?.kind === "lease" && expiry.lease !== 0 && !this.#store.hasLease(expiry.lease);
        if (isUnknown) return "no-such-lease";
        if (held === null) return "no-such-key";
        const named = expiry === null ? 0 : expiry.kind === "lease" ? expiry.lease : held.lease;
        const lease =
          expiry?.kind === "ttl" || expiry?.kind === "at" ? this.leaseFor(key, expiry) : named;
        this.#put(key, value ?? held.value, lease);
        return { kind: "written", revision, lease };
      }
      case "incr": {
        const result = addInteger(held, operation.by);
        if (typeof result === "string") return result;
        const expiry = expiryOfIncrement(operation);
        const lease =
          expiry !== null && takesExpiry(held, key, this.#store.level)
            ? this.leaseFor(key, expiry)
            : (held?.lease ?? 0);
        const value = encodeUtf8(`${result}`);
        this.sums.set(key, { value, lease });
        this.#put(key, value, lease);
        return { kind: "incremented", revision, value: Number(result) };
      }
      case "publish":
        assert(this.#store.level >= 12, "a transaction has such steps only at level 12");
        this.#put(key, operation.value, 0);
        this.lastPuts.set(key, operation);
        this.writes.set(key, null);
        return { kind: "deleted", revision };
      case "delete":
        if (held === null) return { kind: "absent" };
        this.writes.set(key, null);
        return { kind: "deleted", revision };
    }
  }
}

const dueTimePattern = /^queue\/[^:]+\/:waiting\/([0-9a-f]{12})-/;

function compareHolds(compare: Compare, store: TransactionStart): boolean {
  switch (compare.kind) {
    case "and":
      return compare.operands.every((one) => compareHolds(one, store));
    case "or":
      return compare.operands.some((one) => compareHolds(one, store));
    case "not":
      return !compareHolds(compare.operand, store);
    default:
  }
  const { keys } = compare;
  const selected = typeof keys === "string" ? [keys] : store.keys.filter((key) => isIn(keys, key));
  const held = selected.flatMap((key) => store.read(key) ?? []);
  if (compare.kind === "exists") return held.length > 0;
  const { relation } = compare;
  if (compare.kind === "value") {
    if (held.length === 0) return relation === "!=";
    // The simulator also runs in browsers, which have no `Buffer.compare`.
    const operand = toBinaryString(compare.value);
    const orderOf = (text: string): number => Number(text > operand) - Number(text < operand);
    return held.every(({ value }) => relationHolds(relation, orderOf(toBinaryString(value))));
  }
  if (compare.field === "delay") {
    // Only the key of a queued job has a delay. Its due time is the first number in the key.
    const due =
      held.length > 0 && typeof keys === "string" ? dueTimePattern.exec(keys)?.[1] : undefined;
    const delayMs = due === undefined ? 0 : store.msUntil(Number.parseInt(due, 16));
    return relationHolds(relation, Math.max(0, delayMs) - compare.operand);
  }
  if (compare.field === "lease") {
    const operand = { lease: compare.operand, leaseTag: compare.leaseTag };
    return (held.length === 0 ? [{ lease: 0 }] : held).every((one) =>
      relationHolds(
        relation,
        one.lease === operand.lease ? 0 : Number(etcdId(one) - etcdId(operand)),
      ),
    );
  }
  const { field } = compare;
  if (field === "count") return relationHolds(relation, held.length - compare.operand);
  const numbers = held.length === 0 ? [0] : held.map((stored) => stored[field]);
  return numbers.every((number) => relationHolds(relation, number - compare.operand));
}

function etcdId({ lease, leaseTag = 0 }: { readonly lease: LeaseId } & LeaseTag): bigint {
  const low = (BigInt(lease) + BigInt(leaseTag) * (2n ** 48n - 0x9e3779b97f4bn)) % 2n ** 48n;
  return BigInt(leaseTag < 2 ** 15 ? leaseTag : leaseTag - 2 ** 16) * 2n ** 48n + low;
}

/**
 * Returns true if a comparison result satisfies `relation`. `order` is negative, zero or positive,
 * like the result of a sort comparator.
 */
function relationHolds(relation: string, order: number): boolean {
  if (relation === "!=") return order !== 0;
  if (order === 0) return relation.includes("=");
  return relation.includes(order < 0 ? "<" : ">");
}

/** Index, time and term of a committed entry. */
type CommitPoint = { readonly index: LogIndex; readonly time: Millis; readonly term: Term };

const tagField = (leaseTag: number | undefined): LeaseTag =>
  leaseTag === undefined ? {} : { leaseTag };

type LeaseRecord = {
  readonly id: LeaseId;
  readonly tag?: number | undefined;
  readonly origin: "grant" | "put";
  readonly ttlMs: number;
  /** The entries that granted and renewed the lease. */
  readonly renewals: CommitPoint[];
  /**
   * The history of the lease's deadline in real time, with the log index of each change. Empty
   * unless the lease implements a key's TTL.
   */
  readonly deadlines: { readonly index: LogIndex; readonly deadline: number }[];
  /** True if the deadline was given as a wall-clock time and no renewal has extended it. */
  isMoment?: boolean;
  endedAt: LogIndex | null;
};

/**
 * Tracks the full history of every lease: when it was granted, renewed and removed. It does not
 * track a lease's keys, because each key records its own lease.
 */
class LeaseModel {
  idOffset = 0;
  readonly #leases: LeaseRecord[] = [];
  readonly #clocks = [{ index: noIndex, clock: unsetClock }];
  readonly #coverage: Coverage;

  constructor(coverage: Coverage) {
    this.#coverage = coverage;
  }

  clockAt(index: number): StoreClock {
    return this.#clocks.findLast((one) => one.index <= index)!.clock;
  }

  setClock(index: LogIndex, clock: StoreClock): void {
    if (clock !== this.clockAt(index)) this.#clocks.push({ index, clock });
  }

  /**
   * Describes the lease that a write with this expiry would create, or returns null if it has no
   * expiry.
   */
  describeNew(
    key: string,
    expiry: OwnExpiry | null,
    { index, time, level }: CommitPoint & { readonly level: number },
  ): NewLease | null {
    if (expiry === null) return null;
    const clock = this.clockAt(index);
    const now = realTime(clock, time);
    if (expiry.kind === "ttl") {
      const { ttlMs } = expiry;
      const isEntry = level >= 9 && key.startsWith(cachesPrefix);
      return isEntry || (clock.isSet && !isLockEntry(key))
        ? { ttlMs, deadline: now + ttlMs }
        : { ttlMs };
    }
    const deadline = deadlineAt(clock, expiry.expiresAt);
    const ttlMs = expiry.ttlMs ?? Math.min(9e12, Math.max(100, deadline - now));
    return { ttlMs, deadline, isMoment: level >= 4 };
  }

  /**
   * Adjusts the fixed deadlines after the clock was set at `index`, so that each one keeps its
   * wall-clock time.
   */
  shiftFixedDeadlines(index: LogIndex, before: StoreClock): void {
    for (const { isMoment, endedAt, deadlines } of this.#leases) {
      if (isMoment !== true || endedAt !== null) continue;
      const unixMs = deadlines.at(-1)!.deadline - before.realOffset + before.unixOffset;
      deadlines.push({ index, deadline: deadlineAt(this.clockAt(index), unixMs) });
    }
  }

  expiryOfNew({ deadline }: Pick<NewLease, "deadline">, index: number): Expiry {
    return deadline === undefined
      ? {}
      : { expiresAt: wallClockTimeOf(this.clockAt(index), deadline) };
  }

  /**
   * Returns a lease's expiry time after the entry at `index`. The result is empty unless the lease
   * implements a key's TTL at that point.
   */
  expiryOf(id: LeaseId, index: number): Expiry {
    if (id === 0) return {};
    const lease = this.#leases.findLast(
      (one) =>
        one.id === id &&
        one.renewals[0]!.index <= index &&
        (one.endedAt === null || one.endedAt > index),
    );
    return this.expiryOfNew(lease?.deadlines.findLast((one) => one.index <= index) ?? {}, index);
  }

  /** Converts a lease that was created by a put into a TTL with a deadline in real time. */
  convert(id: LeaseId, index: LogIndex): void {
    const { origin, deadlines } = this.findOpen(id)!;
    if (origin !== "put" || deadlines.length > 0) return;
    deadlines.push({ index, deadline: realTime(this.clockAt(index), this.deadlineOf(id)) });
    this.#coverage.add("ttls-converted");
  }

  isTtl(id: LeaseId): boolean {
    return (this.findOpen(id)?.deadlines.length ?? 0) > 0;
  }

  canRenew(id: LeaseId, { time }: CommitPoint): boolean {
    return this.isTtl(id) ? this.deadlineOf(id) > time : this.findOpen(id) !== null;
  }

  /**
   * Creates a lease and returns its ID. If `id` is 0, the ID is the log index plus `idOffset`. If
   * that ID is in use, an ID far above all log indexes is chosen.
   */
  grant(
    { deadline, ...parts }: Pick<LeaseRecord, "id" | "tag" | "origin"> & NewLease,
    at: CommitPoint,
  ): LeaseId {
    let { id } = parts;
    if (id === 0)
      for (id = at.index + this.idOffset; this.findOpen(id) !== null;) id += 2 ** 40 + 1;
    const deadlines = deadline === undefined ? [] : [{ index: at.index, deadline }];
    this.#leases.push({ ...parts, id, renewals: [at], deadlines, endedAt: null });
    if (deadline !== undefined) this.#coverage.add("ttls-set");
    this.#coverage.add("leases-granted");
    return id;
  }

  /** Returns the lease with this ID, or null if it does not currently exist. */
  findOpen(id: LeaseId): LeaseRecord | null {
    return this.#leases.findLast((one) => one.id === id && one.endedAt === null) ?? null;
  }

  tagOf(id: LeaseId): LeaseTag {
    return tagField(this.findOpen(id)?.tag);
  }

  renew(id: LeaseId, at: CommitPoint): void {
    const lease = must(this.findOpen(id), "a lease that is renewed is open");
    const { renewals, deadlines, ttlMs } = lease;
    const deadline = realTime(this.clockAt(at.index), at.time) + ttlMs;
    if (deadline > (deadlines.at(-1)?.deadline ?? Infinity)) {
      deadlines.push({ index: at.index, deadline });
      lease.isMoment = false;
    }
    this.#coverage.add("leases-renewed");
    if (renewals.at(-1)?.term !== at.term) {
      this.#coverage.add("leases-renewed-across-terms");
    }
    renewals.push(at);
  }

  end(id: LeaseId, at: LogIndex): void {
    must(this.findOpen(id), "a lease that ends is open").endedAt = at;
  }

  /** Returns a lease's deadline in cluster time, or `noDeadline` if the lease does not exist. */
  deadlineOf(id: LeaseId): Millis {
    const lease = this.findOpen(id);
    if (lease === null) return noDeadline;
    const real = lease.deadlines.at(-1);
    if (real !== undefined) return clusterTimeOf(this.clockAt(Infinity), real.deadline);
    return addMs(must(lease.renewals.at(-1), "a lease was granted").time, lease.ttlMs);
  }

  listAt(
    index: number,
    asked: { readonly after: LeaseId; readonly limit: number },
    keysOf: (id: LeaseId) => number,
  ): { readonly items: readonly ListedLease[]; readonly hasMore: boolean } {
    const all = this.#leases
      .filter(({ id, renewals, endedAt }) => {
        const isGranted = must(renewals[0], "a lease was granted").index <= index;
        return isGranted && id > asked.after && (endedAt === null || endedAt > index);
      })
      .sort((a, b) => a.id - b.id);
    const items = all
      .slice(0, asked.limit)
      .map(({ id, tag, origin, ttlMs, renewals, deadlines }) => {
        const real = deadlines.findLast((one) => one.index <= index);
        const renewed = renewals.findLast((one) => one.index <= index);
        const { time } = must(renewed, "a listed lease was granted before");
        return {
          lease: id,
          origin,
          ttlMs,
          deadline:
            real === undefined
              ? addMs(time, ttlMs)
              : clusterTimeOf(this.clockAt(index), real.deadline),
          keys: keysOf(id),
          ...tagField(tag),
        };
      });
    return { items, hasMore: all.length > items.length };
  }

  /** The IDs of the leases that currently exist. */
  get openIds(): readonly LeaseId[] {
    return this.#leases.filter(({ endedAt }) => endedAt === null).map(({ id }) => id);
  }
}
