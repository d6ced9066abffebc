/** Checks, before a restore writes anything, that the restored store fits into the quota. */
import { formatBytes } from "../../base/byte-size.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { type ClusterSpace, clusterSpace } from "../../diagnostics/reports/cluster-space.ts";
import type { LeaseId } from "../../operations/command.ts";
import { compareKeys } from "../difference.ts";
import { UnknownTtls } from "../key-copy.ts";
import { type Comparison, listCurrent, withoutExpired } from "./comparison.ts";
import { isWhole } from "./context.ts";
import { doesNotFitError } from "./errors.ts";
import { fallbackSpace } from "./fallback-space.ts";
import { couldHaveHeld, type Fit, predictFit, Size } from "./fit.ts";

export type QuotaPlan = {
  /** Whether the restore may exceed the quota. */
  readonly suspendsQuota: boolean;
  /** Set if the restore needs a quota that the nodes provide only once the store is marked. */
  readonly largerQuotaBytes: number | null;
};

const usualQuota: QuotaPlan = { suspendsQuota: false, largerQuotaBytes: null };

/**
 * Throws if the restored store would exceed the quota, unless nodes with the same settings can have
 * held it. In that case, the quota is suspended. Also warns about TTLs that are missing from the
 * backup.
 */
export async function checkQuota(
  comparison: Comparison,
  statuses: readonly NodeStatus[],
): Promise<QuotaPlan> {
  const { basis } = comparison;
  const { options, warnings, level } = basis;
  const { copy } = basis.loaded;
  const saved = new Size({ level, becomesTtl: () => true });
  const unknownTtls = new UnknownTtls();
  for (const page of copy.pages()) {
    saved.add(page);
    for (const item of page) unknownTtls.check(copy, item);
  }
  await warnings.add(...unknownTtls.warnings);
  const space = clusterSpace(statuses);
  if (space === null) return usualQuota;
  // Listing the store's keys is only necessary if the saved keys do not fit next to them.
  const replaced = new Size({ level, becomesTtl: () => false });
  const beside = predictFit(space, { saved, replaced });
  if (beside.neededBytes <= space.quotaBytes && beside.droppedBytes === 0) return usualQuota;
  const { fit, remaining } = await predict(comparison, space);
  const { currentBytes, neededBytes, neededBytesMin, droppedBytes } = fit;
  const acceptDrops = async (): Promise<QuotaPlan> => {
    if (droppedBytes > 0)
      await warnings.add(
        `to fit into the quota, the oldest completed jobs lose about ${formatBytes(droppedBytes)} of their data`,
      );
    return usualQuota;
  };
  if (neededBytes <= space.quotaBytes) return await acceptDrops();
  const maySuspend = isWhole(basis) && remaining.rules.restoresBeyondQuota;
  if (maySuspend && couldHaveHeld(space, remaining, fit)) {
    await warnings.add(
      `the restored store takes ${formatBytes(neededBytes)}, which exceeds its quota of ${formatBytes(space.quotaBytes)}; writes that add data can fail until jobs finish, keys are deleted or the nodes get more ${space.resource}`,
    );
    return { ...usualQuota, suspendsQuota: true };
  }
  // A store that is over its quota still accepts writes that do not increase its size.
  if (neededBytes <= currentBytes) return usualQuota;
  if (neededBytesMin <= space.quotaBytes) return await acceptDrops();
  const reason = `the store would take ${formatBytes(neededBytes)}, but the nodes' ${space.resource} allows only ${formatBytes(space.quotaBytes)}`;
  const fallback = isWhole(basis) ? fallbackSpace(statuses) : null;
  if (fallback !== null) {
    const { fit: larger } = await predict(comparison, fallback);
    const isHeld = maySuspend && couldHaveHeld(fallback, remaining, larger);
    if (isHeld || larger.neededBytesMin <= fallback.quotaBytes) {
      await warnings.add(
        `${reason}; the restore needs a larger quota, with which the nodes can run out of memory, so raise the memory limit of their containers`,
      );
      return {
        suspendsQuota: isHeld && larger.neededBytes > fallback.quotaBytes,
        largerQuotaBytes: Math.min(larger.neededBytes, fallback.quotaBytes),
      };
    }
  }
  if (options.dryRun === undefined) throw doesNotFitError(space, reason);
  await warnings.add(`the restore does not fit: ${reason}`);
  return usualQuota;
}

/** Predicts the store's size, allowing for the keys that are replaced or have expired. */
async function predict(
  { basis, writer }: Comparison,
  space: ClusterSpace,
): Promise<{ readonly fit: Fit; readonly remaining: Size }> {
  const { options, level } = basis;
  const replaced = new Size({ level, becomesTtl: () => false });
  for await (const { items } of listCurrent(basis)) replaced.add(items);
  const isAlive = (lease: LeaseId): boolean => basis.cluster !== null && replaced.leases.has(lease);
  const saved = new Size({
    level,
    becomesTtl: (lease) => !isAlive(lease),
    batchKeysMax: options.batchKeysMax,
  });
  for await (const added of compareKeys(basis.loaded.copy.pages(), [])) {
    const remaining = await withoutExpired(added, basis, writer.expiry, { reportsLeftOut: false });
    saved.add(remaining.map(({ version }) => version));
  }
  return { fit: predictFit(space, { saved, replaced }), remaining: saved };
}
