/**
 * One round of removing obsolete files. If the target refuses to remove a file, the round continues
 * with the files that are still safe to remove.
 */
import { noStore, type StoreId } from "../../base/ids.ts";
import type { BackupFile, Catalog } from "../catalog.ts";
import { storeFinder } from "../stores.ts";
import { type BackupTarget, TargetError } from "../target.ts";

/**
 * After a run of N files that could not be removed, the next `N / skipDivisor` files are skipped. A
 * bucket with 100,000 locked files then gets about 150 requests in a round.
 */
const skipDivisor = 16;

type RemovalContext = {
  readonly target: BackupTarget;
  /** The store that is being backed up. */
  readonly store: StoreId;
  readonly throwIfAborted: () => void;
  readonly onRemoved: (name: string) => void;
  /** Returns whether a damaged file has the same changes, so that this file is not redundant. */
  readonly overlapsDamage: (file: BackupFile) => boolean;
};

export class Removal {
  readonly #context: RemovalContext;
  /** The number of removed files, not counting those whose changes remain in a larger file. */
  expiredFiles = 0;
  /** The first refusal. A refusal that is not caused by a lock takes precedence. */
  refusal: TargetError | null = null;

  constructor(context: RemovalContext) {
    this.#context = context;
  }

  async removeMerged(files: readonly BackupFile[]): Promise<void> {
    const remove = this.#createRemover("merged");
    for (const file of files) await remove(file);
  }

  /** Removes all files of the `stores`, in the given order. `listed` has all stores on the target. */
  async removeStores(stores: readonly Catalog[], listed: readonly Catalog[]): Promise<void> {
    const remove = this.#createRemover("expired");
    if (stores.some(({ omitted }) => omitted.files > 0)) {
      const obsolete = new Set(stores);
      await this.#visitOmitted(listed, (file, store) =>
        obsolete.has(store) ? remove(file) : undefined,
      );
    }
    for (const { access, files, fulls, newest } of stores) {
      for (const file of [...access, ...files.toSorted((a, b) => a.timeMs - b.timeMs)]) {
        // If a file remains, a restore must still see that its store has been replaced.
        const showsSuccession = file === fulls.at(-1) || file === newest || file.owner?.isUpgraded;
        if (this.refusal === null || !showsSuccession) await remove(file);
      }
    }
  }

  /** Removes the files of `store` that are not needed to restore the state at `cutoffMs` or later. */
  async trimStore(store: Catalog, cutoffMs: number, listed: readonly Catalog[]): Promise<void> {
    const base = store.baseAt(cutoffMs);
    const expired = store.fulls.slice(0, base === undefined ? 0 : store.fulls.indexOf(base));
    // Files without a store ID would look like another store if they outlived the upgraded copy.
    const upgraded = expired.findLast(({ owner }) => owner?.isUpgraded);
    if (upgraded !== undefined && store.files.some(({ owner }) => owner?.id === noStore)) {
      const earlier = expired.splice(0, expired.indexOf(upgraded));
      await this.#trim({ store, listed, fulls: earlier, after: 0, upTo: upgraded.to });
      if (this.refusal !== null) return;
      return this.#trim({ store, listed, fulls: expired, after: upgraded.to, upTo: base!.to });
    }
    return this.#trim({ store, listed, fulls: expired, after: 0, upTo: base?.to ?? 0 });
  }

  async #trim(range: {
    readonly store: Catalog;
    readonly listed: readonly Catalog[];
    readonly fulls: readonly BackupFile[];
    readonly after: number;
    readonly upTo: number;
  }): Promise<void> {
    const { store, listed, fulls, after } = range;
    let { upTo } = range;
    const removeFull = this.#createRemover("expired");
    // A verification reports a missing file unless all changes after the oldest full copy exist.
    for (const full of fulls) if (!(await removeFull(full))) upTo = Math.min(upTo, full.to);
    const remove = this.#createRemover("expired");
    if (store.omitted.lowestRevision <= upTo || store.omitted.mergedFiles > 0) {
      const removeMerged = this.#createRemover("merged");
      await this.#visitOmitted(listed, (file, owner, isMerged) => {
        if (owner !== store) return undefined;
        if (isMerged && !this.#context.overlapsDamage(file)) return removeMerged(file);
        return file.to <= upTo ? remove(file) : undefined;
      });
    }
    for (const file of store.changes) if (after < file.to && file.to <= upTo) await remove(file);
  }

  /** Lists the target again, and passes on the files of changes that `listed` lacks. */
  async #visitOmitted(
    listed: readonly Catalog[],
    visit: (file: BackupFile, store: Catalog, isMerged: boolean) => Promise<unknown> | undefined,
  ): Promise<void> {
    const { target, store, throwIfAborted } = this.#context;
    const findStore = storeFinder(listed);
    const known = new Set(listed.flatMap(({ files }) => files.map(({ name }) => name)));
    const onOmitted = (file: BackupFile, isMerged: boolean): Promise<unknown> | undefined => {
      const owner = known.has(file.name) ? undefined : findStore(file);
      return owner && visit(file, owner, isMerged);
    };
    // The new listing may keep a few files that the earlier one has omitted.
    for (const kept of await target.stores({ store, onPage: throwIfAborted, onOmitted })) {
      for (const file of kept.merged) await onOmitted(file, true);
      for (const file of kept.changes) await onOmitted(file, false);
    }
  }

  /** Returns a function that removes a series of files, and returns false if a file remains. */
  #createRemover(kind: "expired" | "merged"): (file: BackupFile) => Promise<boolean> {
    const { target, throwIfAborted, onRemoved } = this.#context;
    let remainingInRun = 0;
    let skipsUntil = 0;
    return async ({ name }) => {
      throwIfAborted();
      remainingInRun += 1;
      if (remainingInRun <= skipsUntil) return false;
      try {
        await target.remove(name);
      } catch (error) {
        if (!(error instanceof TargetError) || !error.isDenied) throw error;
        if (this.refusal === null || (this.refusal.isLocked && !error.isLocked))
          this.refusal = error;
        skipsUntil = remainingInRun + remainingInRun / skipDivisor;
        return false;
      }
      remainingInRun = 0;
      skipsUntil = 0;
      if (kind === "expired") this.expiredFiles += 1;
      onRemoved(name);
      return true;
    };
  }
}
