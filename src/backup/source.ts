/**
 * Reads from a running cluster for exports and backups. This module can copy the keys at one
 * revision and fetch the changes in a range of revisions.
 */

import type { Address } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { addMs, type LogIndex, logIndex, noRevision, noStore, type Revision } from "../base/ids.ts";
import { explainDenial } from "../client/denial.ts";
import type { NodeQuery, NodeResponse } from "../client/request.ts";
import { denialIn } from "../client/request.ts";
import { restoreIncompleteError } from "../client/restore-mark.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import type { Client } from "../connection/client.ts";
import { readPages } from "../connection/pages.ts";
import { Patience } from "../connection/patience.ts";
import { requestResult } from "../connection/request-result.ts";
import { cacheLevel } from "../machine/feature-level.ts";
import { cachesPrefix, isCacheKey } from "../operations/cache-keys.ts";
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type ListedLease,
  type ListOperation,
  listAllKeys,
  noLease,
  type ReadOperation,
  type Reply,
  readRevisionOperation,
  storeLimits,
} from "../operations/command.ts";
import type { StoreIdentity } from "../operations/identity.ts";
import type { ResultOf } from "../operations/results.ts";
import { type ChangePage, changePageSchema } from "../operations/watch-messages.ts";
import { applicationGarbage } from "../platform/application-garbage.ts";
import {
  type BackupAnswer,
  type BackupQuery,
  backupChunkBytes,
  ttlQueryLeasesMax,
} from "../protocol/backup-messages.ts";
import { SnapshotDecoder } from "../storage/snapshot.ts";
import { type SectionVisitor, visitSections } from "../store/snapshot-sections.ts";
import { skippingEntries } from "./cache-entries.ts";
import { KeyCopy } from "./key-copy.ts";
import type { LeaseTtls } from "./lease-ttls.ts";
import { MessageFilter } from "./messages.ts";
import { TemporaryFileError } from "./spool.ts";

export type NodeAccess = Pick<Client, "now" | "clock" | "submitToNode" | "report">;

type SourceOptions = {
  /**
   * Sends a read to the store. This function must throw if no reply arrives, and may use any error
   * type.
   */
  readonly read: (operation: ReadOperation) => Promise<Reply>;
  /** Direct access to individual nodes. If undefined, everything is read through `read`. */
  readonly nodes: NodeAccess | undefined;
  readonly throwIfAborted: () => void;
  /** The caller's timeout for each request. Defaults to 5 s. */
  readonly timeoutMs?: number | undefined;
  /** Returns the wall-clock time. Defaults to `Date.now`. */
  readonly unixMs?: () => number;
  readonly onProgress?: (progress: CopyProgress) => void;
};

export type CopyProgress =
  | { readonly kind: "listing"; readonly bytes: number }
  | { readonly kind: "waiting"; readonly node: number }
  | { readonly kind: "fetching"; readonly bytes: number; readonly totalBytes: number };

type Node = { readonly address: Address; readonly status: NodeStatus; readonly cluster: number };

/** With `omitsCaches`, the entries of caches are left out. */
type CopyOptions = { readonly omitsCaches?: boolean };

const sourceLimits = {
  defaultTimeoutMs: 5000,
  /**
   * Timeout for the first attempt to fetch the status of every node. If any node is down, the
   * attempt waits for the full timeout.
   */
  statusMs: 1000,
  /**
   * The timeouts for fetching a page of changes and a snapshot chunk. After a timeout, the request
   * is sent to another node. Both values scale up if the caller's own timeout is longer than the
   * default.
   */
  changesMs: 3000,
  chunkMs: 20_000,
  chunksInFlight: 4,
  /** Polling interval while a node is taking a snapshot. `snapshotMs` limits the total wait. */
  pollMs: 50,
  snapshotMs: 600_000,
  /** Maximum number of attempts to fetch a snapshot. Each retry prefers a different node. */
  attemptsMax: 5,
} as const;

/**
 * Thrown when the revision being listed has been compacted and no node could supply a snapshot
 * instead.
 */
export class CompactedError extends OperatorError {
  constructor(reason: string) {
    super({
      code: "revision-unavailable",
      message: "cannot read all keys at one revision",
      reason,
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.negative,
    });
  }
}

/** Returns whether the keys under the caches' prefix are entries, and not ordinary data. */
const hasCaches = ({ level }: NodeStatus): boolean => level >= cacheLevel;

