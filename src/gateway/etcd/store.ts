/** The cluster as the store of etcd's API. Every request is that of a normal client with a session, so a retry is applied once. */

import { emptyBytes } from "../../base/bytes.ts";
import { addMs, maxRevision, noRevision, type Revision } from "../../base/ids.ts";
import type { StorePin } from "../../client/known-store.ts";
import { LeaseRenewals, type RenewalResult } from "../../client/locks/lease-renewals.ts";
import type { Request, RequestResult } from "../../client/request.ts";
import type { Client } from "../../connection/client.ts";
import { Connection, toOutcome } from "../../connection/connection.ts";
import { joinPages, readPages } from "../../connection/pages.ts";
import {
  type CountOperation,
  emptyRevision,
  type GetOperation,
  isReadOperation,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type ListOperation,
  listAllKeys,
  type Operation,
  type Reply,
  storeLimits,
} from "../../store/operations/command.ts";
import type { Denial } from "../../store/operations/denial.ts";
import {
  DeniedError,
  type EtcdError,
  type EtcdErrorName,
  etcdError,
  requestError,
} from "./errors.ts";
import { RangeResources } from "./keys/range-buffers.ts";
import { toEtcdLease } from "./leases/lease-ids.ts";
import type { Header, KeyValue } from "./messages.ts";
import { RequestBatches, SharedReads } from "./request-batches.ts";

/** etcd's default request timeout: 5 s, and two election timeouts of 1 s. */
const requestMs = 7000;
const recentMs = 100;
const renewalsInFlightMax = 8;

/** Nodes of every release answer it with the current and the compacted revision. No version is before the first revision. */
export const readRevisions: Operation = {
  kind: "history",
  key: "\0",
  before: emptyRevision,
  limit: 1,
};

export type Listed = {
  /** The revision that the list shows. */
  readonly revision: Revision;
  readonly items: readonly KeyVersion[];
  /** Whether there are more keys than the limit. */
  readonly hasMore: boolean;
};

type ListOptions = {
  /** 0: the current one. */
  readonly revision?: number;
  readonly limit?: number | undefined;
  readonly includeValues?: boolean;
  /** Also accept the state of a node that is behind, but not behind a response of this server: as a member of etcd. */
  readonly isStale?: boolean;
};

/** The list must begin again, at the leader. */
export class OutdatedList extends Error {}

type PageReader = <Paged extends ListOperation | CountOperation>(
  operation: Paged,
) => Promise<Extract<Reply, { kind: Paged extends ListOperation ? "listed" : "counted" }>>;

/**
 * How many keys follow the pages that clients have read last. Each page reports that number, and a node needs time for it if very
 * many keys have changed since the revision, or if it is of the first release.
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

/** The client of etcd for which requests are sent. */
export type StoreCaller = {
  /** See store/access/user-table.ts. */
  readonly onBehalfOf: string;
  /** The error if the node knows no such user. */
  readonly unknown: EtcdErrorName;
};

