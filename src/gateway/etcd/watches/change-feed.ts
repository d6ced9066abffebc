/**
 * Delivers the store's changes to the watches, locks and elections of all etcd clients.
 *
 * Each of these consumers has its own reader with its own position. A reader is backed by one of
 * the shared watches in the gateway's cluster client (client/watches/watches.ts). Nodes therefore
 * send only the changes that some consumer needs, and a slow consumer does not delay other
 * consumers.
 */
import { addMs, maxRevision, nextRevision, noRevision, type Revision } from "../../../base/ids.ts";
import type { Client } from "../../../connection/client.ts";
import { Connection } from "../../../connection/connection.ts";
import type { WatchStream } from "../../../connection/watch-stream.ts";
import type { KeyRange, KeyVersion } from "../../../operations/command.ts";
import { isInRange } from "../../../operations/command.ts";
import type { KeyFilter } from "../../../operations/key-filter.ts";
import { EtcdError, etcdError } from "../errors.ts";
import { readRevisions } from "../store.ts";

const limits = {
  /**
   * Maximum interval between progress requests to the nodes while waiting for readers to catch up.
   */
  pollMsMax: 100,
  retryMs: 100,
  /** How long a compaction waits for lagging readers. */
  compactionWaitMs: 1000,
  /**
   * Interval and timeout of the leader check. The leader counts as lost after `leaderChecksMax`
   * consecutive failures.
   */
  leaderCheckMs: 1000,
  leaderChecksMax: 2,
} as const;

export type FeedUpdate =
  /**
   * All changes to the key range since the last update, up to but not including revision `next`.
   * The changes make up one or more complete revisions.
   */
  | { readonly kind: "changes"; readonly changes: readonly KeyVersion[]; readonly next: Revision }
  /**
   * The reader was closed because changes that it needs were compacted. `first` is the oldest
   * revision whose changes are still available.
   */
  | { readonly kind: "compacted"; readonly first: Revision }
  | { readonly kind: "closed" };

type KeptRevision = { readonly revision: Revision; readonly changes: readonly KeyVersion[] };

export class ChangeFeed {
  readonly client: Client;
  readonly readers = new Set<FeedReader>();
  /**
   * The changes made at the revision that this gateway most recently compacted to. In etcd, a watch
   * may start at the compacted revision. Our store discards that revision's changes, however, so
   * the gateway keeps a copy.
   */
  kept: KeptRevision = { revision: noRevision, changes: [] };
  readonly #leaderListeners = new Set<() => void>();
  #isCheckingLeader = false;

  constructor(client: Client) {
    this.client = client;
    new Connection(client).onStoreReplaced(() => {
      this.kept = { revision: noRevision, changes: [] };
    });
  }

  /**
   * Opens a reader for the changes starting at `from`, which must not exceed the current revision
   * plus one. The caller must close the reader.
   */
  open(range: KeyRange, from: Revision): FeedReader {
    return new FeedReader(this, range, from);
  }

  /**
   * Waits until each reader has handled all changes up to `revision` or has been closed. Returns
   * false if `timeoutMs` passes first.
   */
  async waitFor(
    readers: Iterable<FeedReader>,
    revision: Revision,
    timeoutMs = Number.POSITIVE_INFINITY,
  ): Promise<boolean> {
    const deadline = this.client.now + timeoutMs;
    let behind = [...readers];
    for (let pollMs = 1; ; pollMs = Math.min(2 * pollMs, limits.pollMsMax)) {
      behind = behind.filter((reader) => !reader.isClosed && reader.position <= revision);
      if (behind.length === 0) return true;
      if (this.client.now >= deadline) return false;
      for (const reader of behind) reader.askForProgress();
      await this.#sleep(pollMs);
    }
  }

  /**
   * Prepares for a compaction at `revision` by saving that revision's changes and waiting for the
   * readers to move past the revision. Without this step, the compaction could discard changes or
   * previous values that even an up-to-date reader still needs.
   */
  async prepareCompaction(revision: Revision): Promise<void> {
    if (revision === noRevision) return;
    const stream = this.client.watch({
      prefix: "",
      from: revision,
      atLeader: true,
      reportsProgress: true,
    });
    const [update] = await Promise.all([
      stream.next(limits.compactionWaitMs).finally(() => stream.close()),
      this.waitFor(this.readers, revision, limits.compactionWaitMs),
    ]);
    if (update.kind === "events" && revision > this.kept.revision)
      this.kept = { revision, changes: update.events.filter((one) => one.revision === revision) };
  }

