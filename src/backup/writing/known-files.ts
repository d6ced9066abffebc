/**
 * A running backup's view of its own files: the last listing, the files written or removed since
 * then, and the files known to be corrupt.
 */
import { type BackupFile, Catalog, parseFiles } from "../catalog.ts";
import type { StoredFile } from "../storage.ts";

export class KnownFiles {
  #files: Map<string, BackupFile>;
  readonly #damaged = new Set<string>();
  /**
   * Files that were written or removed after the last listing started. The listing may or may not
   * include these changes. A null value means that the file was removed.
   */
  #changed = new Map<string, BackupFile | null>();
  #catalog: Catalog | null = null;

  constructor({ files }: Catalog) {
    this.#files = new Map(files.map((file) => [file.name, file]));
  }

  /** The files that a restore can use. */
  get catalog(): Catalog {
    this.#catalog ??= this.#usableFiles();
    return this.#catalog;
  }

  /**
   * Builds the catalog of the files that a restore by any release can use. Earlier releases cannot
   * skip a corrupt file, so all files between it and the next full copy are left out too.
   */
  #usableFiles(): Catalog {
    const files = [...this.#files.values()];
    const intact = new Catalog(files.filter(({ name }) => !this.#damaged.has(name)));
    const full = intact.fulls.at(-1);
    const isReplaced = ({ kind, to, timeMs }: BackupFile): boolean =>
      full !== undefined &&
      (to < full.to || (to === full.to && (kind === "changes" || timeMs < full.timeMs)));
    const needed = files.filter((file) => this.#damaged.has(file.name) && !isReplaced(file));
    if (needed.length === 0) return intact;
    const precedes = (file: BackupFile, damaged: BackupFile): boolean =>
      file.to < damaged.from || (file.kind === "full" && damaged.kind === "changes");
    return new Catalog(intact.files.filter((file) => needed.every((one) => precedes(file, one))));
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
  async refresh(list: () => Promise<readonly BackupFile[]>): Promise<void> {
    this.#changed = new Map();
    const listed = await list();
    // Backup files are immutable, so a file whose size has changed is corrupt.
    for (const { name, bytes } of listed)
      if ((this.#files.get(name)?.bytes ?? bytes) !== bytes) this.#damaged.add(name);
    this.#files = new Map(listed.map((file) => [file.name, file]));
    for (const [name, file] of this.#changed) this.#set(name, file);
    this.#catalog = null;
  }

  #set(name: string, file: BackupFile | null): void {
    if (file === null) this.#files.delete(name);
    else this.#files.set(name, file);
    this.#changed.set(name, file);
    this.#catalog = null;
  }
}
