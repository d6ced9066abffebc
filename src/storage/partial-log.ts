/**
 * A log with missing entries. It holds the readable part of a damaged journal while the rest is
 * being fetched (docs/internals/file-format.md, "Repair").
 *
 *     base         known entries                         last
 *     (3, t1)      4 t1   5 t1    -      -     8 t2      (9, t2), only index and term are known
 *                                 `----gap----´   `nextKnown of the gap
 *
 * `nextKnown` is the first entry after a gap whose index and term are known. By the Log Matching
 * Property (Raft paper §5.3), all logs that contain this entry have the same entries before it. So
 * any such log can fill the gap, and no other log can.
 */
import { assert, must } from "../base/assert.ts";
import {
  indexAfter,
  indexBefore,
  type LogIndex,
  maxIndex,
  noIndex,
  noTerm,
  type Term,
} from "../base/ids.ts";
import { type TermRange, termRangesMax } from "../raft/log.ts";
import type { Entry, EntryId } from "../raft/types.ts";

/**
 * Maximum number of missing entries in a partial log. Each missing entry takes up memory, and a
 * corrupt header could imply an arbitrarily large gap.
 */
export const gapEntriesMax = 2 ** 24;

/**
 * The entry just before the log. `term` is null if it is unknown, in which case a snapshot must
 * cover the entry.
 */
type PartialBase = { readonly index: LogIndex; readonly term: Term | null };

/**
 * A range of missing entries, `from` through `to` inclusive. `nextKnown` is at index `to + 1`, or
 * at `to` if the gap reaches the end of the log.
 */
type Gap = {
  readonly previous: PartialBase;
  readonly from: LogIndex;
  readonly to: LogIndex;
  readonly nextKnown: EntryId;
};

type GapEnd = Pick<Gap, "to" | "nextKnown"> & { ranges: readonly TermRange[] | null };

/**
 * Information about a damaged range of the journal, inferred from the records before and after it.
 */
export type DamageBounds = {
  readonly termBefore: Term;
  readonly termAfter: Term;
  readonly mayHaveReplaced: boolean;
};

export class PartialLog {
  base: PartialBase;
  last: EntryId;
  /** A lower bound on the commit index. */
  commitIndex: LogIndex;
  #slots: (Entry | null)[] = [];
  /** Where the search for the first gap starts. No entry before this index is missing. */
  #searchFrom: LogIndex;
  /**
   * The end of the first gap. It is cached because a large gap is filled from the front in many
   * steps.
   */
  #firstGapEnd: GapEnd | null = null;

  constructor(base: EntryId, commitIndex: LogIndex) {
    this.base = toEntryId(base);
    this.last = toEntryId(base);
    this.commitIndex = commitIndex;
    this.#searchFrom = indexAfter(base.index);
  }

  termAt(index: LogIndex): Term | null {
    if (index === this.last.index) return this.last.term;
    if (index === this.base.index) return this.base.term;
    return this.entryAt(index)?.term ?? null;
  }

  entryAt(index: LogIndex): Entry | null {
    return this.#slots[index - this.base.index - 1] ?? null;
  }