  /**
   * Calls `listener` when the cluster has had no leader for a few seconds. Returns a function that
   * removes the listener.
   */
  onLeaderLost(listener: () => void): () => void {
    this.#leaderListeners.add(listener);
    if (!this.#isCheckingLeader) void this.#checkLeader();
    return () => this.#leaderListeners.delete(listener);
  }

  /**
   * Retries a read while the cluster is busy or has no leader, for as long as `isWanted` returns
   * true.
   */
  async repeat<Result>(read: () => Promise<Result>, isWanted: () => boolean): Promise<Result> {
    for (;;) {
      try {
        return await read();
      } catch (error) {
        const isTemporary =
          error instanceof EtcdError && ["unavailable", "resourceExhausted"].includes(error.code);
        if (!isTemporary || !isWanted()) throw error;
        await this.#sleep(limits.retryMs);
      }
    }
  }

  close(): void {
    this.#leaderListeners.clear();
    for (const reader of this.readers) reader.close();
  }

  /**
   * Polls the cluster to detect a lost leader, for as long as there are listeners.
   *
   * Only a failed poll counts as a sign that the leader is lost. A lack of updates on a
   * `FeedReader` proves nothing. The reader may be queued behind other readers, or this process may
   * have been paused.
   */
  async #checkLeader(): Promise<void> {
    this.#isCheckingLeader = true;
    for (let failures = 0; this.#leaderListeners.size > 0;) {
      const [hasLeader] = await Promise.all([this.#hasLeader(), this.#sleep(limits.leaderCheckMs)]);
      failures = hasLeader ? 0 : failures + 1;
      if (failures >= limits.leaderChecksMax)
        for (const listener of this.#leaderListeners) listener();
    }
    this.#isCheckingLeader = false;
  }

  async #hasLeader(): Promise<boolean> {
    if (this.readers.values().some(({ isConnected }) => isConnected)) return true;
    const read = await new Connection(this.client).send(
      { operation: readRevisions },
      limits.leaderCheckMs,
    );
    return read.kind === "committed" || read.failure.kind === "busy";
  }

  #sleep(ms: number): Promise<void> {
    const { clock } = this.client;
    return new Promise((resolve) => clock.scheduleAt(addMs(clock.now(), ms), resolve));
  }
}

export class FeedReader implements Disposable {
  readonly #feed: ChangeFeed;
  readonly #range: KeyRange;
  #stream: WatchStream;
  /** The first revision that has not been received from the stream yet. */
  #next: Revision;
  /**
   * The first revision that the consumer has not handled yet. Null unless the consumer is in the
   * middle of an update.
   */
  #handling: Revision | null = null;
  /**
   * The first revision that the consumer needs. Compacting earlier changes does not close the
   * reader.
   */
  neededFrom = noRevision;

  constructor(feed: ChangeFeed, range: KeyRange, from: Revision) {
    this.#feed = feed;
    this.#range = range;
    this.#next = from;
    this.#stream = this.#watch();
    feed.readers.add(this);
  }

  /** The consumer has handled all changes before this revision. */
  get position(): Revision {
    return this.#handling ?? this.#stream.progressSince(this.#next);
  }

  get isClosed(): boolean {
    return !this.#feed.readers.has(this);
  }

  get isConnected(): boolean {
    return this.#stream.isConnected;
  }

  askForProgress(): void {
    this.#stream.askForProgress();
  }

  /**
   * Records that the consumer has handled the current update up to, but not including, revision
   * `next`.
   */
  onHandled(next: Revision): void {
    this.#handling = next;
  }

  /**
   * Waits for the next update. Call this only after the previous update has been handled. Throws if
   * the nodes refuse to serve the reader's watch.
   */
  async read(): Promise<FeedUpdate> {
    this.#handling = null;
    for (;;) {
      const update = await this.#stream.next(Number.POSITIVE_INFINITY);
      if (this.isClosed || update.kind === "closed") return { kind: "closed" };
      if (update.kind === "refused") throw etcdError("tooManyRequests");
      // The store was replaced. Report the replacement as a compaction, because a compaction error
      // makes etcd clients list the keys again. After any other error, the clients would resume at
      // their old revision.
      //
      // However, some clients skip the listing and resume at the revision given in the compaction
      // error. Report the lowest possible revision, so that those clients do not miss any changes
      // in the new store.
      if (update.kind === "replaced" && update.by.kind === "other-store") {
        this.close();
        return { kind: "compacted", first: nextRevision(noRevision) };
      }
      if (update.kind === "replaced" || update.kind === "denied") throw etcdError("noLeader");
      if (update.kind === "silence") continue;
      const versions = update.kind === "events" ? update.events : this.#compactedChanges(update);
      const next = update.kind === "events" ? update.next : update.first;
      if (versions === null) {
        this.close();
        return { kind: "compacted", first: next };
      }
      this.#next = next;
      if (update.kind === "compacted") {
        this.#stream.close();
        this.#stream = this.#watch();
      }
      const changes = versions.filter(
        ({ key, revision }) => revision >= this.neededFrom && isInRange(this.#range, key),
      );
      if (changes.length === 0) continue;
      this.#handling = changes[0]!.revision;
      return { kind: "changes", changes, next };
    }
  }

  close(): void {
    this.#feed.readers.delete(this);
    this.#stream.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /**
   * Tries to recover the changes that the consumer needs from the compacted revisions in
   * `[next, first)`. Returns null if those changes are lost.
   */
  #compactedChanges({
    next,
    first,
  }: Record<"next" | "first", Revision>): readonly KeyVersion[] | null {
    const needed = maxRevision(next, this.neededFrom);
    if (needed >= first) return [];
    const { revision, changes } = this.#feed.kept;
    return needed === revision && first === nextRevision(revision) ? changes : null;
  }

  /**
   * Opens the watch on the leader. A follower would deliver changes later, because it only learns
   * of a commit from the leader's next message.
   */
  #watch(): WatchStream {
    return this.#feed.client.watch({ ...filterOf(this.#range), from: this.#next, atLeader: true });
  }
}

/** Returns a prefix filter that matches all keys in the range, and possibly more. */
function filterOf({ from, to }: KeyRange): KeyFilter {
  if (to === `${from}\0`) return { prefix: from, isExact: true };
  // `to` is exclusive, so decrement its last character before looking for the common prefix. For
  // example, the range ["foo", "fop") has the prefix "foo".
  const last = to.slice(0, -1) + String.fromCharCode(Math.max(0, to.charCodeAt(to.length - 1) - 1));
  const lengthMax = to === "" ? 0 : from.length;
  let length = 0;
  while (length < lengthMax && from[length] === last[length]) length += 1;
  return { prefix: from.slice(0, length), isExact: false };
}
