/** The first stage of a restore, which reads the state of the store and loads the backup. */
import type { OperatorError } from "../../base/error.ts";
import { joinPages } from "../../connection/pages.ts";
import { isCacheKey } from "../../operations/cache-keys.ts";
import { listAllKeys } from "../../operations/command.ts";
import type { StoreIdentity } from "../../operations/identity.ts";
import { untrustedFileError } from "../encryption/errors.ts";
import type { KeyCopy } from "../key-copy.ts";
import { type Loaded, loadBackup, type Selection } from "../load.ts";
import { ReservedKeys, renamedKey } from "../reserved-keys.ts";
import type { RestoreContext, RestoreOptions, StoreState } from "./context.ts";
import { gapError, notEmptyError, otherRestoreError } from "./errors.ts";
import { markOf, momentText } from "./marks.ts";

/** Throws if the store is in a state that rules out the restore. */
export async function readStore(
  { options, destination }: RestoreContext,
  { prefix }: Selection,
): Promise<StoreState> {
  const { overwrites, dryRun } = options;
  const identity = await destination.source.identity();
  const { restoreMark } = identity;
  if (restoreMark !== null && prefix !== "") throw otherRestoreError(restoreMark);
  destination.isRestoring = restoreMark !== null;
  const { items, revision } = await joinPages(destination.listData({ ...listAllKeys, prefix }, 1));
  const mayHaveKeys =
    prefix !== "" || overwrites === true || dryRun !== undefined || restoreMark !== null;
  if (items.length > 0 && !mayHaveKeys) throw notEmptyError(options);
  return { identity, revision, hasKeys: items.length > 0 };
}

/** Loads the selected keys. An interrupted restore continues with the revision in its mark. */
export async function readBackup(
  { options, destination, warnings }: RestoreContext,
  selection: Selection,
  identity: StoreIdentity,
): Promise<Loaded> {
  const { target, overwrites, onProgress } = options;
  let { moment = { kind: "latest" } } = options;
  const mark =
    identity.restoreMark === null
      ? null
      : markOf(options, identity, (await target.list()).owner.id);
  const isRepeated = mark?.at === momentText(options) && mark.overwrites === (overwrites === true);
  if (mark !== null && (isRepeated || (moment.kind === "latest" && overwrites !== true)))
    moment = { kind: "revision", revision: mark.revision };
  const loaded = await loadBackup(target, {
    moment,
    ...selection,
    onProgress: (bytes, totalBytes) => {
      destination.throwIfAborted();
      onProgress?.({ stage: "read", bytes, totalBytes });
    },
  });
  const refusal = findRefusal(options, loaded);
  if (refusal !== null) {
    loaded.copy[Symbol.dispose]();
    throw refusal;
  }
  if (loaded.warning !== null) await warnings.add(loaded.warning);
  return loaded;
}

/** Returns an error if the loaded keys may be forged, or are older than the backup's latest changes. */
function findRefusal(options: RestoreOptions, loaded: Loaded): OperatorError | null {
  if (loaded.plainFile !== null && options.acceptsUnencrypted !== true)
    return untrustedFileError(loaded.plainFile);
  return loaded.endsAtGap ? gapError(loaded) : null;
}

/** Renames the saved keys whose prefix the store reserves, and returns the selection under its new name. */
export async function renameReservedKeys(
  { destination, warnings }: RestoreContext,
  selection: Selection,
  copy: KeyCopy,
): Promise<Selection> {
  if (!copy.hasCacheKeys || !(await destination.source.reservesCachePrefix())) return selection;
  const reserved = new ReservedKeys();
  for (const page of copy.pages()) for (const { key } of page) reserved.note(key);
  if (reserved.count === 0) return selection;
  reserved.checkNames();
  for (const page of copy.pages()) {
    for (const version of page.filter(({ key }) => isCacheKey(key))) {
      copy.add({ ...version, key: renamedKey(version.key) });
      copy.add({ ...version, value: null });
    }
  }
  await warnings.add(reserved.warning);
  return { ...selection, prefix: renamedKey(selection.prefix) };
}
