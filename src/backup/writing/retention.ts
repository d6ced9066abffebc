/**
 * Decides when a backup removes files. There are two jobs, which fail and back off independently:
 * removing the small files that have just been merged, and removing old files.
 *
 * Neither job trusts an old listing, because the file that makes others obsolete may have been lost.
 */
import type { Clock } from "../../base/clock.ts";
import type { BackupFile, Catalog } from "../catalog.ts";
import { listingLimits } from "../listing.ts";
import { planRetention } from "../stores.ts";
import { type BackupTarget, TargetError } from "../target.ts";
import type { BackupEvent } from "./events.ts";
import type { Inventory } from "./inventory.ts";
import { Removal } from "./removal.ts";

/** The longest pause after a failure, unless a retry has to list a large target. */
const pauseMsMax = 60_000;

type RetentionContext = {
  readonly source: { readonly throwIfAborted: () => void };
  readonly keepMs: number | null;
  readonly report: (event: BackupEvent) => void;
  readonly limits: { readonly retryMs: number };
  readonly clock: Clock;
  readonly unixMs: () => number;
};

type Job = "expired" | "merged";
type Backoff = { readonly error: TargetError; readonly pauseMs: number; readonly until: number };

export class Retention {
  readonly #context: RetentionContext;
  readonly #inventory: Inventory;
  readonly #backoffs = new Map<Job, Backoff>();
  /** The listing that the last round has used, and the number of expired copies known after it. */
  #done: { readonly listing: number; readonly expiredCopies: number } | null = null;

  constructor(context: RetentionContext, inventory: Inventory) {
    this.#context = context;
    this.#inventory = inventory;
  }

  /**
   * Removes the obsolete files, and then throws if one remains. With `backsOff`, a job that has
   * failed recently is not tried again, but its error is still thrown.
   */
  async run(target: BackupTarget, backsOff: boolean): Promise<void> {
    const { clock } = this.#context;
    for (const job of ["merged", "expired"] as const) {
      const isPaused = backsOff && clock.now() < (this.#backoffs.get(job)?.until ?? -Infinity);
      if (!isPaused) await this.#runJob(job, target);
    }
    const errors = [...this.#backoffs.values()].map(({ error }) => error);
    // A lock is expected, so it must not hide another problem.
    if (errors.length > 0) throw errors.find(({ isLocked }) => !isLocked) ?? errors[0];
  }

  async #runJob(job: Job, target: BackupTarget): Promise<void> {
    const { source, report } = this.#context;
    const { files, store } = this.#inventory;
    const removal = new Removal({
      target,
      store,
      throwIfAborted: () => source.throwIfAborted(),
      onRemoved: (name) => files.onRemoved(name),
      overlapsDamage: (file) => files.overlapsDamage(file),
    });
    try {
      if (job === "merged") await this.#removeMerged(target, removal, files.catalog);
      else if (this.#hasNewlyExpired()) await this.#removeExpired(target, removal);
      else return;
      if (removal.refusal === null) this.#backoffs.delete(job);
      else this.#backOff(job, removal.refusal);
    } catch (error) {
      if (error instanceof TargetError) this.#backOff(job, error);
      throw error;
    } finally {
      if (removal.expiredFiles > 0) report({ kind: "removed", files: removal.expiredFiles });
    }
  }

  #backOff(job: Job, error: TargetError): void {
    const { clock, limits } = this.#context;
    const listingMs = job === "expired" ? this.#inventory.listingPauseMs : 0;
    const firstMs = Math.max(limits.retryMs, Math.min(listingMs, pauseMsMax));
    const doubledMs = 2 * (this.#backoffs.get(job)?.pauseMs ?? 0);
    const pauseMs = Math.max(firstMs, Math.min(doubledMs, Math.max(listingMs, pauseMsMax)));
    this.#backoffs.set(job, { error, pauseMs, until: clock.now() + pauseMs });
    // A lock lasts for days, so locked files can wait for the next regular listing.
    if (job === "expired" && !error.isLocked) this.#done = null;
  }

  async #findIntact(
    target: BackupTarget,
    files: readonly BackupFile[],
  ): Promise<ReadonlySet<BackupFile>> {
    return this.#inventory.isFresh ? new Set(files) : this.#inventory.findIntact(target, files);
  }

  async #removeMerged(target: BackupTarget, removal: Removal, catalog: Catalog): Promise<void> {
    const { files } = this.#inventory;
    const larger = new Set(catalog.merged.map(({ from }) => catalog.changesAt(from)!));
    const intact = await this.#findIntact(target, [...larger]);
    await removal.removeMerged(
      catalog.merged.filter(({ from }) => intact.has(catalog.changesAt(from)!)),
    );
    // Files that cannot be removed must not pile up in memory. The next listing finds them again.
    for (const { name } of catalog.merged.slice(listingLimits.mergedFilesMax))
      files.onRemoved(name);
  }

  get #cutoffMs(): number {
    return this.#context.unixMs() - (this.#context.keepMs ?? Number.POSITIVE_INFINITY);
  }

  /** Old files can only have become obsolete if there is a new listing, or a full copy has expired. */
  #hasNewlyExpired(): boolean {
    if (this.#done?.listing !== this.#inventory.listingCount) return true;
    return this.#countExpiredCopies(this.#cutoffMs) > this.#done.expiredCopies;
  }

  #countExpiredCopies(cutoffMs: number): number {
    const { files, others } = this.#inventory;
    let count = 0;
    for (const { fulls } of [files, ...others])
      for (const { timeMs } of fulls) if (timeMs <= cutoffMs) count += 1;
    return count;
  }

  async #removeExpired(target: BackupTarget, removal: Removal): Promise<void> {
    const inventory = this.#inventory;
    const cutoffMs = this.#cutoffMs;
    // A listing is also out of date once a round has removed files from it.
    const isUsable = inventory.isFresh && this.#done?.listing !== inventory.listingCount;
    if (!isUsable && this.#countExpiredCopies(cutoffMs) > 0) await inventory.list(target);
    const { others, listingCount: listing } = inventory;
    const own = inventory.files.history();
    const listed = [own, ...others];
    const { obsolete, base } = planRetention(own, others, cutoffMs);
    await removal.removeStores(obsolete, listed);
    for (const store of new Set([base ?? own, own])) {
      // The removals so far can have taken hours.
      const copy = store.baseAt(cutoffMs);
      if (copy !== undefined && (await this.#findIntact(target, [copy])).size === 0) break;
      if (store !== own) await this.#removeMerged(target, removal, store);
      await removal.trimStore(store, cutoffMs, listed);
    }
    this.#done = { listing, expiredCopies: this.#countExpiredCopies(cutoffMs) };
  }
}
