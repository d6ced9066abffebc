/** Reads a running cluster for exports and backups: a copy of its keys at one revision, and its changes. */

import type { Address } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { addMs, type LogIndex, logIndex, noRevision, type Revision } from "../base/ids.ts";
import { explainDenial } from "../client/denial.ts";
import type { NodeQuery, NodeResponse } from "../client/request.ts";
import { denialIn } from "../client/request.ts";
import { restoreIncompleteError } from "../client/restore-mark.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import type { Client } from "../connection/client.ts";
import { orNoNamedKeys } from "../connection/older-levels.ts";
import { readPages } from "../connection/pages.ts";
import { Patience } from "../connection/patience.ts";
import {
  type BackupAnswer,
  type BackupQuery,
  backupChunkBytes,
  ttlQueryLeasesMax,
} from "../protocol/backup-messages.ts";
import { SnapshotDecoder } from "../storage/snapshot.ts";
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type ListedLease,
  type ListOperation,
  noLease,
  type ReadOperation,
  type Reply,
  readRevisionOperation,
  storeLimits,
} from "../store/operations/command.ts";
import type { StoreIdentity } from "../store/operations/identity.ts";
import { type ChangePage, changePageSchema } from "../store/operations/watch-messages.ts";
import { type SectionVisitor, visitSections } from "../store/snapshot-sections.ts";
import { KeyCopy } from "./key-copy.ts";
import { knowsEndedLeases, orNoIdentity, orNoTime, servesBackups } from "./older-levels.ts";
import { TemporaryFileError } from "./spool.ts";

export type NodeAccess = Pick<Client, "now" | "clock" | "submitToNode" | "report">;

type SourceOptions = {
  /** Throws the caller's error if there is no reply. */
  readonly read: (operation: ReadOperation) => Promise<Reply>;
  /** If undefined, only the store is read, and no node is asked directly. */
  readonly nodes: NodeAccess | undefined;
  readonly throwIfAborted: () => void;
  /** The caller's timeout of one request. Default: 5 s. */
  readonly timeoutMs?: number | undefined;
  /** Default: `Date.now`. */
  readonly unixMs?: () => number;
  readonly onProgress?: (progress: CopyProgress) => void;
};

export type CopyProgress =
  | { readonly kind: "listing"; readonly bytes: number }
  | { readonly kind: "waiting"; readonly node: number }
  | { readonly kind: "fetching"; readonly bytes: number; readonly totalBytes: number };

type Node = { readonly address: Address; readonly status: NodeStatus; readonly cluster: number };

const sourceLimits = {
  defaultTimeoutMs: 5000,
  /** The first attempt to get the statuses. A dead node costs this much. */
  statusMs: 1000,
  /** After these times another node is asked. They grow in proportion to a longer timeout. */
  changesMs: 3000,
  chunkMs: 20_000,
  chunksInFlight: 4,
  /** While a node takes a snapshot, it is asked at this interval, and for at most this time. */
  pollMs: 50,
  snapshotMs: 600_000,
  /** Attempts to fetch a snapshot, at different nodes. */
  attemptsMax: 5,
} as const;

/** The revision of a list is compacted, and no node has supplied a snapshot instead. */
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

export class BackupSource {
  readonly #options: SourceOptions;
  /** The nodes to ask for changes. The first one has answered last. */
  #serving: Node[] = [];
  /** A timeout within which the nodes have last answered a small query. */
  #statusMs: number = sourceLimits.statusMs;

  constructor(options: SourceOptions) {
    this.#options = options;
  }

  /** Returns null if the revision is compacted. */
  async read<Kind extends Reply["kind"]>(
    operation: ReadOperation,
    kind: Kind,
  ): Promise<Extract<Reply, { kind: Kind }> | null> {
    const reply = await this.#options.read(operation);
    this.throwIfAborted();
    return reply.kind === kind ? (reply as Extract<Reply, { kind: Kind }>) : null;
  }

  throwIfAborted(): void {
    this.#options.throwIfAborted();
  }

  async currentRevision(): Promise<Revision> {
    const page = await this.read(readRevisionOperation, "listed");
    return must(page, "the current revision can be read").revision;
  }

  identity(): Promise<StoreIdentity> {
    return orNoIdentity(this.read({ kind: "identity" }, "identity"));
  }

  /**
   * By how much the real time of the store is ahead of its time of day (store/time/clock.ts). It is 0 unless a clock was wrong by more
   * than a second, and below feature level 3.
   */
  async leadMs(): Promise<number> {
    const reply = await orNoTime(this.read({ kind: "time" }, "time"));
    const leadMs = reply === null ? 0 : reply.realTime - reply.unixMs;
    return Math.abs(leadMs) > 1000 ? leadMs : 0;
  }

