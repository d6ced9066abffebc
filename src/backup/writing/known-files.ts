/**
 * A running backup's view of its own files: the last listing, the files written or removed since
 * then, and the files known to be corrupt.
 */

import { parseBackupFileName } from "../backup-file.ts";
import { type BackupFile, Catalog, nothingOmitted, type Omitted, parseFiles } from "../catalog.ts";
import type { StoredFile } from "../storage.ts";

const recentCopiesMax = 16;

const byName = (files: readonly BackupFile[]): Map<string, BackupFile> =>
  new Map(files.map((file) => [file.name, file]));

export class KnownFiles {
  #files = byName([]);
  /** The old full copies. They are kept apart, because `catalog` is rebuilt after every write. */
  #oldCopies = byName([]);
  readonly #damaged = new Set<string>();
  /**
   * Files that were written or removed during the current listing, which may or may not include
   * these changes. A null value means that the file was removed.
   */
  #changed: Map<string, BackupFile | null> | null = null;
  #omitted: Omitted = nothingOmitted;
  #catalog: Catalog | null = null;

  constructor(listed: Catalog) {
    this.#replace(listed);
  }

  #replace({ fulls, changes, merged, omitted }: Catalog): void {
    this.#files = byName([...fulls.slice(-recentCopiesMax), ...changes, ...merged]);
    this.#oldCopies = byName(fulls.slice(0, -recentCopiesMax));
    this.#omitted = omitted;
    this.#catalog = null;
  }

  /** The files that a restore can use, except for the old full copies. */
  get catalog(): Catalog {
    this.#catalog ??= this.#usableFiles(
      [...this.#files.values()].filter(({ isArchived }) => isArchived === undefined),
    );
    return this.#catalog;
  }

  /** Builds a catalog that also has the old full copies and the archived files, which expire too. */
  history(): Catalog {
    return this.#usableFiles([...this.#oldCopies.values(), ...this.#files.values()]);
  }

  /** All known full copies. */
  get fulls(): readonly BackupFile[] {
    const archived = [...this.#files.values()].filter(
      ({ kind, isArchived }) => kind === "full" && isArchived,
    );
    return [...this.#oldCopies.values(), ...archived, ...this.catalog.fulls];
  }

  /**
   * Builds the catalog of the files that a restore by any release can use. Earlier releases cannot
   * skip a corrupt file, so all files between it and the next full copy are left out too.
   */
  #usableFiles(files: readonly BackupFile[]): Catalog {
    if (this.#damaged.size === 0) return new Catalog(files, this.#omitted);
    const intact = new Catalog(
      files.filter(({ name }) => !this.#damaged.has(name)),
      this.#omitted,
    );
    const full = intact.fulls.at(-1);
    const isReplaced = ({ kind, to, timeMs }: BackupFile): boolean =>
      full !== undefined &&
      (to < full.to || (to === full.to && (kind === "changes" || timeMs < full.timeMs)));
    const needed = files.filter((file) => this.#damaged.has(file.name) && !isReplaced(file));
    if (needed.length === 0) return intact;
    const precedes = (file: BackupFile, damaged: BackupFile): boolean =>
      file.to < damaged.from || (file.kind === "full" && damaged.kind === "changes");
    return new Catalog(
      intact.files.filter((file) => needed.every((one) => precedes(file, one))),
      this.#omitted,
    );
  }

  get hasDamage(): boolean {
    return this.#damaged.size > 0;
  }

  has(name: string): boolean {
    return this.#files.has(name);
  }

  /** Returns whether a damaged file of changes contains the first revision of `file`. */
  overlapsDamage({ from }: BackupFile): boolean {
    return [...this.#damaged]
      .map((name) => parseBackupFileName(name)!)
      .some((damaged) => damaged.kind === "changes" && damaged.from <= from && from <= damaged.to);
  }

  onWritten(written: StoredFile): void {
    this.#damaged.delete(written.name);
    this.#set(written.name, parseFiles([written])[0]!);
  }

  onRemoved(name: string): void {
    this.#set(name, null);
  }

  onDamaged(name: string): void {
    this.#damaged.add(name);
    this.#catalog = null;
  }

  /** Replaces the known files with a fresh listing. Calls must not overlap. */
  async refresh(list: () => Promise<Catalog>): Promise<void> {
    this.#changed = new Map();
    try {
      const listed = await list();
      // Backup files are immutable, so a file whose size has changed is corrupt.
      for (const { name, bytes } of listed.files) {
        const known = this.#files.get(name) ?? this.#oldCopies.get(name);
        if (known !== undefined && known.bytes !== bytes) this.#damaged.add(name);
      }
      this.#replace(listed);
      for (const [name, file] of this.#changed) this.#set(name, file);
    } finally {
      this.#changed = null;
    }
  }

  #set(name: string, file: BackupFile | null): void {
    this.#changed?.set(name, file);
    this.#oldCopies.delete(name);
    if (file !== null) this.#files.set(name, file);
    else if (!this.#files.delete(name)) return;
    this.#catalog = null;
  }
}
