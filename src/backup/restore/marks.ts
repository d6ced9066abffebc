/**
 * Reads, sets and removes the restore mark, a flag in the store that locks out other clients and
 * backups during a restore of all keys.
 *
 * The mark records which backup and revision are being restored. If a restore is interrupted, the
 * next attempt reads the mark and restores the same revision.
 */
import { noRevision, noStore, type StoreId } from "../../base/ids.ts";
import {
  formatRestoreMark,
  parseRestoreMark,
  type Relation,
  type RestoreMark,
  shortenForMark,
} from "../../client/restore-mark.ts";
import type { StoreIdentity } from "../../operations/identity.ts";
import { chooseSuccessor } from "../../operations/revision-jump.ts";
import { systemRandom } from "../../platform/system.ts";
import type { Destination } from "../destination.ts";
import type { Loaded } from "../load.ts";
import type { Inputs, RestoreContext, RestoreOptions } from "./context.ts";
import { notEmptyError, otherRestoreError } from "./errors.ts";

/**
 * Returns the store's restore mark (the record of an unfinished restore), or null if there is no
 * mark for this backup. If the backup has no store ID, the mark is matched by the backup's
 * location.
 */
export function markOf(
  { target }: RestoreOptions,
  { restoreMark }: StoreIdentity,
  saved: StoreId,
): RestoreMark | null {
  const mark = restoreMark === null ? null : parseRestoreMark(restoreMark);
  const isSameLocation = mark?.target === shortenForMark(target.location);
  return mark?.store === saved && (saved !== noStore || isSameLocation) ? mark : null;
}

export function momentText({ moment }: RestoreOptions): string | null {
  if (moment === undefined || moment.kind === "latest") return null;
  return shortenForMark(
    moment.text ?? `${moment.kind === "time" ? `@${moment.timeMs}` : moment.revision}`,
  );
}

/** Returns the mark for a restore that does not continue an interrupted one. */
export function newMark(
  options: RestoreOptions,
  { store, copy }: Loaded,
  how: {
    readonly overwrites: boolean;
    readonly relation: Relation;
    readonly suspendsQuota: boolean;
  },
): string {
  return formatRestoreMark({
    target: shortenForMark(options.target.location),
    store,
    revision: copy.revision,
    at: momentText(options),
    overwrites: how.overwrites,
    relation: how.relation,
    isAutomatic: options.isAutomatic,
    suspendsQuota: how.suspendsQuota || undefined,
  });
}

export const isSuccessorOf = ({ parent, unnamedUntil }: StoreIdentity, saved: StoreId): boolean =>
  unnamedUntil === noRevision && parent === saved;

/**
 * Marks the destination store as being restored. If the destination is empty, it is also recorded
 * as the backed-up store's successor.
 */
export async function beginRestore(
  inputs: Inputs,
  mark: string,
  relation: Relation,
): Promise<void> {
  const { options, destination, loaded } = inputs;
  const { identity, hasKeys } = inputs.store;
  const { random = systemRandom() } = options;
  // `isSaved` is true only if the destination is the saved store itself. Checking `relation` is
  // not enough, because "own" also includes successors of the saved store.
  const isSaved =
    relation === "own" && (identity.id === loaded.store || identity.unnamedUntil !== noRevision);
  const isResumed = markOf(options, identity, loaded.store) !== null;
  const source = { unixMs: destination.unixMs(), knownRevision: loaded.lastRevision };
  const successor =
    hasKeys || isSaved || isResumed
      ? null
      : chooseSuccessor({ ...source, random, parent: loaded.store });
  const replaces = identity.restoreMark ?? undefined;
  await changeMark(inputs, { kind: "restore-begin", mark, successor, replaces });
  destination.isRestoring = true;
}

/**
 * Removes the restore mark. If `parent` is given, the store is also recorded as its successor. A
 * successor may be backed up to the same target as its parent.
 */
export async function endRestore(
  inputs: Inputs,
  mark: string,
  parent: StoreId | null,
): Promise<void> {
  const identity = await inputs.destination.source.identity();
  const needsParent = parent !== null && !isSuccessorOf(identity, parent);
  await changeMark(inputs, { kind: "restore-end", mark, ...(needsParent && { parent }) });
}

async function changeMark(
  { options, destination }: RestoreContext,
  operation: Parameters<Destination["send"]>[0],
): Promise<void> {
  const reply = await destination.send(operation);
  if (reply.kind === "identity") return;
  if (reply.kind !== "restore-refused") throw destination.errorOf(operation, reply);
  const { restoreMark } = reply.identity;
  throw restoreMark === null ? notEmptyError(options) : otherRestoreError(restoreMark);
}
