/**
 * Adapts the cluster for use as the store behind the etcd API. All requests go through a normal
 * client with a session, so a retried write is applied only once.
 */

import { emptyBytes } from "../../base/bytes.ts";
import { addMs, maxRevision, noRevision, type Revision } from "../../base/ids.ts";
import { LeaseRenewals, type RenewalResult } from "../../client/locks/lease-renewals.ts";
import {
  type Undo,
  undoAbandoned,
  type WithdrawalHost,
  withdraw,
} from "../../client/locks/withdrawal.ts";
import type { Request, RequestResult } from "../../client/request.ts";
import type { StorePin } from "../../client/stores/known-store.ts";
import type { Client } from "../../connection/client.ts";
import { Connection, toOutcome } from "../../connection/connection.ts";
import { joinPages, readPages } from "../../connection/pages.ts";
import {
  type CountOperation,
  emptyRevision,
  type GetOperation,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type ListOperation,
  listAllKeys,
  type Operation,
  type Reply,
  storeLimits,
} from "../../operations/command.ts";
import { isReadOperation } from "../../operations/declarations.ts";
import type { Denial } from "../../operations/denial.ts";
import type { ResultOf } from "../../operations/results.ts";
import {
  DeniedError,
  type EtcdError,
  type EtcdErrorName,
  etcdError,
  requestError,
  UnknownOutcomeError,
} from "./errors.ts";
import { RangeResources } from "./keys/range-buffers.ts";
import { KnownHolders } from "./leases/known-holders.ts";
import { toEtcdLease } from "./leases/lease-ids.ts";
import type { Header, KeyValue } from "./messages.ts";
import { RequestBatches, SharedReads } from "./request-batches.ts";

/** The request timeout. It matches etcd's default of 5 s plus two election timeouts of 1 s each. */
const requestMs = 7000;
const recentMs = 100;
const renewalsInFlightMax = 8;

/**
 * A read operation that fetches just the current and compacted revisions. It asks for a key's
 * versions from before the first revision, so the reply never contains any versions. Every release
 * supports this operation.
 */
export const readRevisions: Operation = {
  kind: "history",
  key: "\0",
  before: emptyRevision,
  limit: 1,
};

export type Listed = {
  /** The revision at which the keys were read. */
  readonly revision: Revision;
  readonly items: readonly KeyVersion[];
  /** Whether the range has more keys than the limit allowed. */
  readonly hasMore: boolean;
};

type ListOptions = {
  /** The revision to read, or 0 for the current revision. */
  readonly revision?: number;
  readonly limit?: number | undefined;
  readonly includeValues?: boolean;
  /**
   * Whether the read may be served by a lagging node. As with an etcd member, the result is still
   * at least as recent as every response that this gateway has already sent.
   */
  readonly isStale?: boolean;
};

/**
 * Thrown when a list request has to start over on the leader. This happens if the client asked for
 * no specific revision and the first page's revision has since been compacted. It also happens if
 * the node serving a stale read is too far behind or does not have the revision.
 */
export class OutdatedList extends Error {}

type PageReader = <Paged extends ListOperation | CountOperation>(
  operation: Paged,
) => Promise<ResultOf<Paged>>;

/**
 * Caches the number of keys that remain in a range after each recently read page. Every Range
 * response includes this count, so the gateway needs a count for each page that a client reads.
 * Counting is slow if many keys have changed since the requested revision.
 */
class RemainingKeys {
  static readonly #limits = { countsMax: 256, keyBytesMax: 4096 } as const;
  readonly #counts = new Map<string, number>();

  get({ from, to }: KeyRange, revision: Revision): number | undefined {
    return this.#counts.get(`${revision} ${from.length} ${from}${to}`);
  }

  set({ from, to }: KeyRange, revision: Revision, keys: number): void {
    const { countsMax, keyBytesMax } = RemainingKeys.#limits;
    if (from.length + to.length > keyBytesMax) return;
    this.#counts.set(`${revision} ${from.length} ${from}${to}`, keys);
    if (this.#counts.size > countsMax) this.#counts.delete(this.#counts.keys().next().value!);
  }
}

/** The etcd client on whose behalf requests are sent. */
export type StoreCaller = {
  /** The caller's identity as it is sent to the nodes (see store/access/user-table.ts). */
  readonly onBehalfOf: string;
  /** The error to return if the node does not recognize the user. */
  readonly unknown: EtcdErrorName;
};

/**
 * State shared by the `EtcdStore` instances of all callers. No data leaks between callers through
 * this state. The state exposes no values, and a caller sees a key's name only after having read
 * that key.
 */
class Shared {
  readonly reads = new RequestBatches();
  readonly writes = new RequestBatches();
  readonly writesBeforeCompaction = new Set<Promise<unknown>>();
  remainingKeys = new RemainingKeys();
  /** The highest revision and Raft term seen in any reply so far. */
  revision = noRevision;
  term = 0;
  compacted = noRevision;
  recent: { readonly until: number; readonly revision: Promise<Revision> } | null = null;

