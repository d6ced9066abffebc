/** Decides whether a store may be backed up to a target, and which of the files there are its own. */
import { bytesEqual } from "../../base/bytes.ts";
import { exitCodes, OperatorError } from "../../base/error.ts";
import { formatClusterId, noRevision, noStore, type Revision } from "../../base/ids.ts";
import { getOperation, type KeyVersion, listAllKeys } from "../../store/operations/command.ts";
import { formatIdentity, type StoreIdentity } from "../../store/operations/identity.ts";
import { DamagedBackupError, type FileOwner } from "../backup-file.ts";
import { type BackupFile, Catalog } from "../catalog.ts";
import type { BackupSource } from "../source.ts";
import { formatCatalog, isParentOf } from "../stores.ts";
import type { BackupTarget } from "../target.ts";

/** An empty store has replaced the one that the backup has followed. A restore into it helps. */
export class EmptyStoreError extends OperatorError {
  constructor({ location }: BackupTarget) {
    super({
      code: "backup-of-other-store",
      message: `${location} has the backup of another store`,
      reason: "the cluster now has a new, empty store, which can be restored from there",
      suggestions: [{ command: "cluster restore", args: [location] }],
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
      suggestions: [
        "use an empty folder or prefix for this cluster",
        {
          purpose: "if the cluster has lost its keys",
          command: "cluster restore",
          args: [location],
        },
      ],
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
};

/** Throws `OtherStoreError` unless the target is unused, or has the files of this store or of its parent. */
export async function findOwnFiles(
  candidate: Candidate,
  catalogs: readonly Catalog[],
): Promise<{ readonly owner: FileOwner; readonly catalog: Catalog }> {
  const { identity, target } = candidate;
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
    throw new OtherStoreError(target, `it has ${theirs}; this is ${formatIdentity(identity)}`);
  }
  await checkContinues(candidate, unnamed);
  return { owner: { id, parent: null, isUpgraded: true }, catalog: unnamed };
}

/** Throws `OtherStoreError` unless the history of the store continues that of the files. */
export async function checkContinues(candidate: Candidate, catalog: Catalog): Promise<void> {
  const { source, target } = candidate;
  const { newest, owner } = catalog;
  if (newest === undefined) return;
  const current = await source.currentRevision();
  if (current < newest.to) throw new OlderStoreError(target, { saved: newest.to, current });
  if (owner.id === noStore) await compareKeys(candidate, catalog, newest);
}

export class OlderStoreError extends OtherStoreError {
  constructor(target: BackupTarget, { saved, current }: Record<"saved" | "current", Revision>) {
    super(target, `it has revision ${saved}, and the cluster is at revision ${current}`);
  }
}

/** Keys that are compared, of each file. */
const samplesMax = 32;

/**
 * Files without an id only have the id of the cluster, which a new installation has too. So some of their keys are compared at
 * their last revision. If that is compacted, one key that the store has created at the same revision must do.
 */
async function compareKeys(
  candidate: Candidate,
  catalog: Catalog,
  newest: BackupFile,
): Promise<void> {
  const { source, target, identity } = candidate;
  const read = (versions: readonly KeyVersion[], revision: Revision) =>
    Promise.all(versions.map(({ key }) => source.read(getOperation(key, revision), "found")));
  const latest = await sampleKeys(candidate, newest);
  if (catalog.isBlank) return;
  const found = await read(latest, newest.to);
  const operation = { ...listAllKeys, limit: 1, revision: newest.to };
  const page = await source.read(operation, "listed");
  const otherKeys = `the cluster has other keys at revision ${newest.to}`;
  if (page !== null) {
    if (!latest.every((sample, at) => isSame(sample, found[at])))
      throw new OtherStoreError(target, otherKeys);
    if (latest.length > 0 || page.items.length === 0) return;
  }
  const full = catalog.fulls.at(-1) ?? newest;
  const samples = [...latest, ...(full === newest ? [] : await sampleKeys(candidate, full))];
  const now = await read(samples, noRevision);
  const hasWitness = samples.some((sample, at) => {
    const key = now[at];
    return key?.revision === sample.revision
      ? isSame(sample, key)
      : key?.created === sample.created;
  });
  // A store that has always had an id is most likely another one.
  const wasUnnamed = identity.id === noStore || identity.unnamedUntil > 1;
  if (hasWitness && (wasUnnamed || page !== null)) return;
  const reason =
    "its files name no store, and the keys of the cluster do not show that it is theirs";
  throw new OtherStoreError(target, reason);
}

const isSame = (
  sample: KeyVersion,
  found: { readonly revision: Revision; readonly value: Uint8Array } | null | undefined,
): boolean => found?.revision === sample.revision && bytesEqual(found.value, sample.value!);

/** Keys that exist at the last revision of the file; none if it is damaged. Also compares the id of the cluster. */
async function sampleKeys({ target, cluster }: Candidate, file: BackupFile): Promise<KeyVersion[]> {
  const versions = new Map<string, KeyVersion>();
  try {
    for await (const block of target.read(file)) {
      if (block.kind === "page") {
        for (const item of block.items) versions.set(item.key, item);
        if (file.kind === "full") break;
      } else if (block.kind === "header" && block.cluster !== cluster) {
        const [theirs, ours] = [block.cluster, cluster].map(formatClusterId);
        throw new OtherStoreError(target, `it is of cluster ${theirs}, and this is ${ours}`);
      }
    }
  } catch (error) {
    if (error instanceof DamagedBackupError) return [];
    throw error;
  }
  const existing = [...versions.values()].filter(({ value }) => value !== null);
  const step = Math.ceil(existing.length / samplesMax);
  return existing.reverse().filter((_, at) => at % step === 0);
}
