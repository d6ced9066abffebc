/**
 * One watch at a node that serves the watches of all etcd clients. The most recent changes stay in memory, for watches that start a
 * little earlier and for clients that are slow for a moment.
 */
import { nextRevision, type Revision } from "../../base/ids.ts";
import type { Client } from "../../platform/client.ts";
import type { WatchStream } from "../../platform/watch-stream.ts";
import type { KeyVersion } from "../../store/command.ts";

const limits = {
  /** If one of these is exceeded, the older half of the changes is removed. */
  changesMax: 20_000,
  bytesMax: 32 << 20,
  /** A watch gets about this much at a time, because clients limit the size of a message. */
  partChanges: 1000,
  partBytes: 1 << 20,
  /** The feed continues for this time after the last watch. */
  unusedMs: 10_000,
} as const;

/** After this time without a response of a node that is up to date, the cluster counts as having no leader. */
export const silentMs = 3000;

export type Change = {
  readonly version: KeyVersion;
  /** The change of the same key before it; undefined: not known here. */
  readonly previous: KeyVersion | undefined;
};

/** All changes from a revision to before `next`. */
export type Changes = { readonly changes: readonly Change[]; readonly next: Revision };

export class ChangeFeed {
  readonly #client: Pick<Client, "watch">;
  #stream: WatchStream | null = null;
  /** null: the feed does not run. */
  #known: { readonly first: Revision; readonly next: Revision } | null = null;
  /** The changes from `first` to before `next`, in order. */
  #changes: Change[] = [];
  #bytes = 0;
  /** The last change of each key in `#changes`. */
  readonly #newest = new Map<string, KeyVersion>();
  #waiting: (() => void)[] = [];
  #users = 0;
  #stopTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(client: Pick<Client, "watch">) {
    this.#client = client;
  }

  /** Whether no node with a recent state has responded for some time. */
  get isSilent(): boolean {
    return this.#stream?.isSilentFor(silentMs) ?? false;
  }

  /** Begins to use the feed. If it does not run, it starts with the changes from `from` on. Returns a function that ends the use. */
  use(from: Revision): () => void {
    clearTimeout(this.#stopTimer);
    this.#users += 1;
    if (this.#known === null) void this.#follow(from);
    return () => {
      this.#users -= 1;
      if (this.#users > 0) return;
      this.#stopTimer = setTimeout(() => this.close(), limits.unusedMs);
    };
  }

  /** Returns the first changes from the revision on, or null if the feed does not have all of them. */
  since(from: Revision): Changes | null {
    if (this.#known === null || from < this.#known.first) return null;
    let begin = this.#changes.length;
    while (begin > 0 && this.#changes[begin - 1]!.version.revision >= from) begin -= 1;
    let bytes = 0;
    for (let end = begin; end < this.#changes.length; end++) {
      const { version } = this.#changes[end]!;
      const isFull = end - begin >= limits.partChanges || bytes >= limits.partBytes;
      // The changes of one revision stay together.
      if (isFull && version.revision !== this.#changes[end - 1]!.version.revision)
        return { changes: this.#changes.slice(begin, end), next: version.revision };
      bytes += sizeOf(version);
    }
    return { changes: this.#changes.slice(begin), next: this.#known.next };
  }

  /** Resolves when there may be new changes, or the feed is silent. Call `since` before, in the same turn. */
  update(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  /**
   * Resolves when the feed has all changes up to the revision, or does not run. A compaction waits for it, because it would take the
   * changes away from watches that are up to date.
   */
  async reaches(revision: Revision): Promise<void> {
    while (this.#known !== null && this.#known.next <= revision) await this.update();
  }

  close(): void {
    clearTimeout(this.#stopTimer);
    this.#stream?.close();
  }

  async #follow(from: Revision): Promise<void> {
    let next: Revision | null = from;
    while (next !== null) {
      this.#known = { first: next, next };
      this.wake();
      const stream = this.#client.watch({ prefix: "", from: next, requiresLeader: true });
      this.#stream = stream;
      next = await this.#read(stream);
      stream.close();
      this.#stream = null;
      this.#changes = [];
      this.#bytes = 0;
      this.#newest.clear();
    }
    this.#known = null;
    this.wake();
  }

  /** Returns the revision from which the changes are available, if some were compacted before they arrived; null: the feed has ended. */
  async #read(stream: WatchStream): Promise<Revision | null> {
    for (;;) {
      const update = await stream.next(silentMs);
      if (update.kind === "events") this.#add(update.events, update.next);
      else if (update.kind !== "silence") return update.kind === "compacted" ? update.first : null;
      this.wake();
    }
  }

  #add(versions: readonly KeyVersion[], next: Revision): void {
    for (const version of versions) {
      this.#changes.push({ version, previous: this.#newest.get(version.key) });
      this.#newest.set(version.key, version);
      this.#bytes += sizeOf(version);
    }
    let { first } = this.#known!;
    if (this.#changes.length > limits.changesMax || this.#bytes > limits.bytesMax) {
      const removed = this.#changes.splice(0, Math.ceil(this.#changes.length / 2));
      for (const { version } of removed) {
        this.#bytes -= sizeOf(version);
        if (this.#newest.get(version.key) === version) this.#newest.delete(version.key);
        first = nextRevision(version.revision);
      }
    }
    this.#known = { first, next };
  }

  /** Makes all callers of `update` continue. */
  wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resolve of waiting) resolve();
  }
}

const sizeOf = ({ key, value }: KeyVersion): number => 100 + key.length + (value?.length ?? 0);