export class BackupSource {
  readonly #options: SourceOptions;
  /** The nodes to request changes from, starting with the one that answered most recently. */
  #serving: Node[] = [];
  /**
   * The timeout for small queries. Whenever a status request succeeds, this field is set to that
   * request's timeout, so that it adapts to slow networks.
   */
  #statusMs: number = sourceLimits.statusMs;

  constructor(options: SourceOptions) {
    this.#options = options;
  }

  /**
   * Sends a read and returns its result. Returns null if there is none, for example because the
   * revision has been compacted.
   */
  async read<Sent extends ReadOperation>(operation: Sent): Promise<ResultOf<Sent> | null> {
    const result = await requestResult(
      (sent) => this.#options.read(sent),
      operation,
      () => null,
    );
    this.throwIfAborted();
    return result;
  }

  throwIfAborted(): void {
    this.#options.throwIfAborted();
  }

  async currentRevision(): Promise<Revision> {
    const page = await this.read(readRevisionOperation);
    return must(page, "the current revision can be read").revision;
  }

  /** Throws if the store has no ID, because it could then be replaced without being noticed. */
  async identity(): Promise<StoreIdentity> {
    const reply = await this.read({ kind: "identity" });
    const { identity } = must(reply, "the identity can be read");
    if (identity.id === noStore) throw noIdError();
    // A store that has replaced the earlier one can have a lower level, without caches.
    const isOutdated = ({ status }: Node): boolean =>
      hasCaches(status) && status.identity?.id !== identity.id;
    if (this.#serving.some(isOutdated)) this.#serving = [];
    return identity;
  }

  /**
   * Returns the store's clock offset. The store has its own clock for TTLs and delays
   * (store/time/clock.ts), and the offset is how far that clock is ahead of wall-clock time.
   *
   * The offset is normally 0. It can be nonzero if a system clock has ever been wrong by more than
   * a second.
   */
  async leadMs(): Promise<number> {
    const reply = must(await this.read({ kind: "time" }), "the time can be read");
    const leadMs = reply.realTime - reply.unixMs;
    return Math.abs(leadMs) > 1000 ? leadMs : 0;
  }

  /**
   * Returns whether clients of the etcd API must authenticate. Always returns false for a caller
   * with a named key, because named keys are not permitted to read this setting.
   */
  async hasEtcdAuth(): Promise<boolean> {
    const query = {
      kind: "users",
      query: { kind: "status", needsRoot: false, reads: [] },
    } as const;
    const reply = await this.read({ kind: "access-read", query }).catch((error) => {
      if (error instanceof OperatorError && error.details.code === "not-permitted") return null;
      throw error;
    });
    const status = reply?.answer.kind === "users" ? reply.answer.answer : null;
    return status?.kind === "status" && status.isEnabled;
  }

  /** Returns whether the caller uses a named key or a child key, rather than a role's. */
  async hasNamedKey(): Promise<boolean> {
    const reply = await this.read({ kind: "access-read", query: { kind: "self" } });
    return reply?.answer.kind === "self" && reply.answer.name !== null;
  }

  /** Returns the status of every node that responds. */
  async statuses(): Promise<readonly NodeStatus[]> {
    return (await this.#findNodes(allResponses)).map(({ status }) => status);
  }

  /** See `HasCaches`. One node that has reached the level is enough, because a level never falls. */
  readonly hasCaches = async (): Promise<boolean> => {
    const nodes = await this.#findNodes(async (asked) => {
      const found = await firstResponse(asked, ({ status }) => hasCaches(status));
      return found.length > 0 ? found : allResponses(asked);
    });
    return nodes.some(({ status }) => hasCaches(status));
  };

  /**
   * Returns whether a key that is written under the caches' prefix can become a cache entry. A
   * cluster below that level, such as one that is just starting, raises itself at any moment unless
   * the prefix already holds ordinary keys.
   */
  async reservesCachePrefix(): Promise<boolean> {
    if (await this.hasCaches()) return true;
    const page = await this.read({ ...listAllKeys, prefix: cachesPrefix, limit: 1 });
    return page?.items.length === 0 || (await this.hasCaches());
  }

  /** Returns the cluster ID, or null if no node responds. */
  async clusterId(): Promise<number | null> {
    const [node] = await this.#findNodes(firstResponse);
    return node?.cluster ?? null;
  }

