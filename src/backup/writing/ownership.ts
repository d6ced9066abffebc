/**
 * Decides whether a store may be backed up to a target, and which of the target's files belong to
 * that store.
 */
import { bytesEqual } from "../../base/bytes.ts";
import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";
import { formatClusterId, noRevision, noStore, type Revision } from "../../base/ids.ts";
import { getOperation, type KeyVersion, listAllKeys, noLease } from "../../operations/command.ts";
import { formatIdentity, type StoreIdentity } from "../../operations/identity.ts";
import { DamagedBackupError, type FileOwner } from "../backup-file.ts";
import { type BackupFile, Catalog } from "../catalog.ts";
import type { BackupSource } from "../source.ts";
import { formatCatalog, isParentOf } from "../stores.ts";
import { type BackupTarget, TargetError } from "../target.ts";

const useOtherTarget = "use an empty folder or prefix for this cluster";

const restoreSuggestion = (location: string): Suggestion => ({
  purpose: "if the cluster has lost its keys, replace its current contents",
  command: "cluster restore",
  args: [location],
  options: { overwrite: true },
});

/**
 * Thrown when the backed-up store has been replaced by a new, unrelated store. The fix is to
 * restore the backup into the new store.
 */
export class NewStoreError extends OperatorError {
  constructor({ location }: BackupTarget) {
    super({
      code: "backup-of-other-store",
      message: `${location} contains the backup of a different store`,
      reason: "the cluster now has a new store, which can be restored from that backup",
      suggestions: [restoreSuggestion(location), useOtherTarget],
      exitCode: exitCodes.negative,
      effect: "nothing from this store was added to the backup",
    });
  }
}

/**
 * Thrown when the backup in the target belongs to a different store from the one that the cluster
 * is running. Retrying will not help.
 */
export class OtherStoreError extends OperatorError {
  constructor({ location }: BackupTarget, reason: string) {
    super({
      code: "backup-of-other-store",
      message: `${location} contains the backup of a different store`,
      reason,
      suggestions: [useOtherTarget, restoreSuggestion(location)],
      exitCode: exitCodes.negative,
      effect: "nothing from this store was added to the backup",
    });
  }
}

export type Candidate = {
  readonly source: BackupSource;
  readonly target: BackupTarget;
  readonly identity: StoreIdentity;
  readonly cluster: number;
  /** How error messages refer to the store that is being checked. Defaults to "the cluster". */
  readonly subject?: string;
};

const defaultSubject = "the cluster";

/**
 * Returns this store's files on the backup target, along with the `FileOwner` to put in new file
 * names. The target must be unused, or already contain a backup of this store or its parent. Any
 * other target causes an `OtherStoreError`.
 */
export async function findOwnFiles(
  candidate: Candidate,
  catalogs: readonly Catalog[],
): Promise<{ readonly owner: FileOwner; readonly catalog: Catalog }> {
  const { identity, target, subject = defaultSubject } = candidate;
  const { id } = identity;
  const own = catalogs.find(({ owner }) => owner.id === id);
  if (own !== undefined) {
    await checkContinues(candidate, own);
    return { owner: own.owner, catalog: own };
  }
  const isSuccessor = identity.unnamedUntil === noRevision;
  const owner = { id, parent: isSuccessor ? identity.parent : null, isUpgraded: false };
  const others = catalogs.filter(({ isBlank }) => !isBlank);
  if (others.length === 0 || others.some((other) => isParentOf(owner, other)))
    return { owner, catalog: new Catalog([]) };
  const unnamed = others.find((other) => other.owner.id === noStore);
  if (unnamed === undefined) {
    const theirs = others.map(formatCatalog).join("; ");
    throw new OtherStoreError(
      target,
      `the backup has ${theirs}; ${subject} has ${formatIdentity(identity)}`,
    );
  }
  await checkContinues(candidate, unnamed);
  return { owner: { id, parent: null, isUpgraded: true }, catalog: unnamed };
}

/**
 * Throws `OtherStoreError` unless the store's history is a continuation of the history in the
 * backup.
 */
export async function checkContinues(candidate: Candidate, catalog: Catalog): Promise<void> {
  const { source, target } = candidate;
  const { newest, owner } = catalog;
  if (newest === undefined) return;
  const current = await source.currentRevision();
  if (current < newest.to)
    throw new OlderStoreError(target, { saved: newest.to, current }, candidate.subject);
  if (owner.id === noStore) await compareKeys(candidate, catalog, newest);
}

export class OlderStoreError extends OtherStoreError {
  constructor(
    target: BackupTarget,
    { saved, current }: Record<"saved" | "current", Revision>,
    subject = defaultSubject,
  ) {
    super(target, `the backup has revision ${saved}, and ${subject} is at revision ${current}`);
  }
}

