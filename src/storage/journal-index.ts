/**
 * A sparse in-memory index from log indexes to positions in the journal's segments. The leader uses
 * it to read entries back for a lagging follower, and to measure how far that follower is behind.
 */
import type { LogIndex } from "../base/ids.ts";
import { type ReadPosition, startOfFile } from "./record-reader.ts";

/** Minimum distance between seek points. A segment from before a restart has only its start. */
export const seekPointBytes = 256 << 10;

/**
 * A position at which reading can start, and the last log index when the journal ended there. Every
 * entry with a higher index comes after that position, even if entries have been overwritten since.
 */
type SeekPoint = { readonly position: ReadPosition; readonly lastIndex: LogIndex };

export type IndexedSegment = {
  /** The file's current name, which changes when the segment is closed. */
  name: string;
  /** The total size of the earlier segments, including those removed since startup. */
  readonly start: number;
  bytes: number;
  lastIndex: LogIndex;
  readonly points: SeekPoint[];
};

export type JournalPlace = { readonly segment: IndexedSegment; readonly position: ReadPosition };

export class JournalIndex {
  /** The segments on disk, oldest first. The last one is the active segment. */
  readonly #segments: IndexedSegment[] = [];

  get active(): IndexedSegment {
    return this.#segments[this.#segments.length - 1]!;
  }

  get oldestClosed(): IndexedSegment | null {
    return this.#segments.length > 1 ? this.#segments[0]! : null;
  }

  get closed(): readonly IndexedSegment[] {
    return this.#segments.slice(0, -1);
  }

  /** The index of the last entry before the oldest segment. */
  get baseIndex(): LogIndex {
    return this.#segments[0]!.points[0]!.lastIndex;
  }

  /** The total size of the segments on disk. */
  get bytes(): number {
    return this.#end - this.#segments[0]!.start;
  }

  get #end(): number {
    return this.#segments.length === 0 ? 0 : this.active.start + this.active.bytes;
  }

  /** Adds a segment that was started when the log ended at `previous`. */
  addSegment(
    previous: LogIndex,
    { name, bytes, lastIndex }: Pick<IndexedSegment, "name" | "bytes" | "lastIndex">,
  ): void {
    const points = [{ position: startOfFile, lastIndex: previous }];
    this.#segments.push({ name, start: this.#end, bytes, lastIndex, points });
  }

  removeOldest(): void {
    this.#segments.shift();
  }

  /** Records the new end of the active segment, and the last log index up to there. */
  onAppended(
    written: Omit<ReadPosition, "offset"> & { readonly end: number },
    lastIndex: LogIndex,
  ): void {
    const { active } = this;
    const { points } = active;
    const { end, previousChecksum, headerChecksum } = written;
    active.bytes = end;
    active.lastIndex = lastIndex;
    if (end - points[points.length - 1]!.position.offset < seekPointBytes) return;
    points.push({ position: { offset: end, previousChecksum, headerChecksum }, lastIndex });
  }

  /** Returns where to start reading the entries after `index`, which is at least `baseIndex`. */
  seek(index: LogIndex): JournalPlace {
    const { segment, at } = this.#find(index);
    return { segment, position: segment.points[at]!.position };
  }

  /**
   * Returns where reading continues from `place`, which is in a later segment if `place` is at the
   * end of its segment or that segment has been removed. Returns null at the end of the journal.
   */
  resume(place: JournalPlace): JournalPlace | null {
    const { segment, position } = place;
    if (position.offset < segment.bytes && segment.start >= this.#segments[0]!.start) return place;
    const next = this.#segments.find(({ start }) => start > segment.start);
    return next === undefined ? null : { segment: next, position: startOfFile };
  }

  /**
   * Estimates how much of the journal follows the entry at `index`. The entries between two seek
   * points are assumed to be equally large.
   */
  bytesAfter(index: LogIndex): number {
    if (index < this.baseIndex) return this.bytes;
    const { segment, at } = this.#find(index);
    const { position, lastIndex } = segment.points[at]!;
    const next = segment.points[at + 1];
    const entries = (next ?? segment).lastIndex - lastIndex;
    const share = index - lastIndex < entries ? (index - lastIndex) / entries : 1;
    const bytes = (next?.position.offset ?? segment.bytes) - position.offset;
    return this.#end - (segment.start + position.offset + share * bytes);
  }

  #find(index: LogIndex): { readonly segment: IndexedSegment; readonly at: number } {
    const isBefore = ({ lastIndex }: SeekPoint): boolean => lastIndex <= index;
    const segment = this.#segments.findLast(({ points }) => isBefore(points[0]!))!;
    return { segment, at: segment.points.findLastIndex(isBefore) };
  }
}