  async leases(): Promise<ReadonlyMap<LeaseId, ListedLease>> {
    const leases = new Map<LeaseId, ListedLease>();
    for await (const items of this.leasePages())
      for (const item of items) leases.set(item.lease, item);
    return leases;
  }

  async *leasePages(): AsyncGenerator<readonly ListedLease[]> {
    for (let after = noLease, hasMore = true; hasMore;) {
      const operation = { kind: "leases", after, limit: storeLimits.listKeysMax } as const;
      const page = must(await this.read(operation), "leases can be listed");
      yield page.items;
      applicationGarbage.onWork(0, page.items.length);
      after = page.items.at(-1)?.lease ?? after;
      hasMore = page.hasMore;
    }
  }

  /**
   * Asks the nodes for the TTLs of leases that have already ended, and adds those TTLs to `ttls`.
   * Does nothing if the caller uses a named key, because named keys are not permitted to make this
   * request.
   */
  async #addEndedTtls(leases: readonly LeaseId[], ttls: LeaseTtls): Promise<void> {
    const unknown = () => leases.filter((lease) => !ttls.has(lease)).slice(0, ttlQueryLeasesMax);
    if (unknown().length === 0) return;
    if (this.#serving.length === 0) this.#serving = await this.servingNodes();
    for (const node of this.#serving) {
      if (unknown().length === 0) break;
      const query = { kind: "ttls", leases: unknown() } as const;
      const answer = await this.#query(node, query, this.#statusMs);
      const page = answer?.kind === "data" ? changePageSchema.decode(answer.bytes) : null;
      for (const { lease, ttlMs } of page?.leases ?? []) ttls.set(lease, ttlMs);
    }
  }