/** What the stores of all callers share. It contains no value, and no name of a key that a caller has not read itself. */
class Shared {
  readonly reads = new RequestBatches();
  readonly writes = new RequestBatches();
  readonly writesBeforeCompaction = new Set<Promise<unknown>>();
  remainingKeys = new RemainingKeys();
  /** The highest revision and term in a response so far. */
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

/** The server has one instance with its own rights, and one for each caller (`onBehalfOf`). */
export class EtcdStore {
  readonly #client: Client;
  readonly #shared: Shared;
  readonly #sharedGets = new Map<string, Promise<Reply>>();
  /** The store with the rights of the server. */
  readonly own: EtcdStore;
  /** null: this is `own`. */
  readonly caller: StoreCaller | null;
  /** Of `own`: in the headers of responses. `MemberView` keeps both up to date. */
  clusterId: number;
  memberId = 0;
  /** Of `own`: the calls of `sendSnapshot` that have not ended. */
  snapshotCalls = 0;
  ranges: RangeResources;
  readonly lockReads = new SharedReads();
  readonly connection: Connection;
  readonly renewals = new LeaseRenewals(
    {
      canShareRenewals: () => this.connection.canShareRenewals(),
      submit: (request, onResult) => void this.#send(request).then(onResult),
    },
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

  /** The nodes check its requests against the rights of the caller. */
  onBehalfOf(caller: StoreCaller): EtcdStore {
    return new EtcdStore(this.#client, this.clusterId, { own: this.own, caller });
  }

  get remainingKeys(): RemainingKeys {
    return this.#shared.remainingKeys;
  }

  /** A response without its own revision gets the last revision known to this server. */
  header(revision: number = this.#shared.revision): Header {
    const { clusterId, memberId } = this.own;
    return { clusterId, memberId, revision, raftTerm: this.#shared.term };
  }

  /** For requests to single nodes. */
  get nodes(): Client {
    return this.#client;
  }

  /** The highest revision in a response so far. */
  get revision(): Revision {
    return this.#shared.revision;
  }

  /** Throws an EtcdError if the request has no reply, or if the store is full. */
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
    // Every header has a revision, also that of the first response. A stale read must not need a quorum for it.
    else if (this.#shared.revision === noRevision)
      await (consistency === "stale" ? this.own.request(readRevisions, true) : this.revisions());
    return reply;
  }

  /** Resolves with the TTL in milliseconds when the renewal is committed; 0: the lease does not exist. The renewals of one turn of the event loop share a request. */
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

  #send(request: Request): Promise<RequestResult> {
    // Separate, because a read does not wait for a disk.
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
    if (result.kind === "failed") throw requestError(result.failure);
    this.#shared.term = Math.max(this.#shared.term, result.term);
    return result.reply;
  }

  #deniedError({ kind }: Denial): DeniedError {
    return new DeniedError((kind === "unknown" && this.caller?.unknown) || "permissionDenied");
  }

  /** Reads a key at a past revision. All watches of a key ask for the same previous value at once, so they share the request. */
  sharedGet(operation: GetOperation): Promise<Reply> {
    const id = `${operation.revision} ${operation.key}`;
    const reply =
      this.#sharedGets.get(id) ??
      this.request(operation).finally(() => this.#sharedGets.delete(id));
    this.#sharedGets.set(id, reply);
    return reply;
  }

  /** For a write that reads a past revision after it is applied. `waitForWrites` waits until it has ended. */
  delayCompaction<Response>(write: Promise<Response>): Promise<Response> {
    this.#shared.writesBeforeCompaction.add(write);
    return write.finally(() => this.#shared.writesBeforeCompaction.delete(write));
  }

  /** Call this before a compaction. Later writes get later revisions, so they are not awaited. */
  async waitForWrites(): Promise<void> {
    await Promise.allSettled(this.#shared.writesBeforeCompaction);
  }

  /** Returns the keys of the range at one revision, also if they need several pages. */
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

  /** Returns the function that reads the pages of one list or count. `revision`: the one that the client has asked for. */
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
        // Without a revision: that of the first page was compacted before the next one.
        throw isStale || revision === 0 ? new OutdatedList() : await this.revisionError(revision);
      }
      if (reply.kind !== "listed" && reply.kind !== "counted") throw unexpected(reply);
      const isBehind = revision === 0 ? reply.revision < reported : revision < compacted;
      if (isStale && isBehind) throw new OutdatedList();
      return reply as never;
    };
  }

  /** Why a revision cannot be read. */
  async revisionError(revision: number): Promise<EtcdError> {
    return etcdError(revision > (await this.currentRevision()) ? "futureRevision" : "compacted");
  }

  async currentRevision(): Promise<Revision> {
    return (await this.revisions()).current;
  }

  /** The current revision, and the lowest one that can be read. */
  async revisions(): Promise<{ readonly current: Revision; readonly compacted: Revision }> {
    const reply = await this.own.request(readRevisions);
    if (reply.kind !== "history") throw unexpected(reply);
    this.#shared.compacted = maxRevision(this.#shared.compacted, reply.compacted);
    return { current: reply.revision, compacted: reply.compacted };
  }

  /** Like `currentRevision`, but it can miss what was written in the last moment. Calls in quick succession share a read. */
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

  /** Earlier revisions than this one are known to be compacted. */
  get compacted(): Revision {
    return this.#shared.compacted;
  }
}

/** An empty range, which needs no right. */
export const noKeys: KeyRange = { prefix: "", from: "\0", to: "\0" };

export const unexpected = (reply: Reply): Error => new Error(`unexpected reply: ${reply.kind}`);

/** The fields of a request that select keys. An empty range end selects one key, "\0" all keys from the first one on. */
export type Keys = { readonly key: string; readonly rangeEnd: string };

export function toKeyRange({ key, rangeEnd }: Keys): KeyRange {
  const to = rangeEnd === "" ? `${key}\0` : rangeEnd === "\0" ? "" : rangeEnd;
  // Nothing is stored after the last key of this length.
  const from = toBound(key);
  const end = toBound(to);
  if (from === null) return noKeys;
  return { prefix: "", from, to: end ?? "" };
}

/**
 * Returns a bound that the store accepts and that separates its keys in the same way: for a longer one, the next key of the maximum length.
 * Returns null if no such key can exist.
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
