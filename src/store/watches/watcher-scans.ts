/**
 * Determines which revisions each watcher should receive. The node does not scan the changes
 * separately for each watcher. Instead, all watchers share two scans.
 *
 * The first scan serves the up-to-date watchers by reading new changes as the store applies them.
 * The second scan serves lagging watchers and starts at the lowest revision that any of those
 * watchers needs. Each lagging watcher joins when the scan reaches that watcher's revision. A
 * watcher adds no cost unless a changed key matches the watcher's filters.
 */
import {
  maxRevision,
  minRevision,
  nextRevision,
  noRevision,
  type Revision,
} from "../../base/ids.ts";
import { FilterIndex, filterBytesOf, type KeyFilter } from "../../operations/key-filter.ts";
import { watcherLimits } from "../../operations/watch-messages.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { ChangeLog, type PartRequest, type RevisionPart } from "./change-log.ts";
import { FilterList } from "./filter-list.ts";
import { PackedFilters, packedFiltersMin } from "./packed-filters.ts";
import { TurnShare } from "./turn-share.ts";
import type { Watcher } from "./watcher.ts";

export type PartLimits = Omit<PartRequest, "takesJoined">;

export class WatcherScans {
  /** Limits the work of each turn, both for the scans and for sending what they have found. */
  readonly share: TurnShare;
  readonly #index = new FilterIndex<Watcher>();
  /** The watchers with packed filters, which are not in `#index`. */
  readonly #packed = new Map<Watcher, PackedFilters>();
  readonly #current = new Set<Watcher>();
  /** The lagging watchers that have space in their queues. */
  readonly #catchingUp = new Set<Watcher>();
  /**
   * Called when there are new events for a watcher, or when changes that the watcher still needed
   * have been compacted.
   */
  readonly #onDue: (watcher: Watcher) => void;
  readonly #keptBytesMax: number;
  #log: ChangeLog;
  /**
   * `#head` is the next revision to scan on behalf of the up-to-date watchers. `#tail` is the same
   * for the lagging watchers.
   */
  #head: Revision;
  #tail = noRevision;
  #filterCount = 0;
  #filterBytes = 0;

  constructor(table: KeyTable, keptBytesMax: number, onDue: (watcher: Watcher) => void) {
    this.share = new TurnShare(table);
    this.#keptBytesMax = keptBytesMax;
    this.#onDue = onDue;
    this.#log = this.#logOf(table);
    this.#head = nextRevision(table.revision);
  }

  get filterCount(): number {
    return this.#filterCount;
  }

  /** Total length of the keys and prefixes of all filters. */
  get filterBytes(): number {
    return this.#filterBytes;
  }

  get keptBytes(): number {
    return this.#log.keptBytes;
  }

