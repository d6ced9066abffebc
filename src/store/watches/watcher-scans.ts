/**
 * Finds the revisions that each watcher is to receive, by two scans of the changes that all watchers share. One scan follows
 * the store, for the watchers that are current. The other scan serves lagging watchers: it begins at the lowest
 * revision, and includes each watcher whose revision it reaches. A watcher costs nothing unless a key matches it.
 */
import {
  maxRevision,
  minRevision,
  nextRevision,
  noRevision,
  type Revision,
} from "../../base/ids.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { FilterIndex, filterBytesOf, type KeyFilter } from "../operations/key-filter.ts";
import { watcherLimits } from "../operations/watch-messages.ts";
import { ChangeLog, type PartRequest, type RevisionPart } from "./change-log.ts";
import { FilterList } from "./filter-list.ts";
import { PackedFilters, packedFiltersMin } from "./packed-filters.ts";
import type { Watcher } from "./watcher.ts";

export class WatcherScans {
  readonly #index = new FilterIndex<Watcher>();
  /** The watchers whose filters are not in the index. */
  readonly #packed = new Map<Watcher, PackedFilters>();
  readonly #current = new Set<Watcher>();
  /** The lagging watchers that have room in their queue. */
  readonly #catchingUp = new Set<Watcher>();
  /** Called when a watcher has something new to send, or has lost changes. */
  readonly #onDue: (watcher: Watcher) => void;
  readonly #keptBytesMax: number;
  #log: ChangeLog;
  /** Next revision of the scan for the current watchers, and of the one for the lagging ones. */
  #head: Revision;
  #tail = noRevision;
  #filterCount = 0;
  #filterBytes = 0;

  constructor(table: KeyTable, keptBytesMax: number, onDue: (watcher: Watcher) => void) {
    this.#keptBytesMax = keptBytesMax;
    this.#onDue = onDue;
    this.#log = this.#logOf(table);
    this.#head = nextRevision(table.revision);
  }

  get filterCount(): number {
    return this.#filterCount;
  }

  /** Total length of the keys and prefixes of the filters. */
  get filterBytes(): number {
    return this.#filterBytes;
  }

  get keptBytes(): number {
    return this.#log.keptBytes;
  }

  /** Call it before anything else in a turn: a received snapshot replaces the table. */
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

  /** The table must have the changes from the watcher's position on. */
  add(watcher: Watcher): void {
    this.#log.need(watcher.nextToScan);
    this.#catchingUp.add(watcher);
  }

  remove(watcher: Watcher): void {
    this.setFilters(watcher, []);
    this.#current.delete(watcher);
    this.#catchingUp.delete(watcher);
  }

  /** A client only narrows the filters of a watcher, so what was scanned stays complete. */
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

  /** Groups that together have all watchers of the key. */
  #find(key: string): readonly ReadonlySet<Watcher>[] {
    const groups = this.#index.find(key);
    let selected: Set<Watcher> | undefined;
    if (this.#packed.size === 0) return groups;
    for (const [watcher, filters] of this.#packed)
      if (filters.selects(key)) selected = (selected ?? new Set<Watcher>()).add(watcher);
    return selected === undefined ? groups : [...groups, selected];
  }

  /** A lagging watcher continues when half of its queue is free. */
  onAcknowledged(watcher: Watcher): void {
    if (!this.#current.has(watcher) && 2 * watcher.queueLength <= watcherLimits.queueMax)
      this.#catchingUp.add(watcher);
  }

  nextToScan(watcher: Watcher): Revision {
    const { nextToScan } = watcher;
    return this.#current.has(watcher) ? maxRevision(nextToScan, this.#head) : nextToScan;
  }

  hasLostChanges(watcher: Watcher): boolean {
    return this.#firstNeeded(watcher) < this.#log.first;
  }

  changesFor(
    watcher: Watcher,
    revision: Revision,
    part: PartRequest,
    onRead: () => void,
  ): RevisionPart {
    return this.#log.changesAt(revision, part, (key) => {
      onRead();
      if (watcher.filters instanceof PackedFilters) return watcher.filters.selects(key);
      return this.#index.find(key).some((group) => group.has(watcher));
    });
  }

  /** Frees the compacted changes that none of these watchers needs. */
  release(watchers: Iterable<Watcher>): void {
    let first: Revision | null = null;
    for (const watcher of watchers) {
      const needed = this.#firstNeeded(watcher);
      first = minRevision(first ?? needed, needed);
    }
    this.#log.releaseBefore(first === null ? null : minRevision(first, this.#head));
  }

  /** Continues both scans for one turn. Returns whether a scan has work left. */
  advance(): boolean {
    const end = nextRevision(this.#log.table.revision);
    if (this.#head < end) this.#head = this.#scan(this.#current, this.#head, end);
    if (this.#catchingUp.size > 0) this.#catchUp();
    return this.#head < end || this.#catchingUp.size > 0;
  }

  /**
   * The scan reaches the newest revision before it restarts for a watcher behind it, so no watcher
   * starves. Nearly current watchers, such as most new ones, do not wait for this scan.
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

  /** Scans for the lagging watchers whose position is at least `lowest`. Returns the next revision. */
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

  /** Offers the revisions from `from` to before `end` to the readers, and removes those that are full. Returns the next revision. */
  #scan(readers: Set<Watcher>, from: Revision, end: Revision): Revision {
    let steps = 0;
    for (const { revision, keys } of this.#log.keysFrom(from)) {
      if (revision >= end || readers.size === 0) break;
      if (steps >= watcherLimits.scanStepsPerTurn) return revision;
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
    // If the copies of these revisions do not fit, only the watchers that need them lose changes.
    const beforeCompaction = (last: Revision): void => {
      while (this.#current.size > 0 && this.#head >= table.firstKnownRevision && this.#head <= last)
        this.#head = this.#scan(this.#current, this.#head, nextRevision(last));
    };
    return new ChangeLog(table, { isNeeded, beforeCompaction, keptBytesMax: this.#keptBytesMax });
  }
}
