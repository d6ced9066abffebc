/**
 * Keeps a stray store in the backup target from disabling the cluster that it was restored from.
 * See backup/lone-marks.ts for how such a store arises.
 */

import type { Catalog } from "../../backup/catalog.ts";
import { descendantsOf } from "../../backup/lone-marks.ts";
import { formatCatalog, storeWord } from "../../backup/stores.ts";
import { type BackupTarget, TargetError } from "../../backup/target.ts";
import type { StoreId } from "../../base/ids.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { raiseTokensAdvice } from "../../client/stores/store-conflict.ts";

export function hasSeveralMembers(status: NodeStatus | null): boolean {
  const { voters = [], learners = [] } = status?.members ?? {};
  return voters.length + learners.length > 1;
}

/**
 * Returns the stores that descend from `store` and have only ever run on a single node. A store
 * does not count if one of its own descendants has run on several nodes.
 */
export async function findLoneSuccessors(
  target: BackupTarget,
  store: StoreId,
  saved: readonly Catalog[],
): Promise<readonly Catalog[]> {
  const successors = descendantsOf(store, saved);
  if (successors.length === 0) return [];
  const marks = await target.loneMarks().catch((error: unknown) => {
    if (error instanceof TargetError) return [];
    throw error;
  });
  const isLone = ({ owner }: Catalog): boolean => marks.some((mark) => mark.store === owner.id);
  return successors.filter(
    (successor) => isLone(successor) && descendantsOf(successor.owner.id, saved).every(isLone),
  );
}

/** Marks the store, and removes the marks of stores whose backup files are gone. */
export async function markAsLone(target: BackupTarget, store: StoreId): Promise<void> {
  const earlier = await target.loneMarks();
  await target.writeLoneMark(store);
  const stores = [store, ...(await target.stores()).map(({ owner }) => owner.id)];
  // It is harmless if the target forbids removing them.
  for (const mark of earlier)
    if (!stores.includes(mark.store)) await target.remove(mark.name).catch(() => undefined);
}

export async function removeLoneMark(target: BackupTarget, store: StoreId): Promise<void> {
  for (const mark of await target.loneMarks())
    if (mark.store === store) await target.remove(mark.name);
}

/** Returns the advice that takes the stores out of the succession without deleting them. */
export function moveAsideAdvice({ location }: BackupTarget, stores: readonly Catalog[]): string {
  const ids = stores.map(({ owner }) => storeWord(owner.id)).join(" or ");
  return `move the files whose names contain ${ids} out of ${location}`;
}

export const loneSuccessorsMessage = (target: BackupTarget, stores: readonly Catalog[]): string =>
  `backup: a single node has restored this cluster's backup and continued it as a separate store (${stores.map(formatCatalog).join("; ")}). This cluster keeps its own data. So that a restore chooses this cluster's store, stop that node and ${moveAsideAdvice(target, stores)}. Then, ${raiseTokensAdvice}`;