  /** Whether clients of etcd's API must authenticate. False for a named key, which may not ask. */
  async hasEtcdAuth(): Promise<boolean> {
    const query = {
      kind: "users",
      query: { kind: "status", needsRoot: false, reads: [] },
    } as const;
    const reply = await orNoNamedKeys(this.read({ kind: "access-read", query }, "access")).catch(
      (error) => {
        if (error instanceof OperatorError && error.details.code === "not-permitted") return null;
        throw error;
      },
    );
    const status = reply?.answer.kind === "users" ? reply.answer.answer : null;
    return status?.kind === "status" && status.isEnabled;
  }

  /** The statuses of the nodes that respond. */
  async statuses(): Promise<readonly NodeStatus[]> {
    return (await this.#findNodes(allResponses)).map(({ status }) => status);
  }

  /** Returns null if no node responds. */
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
    for (let after = noLease, hasMore = true; hasMore; ) {
      const operation = { kind: "leases", after, limit: storeLimits.listKeysMax } as const;
      const page = must(await this.read(operation, "leases-listed"), "leases can be listed");
      yield page.items;
      after = page.items.at(-1)?.lease ?? after;
      hasMore = page.hasMore;
    }
  }

  /** Asks the nodes for the TTLs of leases that have ended, and adds them to `ttls`. A named key may not ask. */
  async #addEndedTtls(leases: readonly LeaseId[], ttls: Map<LeaseId, number>): Promise<void> {
    const unknown = () => leases.filter((lease) => !ttls.has(lease)).slice(0, ttlQueryLeasesMax);
    if (unknown().length === 0) return;
    if (this.#serving.length === 0) this.#serving = await this.servingNodes();
    for (const node of this.#serving) {
      if (!knowsEndedLeases(node.status) || unknown().length === 0) continue;
      const query = { kind: "ttls", leases: unknown() } as const;
      const answer = await this.#query(node, query, this.#statusMs);
      const page = answer?.kind === "data" ? changePageSchema.decode(answer.bytes) : null;
      for (const { lease, ttlMs } of page?.leases ?? []) ttls.set(lease, ttlMs);
    }
  }