  /**
   * Yields the pages of a list operation, all read at the same revision. Also records the TTL of
   * each key's lease in `ttls`.
   */
  async *#list(
    first: ListOperation,
    ttls: LeaseTtls,
    { omitsCaches = false }: CopyOptions,
  ): AsyncGenerator<{ readonly revision: Revision; readonly items: readonly KeyVersion[] }> {
    const read = async (operation: ListOperation) => {
      const page = await this.read(operation);
      if (page !== null) return page;
      throw new CompactedError(`revision ${operation.revision} is compacted`);
    };
    let hasLeases = false;
    const pages = readPages(omitsCaches ? skippingEntries(read, this.hasCaches) : read, first);
    for await (const page of pages) {
      const leases = page.items.map(({ lease }) => lease).filter((lease) => lease !== noLease);
      if (!hasLeases && leases.length > 0) {
        hasLeases = true;
        for await (const items of this.leasePages())
          for (const { lease, ttlMs } of items) ttls.set(lease, ttlMs);
      }
      await this.#addEndedTtls(leases, ttls);
      yield page;
    }
  }

  /**
   * Copies the keys using list requests. Listing is cheaper for the nodes than a snapshot,
   * especially for a subset of the keys.
   *
   * If the revision is compacted during the listing, the keys are copied from a node's snapshot at
   * a later revision instead. This fallback is not used if `first` asks for a specific revision.
   */
  async copy(first: ListOperation, options: CopyOptions = {}): Promise<KeyCopy> {
    const isAnyRevision = first.revision === noRevision;
    let listed = noRevision;
    let lacksTtl = false;
    const copy = await collect(async (copy) => {
      for await (const { revision, items } of this.#list(first, copy.ttls, options)) {
        listed = revision;
        copy.revision = revision;
        const bytesBefore = copy.bytes;
        for (const item of items) copy.add(item);
        applicationGarbage.onWork(copy.bytes - bytesBefore, items.length);
        lacksTtl ||= items.some(
          ({ lease, expiresAt }) =>
            lease !== noLease && expiresAt === undefined && !copy.ttls.has(lease),
        );
        this.#options.onProgress?.({ kind: "listing", bytes: copy.bytes });
      }
    }).catch((error: unknown) => {
      if (error instanceof CompactedError && isAnyRevision) return null;
      throw error;
    });
    if (copy === null) return this.#copySnapshot({ ...first, ...options }, listed);
    if (!lacksTtl || !isAnyRevision) return copy;
    try {
      // Some TTLs are missing. A lease has ended during the listing, and no node has reported it. A
      // snapshot always includes every key's lease, so try copying a snapshot instead.
      const exact = await this.#copySnapshot({ ...first, ...options }, listed);
      copy[Symbol.dispose]();
      return exact;
    } catch (error) {
      if (error instanceof OperatorError) return copy;
      copy[Symbol.dispose]();
      throw error;
    }
  }

  /**
   * Copies the keys to a temporary file and then yields them in pages. There is always at least one
   * page. The entries of caches are left out.
   *
   * If the temporary file cannot be written, this method streams the keys directly from the cluster
   * at the caller's pace. The yielded `copy` then holds only the revision and the lease TTLs.
   */
  async *stream(
    first: ListOperation,
    onNoFile?: (error: OperatorError) => void,
  ): AsyncGenerator<{ readonly copy: KeyCopy; readonly items: readonly KeyVersion[] }> {
    const options = { omitsCaches: true };
    const complete = await this.copy(first, options).catch((error: unknown) => {
      if (!(error instanceof TemporaryFileError)) throw error;
      onNoFile?.(error);
      return null;
    });
    using copy = complete ?? new KeyCopy();
    if (complete !== null) {
      yield { copy, items: [] };
      for (const items of copy.pages()) yield { copy, items };
      return;
    }
    for await (const { revision, items } of this.#list(first, copy.ttls, options)) {
      copy.revision = revision;
      yield { copy, items };
    }
  }

  async #copySnapshot(range: KeyRange & CopyOptions, listed: Revision): Promise<KeyCopy> {
    const compacted = `revision ${listed} was compacted by later writes`;
    const failed: Node["status"]["id"][] = [];
    while (failed.length < sourceLimits.attemptsMax) {
      // Prefer nodes that have failed less often, then followers, because they are less busy than
      // the leader.
      const cost = ({ status }: Node): number =>
        2 * failed.filter((id) => id === status.id).length + Number(status.role === "leader");
      const [node] = (await this.servingNodes())
        .filter(({ status }) => (status.revision ?? 0) >= listed)
        .sort((a, b) => cost(a) - cost(b));
      if (node === undefined) throw new CompactedError(`${compacted}, and no node is responding`);
      try {
        return await collect((copy) => this.#fetchSnapshot(node, range, copy));
      } catch (error) {
        if (!(error instanceof FetchFailed)) throw error;
        failed.push(node.status.id);
      }
    }
    throw new CompactedError(`${compacted}, and ${failed.length} snapshot transfers failed`);
  }

  async #fetchSnapshot(node: Node, range: KeyRange & CopyOptions, copy: KeyCopy): Promise<void> {
    const omitsEntries = range.omitsCaches === true && hasCaches(node.status);
    const isWanted = (key: string): boolean =>
      isInRange(range, key) && !(omitsEntries && isCacheKey(key));
    const visitor: SectionVisitor = {
      onRevision: (revision) => {
        copy.revision = revision;
      },
      onIdentity: ({ restoreMark }) => {
        if (restoreMark !== null) throw restoreIncompleteError("cannot copy the keys", restoreMark);
      },
      onLease: ({ id, ttlMs }) => void copy.ttls.set(id, ttlMs),
      onVersion: (version) => (isWanted(version.key) ? copy.add(version) : undefined),
    };
    const { index, bytes: totalBytes } = await this.#awaitSnapshot(node);
    const decoder = new SnapshotDecoder();
    const visit = visitSections(visitor);
    const inFlight: Promise<BackupAnswer | null>[] = [];
    for (let offset = 0; offset < totalBytes || inFlight.length > 0;) {
      while (offset < totalBytes && inFlight.length < sourceLimits.chunksInFlight) {
        inFlight.push(this.#query(node, { kind: "chunk", index, offset }, this.#scaled("chunkMs")));
        offset += backupChunkBytes;
      }
      const answer = await inFlight.shift();
      this.throwIfAborted();
      if (answer?.kind !== "data") throw new FetchFailed();
      for (const part of decoder.push(answer.bytes))
        if (part.kind === "section" && !visit(part.block)) throw new FetchFailed();
      if (decoder.problem !== null) throw new FetchFailed();
      applicationGarbage.onWork(backupChunkBytes);
      this.#options.onProgress?.({ kind: "fetching", bytes: decoder.offset, totalBytes });
    }
    if (!decoder.isComplete) throw new FetchFailed();
  }

  async #awaitSnapshot(node: Node): Promise<{ index: LogIndex; bytes: number }> {
    const query = { kind: "snapshot", index: logIndex(node.status.applied) } as const;
    for (let waited = 0; waited < sourceLimits.snapshotMs; waited += sourceLimits.pollMs) {
      const answer = await this.#query(node, query, this.#scaled("changesMs"));
      this.throwIfAborted();
      if (answer?.kind === "snapshot") return answer;
      if (answer === null) break;
      this.#options.onProgress?.({ kind: "waiting", node: node.status.id });
      const { clock } = must(this.#options.nodes, "the node is one of them");
      await new Promise<void>((resolve) =>
        clock.scheduleAt(addMs(clock.now(), sourceLimits.pollMs), resolve),
      );
    }
    throw new FetchFailed();
  }

  /**
   * Fetches the changes starting at revision `from`. Returns the changes as encoded pages, together
   * with the last revision in those pages. That revision may be less than the requested `to`. A
   * revision with many changes can span several pages. Returns null if the changes have been
   * compacted. Each page is passed through `keep` as soon as it arrives. Messages and the entries of
   * caches are left out, and `isEmpty` is true if no other key has changed.
   */
  async changes<Page = Uint8Array>(
    revisions: { readonly from: Revision; readonly to: Revision },
    keep = (bytes: Uint8Array): Page => bytes as Page,
  ): Promise<Changes<Page> | null> {
    const pages: Page[] = [];
    const kind = this.#hasSeenCaches ? "changes-without-caches" : "changes";
    const messages = new MessageFilter();
    let isEmpty = true;
    for (let skip = 0; ;) {
      const read = await this.#changePage({ kind, ...revisions, skip });
      if (read === null) return null;
      const { page, bytes } = read;
      if (page.items.some(({ key }) => isCacheKey(key))) {
        // The level may have risen since the nodes last sent their status.
        this.#serving = await this.servingNodes();
        if (this.#hasSeenCaches) return await this.changes(revisions, keep);
      }
      const { length } = bytes;
      const isPartial = page.to < revisions.from;
      const items = messages.filter(page.items, isPartial);
      pages.push(keep(items === page.items ? bytes : changePageSchema.encode({ ...page, items })));
      applicationGarbage.onWork(length, page.items.length);
      skip += page.items.length;
      isEmpty &&= items.length === 0;
      if (!isPartial) return { to: page.to, pages, isEmpty };
    }
  }

  get #hasSeenCaches(): boolean {
    return this.#serving.some(({ status }) => hasCaches(status));
  }

  async #changePage(query: Extract<BackupQuery, { skip: number }>): Promise<FetchedPage | null> {
    for (const isRetry of [false, true]) {
      if (isRetry) this.#serving = await this.servingNodes();
      for (const node of this.#serving) {
        const answer = await this.#query(node, query, this.#scaled("changesMs"));
        this.throwIfAborted();
        if (answer?.kind === "gone") return null;
        if (answer?.kind !== "data") continue;
        const page = changePageSchema.decode(answer.bytes);
        if (page === null) continue;
        this.#serving = [node, ...this.#serving.filter((other) => other !== node)];
        return { page, bytes: answer.bytes };
      }
    }
    throw new OperatorError({
      code: "no-changes",
      message: `cannot read the changes from revision ${query.from}`,
      reason: "none of the nodes that have them is responding",
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.unreachable,
    });
  }

  /**
   * Tells the nodes that all writes before `timeMs` are backed up, so that the nodes can report the
   * backup's progress in their status. Unresponsive nodes are skipped.
   */
  async reportStored(revision: Revision, timeMs: number): Promise<void> {
    const reports = this.#askAll(this.#statusMs).map(async (asked) => {
      const node = await asked;
      if (node === null) return;
      const ageMs = Math.max(0, Math.ceil((this.#options.unixMs ?? Date.now)() - timeMs));
      await this.#query(node, { kind: "stored", revision, ageMs }, this.#statusMs);
    });
    await Promise.all(reports);
  }

  /** Returns the responding nodes. */
  async servingNodes(): Promise<Node[]> {
    const nodes = await this.#findNodes(allResponses);
    this.throwIfAborted();
    return nodes;
  }

  get #timeoutMs(): number {
    return this.#options.timeoutMs ?? sourceLimits.defaultTimeoutMs;
  }

  #scaled(limit: "changesMs" | "chunkMs"): number {
    return sourceLimits[limit] * Math.max(1, this.#timeoutMs / sourceLimits.defaultTimeoutMs);
  }

  /**
   * Asks all nodes for their status. If no node responds, this method keeps retrying with a longer
   * timeout per attempt until the overall timeout passes.
   */
  async #findNodes(collect: (asked: AskedNodes) => Promise<Node[]>): Promise<Node[]> {
    const now = (): number => this.#options.nodes?.now ?? 0;
    const firstAttemptMs = sourceLimits.statusMs;
    const patience = new Patience({ timeoutMs: this.#timeoutMs, firstAttemptMs, now });
    for (; ; patience.onSilence()) {
      const { attemptMs } = patience;
      const startedAt = now();
      const nodes = await collect(this.#askAll(attemptMs));
      if (nodes.length > 0) this.#statusMs = attemptMs;
      const hasTimedOut = now() >= startedAt + attemptMs;
      if (nodes.length > 0 || !hasTimedOut || patience.isOver) return nodes;
    }
  }

  #askAll(timeoutMs: number): AskedNodes {
    return (this.#options.nodes?.report() ?? []).map(async ({ address }) => {
      const response = await this.#ask(address, { kind: "status" }, timeoutMs);
      if (response?.kind !== "status") return null;
      const status = parseNodeStatus(response.text);
      return status && { address, status, cluster: response.cluster };
    });
  }

  async #query(node: Node, query: BackupQuery, timeoutMs: number): Promise<BackupAnswer | null> {
    const response = await this.#ask(node.address, { kind: "backup", query }, timeoutMs);
    return response?.kind === "backup" ? response.answer : null;
  }

  async #ask(address: Address, query: NodeQuery, timeoutMs: number): Promise<NodeResponse | null> {
    const nodes = must(this.#options.nodes, "an address comes from the nodes");
    const deadline = addMs(nodes.now, timeoutMs);
    const result = await nodes.submitToNode({ address, deadline, query });
    const denial = denialIn(result);
    // A permission error is fatal only for requests that read data. A backup still works without
    // permission to report its progress or to read the TTLs of ended leases.
    const isForData = query.kind === "backup" && !["stored", "ttls"].includes(query.query.kind);
    if (denial !== null && isForData) throw deniedError(explainDenial(denial));
    return result.kind === "node-response" ? result.response : null;
  }
}

