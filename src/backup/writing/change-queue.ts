/**
 * The changes that a backup has fetched, on their way into files.
 *
 * S3 objects cannot be appended to, so each write creates a new file. The queue keeps the contents
 * of small files, and writes them again as one large file once there are enough of them.
 */
import { must } from "../../base/assert.ts";
import { noRevision, type Revision } from "../../base/ids.ts";
import type { BackupFileId, EncodedPage, PageTimes } from "../backup-file.ts";
import { type HeldPage, PageBuffer } from "./page-buffer.ts";

/** See `backupLimits`. */
type QueueLimits = Readonly<
  Record<"fileBytes" | "partsMax" | "pollMs" | "queueBytesMax" | "queuePagesMax", number>
>;

/** With the default limits, the pause reaches 13 s, and the pages last for at least 14 hours. */
const pauseDoublingsMax = 8;

/**
 * The changes of one or more complete revisions, waiting to be written. A large revision is split
 * into several parts.
 */
export type QueuedPage = PageTimes & {
  readonly from: Revision;
  readonly to: Revision;
  readonly parts: readonly HeldPage[];
  /** True if the revisions contain nothing to restore, such as only messages or writes to caches. */
  readonly isEmpty?: boolean;
};

/** Takes ownership of the bytes of a fetched page. */
export type Hold = (bytes: Uint8Array) => HeldPage;

/** The next file to write. */
type ChangesFile = {
  readonly id: BackupFileId & { readonly previous: Revision };
  readonly pages: Iterable<EncodedPage>;
  /** Removes the file's changes from the queue. */
  readonly onWritten: () => void;
};

export class ChangeQueue implements Disposable {
  readonly #limits: QueueLimits;
  /** The last revision written to a changes file. */
  #stored: Revision;
  /** Holds the contents of `#queue` and `#parts`. */
  readonly #buffer = new PageBuffer();
  #queue: QueuedPage[] = [];
  #bytes = 0;
  /**
   * Tracks the small files of changes that have been written since the last merge. `pages` holds
   * their contents, and `files` is their count. `previous` is copied from the first file's header.
   */
  #parts = { pages: [] as readonly QueuedPage[], files: 0, previous: noRevision };

  constructor(limits: QueueLimits, stored: Revision) {
    this.#limits = limits;
    this.#stored = stored;
  }

  /** The size of the changes that have not been written. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Returns whether another page may be fetched, in addition to `fetchedPages` that are held but not
   * yet queued. An empty queue always has space, because only a write could make more.
   */
  hasSpace(fetchedPages = 0): boolean {
    const { queueBytesMax, queuePagesMax } = this.#limits;
    return this.#queue.length + fetchedPages < queuePagesMax && this.#bytes < queueBytesMax;
  }