  /**
   * Synchronizes the scans with the store's current key table. Call this first in each replica
   * turn, because installing a snapshot replaces the table.
   */
  follow(table: KeyTable): void {
    if (table !== this.#log.table) {
      this.#log = this.#logOf(table);
      this.#log.need(table.firstKnownRevision);
    }
    if (this.#head < this.#log.first) {
      for (const watcher of this.#current) {
        watcher.nextToScan = this.nextToScan(watcher);
        this.#catchingUp.add(watcher);
      }
      this.#current.clear();
    }
    if (this.#current.size === 0) this.#head = nextRevision(table.revision);
  }

  /**
   * Adds a watcher. The key table must still contain all changes from the watcher's position
   * onward.
   */
  add(watcher: Watcher): void {
    this.#log.need(watcher.nextToScan);
    this.#catchingUp.add(watcher);
  }

  remove(watcher: Watcher): void {
    this.setFilters(watcher, []);
    this.#current.delete(watcher);
    this.#catchingUp.delete(watcher);
  }

  /**
   * Replaces a watcher's filters. Clients only ever narrow their filters, so revisions that were
   * already scanned need no rescan.
   */
  setFilters(watcher: Watcher, filters: readonly KeyFilter[] | FilterList): void {
    if (watcher.filters instanceof PackedFilters) this.#packed.delete(watcher);
    else for (const filter of watcher.filters) this.#index.delete(filter, watcher);
    const isMany = filters instanceof FilterList && filters.length >= packedFiltersMin;
    const packed = isMany ? new PackedFilters(filters) : null;
    const indexed = isMany ? [] : [...filters];
    for (const filter of indexed) this.#index.add(filter, watcher);
    if (packed !== null) this.#packed.set(watcher, packed);
    this.#filterCount += filters.length - watcher.filters.length;
    this.#filterBytes += filterBytesOf(filters) - filterBytesOf(watcher.filters);
    watcher.filters = packed ?? indexed;
  }

  /**
   * Returns the watchers whose filters match the key. They are returned as several sets, which may
   * overlap.
   */
  #find(key: string): readonly ReadonlySet<Watcher>[] {
    const groups = this.#index.find(key);
    let selected: Set<Watcher> | undefined;
    if (this.#packed.size === 0) return groups;
    for (const [watcher, filters] of this.#packed)
      if (filters.selects(key)) selected = (selected ?? new Set<Watcher>()).add(watcher);
    return selected === undefined ? groups : [...groups, selected];
  }

  /** Resumes scanning changes for a lagging watcher once its queue is no more than half full. */
  onAcknowledged(watcher: Watcher): void {
    if (!this.#current.has(watcher) && 2 * watcher.queueLength <= watcherLimits.queueMax)
      this.#catchingUp.add(watcher);
  }

  nextToScan(watcher: Watcher): Revision {
    const { nextToScan } = watcher;
    return this.#current.has(watcher) ? maxRevision(nextToScan, this.#head) : nextToScan;
  }

  /** Returns true if there are unsent changes that the watcher needs, or may need. */
  isBehind(watcher: Watcher): boolean {
    return watcher.unsent(0) !== undefined || this.nextToScan(watcher) <= this.#log.table.revision;
  }

  hasLostChanges(watcher: Watcher): boolean {
    return this.#firstNeeded(watcher) < this.#log.first;
  }

  changesFor(
    watcher: Watcher,
    revision: Revision,
    limits: PartLimits,
    onRead: () => void,
  ): RevisionPart {
    const part = { ...limits, takesJoined: watcher.takesJoined };
    return this.#log.changesAt(revision, part, (key) => {
      onRead();
      if (watcher.filters instanceof PackedFilters) return watcher.filters.selects(key);
      return this.#index.find(key).some((group) => group.has(watcher));
    });
  }

  /** Frees the copies of compacted changes, except for those that one of `watchers` still needs. */
  release(watchers: Iterable<Watcher>): void {
    let first: Revision | null = null;
    for (const watcher of watchers) {
      const needed = this.#firstNeeded(watcher);
      first = minRevision(first ?? needed, needed);
    }
    this.#log.releaseBefore(first === null ? null : minRevision(first, this.#head));
  }

  /**
   * Advances both scans by one replica turn's worth of work. Returns true if either scan has more
   * to do.
   */
  advance(): boolean {
    const end = nextRevision(this.#log.table.revision);
    if (this.#head < end) this.#head = this.#scan(this.#current, this.#head, end);
    if (this.#catchingUp.size > 0) this.#catchUp();
    return this.#head < end || this.#catchingUp.size > 0;
  }

  /**
   * Advances the scan for lagging watchers. To avoid starving any watcher, the scan always runs to
   * the newest revision before it restarts at an older one. Nearly up-to-date watchers, which
   * include most new watchers, are served separately and do not have to wait for this scan.
   */
  #catchUp(): void {
    for (const watcher of this.#catchingUp) {
      if (!this.hasLostChanges(watcher)) continue;
      this.#catchingUp.delete(watcher);
      this.#onDue(watcher);
    }
    this.#scanLagging(this.#head - watcherLimits.nearlyCurrentRevisions);
    const next = this.#scanLagging(this.#tail);
    this.#tail = next < this.#head ? next : noRevision;
  }

  /**
   * Scans on behalf of the lagging watchers whose position is at least `lowest`. Returns the next
   * revision to scan.
   */
  #scanLagging(lowest: number): Revision {
    const readers = new Set([...this.#catchingUp].filter(({ nextToScan }) => nextToScan >= lowest));
    let from = this.#head;
    for (const { nextToScan } of readers) from = minRevision(from, nextToScan);
    const next = this.#scan(readers, from, this.#head);
    for (const watcher of readers) {
      watcher.nextToScan = maxRevision(watcher.nextToScan, next);
      if (watcher.nextToScan < this.#head) continue;
      this.#catchingUp.delete(watcher);
      this.#current.add(watcher);
      watcher.isResponseDue = true;
      this.#onDue(watcher);
    }
    return next;
  }

  /**
   * Offers each revision from `from` up to but excluding `end` to the matching watchers in
   * `readers`. A watcher whose queue is full is removed from `readers`. Returns the next revision
   * to scan.
   */
  #scan(readers: Set<Watcher>, from: Revision, end: Revision): Revision {
    let steps = 0;
    for (const { revision, keys } of this.#log.keysFrom(from)) {
      if (revision >= end || readers.size === 0) break;
      if (steps >= this.share.scale * watcherLimits.scanStepsPerTurn) return revision;
      steps += keys.length * (1 + this.#packed.size / 8);
      const groups = new Set<ReadonlySet<Watcher>>();
      for (const key of keys) for (const group of this.#find(key)) groups.add(group);
      for (const group of groups) {
        const [fewer, more] = group.size < readers.size ? [group, readers] : [readers, group];
        steps += fewer.size;
        for (const watcher of fewer) {
          if (revision < watcher.nextToScan || !more.has(watcher)) continue;
          this.#onDue(watcher);
          if (watcher.offer(revision)) continue;
          readers.delete(watcher);
          this.#catchingUp.delete(watcher);
        }
      }
    }
    return end;
  }

  #firstNeeded(watcher: Watcher): Revision {
    return watcher.firstQueued ?? this.nextToScan(watcher);
  }

  #logOf(table: KeyTable): ChangeLog {
    const isNeeded = (key: string, revision: Revision): boolean =>
      this.#find(key).some((group) => {
        for (const watcher of group) if (this.#firstNeeded(watcher) <= revision) return true;
        return false;
      });
    // The change log may not have room to copy the revisions that the store is about to compact.
    // Scan them first to find out which up-to-date watchers need them. If the revisions are then
    // lost, the other watchers are not affected.
    const beforeCompaction = (last: Revision): void => {
      while (this.#current.size > 0 && this.#head >= table.firstKnownRevision && this.#head <= last)
        this.#head = this.#scan(this.#current, this.#head, nextRevision(last));
    };
    return new ChangeLog(table, { isNeeded, beforeCompaction, keptBytesMax: this.#keptBytesMax });
  }
}
