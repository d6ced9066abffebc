/** The second stage of a restore, which runs the checks that need no comparison of the keys. */
import { noStore } from "../../base/ids.ts";
import { formatRestoreMark, type Relation, type RestoreMark } from "../../client/restore-mark.ts";
import { floorLevel } from "../../machine/feature-level.ts";
import { isUnreadable, loadAccess } from "../load.ts";
import { type AccessPlan, planAccess, unprotectedError } from "./access.ts";
import { Comparison } from "./comparison.ts";
import { type Inputs, isWhole } from "./context.ts";
import { otherRestoreError } from "./errors.ts";
import { isSuccessorOf, markOf, newMark } from "./marks.ts";
import { checkQuota, type QuotaPlan } from "./quota-check.ts";

/** What a restore will do, once the checks have passed. */
export type Plan = {
  /** The comparison to run, unless a restore of some keys narrows it (`confirmPartial`). */
  readonly comparison: Comparison;
  readonly quota: QuotaPlan;
  /** The mark and the access rules of a restore of all keys. Null for a prefix or a key. */
  readonly whole: { readonly mark: string; readonly access: AccessPlan } | null;
};

export async function checkRestore(inputs: Inputs): Promise<Plan> {
  const { options, destination, warnings, loaded } = inputs;
  const { target, withoutAuth = false } = options;
  const { earlier, resumed } = await checkMark(inputs);
  const relation = earlier?.relation ?? (await relationOf(inputs));
  const access = isWhole(inputs)
    ? await planAccess(destination, await loadAccess(target, options), { relation, withoutAuth })
    : null;
  if (access === null && relation !== "own" && !withoutAuth) await checkAuth(inputs);
  const statuses = await destination.source.statuses();
  const basis = {
    ...inputs,
    cluster: relation === "own" ? loaded.cluster : null,
    level: Math.max(floorLevel, ...statuses.map((status) => status.level)),
  };
  const comparison = new Comparison(basis, { kind: purposeOf(inputs, resumed) });
  const quota = await checkQuota(comparison, statuses);
  if (access === null) return { comparison, quota, whole: null };
  await warnings.add(...access.warnings);
  const { suspendsQuota } = quota;
  const overwrites = comparison.purpose !== "add";
  const continued = (mark: RestoreMark): string =>
    suspendsQuota
      ? formatRestoreMark({ ...mark, suspendsQuota })
      : inputs.store.identity.restoreMark!;
  const mark =
    resumed === null || overwrites
      ? newMark(options, loaded, { overwrites, relation: access.relation, suspendsQuota })
      : continued(resumed);
  return { comparison, quota, whole: { mark, access } };
}

function purposeOf(inputs: Inputs, resumed: RestoreMark | null): Comparison["purpose"] {
  const { dryRun, overwrites } = inputs.options;
  if (dryRun !== undefined) return "preview";
  return !isWhole(inputs) || overwrites === true || resumed?.overwrites === true
    ? "replace"
    : "add";
}

/**
 * Throws if another restore is unfinished. `earlier` is the mark of an unfinished restore of the same
 * backup, and `resumed` is that mark if it also has the same revision.
 */
async function checkMark({
  options,
  warnings,
  loaded,
  store,
}: Inputs): Promise<Record<"earlier" | "resumed", RestoreMark | null>> {
  const { revision } = loaded.copy;
  const { restoreMark } = store.identity;
  const earlier = markOf(options, store.identity, loaded.store);
  const resumed = earlier?.revision === revision ? earlier : null;
  const mayIgnoreMark = options.overwrites === true || options.dryRun !== undefined;
  if (restoreMark !== null && resumed === null && !mayIgnoreMark)
    throw otherRestoreError(restoreMark);
  if (resumed?.at === null && revision < loaded.lastRevision)
    await warnings.add(
      `this finishes the restore of revision ${revision}; the backup has since reached revision ${loaded.lastRevision}, which you can restore afterwards with --overwrite`,
    );
  return { earlier, resumed };
}

async function relationOf({ destination, loaded, store }: Inputs): Promise<Relation> {
  const { identity, revision, hasKeys } = store;
  const { id, unnamedUntil } = identity;
  if (isSuccessorOf(identity, loaded.store) || id === loaded.store) return "own";
  // If the backup files have no store ID, we can only match them to a store by cluster ID. That
  // is not enough, because a fresh installation would have the same cluster ID. The store must
  // therefore also have reached the backup's last revision.
  const wasUnnamed = loaded.store === noStore && unnamedUntil > 1;
  if (wasUnnamed && revision > 1 && revision >= loaded.lastRevision)
    if ((await destination.source.clusterId()) === loaded.cluster) return "own";
  return hasKeys ? "other" : "new";
}

/** Throws if some of another store's keys would lose the protection of etcd's authentication. */
async function checkAuth({ options, destination }: Inputs): Promise<void> {
  // Restoring a prefix is the way to get at the keys if the access file cannot be read.
  const saved = await loadAccess(options.target, options).catch((error: unknown) => {
    if (isUnreadable(error)) return null;
    throw error;
  });
  if (saved?.isAuthEnabled === true && !(await destination.source.hasEtcdAuth()))
    throw unprotectedError(
      "a restore of some keys does not restore the users, and authentication is disabled here or hidden from a named key",
    );
}