  constructor(connection: Pick<Connection, "onStoreReplaced">) {
    connection.onStoreReplaced(() => {
      this.remainingKeys = new RemainingKeys();
      this.revision = noRevision;
      this.term = 0;
      this.compacted = noRevision;
      this.recent = null;
    });
  }
}

/**
 * Sends requests to the cluster for the etcd API. One instance uses the gateway's own permissions.
 * In addition, each caller has an instance that uses that caller's permissions (see `onBehalfOf`).
 */
export class EtcdStore {
  readonly #client: Client;
  readonly #shared: Shared;
  readonly #sharedGets = new Map<string, Promise<Reply>>();
  /** The instance that acts with the gateway's own permissions. */
  readonly own: EtcdStore;
  /**
   * The caller on whose behalf this instance sends requests, or null if it uses the gateway's own
   * permissions (see `own`).
   */
  readonly caller: StoreCaller | null;
  /**
   * The cluster ID and member ID for response headers. These fields are only read from the `own`
   * instance, where `MemberView` keeps them up to date.
   */
  clusterId: number;
  memberId = 0;
  /** Number of `sendSnapshot` calls in progress. This field is used only on the `own` instance. */
  snapshotCalls = 0;
  ranges: RangeResources;
  /** This field is used only on the `own` instance. */
  readonly lockHolders = new KnownHolders();
  readonly lockReads = new SharedReads();
  readonly connection: Connection;
  readonly renewals = new LeaseRenewals(
    { submit: (request, onResult) => void this.#send(request).then(onResult) },
    renewalsInFlightMax,
  );

  constructor(client: Client, clusterId: number, of?: { own: EtcdStore; caller: StoreCaller }) {
    this.#client = client;
    this.connection = of?.own.connection ?? new Connection(client);
    this.clusterId = clusterId;
    this.own = of?.own ?? this;
    this.caller = of?.caller ?? null;
    this.#shared = of === undefined ? new Shared(new Connection(client)) : of.own.#shared;
    this.ranges = of?.own.ranges ?? new RangeResources();
  }

  /**
   * Returns an instance that sends requests on behalf of `caller`. The nodes check those requests
   * against the caller's permissions.
   */
  onBehalfOf(caller: StoreCaller): EtcdStore {
    return new EtcdStore(this.#client, this.clusterId, { own: this.own, caller });
  }

  get remainingKeys(): RemainingKeys {
    return this.#shared.remainingKeys;
  }

  /**
   * Returns a response header. `revision` defaults to the latest revision that this gateway has
   * seen.
   */
  header(revision: number = this.#shared.revision): Header {
    const { clusterId, memberId } = this.own;
    return { clusterId, memberId, revision, raftTerm: this.#shared.term };
  }

  /** The underlying client, for requests to individual nodes. */
  get nodes(): Client {
    return this.#client;
  }

  /** The highest revision seen in any reply so far. */
  get revision(): Revision {
    return this.#shared.revision;
  }

  /**
   * Sends an operation and returns the store's reply. Throws an EtcdError if the request fails or
   * the store is full.
   */
  async request(operation: Operation, isStale = false, pin?: StorePin): Promise<Reply> {
    const consistency = isStale && isReadOperation(operation) ? "stale" : "linearizable";
    const deadline = addMs(this.#client.now, requestMs);
    const reply = this.#replyIn(
      await this.#send({ operation, deadline, retryOf: null, consistency, pin }),
      operation,
    );
    if (reply.kind === "store-full") throw etcdError("noSpace");
    if (reply.kind === "compacted")
      this.#shared.compacted = maxRevision(this.#shared.compacted, reply.revision);
    if ("revision" in reply && reply.kind !== "revision-unavailable" && reply.kind !== "found")
      this.#shared.revision = maxRevision(this.#shared.revision, reply.revision);
    // Every response header needs a revision, so fetch one if the gateway does not know any yet. If
    // the request is a stale read, it must work without a quorum, so the revision is fetched with a
    // stale read too.
    else if (this.#shared.revision === noRevision)
      await (consistency === "stale" ? this.own.request(readRevisions, true) : this.revisions());
    return reply;
  }

  /**
   * Renews a lease. Once the renewal is committed, resolves with the TTL in milliseconds, or 0 if
   * the lease does not exist. Renewals made in the same event loop iteration share one request.
   */
  async renewLease(lease: LeaseId): Promise<number> {
    const deadline = addMs(this.#client.now, requestMs);
    const result = await new Promise<RenewalResult>((onResult) => {
      this.renewals.add({ lease, deadline, onResult });
      queueMicrotask(() => this.renewals.flush());
    });
    if (typeof result === "object")
      throw unexpected(this.#replyIn(result.failure, { kind: "lease-keep-alive", lease }));
    if (this.#shared.revision === noRevision) await this.revisions();
    return result === "unknown-lease" ? 0 : result;
  }

  /** Waits for a write that acquires something. If it times out, it is undone in the background. */
  async undoOnFailure<Response>(write: Promise<Response>, undo: Undo): Promise<Response> {
    try {
      return await write;
    } catch (error) {
      if (error instanceof UnknownOutcomeError)
        undoAbandoned(this.#withdrawalHost, error.result, { undo });
      throw error;
    }
  }

  /** Removes in the background what a failed call has created. */
  withdraw(operation: Operation, pin: StorePin): void {
    withdraw(this.#withdrawalHost, { operation, pin });
  }

  /** A withdrawal can wait for a whole outage, so it must not be part of a batch. */
  get #withdrawalHost(): WithdrawalHost {
    const onBehalfOf = this.caller?.onBehalfOf;
    return {
      clock: this.#client.clock,
      submit: (request, onResult) => this.#client.submit({ ...request, onBehalfOf }, onResult),
    };
  }

  #send(request: Request): Promise<RequestResult> {
    // Reads and writes are batched separately, because reads do not have to wait for the disk.
    const batches = isReadOperation(request.operation) ? this.#shared.reads : this.#shared.writes;
    const { operation, deadline, retryOf, consistency, pin } = request;
    const onBehalfOf = this.caller?.onBehalfOf;
    return batches.send(() =>
      this.#client.request({ operation, deadline, retryOf, consistency, onBehalfOf, pin }),
    );
  }

  #replyIn(sent: RequestResult, operation: Operation): Reply {
    if (sent.kind === "rejected" && sent.reason.kind === "denied")
      throw this.#deniedError(sent.reason.denial);
    const result = toOutcome(sent, operation);
    if (result.kind === "failed") {
      const error = requestError(result.failure);
      throw sent.kind === "unknown" ? new UnknownOutcomeError(error, sent) : error;
    }
    this.#shared.term = Math.max(this.#shared.term, result.term);
    return result.reply;
  }

  #deniedError({ kind }: Denial): DeniedError {
    return new DeniedError((kind === "unknown" && this.caller?.unknown) || "permissionDenied");
  }

  /**
   * Reads a key at a past revision. Concurrent identical reads share one request, because all
   * watches of a key ask for the same previous value at the same time.
   */
  sharedGet(operation: GetOperation): Promise<Reply> {
    const id = `${operation.revision} ${operation.key}`;
    const reply =
      this.#sharedGets.get(id) ??
      this.request(operation).finally(() => this.#sharedGets.delete(id));
    this.#sharedGets.set(id, reply);
    return reply;
  }

  /**
   * Delays compactions until `write` has finished (see `waitForWrites`). Use this method when a
   * write is followed by a read at a past revision. A compaction between the two would make the
   * read fail.
   */
  delayCompaction<Response>(write: Promise<Response>): Promise<Response> {
    this.#shared.writesBeforeCompaction.add(write);
    return write.finally(() => this.#shared.writesBeforeCompaction.delete(write));
  }

  /**
   * Waits for the writes that are currently registered with `delayCompaction`. Call this method
   * before compacting. Writes that start later get higher revisions and are unaffected by the
   * compaction, so the method does not wait for them.
   */
  async waitForWrites(): Promise<void> {
    await Promise.allSettled(this.#shared.writesBeforeCompaction);
  }

  /**
   * Returns the keys in the range at a single revision, even if reading them takes several pages.
   */
  async list(
    range: KeyRange,
    {
      revision = 0,
      limit = Number.POSITIVE_INFINITY,
      includeValues = true,
      isStale = false,
    }: ListOptions = {},
  ): Promise<Listed> {
    const { prefix, from, to } = range;
    const read = this.pageReader({ revision, isStale });
    const first = {
      ...listAllKeys,
      prefix,
      from,
      to,
      includeValues,
      revision: revision as Revision,
    };
    try {
      const all = await joinPages(readPages(read, first, { keysMax: limit }));
      return { revision: all.revision, items: all.items, hasMore: all.hasMore };
    } catch (error) {
      if (!(error instanceof OutdatedList)) throw error;
      return this.list(range, { revision, limit, includeValues });
    }
  }

  /**
   * Returns a function that reads the pages of one list or count request. `revision` is the
   * revision that the client asked for, or 0 for the current revision.
   */
  pageReader({
    revision,
    isStale,
  }: {
    readonly revision: number;
    readonly isStale: boolean;
  }): PageReader {
    const reported = this.#shared.revision;
    const compacted = this.#shared.compacted;
    const pin = {};
    return async (operation) => {
      const reply = await this.request(operation, isStale, pin);
      if (reply.kind === "revision-unavailable") {
        // A list request without an explicit revision reads all pages at the first page's revision.
        // If that revision has since been compacted, the request must start over. A stale read
        // starts over even with an explicit revision, and the retry goes to the leader.
        throw isStale || revision === 0 ? new OutdatedList() : await this.revisionError(revision);
      }
      if (reply.kind !== "listed" && reply.kind !== "counted") throw unexpected(reply);
      const isBehind = revision === 0 ? reply.revision < reported : revision < compacted;
      if (isStale && isBehind) throw new OutdatedList();
      return reply as never;
    };
  }

  /** Returns the error for an unreadable revision, which is either in the future or compacted. */
  async revisionError(revision: number): Promise<EtcdError> {
    return etcdError(revision > (await this.currentRevision()) ? "futureRevision" : "compacted");
  }

  async currentRevision(): Promise<Revision> {
    return (await this.revisions()).current;
  }

  /** Returns the current revision and the oldest revision that can still be read. */
  async revisions(): Promise<{ readonly current: Revision; readonly compacted: Revision }> {
    const reply = await this.own.request(readRevisions);
    if (reply.kind !== "history") throw unexpected(reply);
    this.#shared.compacted = maxRevision(this.#shared.compacted, reply.compacted);
    return { current: reply.revision, compacted: reply.compacted };
  }

  /**
   * Like `currentRevision`, but briefly cached, so that calls in quick succession share one read.
   * The result may miss the most recent writes.
   */
  recentRevision(): Promise<Revision> {
    const { now } = this.#client;
    if (this.#shared.recent === null || now >= this.#shared.recent.until) {
      const recent = { until: Number.POSITIVE_INFINITY, revision: this.currentRevision() };
      recent.revision.then(
        () => (recent.until = this.#client.now + recentMs),
        () => (recent.until = now),
      );
      this.#shared.recent = recent;
    }
    return this.#shared.recent.revision;
  }

  /** All revisions below this one are known to be compacted. */
  get compacted(): Revision {
    return this.#shared.compacted;
  }
}

/** An empty range, which any caller is permitted to read. */
export const noKeys: KeyRange = { prefix: "", from: "\0", to: "\0" };

export const unexpected = (reply: Reply): Error => new Error(`unexpected reply: ${reply.kind}`);

/**
 * The request fields that select keys. An empty `rangeEnd` selects just `key`, and "\0" selects all
 * keys from `key` onward.
 */
export type Keys = { readonly key: string; readonly rangeEnd: string };

export function toKeyRange({ key, rangeEnd }: Keys): KeyRange {
  const to = rangeEnd === "" ? `${key}\0` : rangeEnd === "\0" ? "" : rangeEnd;
  // `from` is null if `key` sorts after every key that the store can hold, in which case the range
  // is empty.
  const from = toBound(key);
  const end = toBound(to);
  if (from === null) return noKeys;
  return { prefix: "", from, to: end ?? "" };
}

/**
 * Converts a range bound into an equivalent one that the store accepts. A bound that exceeds the
 * maximum key length is rounded up to the next key within that length. Returns null if there is no
 * such key.
 */
function toBound(key: string): string | null {
  if (key.length <= storeLimits.keyBytesMax) return key;
  const cut = key.slice(0, storeLimits.keyBytesMax).replace(/\xff+$/, "");
  return cut === ""
    ? null
    : cut.slice(0, -1) + String.fromCharCode(cut.charCodeAt(cut.length - 1) + 1);
}

export const toKeyValue = (stored: KeyVersion): KeyValue => ({
  key: stored.key,
  createRevision: stored.created,
  modRevision: stored.revision,
  version: stored.version,
  value: stored.value ?? emptyBytes,
  lease: toEtcdLease(stored),
});
