/**
 * Gives watchers access to the store's changes. The store compacts old changes as part of `apply`
 * and cannot wait for a slow watcher. Just before a compaction, the change log therefore copies any
 * changes that a watcher still needs. A put of a cache entry is omitted once its value has left the
 * history. The change that replaced it follows in a later revision.
 */
import { nextRevision, previousRevision, type Revision } from "../../base/ids.ts";
import type { KeyVersion } from "../../operations/command.ts";
import { splitChange } from "../../operations/joined-messages.ts";
import { watchEventBytesMax } from "../../operations/watch-messages.ts";
import type { KeyTable } from "../keys/key-table.ts";

type KeptRevision = {
  readonly revision: Revision;
  readonly changes: KeyVersion[];
  /** For each entry in `changes`, its position among all changes of the revision. */
  readonly positions: number[];
  bytes: number;
};

/**
 * A request for some of the changes in one revision, starting with the change at index `position`.
 * `changesMax` limits the number of changes examined, and `bytesMax` limits the number of bytes
 * returned.
 */
export type PartRequest = {
  readonly position: number;
  readonly changesMax: number;
  readonly bytesMax: number;
  /** If false, joined messages are split. They still have one position, and stay in one part. */
  readonly takesJoined: boolean;
};

/**
 * One part of a revision's changes. `next` is the position at which the next part starts, or null
 * if this is the last part.
 */
export type RevisionPart = {
  readonly changes: readonly KeyVersion[];
  readonly bytes: number;
  readonly next: number | null;
};

export type ChangeLogOptions = {
  /** Returns true if any watcher still has to receive this change. */
  readonly isNeeded: (key: string, revision: Revision) => boolean;
  /** Called just before compaction, while the changes up to revision `last` are still readable. */
  readonly beforeCompaction?: (last: Revision) => void;
  /**
   * Maximum total size of the changes that are copied before compaction so that slow watchers can
   * still read them. When this limit is exceeded, the oldest copies are dropped.
   */
  readonly keptBytesMax: number;
};

export class ChangeLog {
  readonly table: KeyTable;
  readonly #options: ChangeLogOptions;
  /** The oldest revision that any watcher needs, or null if there are no watchers. */
  #neededFrom: Revision | null = null;
  #first: Revision;
  /** The copied revisions in ascending order. Entries before `#keptBegin` have been dropped. */
  #kept: (KeptRevision | null)[] = [];
  #keptBegin = 0;
  #keptBytes = 0;

  constructor(table: KeyTable, options: ChangeLogOptions) {
    this.table = table;
    this.#options = options;
    this.#first = table.firstKnownRevision;
    table.beforeCompaction = (revision) => this.#keep(revision);
  }

  /**
   * The oldest revision from which existing watchers can resume without missing changes. The store
   * itself may already have compacted this revision.
   */
  get first(): Revision {
    return this.#first;
  }

  get keptBytes(): number {
    return this.#keptBytes;
  }

