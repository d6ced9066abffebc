/**
 * Works out from file names alone which revisions of a store can be restored. A backup has no index
 * file, because an index could disagree with the files after a crash.
 */
import { noStore, type Revision } from "../base/ids.ts";
import {
  type BackupFileId,
  type FileOwner,
  formatTime,
  guardFileName,
  parseBackupFileName,
  unnamedOwner,
} from "./backup-file.ts";
import type { StoredFile } from "./storage.ts";

export type BackupFile = BackupFileId & StoredFile;

/** Parses the name of a stored file. Returns null if the file is not part of a backup. */
export function parseFile(file: StoredFile | BackupFile): BackupFile | null {
  if ("kind" in file) return file;
  const id = file.name === guardFileName ? null : parseBackupFileName(file.name);
  return id && Object.assign(id, file);
}

export const parseFiles = (stored: readonly (StoredFile | BackupFile)[]): BackupFile[] =>
  stored.map(parseFile).filter((file) => file !== null);

/** Describes the files of changes that a condensed listing has left out (listing.ts). */
export type Omitted = {
  readonly files: number;
  readonly mergedFiles: number;
  readonly unencryptedFiles: number;
  /** The lowest revision at which one of the files ends. */
  readonly lowestRevision: number;
};

export const nothingOmitted: Omitted = {
  files: 0,
  mergedFiles: 0,
  unencryptedFiles: 0,
  lowestRevision: Number.POSITIVE_INFINITY,
};

/** A contiguous range of restorable revisions, with times by which the store had reached its ends. */
export type Span = {
  readonly from: Revision;
  readonly to: Revision;
  readonly fromMs: number;
  readonly toMs: number;
};

export const formatSpan = ({ from, to, fromMs, toMs }: Span): string =>
  from === to
    ? `revision ${to} (${formatTime(toMs)})`
    : `revisions ${from} to ${to} (${formatTime(fromMs)} to ${formatTime(toMs)})`;

export class Catalog {
  readonly owner: FileOwner;
  /** The full copies. This list and `changes` are both sorted by revision. */
  readonly fulls: readonly BackupFile[];
  readonly changes: readonly BackupFile[];
  /**
   * The redundant "changes" files. A file is redundant if another file covers all of its revisions.
   */
  readonly merged: readonly BackupFile[];
  /**
   * The files that hold users and named keys, oldest first. They are listed separately from `files`
   * because they are not needed to restore the key-value data at a given revision.
   */
  readonly access: readonly BackupFile[];
  /** If files are omitted, `spans` shows gaps in their place. */
  readonly omitted: Omitted;
  #spans: readonly Span[] | null = null;
  #needed: readonly BackupFile[] | null = null;

  constructor(stored: readonly (StoredFile | BackupFile)[], omitted: Omitted = nothingOmitted) {
    this.omitted = omitted;
    const files = parseFiles(stored).sort(
      (a, b) => a.from - b.from || b.to - a.to || a.timeMs - b.timeMs,
    );
    const owners = files
      .map(({ owner = unnamedOwner }) => owner)
      .filter(({ id }) => id !== noStore);
    this.owner = owners.find(({ isUpgraded }) => isUpgraded) ?? owners[0] ?? unnamedOwner;
    const changes: BackupFile[] = [];
    const merged: BackupFile[] = [];
    for (const file of files.filter(({ kind }) => kind === "changes"))
      (file.to > (changes.at(-1)?.to ?? 0) ? changes : merged).push(file);
    this.fulls = files.filter(({ kind }) => kind === "full");
    this.changes = changes;
    this.merged = merged;
    this.access = files.filter(({ kind }) => kind === "access").sort((a, b) => a.timeMs - b.timeMs);
  }

  get files(): readonly BackupFile[] {
    return [...this.fulls, ...this.changes, ...this.merged];
  }

  /** The newest full copy and the changes after it. */
  get needed(): readonly BackupFile[] {
    const full = this.fulls.at(-1);
    this.#needed ??=
      full === undefined ? [] : [full, ...this.changes.filter(({ to }) => to > full.to)];
    return this.#needed;
  }

  /** The file with the highest revision. */
  get newest(): BackupFile | undefined {
    const full = this.fulls.at(-1);
    const changes = this.changes.at(-1);
    return (full?.to ?? 0) > (changes?.to ?? 0) ? full : changes;
  }

  /** True if the saved store never had any keys, so that there is nothing to protect or restore. */
  get isBlank(): boolean {
    return (this.newest?.to ?? 0) <= 1;
  }

  changesAt(revision: number): BackupFile | undefined {
    let low = 0;
    let high = this.changes.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.changes[middle]!.from <= revision) low = middle + 1;
      else high = middle;
    }
    const file = this.changes[low - 1];
    return file !== undefined && file.to >= revision ? file : undefined;
  }

  /** Returns the ranges of revisions that can be restored, in ascending order. */
  spans(): readonly Span[] {
    if (this.#spans !== null) return this.#spans;
    const spans: Span[] = [];
    for (const full of this.fulls) {
      if (full.to <= (spans.at(-1)?.to ?? 0)) continue;
      let last = full;
      for (let next: BackupFile | undefined = full; next; next = this.changesAt(last.to + 1))
        last = next;
      // A full copy is stamped when all its keys have been read, which can be after later changes.
      const fromMs = Math.min(full.timeMs, last.timeMs);
      spans.push({ from: full.to, to: last.to, fromMs, toMs: last.timeMs });
    }
    this.#spans = spans;
    return spans;
  }

  /** Returns the oldest full copy that is needed to restore the state at `cutoffMs` or later. */
  baseAt(cutoffMs: number): BackupFile | undefined {
    return this.fulls.findLast(({ timeMs }) => timeMs <= cutoffMs);
  }
}
