/**
 * The changes of the store for the watches, locks and elections of all etcd clients. Each consumer has a reader with a position of its
 * own, which is one of the shared watches of the client (client/watches/watches.ts). So a node sends only the changes that a consumer needs,
 * and a consumer that is slow delays no other one.
 */
import { addMs, maxRevision, nextRevision, noRevision, type Revision } from "../../../base/ids.ts";
import type { Client } from "../../../connection/client.ts";
import { Connection } from "../../../connection/connection.ts";
import type { WatchStream } from "../../../connection/watch-stream.ts";
import type { KeyRange, KeyVersion } from "../../../store/operations/command.ts";
import { isInRange } from "../../../store/operations/command.ts";
import type { KeyFilter } from "../../../store/operations/key-filter.ts";
import { EtcdError, etcdError } from "../errors.ts";
import { readRevisions } from "../store.ts";

const limits = {
  /** Longest time between two questions to the nodes about the progress of readers. */
  pollMsMax: 100,
  retryMs: 100,
  /** A compaction waits this long for readers that are behind. */
  compactionWaitMs: 1000,
  /** Interval and timeout of the checks for a leader, and how many in a row must fail. */
  leaderCheckMs: 1000,
  leaderChecksMax: 2,
} as const;

export type FeedUpdate =
  /** All changes of the range since the last update and before `next`: whole revisions, at least one. */
  | { readonly kind: "changes"; readonly changes: readonly KeyVersion[]; readonly next: Revision }
  /** The reader has ended. `first`: the first revision whose changes are known. */
  | { readonly kind: "compacted"; readonly first: Revision }
  | { readonly kind: "closed" };

type KeptRevision = { readonly revision: Revision; readonly changes: readonly KeyVersion[] };

export class ChangeFeed {
  readonly client: Client;
  readonly readers = new Set<FeedReader>();
  /** The changes at the revision of the last compaction here. A watch of etcd can start there, but the store forgets them. */
  kept: KeptRevision = { revision: noRevision, changes: [] };
  readonly #leaderListeners = new Set<() => void>();
  #isCheckingLeader = false;

  constructor(client: Client) {
    this.client = client;
    new Connection(client).onStoreReplaced(() => {
      this.kept = { revision: noRevision, changes: [] };
    });
  }

  /** Reads the changes from a revision on, which is at most the one after the current one. Close the reader afterwards. */
  open(range: KeyRange, from: Revision): FeedReader {
    return new FeedReader(this, range, from);
  }

  /** Resolves when the readers have handled all changes up to the revision, or have ended; with false after `timeoutMs`. */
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

  /** A compaction must not take changes or their previous values away from readers that are up to date. */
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

  /** Calls `listener` when the cluster has had no leader for some seconds. Returns a function that ends this. */
  onLeaderLost(listener: () => void): () => void {
    this.#leaderListeners.add(listener);
    if (!this.#isCheckingLeader) void this.#checkLeader();
    return () => this.#leaderListeners.delete(listener);
  }

  /** Repeats a read while the cluster has no leader or is busy, as long as its result is wanted. */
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

  /** Readers are also silent while they wait behind other readers, or after a pause of this process. So only failed reads count. */
  async #checkLeader(): Promise<void> {
    this.#isCheckingLeader = true;
    for (let failures = 0; this.#leaderListeners.size > 0; ) {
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
  /** `next` of the last update. */
  #next: Revision;
  /** While the consumer handles an update: the first revision that it has not handled. */
  #handling: Revision | null = null;
  /** The consumer does not need earlier changes, so their compaction does not end the reader. */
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

  /** The consumer has handled a part of the last update: the changes before this revision. */
  onHandled(next: Revision): void {
    this.#handling = next;
  }

  /** Call it when the last update is handled. Throws if no node serves the reader any more. */
  async read(): Promise<FeedUpdate> {
    this.#handling = null;
    for (;;) {
      const update = await this.#stream.next(Number.POSITIVE_INFINITY);
      if (this.isClosed || update.kind === "closed") return { kind: "closed" };
      if (update.kind === "refused") throw etcdError("tooManyRequests");
      // After any other error, a client of etcd would continue at its revision. After this error,
      // it lists the keys again.
      // Some clients continue at the revision in the error instead. A revision of the old store
      // would make them skip changes of the new store.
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

  /** The needed changes from `next` to before `first`; null if they are lost. */
  #compactedChanges({
    next,
    first,
  }: Record<"next" | "first", Revision>): readonly KeyVersion[] | null {
    const needed = maxRevision(next, this.neededFrom);
    if (needed >= first) return [];
    const { revision, changes } = this.#feed.kept;
    return needed === revision && first === nextRevision(revision) ? changes : null;
  }

  /** A follower learns of a commit only with the leader's next message. */
  #watch(): WatchStream {
    return this.#feed.client.watch({ ...filterOf(this.#range), from: this.#next, atLeader: true });
  }
}

/** Selects at least the keys of the range. */
function filterOf({ from, to }: KeyRange): KeyFilter {
  if (to === `${from}\0`) return { prefix: from, isExact: true };
  // The last key before `to` can begin with the predecessor of its last character, as in the range of a prefix.
  const last = to.slice(0, -1) + String.fromCharCode(Math.max(0, to.charCodeAt(to.length - 1) - 1));
  const lengthMax = to === "" ? 0 : from.length;
  let length = 0;
  while (length < lengthMax && from[length] === last[length]) length += 1;
  return { prefix: from.slice(0, length), isExact: false };
}
