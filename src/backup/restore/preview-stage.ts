/**
 * The third stage of a restore, which compares the keys without writing them. A dry run ends with it,
 * and a restore of a prefix or a key uses it to ask for consent.
 */
import type { Difference } from "../difference.ts";
import { KeyExamples } from "../key-copy.ts";
import { type Basis, Comparison, toChange } from "./comparison.ts";
import { type AffectedKeys, isWhole } from "./context.ts";
import { CoveredKeys } from "./covered-keys.ts";
import { keyNotRestoredError, unknownPrefixError } from "./errors.ts";

/** Reports and counts the differences that the restore would write. */
export async function preview(
  comparison: Comparison,
  report: (difference: Difference) => unknown,
): Promise<void> {
  const { basis, live, writer } = comparison;
  const { loaded, selection, store, cluster } = basis;
  const origin = { revision: loaded.copy.revision, isOwn: async () => cluster !== null };
  for await (const group of comparison.differences("preview")) {
    const changes = group.map((difference) => toChange(difference, loaded));
    await live?.sort(changes, origin);
    for (const [at, difference] of group.entries())
      if (!changes[at]!.isLeftOut) await report(difference);
  }
  const { added, changed, unchanged } = comparison.counts;
  if (selection.isOneKey === true && added + changed + unchanged === 0) {
    const [skipped] = [...(live?.warnings ?? []), ...writer.expiry.warnings];
    throw keyNotRestoredError(loaded, selection.prefix, skipped);
  }
  if (!isWhole(basis) && loaded.copy.isEmpty && !store.hasKeys)
    throw unknownPrefixError(loaded, selection.prefix);
}

/**
 * Previews the restore of a prefix or a key, and throws if it would drop jobs or touch keys without
 * the user's consent. Returns the comparison that writes what the user has agreed to.
 */
export async function confirmPartial(basis: Basis): Promise<Comparison> {
  const { confirm } = basis.options;
  if (confirm === undefined) {
    await findAffected(new Comparison(basis, { kind: "preview" }));
    return new Comparison(basis, { kind: "replace" });
  }
  const covered = new CoveredKeys(await basis.destination.source.currentRevision());
  const affected = await findAffected(new Comparison(basis, { kind: "preview", covered }));
  if (affected.changed.count + affected.deleted.count === 0)
    return new Comparison(basis, { kind: "add" });
  await confirm(affected);
  return new Comparison(basis, { kind: "replace", covered });
}

async function findAffected(comparison: Comparison): Promise<AffectedKeys> {
  const affected = { changed: new KeyExamples(), deleted: new KeyExamples() };
  await preview(comparison, ({ kind, version }) => {
    if (kind === "changed" || kind === "deleted") affected[kind].add(version.key);
  });
  if (comparison.basis.options.skipsExistingQueues !== true) comparison.live?.checkQueues();
  return affected;
}