  /** Records that a new watcher needs the changes starting at this revision. */
  need(revision: Revision): void {
    if (this.#neededFrom === null || revision < this.#neededFrom) this.#neededFrom = revision;
  }

  /**
   * Drops the copied changes that are older than `revision`, because no watcher needs those changes
   * anymore. Pass null if there are no watchers left.
   */
  releaseBefore(revision: Revision | null): void {
    this.#neededFrom = revision;
    while (this.#keptBytes > 0 && (revision === null || this.#oldest.revision < revision))
      this.#dropOldest();
  }

  /**
   * Yields the changed keys of each revision, starting at `from`. The store must not change during
   * the iteration.
   */
  *keysFrom(from: Revision): Generator<{ revision: Revision; keys: readonly string[] }> {
    for (let at = this.#findKept(from); at < this.#kept.length; at++) {
      const { revision, changes } = this.#kept[at]!;
      yield { revision, keys: changes.map(({ key }) => key) };
    }
    const { table } = this;
    for (let at = table.findChange(previousRevision(from)); at < table.changesEnd;) {
      const revision = table.revisionAt(at);
      const keys: string[] = [];
      for (; at < table.changesEnd && table.revisionAt(at) === revision; at++)
        keys.push(table.keyAt(at));
      yield { revision, keys };
    }
  }

  /**
   * Returns one part of a revision's changes, filtered by `isWanted`. The changes are views that
   * are valid only until the store changes.
   */
  changesAt(
    revision: Revision,
    part: PartRequest,
    isWanted: (key: string) => boolean,
  ): RevisionPart {
    const { table } = this;
    const found = this.#kept[this.#findKept(revision)];
    const kept = found?.revision === revision ? found : null;
    const first = kept === null ? table.findChange(previousRevision(revision)) : 0;
    const changes: KeyVersion[] = [];
    let bytes = 0;
    let at = kept === null ? first + part.position : countBelow(kept.positions, part.position);
    for (let count = 0; ; count++, at++) {
      const isEnd =
        kept === null
          ? at >= table.changesEnd || table.revisionAt(at) !== revision
          : at === kept.changes.length;
      if (isEnd) return { changes, bytes, next: null };
      const key = kept?.changes[at]?.key ?? table.keyAt(at);
      // Each part takes a round trip, so a large message's delete stays with its put.
      const isFull = bytes >= part.bytesMax && key !== changes.at(-1)?.key;
      if (count >= part.changesMax || isFull)
        return { changes, bytes, next: kept?.positions[at] ?? at - first };
      if (!isWanted(key)) continue;
      if (kept === null && table.isStubAt(at)) continue;
      const change = kept?.changes[at] ?? table.changeAt(at);
      for (const event of part.takesJoined ? [change] : splitChange(change)) {
        changes.push(event);
        bytes += watchEventBytesMax(event);
      }
    }
  }

  /**
   * Copies the changes that watchers still need. Called just before the table compacts the changes
   * up to revision `last`.
   */
  #keep(last: Revision): void {
    if (this.#neededFrom === null || last < this.#neededFrom) return;
    this.#options.beforeCompaction?.(last);
    const { table } = this;
    let at = table.findChange(previousRevision(this.#neededFrom));
    for (let first = at; at < table.changesEnd && table.revisionAt(at) <= last; at++) {
      const revision = table.revisionAt(at);
      if (revision !== table.revisionAt(first)) first = at;
      // A watcher cannot use an incomplete revision. If the first changes of a revision have
      // already been dropped, skip the rest of that revision too.
      if (revision < this.#first || !this.#options.isNeeded(table.keyAt(at), revision)) continue;
      if (!table.isStubAt(at)) this.#add(table.changeAt(at), at - first);
      while (this.#keptBytes > this.#options.keptBytesMax) this.#dropOldest();
    }
  }

  #add(change: KeyVersion, position: number): void {
    const { revision } = change;
    if (this.#kept.at(-1)?.revision !== revision)
      this.#kept.push({ revision, changes: [], positions: [], bytes: 0 });
    const kept = this.#kept.at(-1)!;
    const bytes = watchEventBytesMax(change) + copyOverheadBytes;
    kept.changes.push({ ...change, value: change.value?.slice() ?? null });
    kept.positions.push(position);
    kept.bytes += bytes;
    this.#keptBytes += bytes;
  }

  get #oldest(): KeptRevision {
    return this.#kept[this.#keptBegin]!;
  }

  #dropOldest(): void {
    const { revision, bytes } = this.#oldest;
    this.#first = nextRevision(revision);
    this.#keptBytes -= bytes;
    this.#kept[this.#keptBegin++] = null;
    if (2 * this.#keptBegin < this.#kept.length) return;
    this.#kept = this.#kept.slice(this.#keptBegin);
    this.#keptBegin = 0;
  }

  /** Returns the index of the first item in `#kept` whose revision is at least `revision`. */
  #findKept(revision: Revision): number {
    let low = this.#keptBegin;
    let high = this.#kept.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#kept[middle]!.revision < revision) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function countBelow(ascending: readonly number[], limit: number): number {
  const at = ascending.findIndex((number) => number >= limit);
  return at < 0 ? ascending.length : at;
}

/** Approximate memory overhead of the objects that hold one copied change. */
const copyOverheadBytes = 256;
