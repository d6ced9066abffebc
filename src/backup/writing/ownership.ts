/** Decides whether a store may be backed up to a target, and which of the files there are its own. */
import { bytesEqual } from "../../base/bytes.ts";
import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";
import { formatClusterId, noRevision, noStore, type Revision } from "../../base/ids.ts";
import {
  getOperation,
  type KeyVersion,
  listAllKeys,
  noLease,
} from "../../store/operations/command.ts";
import { formatIdentity, type StoreIdentity } from "../../store/operations/identity.ts";
import { DamagedBackupError, type FileOwner } from "../backup-file.ts";
import { type BackupFile, Catalog } from "../catalog.ts";
import type { BackupSource } from "../source.ts";
import { formatCatalog, isParentOf } from "../stores.ts";
import { type BackupTarget, TargetError } from "../target.ts";

const useOtherTarget = "use an empty folder or prefix for this cluster";

const restoreSuggestion = (location: string): Suggestion => ({
  purpose: "if the cluster has lost its keys, replace all that it has now",
  command: "cluster restore",
  args: [location],
  flags: ["--overwrite"],
});

/** An unrelated store has replaced the saved store. The remedy is a restore into the new store. */
export class NewStoreError extends OperatorError {
  constructor({ location }: BackupTarget) {
    super({
      code: "backup-of-other-store",
      message: `${location} has the backup of another store`,
      reason: "the cluster now has a new store, which can be restored from there",
      suggestions: [restoreSuggestion(location), useOtherTarget],
      exitCode: exitCodes.negative,
      effect: "nothing of this store was added to the backup",
    });
  }
}

/** The cluster does not have the store that the backup is of. A retry does not help. */
export class OtherStoreError extends OperatorError {
  constructor({ location }: BackupTarget, reason: string) {
    super({
      code: "backup-of-other-store",
      message: `${location} has the backup of another store`,
      reason,
      suggestions: [useOtherTarget, restoreSuggestion(location)],
      exitCode: exitCodes.negative,
      effect: "nothing of this store was added to the backup",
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

/** Throws `OtherStoreError` unless the target is unused, or has the files of this store or of its parent. */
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
  const isSuccessor = id !== noStore && identity.unnamedUntil === noRevision;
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

/** Throws `OtherStoreError` unless the store's history continues the history in the files. */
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

/** Keys that are compared at a time. */
const samplesMax = 32;

/**
 * Files without an id only have the id of the cluster, which a new installation has too. So some
 * of their keys are compared at their last revision. If that revision is compacted, one key that the store
 * has created at the same revision is enough.
 */
async function compareKeys(
  candidate: Candidate,
  catalog: Catalog,
  newest: BackupFile,
): Promise<void> {
  const { source, target, identity, subject = defaultSubject } = candidate;
  const operation = { ...listAllKeys, limit: 1, revision: newest.to };
  const page = await source.read(operation, "listed");
  // A store that has always had an id has most likely not written files without an id.
  const wasUnnamed = identity.id === noStore || identity.unnamedUntil > 1;
  const revision = page === null ? noRevision : newest.to;
  const saved = { hasKeys: false, isComplete: catalog.spans().at(-1)?.to === newest.to };
  for await (const samples of sampleKeys(candidate, catalog, newest)) {
    if (samples === "damaged") {
      saved.isComplete = false;
      continue;
    }
    saved.hasKeys = true;
    const found = await Promise.all(
      samples.map(({ key }) => source.read(getOperation(key, revision), "found")),
    );
    const differs = (sample: KeyVersion, at: number): boolean =>
      !isSame(sample, found[at]) && (found[at] !== null || sample.lease === noLease);
    if (page !== null && saved.isComplete && samples.some(differs))
      throw new OtherStoreError(target, `${subject} has other keys at revision ${newest.to}`);
    const hasWitness = samples.some((sample, at) => isWitness(sample, found[at]));
    if (hasWitness && (wasUnnamed || page !== null)) return;
  }
  if (catalog.isBlank) return;
  const endsEmpty = saved.isComplete && !saved.hasKeys;
  if (page === null ? endsEmpty && wasUnnamed : page.items.length === 0 && !saved.hasKeys) return;
  const reason = `the files of the backup name no store, and the keys of ${subject} do not show that they are its backup`;
  throw new OtherStoreError(target, reason);
}

type FoundKey = Pick<KeyVersion, "revision" | "created"> & { readonly value: Uint8Array };

const isSame = (sample: KeyVersion, found: FoundKey | null | undefined): boolean =>
  found?.revision === sample.revision && bytesEqual(found.value, sample.value!);

const isWitness = (sample: KeyVersion, found: FoundKey | null | undefined): boolean =>
  found?.revision === sample.revision ? isSame(sample, found) : found?.created === sample.created;

/**
 * Yields keys that exist at the last revision of the backup: some of each file of changes, from
 * the newest one back, and of each page of the full copy. Also compares the id of the cluster.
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
          throw new OtherStoreError(target, `the backup is of cluster ${theirs}, not of ${ours}`);
        }
        if (block.kind !== "page") continue;
        if (file === full) yield* sample(block.items);
        else for (const item of block.items) changed.set(item.key, item);
      }
    } catch (error) {
      // A running backup removes the files that it has merged.
      const hasGone = error instanceof TargetError && error.isMissing;
      if (!hasGone && !(error instanceof DamagedBackupError)) throw error;
      yield "damaged";
      continue;
    }
    yield* sample(changed.values());
    for (const key of changed.keys()) changedLater.add(key);
  }
}