  /**
   * The minimum time between two fetches. It grows as pages pile up, so that a long outage of the
   * target makes the timestamps less precise well before it fills the queue.
   */
  get fetchPauseMs(): number {
    const { pollMs, queuePagesMax } = this.#limits;
    const doublings = Math.floor((pauseDoublingsMax * this.#queue.length) / queuePagesMax);
    return pollMs * (2 ** doublings - 1);
  }

  /**
   * Runs `work` while no changes are in temporary files. First calls `store` to write the queued
   * changes, so that only about one file of them has to move into memory.
   */
  async withoutFiles<Result>(steps: {
    readonly store: () => Promise<void>;
    readonly work: () => Promise<Result>;
  }): Promise<Result> {
    // If the target is slow, the changes that arrive during this first write still go to files.
    await steps.store();
    this.#buffer.mayUseFiles = false;
    try {
      await steps.store();
      this.#buffer.moveToMemory();
      return await steps.work();
    } finally {
      this.#buffer.mayUseFiles = true;
    }
  }

  /** Returns the unwritten page that contains the revision after `revision`. */
  pageAfter(revision: Revision): QueuedPage | undefined {
    return this.#queue.find(({ from, to }) => from <= revision + 1 && revision < to);
  }

  /** Returns the first unwritten page after `revision` that has something to restore. */
  changesAfter(revision: Revision): QueuedPage | undefined {
    return this.#queue.find(({ to, isEmpty }) => revision < to && isEmpty !== true);
  }

  /**
   * Runs `fetch`, which holds pages as they arrive and calls `add` once they are known to be valid.
   * Pages that it does not add are released.
   */
  async fill(
    fetch: (hold: Hold, add: (pages: readonly QueuedPage[]) => void) => Promise<void>,
  ): Promise<void> {
    const unqueued = new Set<HeldPage>();
    const hold = (bytes: Uint8Array): HeldPage => {
      const part = this.#buffer.hold(bytes);
      unqueued.add(part);
      return part;
    };
    try {
      await fetch(hold, (pages) => {
        this.#queue.push(...pages);
        this.#bytes += sizeOf(pages);
        for (const part of partsOf(pages)) unqueued.delete(part);
      });
    } finally {
      for (const part of unqueued) part.release();
    }
  }

  /** Yields the files for the pages that are queued now. Each must be written before the next. */
  *files(): Generator<ChangesFile> {
    const end = this.#queue.at(-1)?.to ?? 0;
    while ((this.#queue[0]?.to ?? Infinity) <= end) yield this.#nextFile();
  }

  #nextFile(): ChangesFile {
    const { fileBytes, partsMax, queuePagesMax } = this.#limits;
    const added = takeFile(this.#queue, fileBytes);
    const continues = this.#parts.pages.at(-1)?.to === added[0]!.from - 1;
    const parts = continues ? this.#parts : { pages: [], files: 0, previous: this.#stored };
    const joined = [...parts.pages, ...added];
    const merges =
      parts.files >= partsMax || joined.length >= queuePagesMax / 4 || sizeOf(joined) >= fileBytes;
    const pages = merges ? joined : added;
    const { to, notAfterMs: timeMs } = must(pages.at(-1), "a file has a page");
    const id = { kind: "changes", from: pages[0]!.from, to, timeMs } as const;
    const previous = merges ? parts.previous : this.#stored;
    const onWritten = (): void => {
      this.#queue = this.#queue.slice(added.length);
      this.#bytes -= sizeOf(added);
      this.#stored = to;
      const unneeded = [...(continues ? [] : this.#parts.pages), ...(merges ? joined : [])];
      for (const part of partsOf(unneeded)) part.release();
      this.#parts = { ...parts, pages: merges ? [] : joined, files: parts.files + 1 };
    };
    return { id: { ...id, previous }, pages: contentsOf(pages), onWritten };
  }

  [Symbol.dispose](): void {
    this.#buffer[Symbol.dispose]();
  }
}

const partsOf = (pages: readonly QueuedPage[]): readonly HeldPage[] =>
  pages.flatMap(({ parts }) => parts);

export function sizeOf(pages: readonly Pick<QueuedPage, "parts">[]): number {
  let bytes = 0;
  for (const { parts } of pages) for (const { length } of parts) bytes += length;
  return bytes;
}

function* contentsOf(pages: readonly QueuedPage[]): Generator<EncodedPage> {
  for (const { notBeforeMs, notAfterMs, parts } of pages)
    for (const part of parts) yield { notBeforeMs, notAfterMs, bytes: part.read() };
}

/**
 * Returns the pages at the front of the queue that should be written as one file. The file ends at
 * a gap in the revisions, or once the pages total at least `bytesMin` bytes.
 */
function takeFile(queue: readonly QueuedPage[], bytesMin: number): readonly QueuedPage[] {
  let count = 1;
  let bytes = sizeOf([queue[0]!]);
  while (bytes < bytesMin && queue[count]?.from === queue[count - 1]!.to + 1)
    bytes += sizeOf([queue[count++]!]);
  return queue.slice(0, count);
}
