/**
 * Works out from file names alone which revisions of a store can be restored and which files are
 * obsolete. A backup has no index file, because an index could disagree with the files after a
 * crash.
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

/** Parses the names of the stored files, skipping files that are not part of a backup. */
export const parseFiles = (stored: readonly (StoredFile | BackupFile)[]): BackupFile[] =>
  stored.flatMap((file) => {
    if ("kind" in file) return file;
    const id = file.name === guardFileName ? null : parseBackupFileName(file.name);
    return id === null ? [] : { ...file, ...id };
  });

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

  constructor(stored: readonly (StoredFile | BackupFile)[]) {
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
    return spans;
  }

  /**
   * Returns the files that are no longer needed to restore the state at `cutoffMs` or later. It is
   * safe to remove the files in the returned order.
   */
  obsoleteFiles(cutoffMs: number): readonly BackupFile[] {
    const baseAt = this.fulls.findLastIndex(({ timeMs }) => timeMs <= cutoffMs);
    const base = this.fulls[baseAt]?.to ?? 0;
    const changes = this.changes.filter(({ to }) => to <= base);
    return [...this.fulls.slice(0, Math.max(0, baseAt)), ...this.merged, ...changes];
  }
}