/** Maximum number of keys to compare at a time. */
const samplesMax = 32;

/**
 * Checks that the backup files without a store ID were written for this store. Throws
 * `OtherStoreError` if they were not.
 *
 * The cluster ID in these files is not sufficient proof, because a fresh installation has the same
 * cluster ID. This function therefore compares a sample of the saved keys with the store's keys at
 * the backup's last revision.
 *
 * If the store has compacted that revision, the function falls back to a weaker test. At least one
 * key must have the same creation revision in the backup and in the store.
 */
async function compareKeys(
  candidate: Candidate,
  catalog: Catalog,
  newest: BackupFile,
): Promise<void> {
  const { source, target, identity, subject = defaultSubject } = candidate;
  const operation = { ...listAllKeys, limit: 1, revision: newest.to };
  const page = await source.read(operation);
  // Files without a store ID are very unlikely to belong to a store that has always had an ID.
  const wasUnnamed = identity.unnamedUntil > 1;
  const revision = page === null ? noRevision : newest.to;
  const saved = { hasKeys: false, isComplete: catalog.spans().at(-1)?.to === newest.to };
  for await (const samples of sampleKeys(candidate, catalog, newest)) {
    if (samples === "damaged") {
      saved.isComplete = false;
      continue;
    }
    saved.hasKeys = true;
    const found = await Promise.all(
      samples.map(({ key }) => source.read(getOperation(key, revision))),
    );
    const differs = (sample: KeyVersion, at: number): boolean =>
      !isSame(sample, found[at]) && (found[at] !== null || sample.lease === noLease);
    if (page !== null && saved.isComplete && samples.some(differs))
      throw new OtherStoreError(target, `${subject} has different keys at revision ${newest.to}`);
    const hasWitness = samples.some((sample, at) => isWitness(sample, found[at]));
    if (hasWitness && (wasUnnamed || page !== null)) return;
  }
  if (catalog.isBlank) return;
  const endsEmpty = saved.isComplete && !saved.hasKeys;
  if (page === null ? endsEmpty && wasUnnamed : page.items.length === 0 && !saved.hasKeys) return;
  const reason = `the backup files have no store id, and the keys in ${subject} do not prove that the backup belongs to it`;
  throw new OtherStoreError(target, reason);
}

type FoundKey = Pick<KeyVersion, "revision" | "created"> & { readonly value: Uint8Array };

const isSame = (sample: KeyVersion, found: FoundKey | null | undefined): boolean =>
  found?.revision === sample.revision && bytesEqual(found.value, sample.value!);

const isWitness = (sample: KeyVersion, found: FoundKey | null | undefined): boolean =>
  found?.revision === sample.revision ? isSame(sample, found) : found?.created === sample.created;

/**
 * Yields samples of the keys that exist at the backup's last revision. There is one sample per
 * changes file, starting with the newest file, followed by one sample per page of the full copy.
 * Throws if a file belongs to a different cluster.
 */
async function* sampleKeys(
  { target, cluster }: Candidate,
  { fulls, changes }: Catalog,
  newest: BackupFile,
): AsyncGenerator<readonly KeyVersion[] | "damaged"> {
  const full = fulls.at(-1);
  const later = changes.filter((file) => file === newest || file.to > (full?.to ?? 0));
  const changedLater = new Set<string>();
  function* sample(versions: Iterable<KeyVersion>): Generator<readonly KeyVersion[]> {
    const existing = [...versions].filter(
      ({ key, value }) => value !== null && !changedLater.has(key),
    );
    const step = Math.ceil(existing.length / samplesMax);
    if (existing.length > 0) yield existing.reverse().filter((_, at) => at % step === 0);
  }
  for (const file of [...later.reverse(), ...fulls.slice(-1)]) {
    const changed = new Map<string, KeyVersion>();
    try {
      for await (const block of target.read(file)) {
        if (block.kind === "header" && block.cluster !== cluster) {
          const [theirs, ours] = [block.cluster, cluster].map(formatClusterId);
          throw new OtherStoreError(
            target,
            `the backup belongs to cluster ${theirs}, not to ${ours}`,
          );
        }
        if (block.kind !== "page") continue;
        if (file === full) yield* sample(block.items);
        else for (const item of block.items) changed.set(item.key, item);
      }
    } catch (error) {
      // A file can be missing because a running backup has merged and removed it.
      const hasGone = error instanceof TargetError && error.isMissing;
      if (!hasGone && !(error instanceof DamagedBackupError)) throw error;
      yield "damaged";
      continue;
    }
    yield* sample(changed.values());
    for (const key of changed.keys()) changedLater.add(key);
  }
}
