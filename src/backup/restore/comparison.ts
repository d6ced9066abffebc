/** Compares the saved keys with the store's keys, and counts what a restore does with them. */
import { type KeyVersion, listAllKeys, noLease } from "../../operations/command.ts";
import { BatchWriter } from "../batch-writer.ts";
import type { KeyChange } from "../batches.ts";
import { compareKeys, type Difference, type Page } from "../difference.ts";
import { savedLeaseOf } from "../export-format.ts";
import { isQueueKey } from "../job-keys.ts";
import { KeyExamples } from "../key-copy.ts";
import { LiveKeys } from "../live-keys.ts";
import { isSelected, type Loaded } from "../load.ts";
import type { SavedExpiry } from "../saved-expiry.ts";
import { type Inputs, isWhole } from "./context.ts";
import type { CoveredKeys } from "./covered-keys.ts";

/** The inputs, and the facts about them that every comparison needs. */
export type Basis = Inputs & {
  /**
   * The ID of the cluster that was backed up. Null unless the restore writes to the backed-up store
   * itself or to its successor. See `BatchWriter.write`.
   */
  readonly cluster: number | null;
  /** The feature level of the destination. */
  readonly level: number;
};

/** What a comparison is for. */
type Purpose =
  /** Nothing is written. If `covered` is set, it records which keys the question covers. */
  | { readonly kind: "preview"; readonly covered?: CoveredKeys }
  /** Existing keys are never changed or deleted. */
  | { readonly kind: "add" }
  /** The store becomes equal to the backup. If `covered` is set, only in the keys that it covers. */
  | { readonly kind: "replace"; readonly covered?: CoveredKeys };

/**
 * One walk through the keys. "preview" and "all" yield every difference. A restore that replaces keys
 * walks twice instead: "freeing" yields the changes that need no space, and "growing" the rest.
 */
export type Pass = "preview" | "all" | "freeing" | "growing";

/** Compares the keys for one purpose, and holds the writer and the counts that belong to it. */
export class Comparison {
  readonly basis: Basis;
  readonly purpose: Purpose["kind"];
  readonly writer: BatchWriter;
  /**
   * Protects the keys that running applications own. Undefined if the restore cannot overwrite any
   * such keys.
   */
  readonly live: LiveKeys | undefined;
  readonly counts: Record<Difference["kind"], number> = {
    added: 0,
    changed: 0,
    deleted: 0,
    unchanged: 0,
  };
  /** The keys that the question no longer covered when they were to be written. */
  readonly skipped = new KeyExamples();
  readonly #covered: CoveredKeys | undefined;
  #pass: Pass | null = null;

  constructor(basis: Basis, purpose: Purpose) {
    const { destination, store } = basis;
    const onlyAdds = purpose.kind === "add";
    this.basis = basis;
    this.purpose = purpose.kind;
    this.#covered = onlyAdds ? undefined : purpose.covered;
    this.live =
      isWhole(basis) && (onlyAdds || !store.hasKeys)
        ? undefined
        : new LiveKeys(destination, {
            sparesOnlyLocks: isWhole(basis),
            isDryRun: purpose.kind === "preview",
            onLeftOut: (change) => this.#onLeftOut(change as RestoredChange),
          });
    const onKept = (change: KeyChange): void => {
      this.#onLeftOut(change as RestoredChange);
      if (this.#pass !== "freeing") this.skipped.add(change.key);
    };
    this.writer = new BatchWriter(destination, {
      onlyAdds,
      live: this.live,
      onKept: this.#covered === undefined ? undefined : onKept,
    });
  }

  /**
   * Compares the saved keys with the store's keys and yields the differences that the given pass
   * should write. The "freeing" pass runs first and counts every key, so the "growing" pass does
   * not update the key counts.
   */
  async *differences(pass: Pass): AsyncGenerator<readonly Planned[]> {
    this.#pass = pass;
    const { basis, writer } = this;
    const { options, destination, loaded, store, cluster, level } = basis;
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
    const comparison = { isSameLease, level };
    const isCovered = pass === "preview" ? this.#covered?.recorder() : this.#covered?.checker();
    const withCondition = (one: Difference): Planned => {
      if (isCovered === undefined) return one;
      const isUnchanged = isCovered(one) || writer.conditionalRevisions.has(one.currentRevision);
      return { ...one, ifRevision: isUnchanged ? one.currentRevision : null };
    };
    for await (const page of compareKeys(copy.pages(), listCurrent(basis), comparison)) {
      destination.throwIfAborted();
      const compared = page.map(withCondition);
      const group = await withoutExpired(compared, basis, writer.expiry, {
        reportsLeftOut: pass !== "growing",
      });
      // `LiveKeys` must receive a queue's keys in sorted order, so write all queue keys in the same
      // pass. The keys that a question no longer covers are reported in the last pass.
      const isLate = ({ grows, version, ifRevision }: Planned): boolean =>
        grows || ifRevision === null || (!isWhole(basis) && isQueueKey(version.key));
      const isInPass = (one: Planned): boolean =>
        pass === "all" || pass === "preview" || isLate(one) === (pass === "growing");
      for (const one of group) {
        const { kind, version } = one;
        // A key can change between the passes, so a conditional write is counted in its own pass.
        const isConditional = one.ifRevision !== undefined && kind !== "unchanged";
        if (isConditional ? isInPass(one) : pass !== "growing") this.counts[kind] += 1;
        if (kind !== "deleted") bytes += version.key.length + version.value!.length;
      }
      yield group.filter((one) => one.kind !== "unchanged" && isInPass(one));
      options.onProgress?.({ stage, bytes, totalBytes: copy.bytes });
    }
  }

  #onLeftOut(change: RestoredChange): void {
    change.isLeftOut = true;
    this.counts[change.kind] -= 1;
  }
}

/** Lists the keys of the store that the restore covers. */
export async function* listCurrent({
  destination,
  selection,
  store,
}: Inputs): AsyncGenerator<Page> {
  if (!store.hasKeys) return;
  const range = { ...listAllKeys, prefix: selection.prefix, includeValues: true };
  // A key sorts before all other keys that start with it.
  for await (const { items } of destination.listData(range, selection.isOneKey ? 1 : undefined))
    yield { items: items.filter(({ key }) => isSelected(selection, key)) };
}

export type Planned = Difference & Pick<KeyChange, "ifRevision">;

type RestoredChange = KeyChange & { readonly kind: Difference["kind"]; isLeftOut: boolean };

export function toChange({ kind, version, ifRevision }: Planned, { copy }: Loaded): RestoredChange {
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
export async function withoutExpired(
  group: readonly Planned[],
  { loaded, cluster }: Basis,
  expiry: SavedExpiry,
  { reportsLeftOut }: { readonly reportsLeftOut: boolean },
): Promise<readonly Planned[]> {
  const remaining: Planned[] = [];
  for (const difference of group) {
    const { kind, version } = difference;
    const mayExpire = version.expiresAt !== undefined && (kind === "added" || kind === "changed");
    if (!mayExpire || !(await expiry.hasPassed(toChange(difference, loaded), cluster))) {
      remaining.push(difference);
      continue;
    }
    if (reportsLeftOut) expiry.noteLeftOut(version.key);
    if (kind === "changed") remaining.push({ ...difference, kind: "deleted", grows: false });
  }
  return remaining;
}