  /** The first gap, or null if no entry after the base is missing. */
  get gap(): Gap | null {
    const { last, base } = this;
    let from = maxIndex(this.#searchFrom, indexAfter(base.index));
    while (from <= last.index && this.entryAt(from) !== null) from = indexAfter(from);
    this.#searchFrom = from;
    if (from > last.index) return null;
    if (this.#firstGapEnd === null || this.#firstGapEnd.to < from)
      this.#firstGapEnd = this.#findGapEnd(from);
    const { to, nextKnown } = this.#firstGapEnd;
    const before = indexBefore(from);
    return { previous: { index: before, term: this.termAt(before) }, from, to, nextKnown };
  }

  #findGapEnd(from: LogIndex): GapEnd {
    const { last } = this;
    let to = from;
    while (to < last.index && this.entryAt(indexAfter(to)) === null) to = indexAfter(to);
    if (to === last.index) return { to, nextKnown: last, ranges: null };
    return {
      to,
      nextKnown: toEntryId(must(this.entryAt(indexAfter(to)), "the gap ends before a known entry")),
      ranges: null,
    };
  }

  /**
   * The index ranges and terms of the known entries after the first gap. Before a peer sends the
   * missing entries, it compares these ranges with its own log to check that the two logs match. A
   * single entry would not be enough for the comparison, because the peer might not have that
   * entry.
   */
  get knownEntries(): readonly TermRange[] {
    if (this.gap === null) return [];
    const end = must(this.#firstGapEnd, "a gap has an end");
    end.ranges ??= this.#termRangesFrom(end.nextKnown.index);
    return end.ranges;
  }

  #termRangesFrom(first: LogIndex): readonly TermRange[] {
    const { last } = this;
    const ranges: TermRange[] = [];
    let index = first;
    while (index <= last.index && ranges.length < termRangesMax) {
      const term = this.termAt(index);
      const from = index;
      while (index < last.index && this.termAt(indexAfter(index)) === term)
        index = indexAfter(index);
      if (term !== null) ranges.push({ from, to: index, term });
      index = indexAfter(index);
    }
    if (ranges.at(-1)?.to === last.index) return ranges;
    return [...ranges, { from: last.index, to: last.index, term: last.term }];
  }

  get missingCount(): number {
    return this.#slots.filter((entry) => entry === null).length;
  }

  /** All entries. The log must not have any gaps. */
  get entries(): readonly Entry[] {
    return this.#slots.map((entry) => must(entry, "the log has no gap"));
  }

  get entriesBeforeGap(): readonly Entry[] {
    const { gap, base } = this;
    const count = gap === null ? this.#slots.length : gap.from - base.index - 1;
    return this.#slots.slice(0, count).map((entry) => must(entry, "the gap begins later"));
  }

  // Updates made while reading the journal.

  /** Appends an entry, overwriting any entry at the same index and all later ones. */
  append(entry: Entry): void {
    assert(entry.index <= indexAfter(this.last.index), "the entry is at most one after the last");
    if (entry.index <= this.base.index) {
      const before = indexBefore(entry.index);
      this.base = { index: before, term: before === noIndex ? noTerm : null };
    }
    this.#slots.length = entry.index - this.base.index - 1;
    this.#slots.push(entry);
    this.last = toEntryId(entry);
    this.#invalidateGap(entry.index);
  }

  /**
   * Removes the oldest entries for as long as `canDrop` returns true. The log must not have any
   * gaps.
   */
  dropOldest(canDrop: (entry: Entry) => boolean): void {
    let count = 0;
    while (count < this.#slots.length && canDrop(must(this.#slots[count], "the log has no gap")))
      count += 1;
    if (count === 0) return;
    this.base = toEntryId(this.#slots[count - 1]!);
    this.#slots.splice(0, count);
  }

  /**
   * Resumes the log after a damaged range of the journal. `last` is the log's last entry at the end
   * of that range.
   *
   * Unreadable records inside the range may have overwritten earlier entries. The earlier entries
   * are therefore kept only if one of these conditions holds:
   *
   * - The next batch header's `overwrittenCount` shows that no entry was overwritten.
   * - The entries were already committed.
   * - The log contains `last` (Log Matching).
   * - The current term after the range equals the term of the last entry before the range. All
   *   entries in the range then came from that term's leader, and a leader never overwrites its own
   *   entries (Leader Append-Only).
   */
  resumeAfterDamage(last: EntryId, bounds: DamageBounds): void {
    const containsLast = this.termAt(last.index) === last.term;
    const hasSingleLeader =
      this.last.term === bounds.termAfter && bounds.termBefore === bounds.termAfter;
    const isUnchanged = containsLast || !bounds.mayHaveReplaced || hasSingleLeader;
    const kept =
      isUnchanged && (containsLast || last.index >= this.last.index)
        ? last.index
        : this.commitIndex;
    this.last = toEntryId(last);
    if (last.index < this.base.index) this.base = this.last;
    const length = last.index - this.base.index;
    this.#slots.length = Math.min(this.#slots.length, Math.max(0, kept - this.base.index), length);
    while (this.#slots.length < length) this.#slots.push(null);
    this.#invalidateGap(indexAfter(this.base.index));
  }

  /**
   * Adds the entries that were recovered from a damaged part of the journal. Call this method only
   * if no entry was overwritten in that part.
   */
  addRecovered(entries: readonly Entry[]): void {
    this.#firstGapEnd = null;
    for (const entry of entries) {
      const at = entry.index - this.base.index - 1;
      if (this.#slots[at] === null) this.#slots[at] = entry;
    }
  }

  /** Discards all entries and restarts the log after `base`, the last entry of a snapshot. */
  resetTo(base: EntryId): void {
    this.base = toEntryId(base);
    this.last = toEntryId(base);
    this.#slots = [];
    this.commitIndex = maxIndex(this.commitIndex, base.index);
    this.#firstGapEnd = null;
    this.#searchFrom = indexAfter(base.index);
  }

  // Methods that update the log from other nodes' responses.

  /**
   * Fills the gap with entries from a log that contains `nextKnown`. Returns false if their indexes
   * or terms do not fit the gap.
   */
  fillGap({ from, to, nextKnown, previous }: Gap, entries: readonly Entry[]): boolean {
    const [first] = entries;
    if (first === undefined || first.index < from) return false;
    let index = first.index;
    let term = previous.term ?? 0;
    for (const entry of entries) {
      if (entry.index !== index || index > to) return false;
      if (entry.term < term || entry.term > nextKnown.term) return false;
      if (entry.index === nextKnown.index && entry.term !== nextKnown.term) return false;
      term = entry.term;
      index = indexAfter(index);
    }
    for (const entry of entries) this.#slots[entry.index - this.base.index - 1] = entry;
    if (first.index > from) this.#firstGapEnd = null;
    return true;
  }

  /**
   * Resolves a conflict with a peer. The peer has committed `committedEntry`, but this log has a
   * different entry at the same index. The local entry and all later entries can therefore never be
   * committed.
   *
   * The method keeps only this log's committed entries. The log then ends at `committedEntry`, and
   * the entries after the kept prefix are marked as missing.
   */
  truncateConflict(committedEntry: EntryId): void {
    assert(committedEntry.index > this.commitIndex, "committed entries are equal in all logs");
    const kept = this.commitIndex;
    this.last = toEntryId(committedEntry);
    const length = committedEntry.index - this.base.index;
    this.#slots.length = Math.min(length, Math.max(0, kept - this.base.index));
    while (this.#slots.length < length) this.#slots.push(null);
    this.commitIndex = committedEntry.index;
    this.#invalidateGap(indexAfter(this.base.index));
  }

  /**
   * Discards all entries after the log's base. Call this when a peer reports that those entries
   * have diverged from the committed log, which means that they can never be committed.
   */
  truncateToBase(): void {
    const { index, term } = this.base;
    this.resetTo({ index, term: must(term, "the term of a compared base is known") });
  }

  /**
   * Moves the log's base to `end`, the last entry of a snapshot. The entries after `end` are
   * normally kept. They are discarded if the log has a different term at the index of `end`, or if
   * the next known entry has a lower term than `end`.
   *
   * If this log is missing the entry at the index of `end`, we cannot tell whether the next entry
   * really follows `end`. The next entry is then marked as missing too. Fetching it from a peer
   * will verify that this log matches the peer's log.
   */
  rebaseOnSnapshot(end: EntryId): void {
    if (end.index >= this.last.index) return this.resetTo(end);
    const term = this.termAt(end.index);
    if (term !== null && term !== end.term) return this.resetTo(end);
    if (this.#firstKnownTermAfter(end.index) < end.term) return this.resetTo(end);
    const between = this.base.index - end.index;
    const unknown = new Array<Entry | null>(Math.max(0, between)).fill(null);
    this.#slots = between > 0 ? unknown.concat(this.#slots) : this.#slots.slice(-between);
    this.base = toEntryId(end);
    if (term === null && between <= 0) this.#slots[0] = null;
    this.commitIndex = maxIndex(this.commitIndex, end.index);
    this.#firstGapEnd = null;
    this.#searchFrom = indexAfter(end.index);
  }

  /** Returns the term of the first known entry after `index`. The last entry is always known. */
  #firstKnownTermAfter(index: LogIndex): Term {
    let next = indexAfter(index);
    while (next < this.last.index && this.termAt(next) === null) next = indexAfter(next);
    return must(this.termAt(next), "the term of the last entry is known");
  }

  #invalidateGap(from: LogIndex): void {
    this.#firstGapEnd = null;
    if (from < this.#searchFrom) this.#searchFrom = from;
  }
}

const toEntryId = ({ index, term }: EntryId): EntryId => ({ index, term });

/** Returns all gaps in order. */
export function listGaps(log: PartialLog): readonly { from: LogIndex; to: LogIndex }[] {
  const gaps: { from: LogIndex; to: LogIndex }[] = [];
  for (let index = indexAfter(log.base.index); index <= log.last.index; index = indexAfter(index)) {
    if (log.entryAt(index) !== null) continue;
    const open = gaps.at(-1);
    if (open !== undefined && open.to === indexBefore(index)) open.to = index;
    else gaps.push({ from: index, to: index });
  }
  return gaps;
}
