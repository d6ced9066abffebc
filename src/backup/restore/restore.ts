/**
 * Restores all keys of a cluster, the keys under a prefix, or one key, to their state at one point
 * in a backup. A restore has four stages, and only the last one writes:
 *
 * 1. read-stage.ts reads the state of the store, and loads the backup.
 * 2. check-stage.ts checks the restore mark, the access rules and the quota, and returns a plan.
 * 3. preview-stage.ts reports the differences for a dry run, or asks before it changes some keys.
 * 4. write-stage.ts writes the differences.
 */
import { OperatorError } from "../../base/error.ts";
import { Destination, type DestinationOptions } from "../destination.ts";
import type { Selection } from "../load.ts";
import { checkRestore } from "./check-stage.ts";
import { type Inputs, isWhole, type Restored, type RestoreOptions, Warnings } from "./context.ts";
import { notEmptyCode } from "./errors.ts";
import { confirmPartial, preview } from "./preview-stage.ts";
import { readBackup, readStore, renameReservedKeys } from "./read-stage.ts";
import { writeRestore } from "./write-stage.ts";

export type { AffectedKeys, RestoreOptions } from "./context.ts";

/**
 * Restores a backup. Throws an `OperatorError` with code "no-backup" if the target contains no
 * backup. Unless `prefix`, `key`, `overwrites` or `dryRun` is set, throws "cluster-not-empty" if the
 * cluster already has keys and there is no interrupted restore to finish.
 */
export async function restoreBackup(options: RestoreOptions): Promise<Restored> {
  const destination = new Destination("the restore", options);
  const context = { options, destination, warnings: new Warnings(options.onWarning) };
  const { key, prefix = "" } = options;
  const asked: Selection = key === undefined ? { prefix } : { prefix: key, isOneKey: true };
  // Check the store first, so that an unreachable or non-empty cluster is detected before the
  // backup is read.
  const { identity } = await readStore(context, asked);
  const loaded = await readBackup(context, asked, identity);
  using _ = loaded.copy;
  const selection = await renameReservedKeys(context, asked, loaded.copy);
  const inputs = { ...context, loaded, selection, store: await readStore(context, selection) };
  try {
    return await restoreFrom(inputs);
  } catch (error) {
    const isNotEmpty = error instanceof OperatorError && error.details.code === notEmptyCode;
    if (!isNotEmpty || options.overwrites !== true) throw error;
    // The store was empty when we checked, but an application has written a key since then.
    // Retry, this time treating the store as non-empty.
    const store = { ...(await readStore(context, selection)), hasKeys: true };
    return await restoreFrom({ ...inputs, store });
  }
}

/** Runs the stages that follow the reading. */
async function restoreFrom(inputs: Inputs): Promise<Restored> {
  const { options, warnings, loaded } = inputs;
  const plan = await checkRestore(inputs);
  let { comparison } = plan;
  if (options.dryRun !== undefined) {
    await comparison.writer.checkJump(loaded);
    await preview(comparison, options.dryRun);
    await warnings.add(...(comparison.live?.warnings ?? []), ...comparison.writer.expiry.warnings);
  } else {
    if (!isWhole(inputs)) comparison = await confirmPartial(comparison.basis);
    await writeRestore({ ...plan, comparison });
  }
  return {
    revision: loaded.copy.revision,
    timeMs: loaded.timeMs,
    counts: comparison.counts,
    skipped: comparison.skipped,
    access: plan.whole?.access.restored ?? null,
    encryption: loaded.encryption,
    warnings: warnings.all,
  };
}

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
