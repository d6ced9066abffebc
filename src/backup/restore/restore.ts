/**
 * Restores all keys of a cluster, the keys under a prefix, or one key, to their state at one point
 * in a backup.
 *
 * All possible checks run before the first write. A restore of all keys then sets the restore mark,
 * a flag in the store that locks out other clients and backups. Next, the restore writes the users
 * and named keys, followed by the data. The last step removes the mark.
 *
 * The mark records which backup and revision are being restored. If a restore is interrupted, the
 * next attempt reads the mark and restores the same revision.
 */

import { formatBytes } from "../../base/byte-size.ts";
import type { CommandOptions } from "../../base/command-line.ts";
import { appliedState, exitCodes, OperatorError } from "../../base/error.ts";
import { noRevision, noStore, type Revision, type StoreId } from "../../base/ids.ts";
import { pluralize } from "../../base/plural.ts";
import type { Random } from "../../base/random.ts";
import { formatInterval } from "../../client/denial.ts";
import {
  formatRestoreMark,
  parseRestoreMark,
  type Relation,
  type RestoreMark,
  restoreIncompleteError,
  shortenForMark,
} from "../../client/restore-mark.ts";
import { type ClusterSpace, clusterSpace } from "../../client/status/cluster-space.ts";
import { joinPages } from "../../connection/pages.ts";
import { floorLevel, latestLevel } from "../../machine/feature-level.ts";
import { cachesPrefix, isCacheKey } from "../../operations/cache-keys.ts";
import { type KeyVersion, type LeaseId, listAllKeys, noLease } from "../../operations/command.ts";
import type { StoreIdentity } from "../../operations/identity.ts";
import { queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { chooseSuccessor } from "../../operations/revision-jump.ts";
import { keyInterval } from "../../operations/rights.ts";
import { systemRandom } from "../../platform/system.ts";
import { BatchWriter } from "../batch-writer.ts";
import { Batches } from "../batches.ts";
import { Destination, type DestinationOptions } from "../destination.ts";
import { compareKeys, type Difference, type Page } from "../difference.ts";
import { savedLeaseOf } from "../export-format.ts";
import { isQueueKey, isTurnKey } from "../job-keys.ts";
import { type KeyCopy, KeyExamples, UnknownTtls } from "../key-copy.ts";
import { type KeyChange, LiveKeys } from "../live-keys.ts";
import {
  isSelected,
  isUnreadable,
  type Loaded,
  loadAccess,
  loadBackup,
  type Selection,
} from "../load.ts";
import { ReservedKeys, renamedKey } from "../reserved-keys.ts";
import type { RestorePoint } from "../restore-point.ts";
import { storeWord } from "../stores.ts";
import type { BackupTarget } from "../target.ts";
import {
  type AccessPlan,
  type AccessSummary,
  planAccess,
  unprotectedError,
  writeAccess,
} from "./access.ts";
import { CoveredKeys } from "./covered-keys.ts";
import { awaitQuota, fallbackSpace } from "./fallback-space.ts";
import { couldHaveHeld, type Fit, predictFit, Size } from "./fit.ts";

export type RestoreProgress = {
  readonly stage: "read" | "compared" | "restored";
  readonly bytes: number;
  readonly totalBytes: number;
};

export type RestoreOptions = DestinationOptions & {
  /** The backup to read, narrowed to the files of one store. */
  readonly target: BackupTarget;
  /** The point to restore to. Defaults to the latest. `text` is the value as the user typed it. */
  readonly moment?: RestorePoint & { readonly text?: string | undefined };
  /**
   * The CLI flags that selected the store and the restore point. When an error message suggests a
   * command, these flags are added to it.
   */
  readonly choiceFlags?: CommandOptions;
  /** Restore only the keys with this prefix, which must match some key. Defaults to all keys. */
  readonly prefix?: string | undefined;
  /** Restore only this key. It must be in the backup. */
  readonly key?: string | undefined;
  /**
   * Called before a restore with a `prefix` changes or deletes existing keys. It throws to refuse.
   * If it is set, the restore skips the keys that clients write or delete after it was compared.
   */
  readonly confirm?: ((affected: AffectedKeys) => Promise<void>) | undefined;
  /** Leave out the saved jobs of queues that exist in the store, instead of failing. */
  readonly skipsExistingQueues?: boolean | undefined;
  /** Write the keys even if etcd's authentication or the access rules do not come back with them. */
  readonly withoutAuth?: boolean | undefined;
  /** Restore all keys even if the store is not empty or another restore is unfinished. */
  readonly overwrites?: boolean | undefined;
  /** If set, nothing is written, and each difference is passed to this callback instead. */
  readonly dryRun?: ((difference: Difference) => unknown) | undefined;
  readonly batchKeysMax?: number | undefined;
  /** Set by `restoreIfEmpty`. Any other restore counts as an operator's (operations/lineage.ts). */
  readonly isAutomatic?: true;
  /** The source of randomness for generating the new store ID. */
  readonly random?: Random;
  readonly onProgress?: (progress: RestoreProgress) => void;
  /** Called with each warning as soon as it occurs. */
  readonly onWarning?: (warning: string) => unknown;
};

export type AffectedKeys = Readonly<Record<"changed" | "deleted", KeyExamples>>;

export type Restored = {
  readonly revision: Revision;
  /** The backed-up store reached `revision` at or before this wall-clock time. */
  readonly timeMs: number;
  readonly counts: Readonly<Record<Difference["kind"], number>>;
  /** The keys that were skipped because they changed after `confirm` was called. */
  readonly skipped: KeyExamples;
  readonly access: AccessSummary | null;
  readonly encryption: Loaded["encryption"];
  readonly warnings: readonly string[];
};

/**
 * Restores a backup. Throws an `OperatorError` with code "no-backup" if the target contains no
 * backup. Unless `prefix`, `key`, `overwrites` or `dryRun` is set, throws "cluster-not-empty" if the
 * cluster already has keys and there is no interrupted restore to finish.
 */
export const restoreBackup = (options: RestoreOptions): Promise<Restored> =>
  new Restore(options).run();

/**
 * Abandons a restore that cannot be finished. This removes the restore mark, which flags the store
 * as being restored. Returns the removed mark, or null if there was none.
 */
export async function abandonRestore(options: DestinationOptions): Promise<string | null> {
  const destination = new Destination("the restore", options);
  const { restoreMark: mark } = await destination.source.identity();
  if (mark !== null) await destination.expect({ kind: "restore-end", mark });
  return mark;
}

type StoreState = {
  readonly identity: StoreIdentity;
  readonly revision: Revision;
  /** Whether the store has any keys under the prefix being restored, apart from caches. */
  readonly hasKeys: boolean;
};

type Pass = "preview" | "all" | "freeing" | "growing";

const noCounts = (): Record<Difference["kind"], number> => ({
  added: 0,
  changed: 0,
  deleted: 0,
  unchanged: 0,
});

class Restore {
  readonly #options: RestoreOptions;
  readonly #destination: Destination;
  /** The keys to restore, under the names that they have in the store. */
  #selection: Selection;
  /** The cluster's feature level, once the check of its quota has read it. */
  #level: number = latestLevel;
  /** Set if the restore needs a quota that the nodes provide only once the store is marked. */
  #largerQuotaBytes: number | null = null;
  #counts = noCounts();
  #pass: Pass = "preview";
  readonly #skipped = new KeyExamples();
  readonly #warnings: string[] = [];

  constructor(options: RestoreOptions) {
    this.#options = options;
    this.#destination = new Destination("the restore", options);
    const { key, prefix = "" } = options;
    this.#selection = key === undefined ? { prefix } : { prefix: key, isOneKey: true };
  }

  get #isWhole(): boolean {
    return this.#selection.prefix === "";
  }

  async run(): Promise<Restored> {
    // Check the store first, so that an unreachable or non-empty cluster is detected before the
    // backup is read.
    const before = await this.#readStore();
    const loaded = await this.#load(before.identity);
    using _ = loaded.copy;
    await this.#renameReservedKeys(loaded.copy);
    const store = await this.#readStore();
    try {
      return await this.#restore(loaded, store);
    } catch (error) {
      const isNotEmpty = error instanceof OperatorError && error.details.code === notEmptyCode;
      if (!isNotEmpty || this.#options.overwrites !== true) throw error;
      // The store was empty when we checked, but an application has written a key since then.
      // Retry, this time treating the store as non-empty.
      return await this.#restore(loaded, { ...(await this.#readStore()), hasKeys: true });
    }
  }

  async #restore(loaded: Loaded, store: StoreState): Promise<Restored> {
    const { target, overwrites = false, withoutAuth = false, dryRun } = this.#options;
    const { copy } = loaded;
    const { restoreMark } = store.identity;
    const resumed = this.#markOf(store.identity, loaded.store);
    const isResumed = resumed?.revision === copy.revision;
    if (restoreMark !== null && !isResumed && !overwrites && dryRun === undefined)
      throw otherRestoreError(restoreMark);
    if (isResumed && copy.revision < loaded.lastRevision && resumed.at === null)
      await this.#warn(
        `this finishes the restore of revision ${copy.revision}; the backup has since reached revision ${loaded.lastRevision}, which you can restore afterwards with --overwrite`,
      );
    const relation = resumed?.relation ?? (await this.#relationOf(store, loaded));
    const isWhole = this.#isWhole;
    const access = isWhole
      ? await planAccess(this.#destination, await loadAccess(target), { relation, withoutAuth })
      : null;
    if (!isWhole && relation !== "own" && !withoutAuth) await this.#checkAuth();
    const base = { loaded, store, cluster: relation === "own" ? loaded.cluster : null };
    const isDryRun = dryRun !== undefined;
    const onlyAdds = isWhole && !overwrites && !isDryRun && !(isResumed && resumed.overwrites);
    let work = this.#createWork(base, { onlyAdds, isDryRun });
    const suspendsQuota = await this.#checkFit(work);
    await this.#warn(...(access?.warnings ?? []));
    if (dryRun !== undefined) {
      await this.#preview(work, dryRun);
      await this.#warn(...(work.live?.warnings ?? []), ...work.writer.expiry.warnings);
    } else {
      if (!isWhole) work = await this.#checkPartial(base);
      const how = { onlyAdds, relation: access?.relation ?? relation, suspendsQuota };
      const continuedMark = (): string =>
        suspendsQuota ? formatRestoreMark({ ...resumed!, suspendsQuota }) : restoreMark!;
      const mark = isResumed && onlyAdds ? continuedMark() : this.#newMark(loaded, how);
      await this.#write(work, { mark, access });
    }
    const { timeMs, encryption } = loaded;
    const counts = this.#counts;
    const warnings = this.#warnings;
    return {
      revision: copy.revision,
      timeMs,
      counts,
      skipped: this.#skipped,
      access: access?.restored ?? null,
      encryption,
      warnings,
    };
  }

  #createWork(
    base: WorkBase,
    { onlyAdds, isDryRun }: { readonly onlyAdds: boolean; readonly isDryRun: boolean },
  ): Work {
    const live =
      this.#isWhole && (onlyAdds || !base.store.hasKeys)
        ? undefined
        : new LiveKeys(this.#destination, {
            sparesOnlyLocks: this.#isWhole,
            isDryRun,
            onLeftOut: (change) => this.#onLeftOut(change as RestoredChange),
          });
    const onKept = (change: KeyChange): void => {
      this.#onLeftOut(change as RestoredChange);
      if (this.#pass !== "freeing") this.#skipped.add(change.key);
    };
    const isConfirmed = base.covered !== undefined;
    const writer = new BatchWriter(this.#destination, {
      onlyAdds,
      live,
      onKept: isConfirmed ? onKept : undefined,
    });
    return { ...base, live, writer, onlyAdds };
  }

  /** Reports and counts the differences that the restore would write. */
  async #preview(work: Work, report: (difference: Difference) => unknown): Promise<void> {
    const { loaded, live, cluster } = work;
    const origin = { revision: loaded.copy.revision, isOwn: async () => cluster !== null };
    for await (const group of this.#differences(work, "preview")) {
      const changes = group.map((difference) => toChange(difference, loaded));
      await live?.sort(changes, origin);
      for (const [at, difference] of group.entries())
        if (!changes[at]!.isLeftOut) await report(difference);
    }
    const { added, changed, unchanged } = this.#counts;
    if (this.#selection.isOneKey === true && added + changed + unchanged === 0) {
      const [skipped] = [...(live?.warnings ?? []), ...work.writer.expiry.warnings];
      throw keyNotRestoredError(loaded, this.#selection.prefix, skipped);
    }
    if (!this.#isWhole && isEmpty(loaded.copy) && !work.store.hasKeys)
      throw unknownPrefixError(loaded, this.#selection.prefix);
  }

  /**
   * Previews the restore of a prefix or a key, and throws if it would drop jobs or touch keys
   * without the user's consent. Returns the work that the user has agreed to.
   */
  async #checkPartial(base: WorkBase): Promise<Work> {
    const { confirm } = this.#options;
    if (confirm === undefined) {
      await this.#findAffected(base);
      return this.#createWork(base, { onlyAdds: false, isDryRun: false });
    }
    const covered = new CoveredKeys(await this.#destination.source.currentRevision());
    const affected = await this.#findAffected({ ...base, covered });
    if (affected.changed.count + affected.deleted.count === 0)
      return this.#createWork(base, { onlyAdds: true, isDryRun: false });
    await confirm(affected);
    return this.#createWork({ ...base, covered }, { onlyAdds: false, isDryRun: false });
  }

  async #findAffected(base: WorkBase): Promise<AffectedKeys> {
    const preview = this.#createWork(base, { onlyAdds: false, isDryRun: true });
    const affected = { changed: new KeyExamples(), deleted: new KeyExamples() };
    await this.#preview(preview, ({ kind, version }) => {
      if (kind === "changed" || kind === "deleted") affected[kind].add(version.key);
    });
    this.#counts = noCounts();
    if (this.#options.skipsExistingQueues !== true) preview.live?.checkQueues();
    return affected;
  }

  /** Throws if some of another store's keys would lose the protection of etcd's authentication. */
  async #checkAuth(): Promise<void> {
    // Restoring a prefix is the way to get at the keys if the access file cannot be read.
    const saved = await loadAccess(this.#options.target).catch((error: unknown) => {
      if (isUnreadable(error)) return null;
      throw error;
    });
    if (saved?.isAuthEnabled === true && !(await this.#destination.source.hasEtcdAuth()))
      throw unprotectedError(
        "a restore of some keys does not restore the users, and authentication is disabled here or hidden from a named key",
      );
  }

  async #renameReservedKeys(copy: KeyCopy): Promise<void> {
    if (!copy.hasCacheKeys || !(await this.#destination.source.reservesCachePrefix())) return;
    const reserved = new ReservedKeys();
    for (const page of copy.pages()) for (const { key } of page) reserved.note(key);
    if (reserved.count === 0) return;
    reserved.checkNames();
    for (const page of copy.pages()) {
      for (const version of page.filter(({ key }) => isCacheKey(key))) {
        copy.add({ ...version, key: renamedKey(version.key) });
        copy.add({ ...version, value: null });
      }
    }
    this.#selection = { ...this.#selection, prefix: renamedKey(this.#selection.prefix) };
    await this.#warn(reserved.warning);
  }

  /** The caches' values were derived from the data that the restore replaces. */
  async #emptyCaches(): Promise<void> {
    const destination = this.#destination;
    const range = { prefix: cachesPrefix, from: "", to: "" };
    const { items } = await destination.expect({ ...listAllKeys, ...range, limit: 1 });
    if (items.length === 0 || !(await destination.source.hasCaches())) return;
    await destination.expect({ kind: "delete-range", ...range, isUnbounded: true });
  }

  #onLeftOut(change: RestoredChange): void {
    change.isLeftOut = true;
    this.#counts[change.kind] -= 1;
  }

  async #warn(...warnings: readonly string[]): Promise<void> {
    for (const warning of warnings) {
      if (this.#warnings.includes(warning)) continue;
      this.#warnings.push(warning);
      await this.#options.onWarning?.(warning);
    }
  }

  async #readStore(): Promise<StoreState> {
    const { overwrites, dryRun } = this.#options;
    const destination = this.#destination;
    const { prefix } = this.#selection;
    const identity = await destination.source.identity();
    const { restoreMark } = identity;
    if (restoreMark !== null && prefix !== "") throw otherRestoreError(restoreMark);
    destination.isRestoring = restoreMark !== null;
    const { items, revision } = await joinPages(
      destination.listData({ ...listAllKeys, prefix }, 1),
    );
    const mayHaveKeys =
      prefix !== "" || overwrites === true || dryRun !== undefined || restoreMark !== null;
    if (items.length > 0 && !mayHaveKeys) throw notEmptyError(this.#options);
    return { identity, revision, hasKeys: items.length > 0 };
  }

  /**
   * Returns the store's restore mark (the record of an unfinished restore), or null if there is no
   * mark for this backup. If the backup has no store ID, the mark is matched by the backup's
   * location.
   */
  #markOf({ restoreMark }: StoreIdentity, saved: StoreId): RestoreMark | null {
    const mark = restoreMark === null ? null : parseRestoreMark(restoreMark);
    const isSameLocation = mark?.target === shortenForMark(this.#options.target.location);
    return mark?.store === saved && (saved !== noStore || isSameLocation) ? mark : null;
  }

  async #load(identity: StoreIdentity): Promise<Loaded> {
    const { target, overwrites, onProgress } = this.#options;
    let { moment = { kind: "latest" } } = this.#options;
    const mark =
      identity.restoreMark === null ? null : this.#markOf(identity, (await target.list()).owner.id);
    const isRepeated = mark?.at === this.#momentText() && mark.overwrites === (overwrites === true);
    if (mark !== null && (isRepeated || (moment.kind === "latest" && overwrites !== true)))
      moment = { kind: "revision", revision: mark.revision };
    const loaded = await loadBackup(target, {
      moment,
      ...this.#selection,
      onProgress: (bytes, totalBytes) => {
        this.#destination.throwIfAborted();
        onProgress?.({ stage: "read", bytes, totalBytes });
      },
    });
    if (loaded.warning !== null) await this.#warn(loaded.warning);
    return loaded;
  }

  #momentText(): string | null {
    const { moment } = this.#options;
    if (moment === undefined || moment.kind === "latest") return null;
    return shortenForMark(
      moment.text ?? `${moment.kind === "time" ? `@${moment.timeMs}` : moment.revision}`,
    );
  }

  #newMark(
    { store, copy }: Loaded,
    how: {
      readonly onlyAdds: boolean;
      readonly relation: Relation;
      readonly suspendsQuota: boolean;
    },
  ): string {
    const target = shortenForMark(this.#options.target.location);
    const { revision } = copy;
    return formatRestoreMark({
      target,
      store,
      revision,
      at: this.#momentText(),
      overwrites: !how.onlyAdds,
      relation: how.relation,
      isAutomatic: this.#options.isAutomatic,
      suspendsQuota: how.suspendsQuota || undefined,
    });
  }

  async #relationOf(
    { identity, revision, hasKeys }: StoreState,
    loaded: Loaded,
  ): Promise<Relation> {
    const { id, unnamedUntil } = identity;
    if (isSuccessorOf(identity, loaded.store) || id === loaded.store) return "own";
    // If the backup files have no store ID, we can only match them to a store by cluster ID. That
    // is not enough, because a fresh installation would have the same cluster ID. The store must
    // therefore also have reached the backup's last revision.
    const wasUnnamed = loaded.store === noStore && unnamedUntil > 1;
    if (wasUnnamed && revision > 1 && revision >= loaded.lastRevision)
      if ((await this.#destination.source.clusterId()) === loaded.cluster) return "own";
    return hasKeys ? "other" : "new";
  }

  async *#listCurrent({ store }: Work): AsyncGenerator<Page> {
    if (!store.hasKeys) return;
    const selection = this.#selection;
    // A key sorts before all other keys that start with it.
    for await (const { items } of this.#list(selection.prefix, selection.isOneKey ? 1 : undefined))
      yield { items: items.filter(({ key }) => isSelected(selection, key)) };
  }

  #list(prefix: string, keysMax?: number): AsyncIterable<Page> {
    return this.#destination.listData({ ...listAllKeys, prefix, includeValues: true }, keysMax);
  }

  /**
   * Throws if the restored store would exceed the quota, unless nodes with the same settings can have
   * held it. Returns true if the quota must be suspended for that reason. Also warns about TTLs that
   * are missing from the backup.
   */
  async #checkFit(work: Work): Promise<boolean> {
    const { copy } = work.loaded;
    const statuses = await this.#destination.source.statuses();
    const level = Math.max(floorLevel, ...statuses.map((status) => status.level));
    this.#level = level;
    const saved = new Size({ level, becomesTtl: () => true });
    const unknownTtls = new UnknownTtls();
    for (const page of copy.pages()) {
      saved.add(page);
      for (const item of page) unknownTtls.check(copy, item);
    }
    await this.#warn(...unknownTtls.warnings);
    const space = clusterSpace(statuses);
    if (space === null) return false;
    // Listing the store's keys is only necessary if the saved keys do not fit next to them.
    const replaced = new Size({ level, becomesTtl: () => false });
    if (predictFit(space, { saved, replaced }).neededBytes <= space.quotaBytes) return false;
    const { fit, remaining } = await this.#predict(work, space, level);
    const { currentBytes, neededBytes, neededBytesMin } = fit;
    if (neededBytes <= space.quotaBytes) return false;
    const maySuspend = this.#isWhole && remaining.rules.restoresBeyondQuota;
    if (maySuspend && couldHaveHeld(space, remaining, fit)) {
      await this.#warn(
        `the restored store takes ${formatBytes(neededBytes)}, which exceeds its quota of ${formatBytes(space.quotaBytes)}; writes that add data can fail until jobs finish, keys are deleted or the nodes get more ${space.resource}`,
      );
      return true;
    }
    // A store that is over its quota still accepts writes that do not increase its size.
    if (neededBytes <= currentBytes) return false;
    if (neededBytesMin <= space.quotaBytes) {
      const size = formatBytes(neededBytes - space.quotaBytes);
      await this.#warn(
        `to fit into the quota, the oldest completed jobs lose about ${size} of their data`,
      );
      return false;
    }
    const reason = `the store would take ${formatBytes(neededBytes)}, but the nodes' ${space.resource} allows only ${formatBytes(space.quotaBytes)}`;
    const fallback = this.#isWhole ? fallbackSpace(statuses) : null;
    if (fallback !== null) {
      const { fit: larger } = await this.#predict(work, fallback, level);
      const isHeld = maySuspend && couldHaveHeld(fallback, remaining, larger);
      if (isHeld || larger.neededBytesMin <= fallback.quotaBytes) {
        this.#largerQuotaBytes = Math.min(larger.neededBytes, fallback.quotaBytes);
        await this.#warn(
          `${reason}; the restore needs a larger quota, with which the nodes can run out of memory, so raise the memory limit of their containers`,
        );
        return isHeld && larger.neededBytes > fallback.quotaBytes;
      }
    }
    if (this.#options.dryRun === undefined) throw doesNotFitError(space, reason);
    await this.#warn(`the restore does not fit: ${reason}`);
    return false;
  }

  /** Predicts the store's size, allowing for the keys that are replaced or have expired. */
  async #predict(
    work: Work,
    space: ClusterSpace,
    level: number,
  ): Promise<{ readonly fit: Fit; readonly remaining: Size }> {
    const replaced = new Size({ level, becomesTtl: () => false });
    for await (const { items } of this.#listCurrent(work)) replaced.add(items);
    const isAlive = (lease: LeaseId): boolean =>
      work.cluster !== null && replaced.leases.has(lease);
    const saved = new Size({
      level,
      becomesTtl: (lease) => !isAlive(lease),
      batchKeysMax: this.#options.batchKeysMax,
    });
    for await (const added of compareKeys(work.loaded.copy.pages(), [])) {
      const remaining = await withoutExpired(added, work, false);
      saved.add(remaining.map(({ version }) => version));
    }
    return { fit: predictFit(space, { saved, replaced }), remaining: saved };
  }

  /**
   * Compares the saved keys with the store's keys and yields the differences that the given pass
   * should write. The "freeing" pass runs first and counts every key, so the "growing" pass does
   * not update the key counts.
   */
  async *#differences(work: Work, pass: Pass): AsyncGenerator<readonly Planned[]> {
    const { loaded, writer, store, cluster } = work;
    const { copy } = loaded;
    const stage = pass === "freeing" || pass === "preview" ? "compared" : "restored";
    const adopts = store.hasKeys ? await writer.leases.matcher(cluster) : null;
    const isSameLease = ({ lease: id, expiresAt }: KeyVersion, current: KeyVersion): boolean => {
      if (id === noLease || current.lease === noLease) return id === current.lease;
      const hasOtherExpiry = (expiresAt ?? current.expiresAt) !== (current.expiresAt ?? expiresAt);
      if (hasOtherExpiry && id !== current.lease) return false;
      return adopts?.({ id, ttlMs: copy.ttlOf(id) }, current.lease) === true;
    };
    let bytes = 0;
    const comparison = { isSameLease, level: this.#level };
    const isCovered = pass === "preview" ? work.covered?.recorder() : work.covered?.checker();
    const withCondition = (one: Difference): Planned => {
      if (isCovered === undefined) return one;
      const isUnchanged = isCovered(one) || writer.conditionalRevisions.has(one.currentRevision);
      return { ...one, ifRevision: isUnchanged ? one.currentRevision : null };
    };
    for await (const page of compareKeys(copy.pages(), this.#listCurrent(work), comparison)) {
      this.#destination.throwIfAborted();
      const compared = page.map(withCondition);
      const group = await withoutExpired(compared, work, pass !== "growing");
      // `LiveKeys` must receive a queue's keys in sorted order, so write all queue keys in the same
      // pass. The keys that a question no longer covers are reported in the last pass.
      const isLate = ({ grows, version, ifRevision }: Planned): boolean =>
        grows || ifRevision === null || (!this.#isWhole && isQueueKey(version.key));
      const isInPass = (one: Planned): boolean =>
        pass === "all" || pass === "preview" || isLate(one) === (pass === "growing");
      for (const one of group) {
        const { kind, version } = one;
        // A key can change between the passes, so a conditional write is counted in its own pass.
        const isConditional = one.ifRevision !== undefined && kind !== "unchanged";
        if (isConditional ? isInPass(one) : pass !== "growing") this.#counts[kind] += 1;
        if (kind !== "deleted") bytes += version.key.length + version.value!.length;
      }
      yield group.filter((one) => one.kind !== "unchanged" && isInPass(one));
      this.#options.onProgress?.({ stage, bytes, totalBytes: copy.bytes });
    }
  }

  async #write(
    work: Work,
    plan: { readonly mark: string; readonly access: AccessPlan | null },
  ): Promise<void> {
    const { loaded, writer } = work;
    const { mark, access } = plan;
    const isMarked = access !== null;
    if (isMarked) await this.#begin(work, mark, access.relation);
    // If this is refused, the restore has not begun.
    else await writer.jumpOver(loaded.lastRevision);
    try {
      if (this.#largerQuotaBytes !== null)
        await awaitQuota(this.#destination, this.#largerQuotaBytes);
      // Access rules are written first, so that no restored key is ever readable without
      // authentication.
      if (access !== null) await writeAccess(this.#destination, access);
      await writer.jumpOver(loaded.lastRevision);
      if (isMarked) await this.#emptyCaches();
      await this.#writeKeys(work);
      // An application can have created a queue since the preview.
      if (this.#options.skipsExistingQueues !== true) work.live?.checkQueues();
      if (isMarked) await this.#end(mark, access.relation === "own" ? null : loaded.store);
    } catch (error) {
      await writer.settle();
      const written = `${pluralize(writer.done.keys, "key")} written, possibly more`;
      const blocked = "until then, the store is unavailable to other clients and to backups";
      const repeat = isMarked
        ? `run the restore again to finish it; ${blocked}`
        : `run the command again with --at ${loaded.copy.revision}; it writes only the differences, and deletes keys that are not in the backup`;
      if (!(error instanceof OperatorError)) {
        await this.#warn(`the restore is incomplete: ${written}; ${repeat}`);
        throw error;
      }
      const { details } = error;
      throw new OperatorError({
        ...details,
        message: `the restore is incomplete: ${details.message}`,
        reason: `${details.reason}; ${written}`,
        suggestions: [
          isMarked
            ? { commandLine: repeat, embedded: `call \`open\` again to finish it; ${blocked}` }
            : repeat,
          ...details.suggestions,
        ],
        applied: isMarked || writer.done.keys > 0 ? "yes" : appliedState(details),
        effect: "the keys written so far remain",
      });
    }
    await this.#warn(...writer.warnings);
  }

  /**
   * Marks the destination store as being restored. If the destination is empty, it is also recorded
   * as the backed-up store's successor.
   */
  async #begin({ store, loaded }: Work, mark: string, relation: Relation): Promise<void> {
    const { identity, hasKeys } = store;
    const { random = systemRandom() } = this.#options;
    const destination = this.#destination;
    // `isSaved` is true only if the destination is the saved store itself. Checking `relation` is
    // not enough, because "own" also includes successors of the saved store.
    const isSaved =
      relation === "own" && (identity.id === loaded.store || identity.unnamedUntil !== noRevision);
    const isResumed = this.#markOf(identity, loaded.store) !== null;
    const source = { unixMs: destination.unixMs(), knownRevision: loaded.lastRevision };
    const successor =
      hasKeys || isSaved || isResumed
        ? null
        : chooseSuccessor({ ...source, random, parent: loaded.store });
    const replaces = identity.restoreMark ?? undefined;
    await this.#step({ kind: "restore-begin", mark, successor, replaces });
    destination.isRestoring = true;
  }

  /**
   * Removes the restore mark. If `parent` is given, this method also records the store as the
   * successor of `parent`. A successor may be backed up to the same target as its parent.
   */
  async #end(mark: string, parent: StoreId | null): Promise<void> {
    const identity = await this.#destination.source.identity();
    const needsParent = parent !== null && !isSuccessorOf(identity, parent);
    await this.#step({ kind: "restore-end", mark, ...(needsParent && { parent }) });
  }

  async #step(operation: Parameters<Destination["send"]>[0]): Promise<void> {
    const reply = await this.#destination.send(operation);
    if (reply.kind === "identity") return;
    if (reply.kind !== "restore-refused") throw this.#destination.errorOf(operation, reply);
    const { restoreMark } = reply.identity;
    throw restoreMark === null ? notEmptyError(this.#options) : otherRestoreError(restoreMark);
  }

  async #writeKeys(work: Work): Promise<void> {
    const { loaded, writer, store, onlyAdds } = work;
    // Apply the changes that free space first. The store then never grows beyond
    // `max(initial size, final size)`, so the restore cannot hit the quota halfway through.
    const passes: readonly Pass[] = store.hasKeys && !onlyAdds ? ["freeing", "growing"] : ["all"];
    // `LiveKeys` reports the existing keys that it protects, so it must see them.
    const isWanted = ({ kind }: Difference): boolean =>
      !onlyAdds || kind === "added" || work.live !== undefined;
    for (const pass of passes) {
      this.#pass = pass;
      await this.#writePass(work, this.#differences(work, pass), isWanted);
    }
    // Write the saved turn numbers last. A queue serves its job groups
    // round-robin, and a group's turn number is its position in the rotation. The store assigned
    // new turn numbers while the jobs were being restored. If we kept those, a group whose number
    // exceeds the queue's restored turn counter would be stuck until the counter caught up.
    if (this.#isWhole && !onlyAdds && writer.jobKeys.hasChangedGroups) {
      const compared = compareKeys(loaded.copy.pages(), this.#list(queuesPrefix));
      await this.#writePass(work, compared, ({ version }) => isTurnKey(version.key));
    }
    await writer.end();
    if (!onlyAdds) return;
    const counts = this.#counts;
    counts.added -= writer.keptKeys;
    writer.keptKeys += counts.changed + counts.deleted;
    counts.unchanged += writer.keptKeys;
    counts.changed = 0;
    counts.deleted = 0;
  }

  async #writePass(
    { loaded, writer, cluster }: Work,
    compared: AsyncIterable<readonly Planned[]>,
    isWanted: (difference: Difference) => boolean,
  ): Promise<void> {
    const batches = new Batches(this.#options.batchKeysMax);
    const from = { cluster, revision: loaded.copy.revision, leadMs: loaded.leadMs };
    for await (const group of compared) {
      for (const difference of group) {
        if (difference.kind === "unchanged" || !isWanted(difference)) continue;
        const full = batches.add(toChange(difference, loaded));
        if (full !== null) await writer.write(full, from);
      }
    }
    await writer.write(batches.take(), from);
    await writer.finish();
  }
}

const isSuccessorOf = ({ parent, unnamedUntil }: StoreIdentity, saved: StoreId): boolean =>
  unnamedUntil === noRevision && parent === saved;

type Planned = Difference & Pick<KeyChange, "ifRevision">;

type RestoredChange = KeyChange & { readonly kind: Difference["kind"]; isLeftOut: boolean };

function toChange({ kind, version, ifRevision }: Planned, { copy }: Loaded): RestoredChange {
  const { key } = version;
  // The expiry time is irrelevant for a key that is being deleted.
  const saved = kind === "deleted" ? { ...version, expiresAt: undefined } : version;
  const lease = savedLeaseOf(saved, (id) => copy.ttlOf(id));
  const value = kind === "deleted" ? null : version.value;
  return { kind, key, value, lease, exists: kind !== "added", ifRevision, isLeftOut: false };
}

/**
 * Adjusts the list of differences to treat expired keys as absent from the backup. The restore does
 * not add such a key. If the store has a different version of the key, the restore deletes that
 * version.
 */
async function withoutExpired(
  group: readonly Planned[],
  { loaded, writer: { expiry }, cluster }: Work,
  isCounted: boolean,
): Promise<readonly Planned[]> {
  const remaining: Planned[] = [];
  for (const difference of group) {
    const { kind, version } = difference;
    const mayExpire = version.expiresAt !== undefined && (kind === "added" || kind === "changed");
    if (!mayExpire || !(await expiry.hasPassed(toChange(difference, loaded), cluster))) {
      remaining.push(difference);
      continue;
    }
    if (isCounted) expiry.noteLeftOut(version.key);
    if (kind === "changed") remaining.push({ ...difference, kind: "deleted", grows: false });
  }
  return remaining;
}

type WorkBase = Pick<Work, "loaded" | "store" | "cluster" | "covered">;

type Work = {
  /**
   * Protects the keys that running applications own. Undefined if the restore cannot overwrite any
   * such keys.
   */
  readonly live: LiveKeys | undefined;
  readonly loaded: Loaded;
  readonly writer: BatchWriter;
  readonly store: StoreState;
  /** Set if the restore may write only the keys that its question covered. */
  readonly covered?: CoveredKeys;
  /** If true, existing keys are never changed or deleted. */
  readonly onlyAdds: boolean;
  /**
   * The ID of the cluster that was backed up. Null unless the restore writes to the backed-up store
   * itself or to its successor. See `BatchWriter.write`.
   */
  readonly cluster: number | null;
};

const notEmptyCode = "cluster-not-empty";

const notEmptyError = ({ target, choiceFlags }: RestoreOptions): OperatorError =>
  new OperatorError({
    code: notEmptyCode,
    message: "cannot restore all keys into a cluster that is not empty",
    reason: "the restore would delete every key that is not in the backup",
    suggestions: [
      {
        purpose: "preview the changes",
        command: "cluster restore",
        args: [target.location],
        options: { ...choiceFlags, "dry-run": true },
      },
      "restore some keys with --prefix, or all keys with --overwrite",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

/** `skipped` is the reason why a key that is in the backup cannot be written. */
const isEmpty = (copy: KeyCopy): boolean => copy.pages().next().done === true;

const unknownPrefixError = ({ copy }: Loaded, prefix: string): OperatorError =>
  new OperatorError({
    code: "not-in-backup",
    message: `cannot restore the prefix ${formatInterval(keyInterval(prefix))}`,
    reason: `no key had this prefix at revision ${copy.revision}, and none has it now`,
    suggestions: ["check the prefix", "choose a time at which its keys existed with --at"],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

function keyNotRestoredError({ copy }: Loaded, key: string, skipped?: string): OperatorError {
  const isSkipped = skipped !== undefined && !isEmpty(copy);
  return new OperatorError({
    code: "not-in-backup",
    message: `cannot restore the key ${formatInterval(keyInterval(key))}`,
    reason: isSkipped ? skipped : `it did not exist at revision ${copy.revision}`,
    suggestions: [
      ...(isSkipped ? [] : ["choose a time at which the key existed with --at"]),
      "`rusty-boat inspect TARGET/* --key KEY` prints the key's saved versions",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}

function otherRestoreError(mark: string): OperatorError {
  const store = parseRestoreMark(mark)?.store;
  return restoreIncompleteError(
    "cannot start another restore",
    mark,
    ...(store === undefined
      ? []
      : [`if the target has several stores, finish it with --store ${storeWord(store)}`]),
    "to restore all keys from a different point in time or backup instead: --overwrite",
  );
}

function doesNotFitError(space: ClusterSpace, reason: string): OperatorError {
  return new OperatorError({
    code: "store-full",
    message: "the restore does not fit into the quota",
    reason,
    suggestions: [
      { purpose: "see which node sets the quota", command: "cluster doctor" },
      {
        commandLine: `give the nodes more ${space.resource}, or restore some keys with --prefix`,
        embedded: `${space.resource === "memory" ? "raise `memoryBytes`" : "give the nodes more disk space"}, or restore some keys with \`rusty-boat cluster restore TARGET --prefix PREFIX\``,
      },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}
