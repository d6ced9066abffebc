/**
 * The last stage of a restore, and the only one that writes. A restore of all keys sets the restore
 * mark, writes the users and named keys, then the data, and removes the mark.
 */
import { OperatorError } from "../../base/error.ts";
import { pluralize } from "../../base/plural.ts";
import { cachesPrefix } from "../../operations/cache-keys.ts";
import { listAllKeys } from "../../operations/command.ts";
import { queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { Batches } from "../batches.ts";
import type { Destination } from "../destination.ts";
import { compareKeys, type Difference } from "../difference.ts";
import { isTurnKey } from "../job-keys.ts";
import { writeAccess } from "./access.ts";
import type { Plan } from "./check-stage.ts";
import { type Comparison, type Pass, type Planned, toChange } from "./comparison.ts";
import { isWhole } from "./context.ts";
import { awaitQuota } from "./fallback-space.ts";
import { beginRestore, endRestore } from "./marks.ts";

export async function writeRestore({ comparison, quota, whole }: Plan): Promise<void> {
  const { basis, writer } = comparison;
  const { options, destination, warnings, loaded } = basis;
  if (whole !== null) await beginRestore(basis, whole.mark, whole.access.relation);
  // If this is refused, the restore has not begun.
  else await writer.jumpOver(loaded);
  try {
    if (quota.largerQuotaBytes !== null) await awaitQuota(destination, quota.largerQuotaBytes);
    // Access rules are written first, so that no restored key is ever readable without
    // authentication.
    if (whole !== null) await writeAccess(destination, whole.access);
    await writer.jumpOver(loaded);
    if (whole !== null) await emptyCaches(destination);
    await writeKeys(comparison);
    // An application can have created a queue since the preview.
    if (options.skipsExistingQueues !== true) comparison.live?.checkQueues();
    if (whole !== null)
      await endRestore(basis, whole.mark, whole.access.relation === "own" ? null : loaded.store);
  } catch (error) {
    await writer.settle();
    throw await explainIncomplete(comparison, error);
  }
  await warnings.add(...writer.warnings);
}

/** Returns the error to throw. If it cannot say how to finish the restore, a warning does. */
async function explainIncomplete({ basis, writer }: Comparison, error: unknown): Promise<unknown> {
  const { warnings, loaded } = basis;
  const isMarked = isWhole(basis);
  const written = `${pluralize(writer.done.keys, "key")} written, possibly more`;
  const blocked = "until then, the store is unavailable to other clients and to backups";
  const repeat = isMarked
    ? `run the restore again to finish it; ${blocked}`
    : `run the command again with --at ${loaded.copy.revision}; it writes only the differences, and deletes keys that are not in the backup`;
  if (!(error instanceof OperatorError)) {
    await warnings.add(`the restore is incomplete: ${written}; ${repeat}`);
    return error;
  }
  const { details } = error;
  return new OperatorError({
    ...details,
    message: `the restore is incomplete: ${details.message}`,
    reason: `${details.reason}; ${written}`,
    suggestions: [
      isMarked
        ? { commandLine: repeat, embedded: `call \`open\` again to finish it; ${blocked}` }
        : repeat,
      ...details.suggestions,
    ],
    // Otherwise, the caller decides. It may know of a raised revision, or of a batch that is not counted.
    ...((isMarked || writer.done.keys > 0) && { applied: "yes" }),
    effect: "the keys written so far remain",
  });
}

/** The caches' values were derived from the data that the restore replaces. */
async function emptyCaches(destination: Destination): Promise<void> {
  const range = { prefix: cachesPrefix, from: "", to: "" };
  const { items } = await destination.expect({ ...listAllKeys, ...range, limit: 1 });
  if (items.length === 0 || !(await destination.source.hasCaches())) return;
  await destination.expect({ kind: "delete-range", ...range, isUnbounded: true });
}

async function writeKeys(comparison: Comparison): Promise<void> {
  const { basis, writer, counts } = comparison;
  const { destination, loaded, store } = basis;
  const onlyAdds = comparison.purpose === "add";
  // Apply the changes that free space first. The store then never grows beyond
  // `max(initial size, final size)`, so the restore cannot hit the quota halfway through.
  const passes: readonly Pass[] = store.hasKeys && !onlyAdds ? ["freeing", "growing"] : ["all"];
  // `LiveKeys` reports the existing keys that it protects, so it must see them.
  const isWanted = ({ kind }: Difference): boolean =>
    !onlyAdds || kind === "added" || comparison.live !== undefined;
  for (const pass of passes) await writePass(comparison, comparison.differences(pass), isWanted);
  // Write the saved turn numbers last. A queue serves its job groups
  // round-robin, and a group's turn number is its position in the rotation. The store assigned
  // new turn numbers while the jobs were being restored. If we kept those, a group whose number
  // exceeds the queue's restored turn counter would be stuck until the counter caught up.
  if (isWhole(basis) && !onlyAdds && writer.jobKeys.hasChangedGroups) {
    const current = destination.listData({
      ...listAllKeys,
      prefix: queuesPrefix,
      includeValues: true,
    });
    const compared = compareKeys(loaded.copy.pages(), current);
    await writePass(comparison, compared, ({ version }) => isTurnKey(version.key));
  }
  await writer.end();
  if (!onlyAdds) return;
  counts.added -= writer.keptKeys;
  writer.keptKeys += counts.changed + counts.deleted;
  counts.unchanged += writer.keptKeys;
  counts.changed = 0;
  counts.deleted = 0;
}

async function writePass(
  { basis, writer }: Comparison,
  compared: AsyncIterable<readonly Planned[]>,
  isWanted: (difference: Difference) => boolean,
): Promise<void> {
  const { options, loaded, cluster } = basis;
  const batches = new Batches(options.batchKeysMax);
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
