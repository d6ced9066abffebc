/**
 * Finds stores in a backup target that were restored but never modified afterward, as happens in a
 * restore drill or a build step. Such a store is just a copy of its parent.
 *
 * A store's files do not record which revision of the parent was restored. To detect a copy, this
 * module therefore compares the store's keys with the states in the parent's history.
 */

import { createHash } from "node:crypto";
import { type KeyVersion, noLease } from "../operations/command.ts";
import { isLockEntry } from "../operations/lock-keys.ts";
import { DamagedBackupError } from "./backup-file.ts";
import type { BackupFile, Catalog } from "./catalog.ts";
import { isForOtherKeys } from "./encryption/key-check.ts";
import { isJobPointer, stableQueueKey } from "./job-keys.ts";
import { loadBackup } from "./load.ts";
import { isParentOf, startMs } from "./stores.ts";
import type { BackupTarget } from "./target.ts";

/** Cached results of `isCopy`, because a caller may check the same listing many times. */
const verdicts = new WeakMap<Catalog, boolean>();

/**
 * Filters out the catalogs of stores that are unchanged copies of their parent. However, a copy
 * stays in the result if any of its descendants was modified.
 */
export async function withoutUnchangedCopies(
  target: BackupTarget,
  catalogs: readonly Catalog[],
): Promise<readonly Catalog[]> {
  let remaining = catalogs;
  // Visit the newest store first, so that a successor is removed before its parent is examined.
  for (const store of catalogs.toReversed()) {
    const parent = catalogs.find((other) => isParentOf(store.owner, other));
    if (parent === undefined || remaining.some(({ owner }) => isParentOf(owner, store))) continue;
    if (!verdicts.has(store)) verdicts.set(store, await isCopy(target, { store, parent }));
    if (verdicts.get(store) === true) remaining = remaining.filter((other) => other !== store);
  }
  return remaining;
}

type Pair = { readonly store: Catalog; readonly parent: Catalog };

async function isCopy(target: BackupTarget, { store, parent }: Pair): Promise<boolean> {
  const restoredAtMs = startMs(store);
  const fulls = parent.fulls.filter(({ timeMs }) => timeMs <= restoredAtMs);
  while (fulls.length > 1 && target.key && (await isForOtherKeys(target, fulls.at(-1)!)))
    fulls.pop();
  const full = fulls.at(-1);
  if (full === undefined || store.fulls.length === 0) return false;
  try {
    const difference = new Difference(await readDigests(target, store));
    for await (const block of target.read(full))
      if (block.kind === "page") difference.apply(block.items);
    if (difference.isEmpty) return true;
    // The parent store may have kept changing after its full copy was written, and the restore
    // could have used any of the later states. Compare the keys again after each page of the
    // parent's changes.
    for (const file of await changesAfter(target, { store, parent }, full)) {
      for await (const block of target.read(file)) {
        if (block.kind !== "page") continue;
        difference.apply(block.items.filter(({ revision }) => revision > full.to));
        if (difference.isEmpty) return true;
      }
      if (file.timeMs > restoredAtMs) break;
    }
    return false;
  } catch (error) {
    if (error instanceof DamagedBackupError) return false;
    throw error;
  }
}

/** Returns the parent's changes after `full`, at least up to the time of the restore. */
async function changesAfter(
  target: BackupTarget,
  { store, parent }: Pair,
  full: BackupFile,
): Promise<readonly BackupFile[]> {
  const restoredAtMs = startMs(store);
  // A copy is stamped when it is complete, so only the second later one surely follows the restore.
  const end = parent.fulls.filter(({ timeMs }) => timeMs > restoredAtMs)[1] ?? parent.newest!;
  const keeps = ({ from, to }: BackupFile): boolean => to > full.to && from <= end.to + 1;
  const listed =
    parent.omitted.files === 0
      ? parent
      : await target.with({ store: parent.owner.id, keeps }).list();
  return listed.changes.filter(keeps);
}

/**
 * Reads the latest backed-up state of the store. Returns a map from each key (normalized by
 * `stableName`) to a digest of its value.
 */
async function readDigests(target: BackupTarget, store: Catalog): Promise<Map<string, string>> {
  const files = target.with({ store: store.owner.id });
  using copy = (await loadBackup(files, { moment: { kind: "latest" }, prefix: "" })).copy;
  const digests = new Map<string, string>();
  for (const page of copy.pages()) {
    for (const { key, value } of page) {
      const name = stableName(key);
      if (name !== null) digests.set(name, digestOf(key, value!));
    }
  }
  return digests;
}

/**
 * Tracks which keys differ between a copy and its parent while the parent's history is replayed.
 */
class Difference {
  readonly #copy: ReadonlyMap<string, string>;
  readonly #names: Set<string>;

  constructor(copy: ReadonlyMap<string, string>) {
    this.#copy = copy;
    this.#names = new Set(copy.keys());
  }

  get isEmpty(): boolean {
    return this.#names.size === 0;
  }

  apply(versions: readonly KeyVersion[]): void {
    // Rescheduling a job deletes one key and creates another in the same revision. Both keys have
    // the same `stableName`, so the delete must be applied first.
    const deletesFirst = versions.toSorted(
      (a, b) => a.revision - b.revision || Number(a.value !== null) - Number(b.value !== null),
    );
    for (const { key, value, lease } of deletesFirst) {
      const name = stableName(key);
      if (name === null) continue;
      const copied = this.#copy.get(name);
      // If a key with a lease is missing from the copy, it may simply have expired there, so it
      // does not count as a difference.
      const isEqual =
        copied === undefined
          ? value === null || lease !== noLease
          : value !== null && copied === digestOf(key, value);
      if (isEqual) this.#names.delete(name);
      else this.#names.add(name);
    }
  }
}

/**
 * Returns the key with any embedded deadlines removed, since a restore changes those deadlines
 * (job-keys.ts). Returns null for lock entries and bookkeeping keys, which are not user data.
 */
const stableName = (key: string): string | null => (isLockEntry(key) ? null : stableQueueKey(key));

const digestOf = (key: string, value: Uint8Array): string =>
  isJobPointer(key, value) ? "" : createHash("sha256").update(value).digest("base64").slice(0, 16);