type Changes<Page> = {
  readonly to: Revision;
  readonly pages: readonly Page[];
  readonly isEmpty: boolean;
};

type FetchedPage = { readonly page: ChangePage; readonly bytes: Uint8Array };

type AskedNodes = readonly Promise<Node | null>[];

const allResponses = async (asked: AskedNodes): Promise<Node[]> =>
  (await Promise.all(asked)).filter((node) => node !== null);

function firstResponse(
  asked: AskedNodes,
  isWanted: (node: Node) => boolean = () => true,
): Promise<Node[]> {
  const wanted = asked.map(async (response) => {
    const node = await response;
    return node !== null && isWanted(node) ? node : Promise.reject();
  });
  return Promise.any(wanted).then(
    (node) => [node],
    () => [],
  );
}

const noIdError = (): OperatorError =>
  new OperatorError({
    code: "level-too-low",
    message: "cannot identify the cluster's store",
    reason: "the store has no id, because the cluster's feature level is too low",
    suggestions: [{ command: "cluster upgrade" }],
    exitCode: exitCodes.notApplied,
  });

const deniedError = (reason: string): OperatorError =>
  new OperatorError({
    code: "not-permitted",
    message: "cannot fetch a snapshot or the changes from a node",
    reason,
    suggestions: [{ purpose: "use this key", command: "cluster client-secret --role reader" }],
    exitCode: exitCodes.negative,
  });

/**
 * Thrown when a snapshot transfer fails, because the node stopped serving it or its snapshot file
 * is corrupt.
 */
class FetchFailed extends Error {}

/**
 * Creates a `KeyCopy` and populates it with `fill`. The caller must dispose of the result. If
 * `fill` throws, the copy is disposed of here.
 */
export async function collect(fill: (copy: KeyCopy) => Promise<void>): Promise<KeyCopy> {
  const copy = new KeyCopy();
  try {
    await fill(copy);
    return copy;
  } catch (error) {
    copy[Symbol.dispose]();
    throw error;
  }
}