  /** The pages of a list at one revision. Adds the TTLs of their leases to `ttls`. */
  async *#list(
    first: ListOperation,
    ttls: Map<LeaseId, number>,
  ): AsyncGenerator<{ readonly revision: Revision; readonly items: readonly KeyVersion[] }> {
    const read = async (operation: ListOperation) => {
      const page = await this.read(operation, "listed");
      if (page !== null) return page;
      throw new CompactedError(`revision ${operation.revision} is compacted`);
    };
    let hasLeases = false;
    for await (const page of readPages(read, first)) {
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
   * Lists the keys. If writes compact the revision meanwhile, reads a later snapshot of a node instead, unless `first` names a
   * revision. A list costs the nodes less, above all for a part of the keys.
   */
  async copy(first: ListOperation): Promise<KeyCopy> {
    const isAnyRevision = first.revision === noRevision;
    let listed = noRevision;
    let lacksTtl = false;
    const copy = await collect(async (copy) => {
      for await (const { revision, items } of this.#list(first, copy.ttls)) {
        listed = revision;
        copy.revision = revision;
        for (const item of items) copy.add(item);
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
    if (copy === null) return this.#copySnapshot(first, listed);
    if (!lacksTtl || !isAnyRevision) return copy;
    try {
      // Nodes of release 0.2.0 forget a lease when it ends. A snapshot has the leases of all its keys.
      const exact = await this.#copySnapshot(first, listed);
      copy[Symbol.dispose]();
      return exact;
    } catch (error) {
      if (error instanceof OperatorError) return copy;
      copy[Symbol.dispose]();
      throw error;
    }
  }

  /**
   * Yields the keys of `copy` in pages, at least one. If no temporary file can be written, it lists them as fast as the caller
   * takes them, and `copy` has only the revision and the leases.
   */
  async *stream(
    first: ListOperation,
    onNoFile?: (error: OperatorError) => void,
  ): AsyncGenerator<{ readonly copy: KeyCopy; readonly items: readonly KeyVersion[] }> {
    const complete = await this.copy(first).catch((error: unknown) => {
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
    for await (const { revision, items } of this.#list(first, copy.ttls)) {
      copy.revision = revision;
      yield { copy, items };
    }
  }

  async #copySnapshot(range: KeyRange, listed: Revision): Promise<KeyCopy> {
    const compacted = `writes have compacted revision ${listed}`;
    const failed: Node["status"]["id"][] = [];
    while (failed.length < sourceLimits.attemptsMax) {
      // A follower has more time than the leader.
      const cost = ({ status }: Node): number =>
        2 * failed.filter((id) => id === status.id).length + Number(status.role === "leader");
      const [node] = (await this.servingNodes())
        .filter(({ status }) => (status.revision ?? 0) >= listed)
        .sort((a, b) => cost(a) - cost(b));
      if (node === undefined)
        throw new CompactedError(`${compacted}, and no node of release 0.2.0 or later responds`);
      try {
        return await collect((copy) => this.#fetchSnapshot(node, range, copy));
      } catch (error) {
        if (!(error instanceof FetchFailed)) throw error;
        failed.push(node.status.id);
      }
    }
    throw new CompactedError(`${compacted}, and ${failed.length} transfers of a snapshot failed`);
  }

  async #fetchSnapshot(node: Node, range: KeyRange, copy: KeyCopy): Promise<void> {
    const visitor: SectionVisitor = {
      onRevision: (revision) => {
        copy.revision = revision;
      },
      onIdentity: ({ restoreMark }) => {
        if (restoreMark !== null) throw restoreIncompleteError("cannot copy the keys", restoreMark);
      },
      onLease: ({ id, ttlMs }) => void copy.ttls.set(id, ttlMs),
      onVersion: (version) => (isInRange(range, version.key) ? copy.add(version) : undefined),
    };
    const { index, bytes: totalBytes } = await this.#awaitSnapshot(node);
    const decoder = new SnapshotDecoder();
    const visit = visitSections(visitor);
    const inFlight: Promise<BackupAnswer | null>[] = [];
    for (let offset = 0; offset < totalBytes || inFlight.length > 0; ) {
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

  /** The changes of the first of these revisions, in encoded pages: several for a large revision. Returns null if they are compacted. */
  async changes(revisions: {
    readonly from: Revision;
    readonly to: Revision;
  }): Promise<{ readonly to: Revision; readonly pages: readonly Uint8Array[] } | null> {
    const pages: Uint8Array[] = [];
    for (let skip = 0; ; ) {
      const read = await this.#changePage({ ...revisions, skip });
      if (read === null) return null;
      pages.push(read.bytes);
      if (read.page.to >= revisions.from) return { to: read.page.to, pages };
      skip += read.page.items.length;
    }
  }

  async #changePage(revisions: {
    readonly from: Revision;
    readonly to: Revision;
    readonly skip: number;
  }): Promise<{ readonly page: ChangePage; readonly bytes: Uint8Array } | null> {
    for (const isRetry of [false, true]) {
      if (isRetry) this.#serving = await this.servingNodes();
      for (const node of this.#serving) {
        const query = { kind: "changes", ...revisions } as const;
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
      message: `cannot read the changes from revision ${revisions.from}`,
      reason: "no node that has them responds",
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.unreachable,
    });
  }

  /** Tells the nodes that every write before this time is stored, for their status. A node that does not respond is left out. */
  async reportStored(revision: Revision, timeMs: number): Promise<void> {
    const reports = this.#askAll(this.#statusMs).map(async (asked) => {
      const node = await asked;
      if (node === null || !servesBackups(node.status)) return;
      const ageMs = Math.max(0, Math.ceil((this.#options.unixMs ?? Date.now)() - timeMs));
      await this.#query(node, { kind: "stored", revision, ageMs }, this.#statusMs);
    });
    await Promise.all(reports);
  }

  /** The nodes that respond, and whose release serves backups. */
  async servingNodes(): Promise<Node[]> {
    const nodes = await this.#findNodes(allResponses);
    this.throwIfAborted();
    return nodes.filter(({ status }) => servesBackups(status));
  }

  get #timeoutMs(): number {
    return this.#options.timeoutMs ?? sourceLimits.defaultTimeoutMs;
  }

  #scaled(limit: "changesMs" | "chunkMs"): number {
    return sourceLimits[limit] * Math.max(1, this.#timeoutMs / sourceLimits.defaultTimeoutMs);
  }

  /** Asks all nodes for their status, with more time in each attempt, until one responds. */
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
    // A backup can do without a report, and without the TTLs of ended leases.
    const isForData = query.kind === "backup" && !["stored", "ttls"].includes(query.query.kind);
    if (denial !== null && isForData) throw deniedError(explainDenial(denial));
    return result.kind === "node-response" ? result.response : null;
  }
}

type AskedNodes = readonly Promise<Node | null>[];

const allResponses = async (asked: AskedNodes): Promise<Node[]> =>
  (await Promise.all(asked)).filter((node) => node !== null);

const firstResponse = (asked: AskedNodes): Promise<Node[]> =>
  Promise.any(asked.map(async (node) => (await node) ?? Promise.reject())).then(
    (node) => [node],
    () => [],
  );

const deniedError = (reason: string): OperatorError =>
  new OperatorError({
    code: "not-permitted",
    message: "cannot fetch a snapshot or the changes from a node",
    reason,
    suggestions: [{ purpose: "use this key", command: "cluster client-secret --role reader" }],
    exitCode: exitCodes.negative,
  });

/** The node has failed, or its file is damaged. */
class FetchFailed extends Error {}

/** The caller disposes of the copy, unless `fill` throws. */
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
