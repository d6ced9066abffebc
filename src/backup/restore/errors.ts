/** The errors with which a restore refuses to begin. */
import { exitCodes, OperatorError } from "../../base/error.ts";
import { formatInterval } from "../../client/denial.ts";
import { parseRestoreMark, restoreIncompleteError } from "../../client/restore-mark.ts";
import type { ClusterSpace } from "../../diagnostics/reports/cluster-space.ts";
import { keyInterval } from "../../operations/rights.ts";
import type { Loaded } from "../load.ts";
import { storeWord } from "../stores.ts";
import type { RestoreOptions } from "./context.ts";

export const notEmptyCode = "cluster-not-empty";

export const notEmptyError = ({ target, choiceFlags }: RestoreOptions): OperatorError =>
  new OperatorError({
    code: notEmptyCode,
    message: "cannot restore all keys into a cluster that is not empty",
    reason: "the restore would delete every key that is not in the backup",
    suggestions: [
      {
        purpose: "preview the changes",
        command: "cluster restore",
        args: [target.location],
        options: { ...choiceFlags, "dry-run": true },
      },
      "restore some keys with --prefix, or all keys with --overwrite",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

export function gapError({ copy: { revision }, lastRevision }: Loaded): OperatorError {
  const purpose = "to restore the last state before the gap";
  return new OperatorError({
    code: "not-in-backup",
    message: "cannot restore the latest state",
    reason: `the backup ends at revision ${lastRevision}, but is missing changes after revision ${revision}`,
    suggestions: [
      "if the backup is still running, wait for its next full copy",
      {
        commandLine: `${purpose}, pass --at ${revision}`,
        embedded: `${purpose}, open the folder without \`backup\` and \`restoreIfEmpty\`, and run \`rusty-boat cluster restore TARGET --at ${revision}\` while it is open`,
      },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}

export const unknownPrefixError = ({ copy }: Loaded, prefix: string): OperatorError =>
  new OperatorError({
    code: "not-in-backup",
    message: `cannot restore the prefix ${formatInterval(keyInterval(prefix))}`,
    reason: `no key had this prefix at revision ${copy.revision}, and none has it now`,
    suggestions: ["check the prefix", "choose a time at which its keys existed with --at"],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

/** `skipped` is the reason why a key that is in the backup cannot be written. */
export function keyNotRestoredError(
  { copy }: Loaded,
  key: string,
  skipped?: string,
): OperatorError {
  const isSkipped = skipped !== undefined && !copy.isEmpty;
  return new OperatorError({
    code: "not-in-backup",
    message: `cannot restore the key ${formatInterval(keyInterval(key))}`,
    reason: isSkipped ? skipped : `it did not exist at revision ${copy.revision}`,
    suggestions: [
      ...(isSkipped ? [] : ["choose a time at which the key existed with --at"]),
      "`rusty-boat inspect TARGET/* --key KEY` prints the key's saved versions",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}

export function otherRestoreError(mark: string): OperatorError {
  const store = parseRestoreMark(mark)?.store;
  return restoreIncompleteError(
    "cannot start another restore",
    mark,
    ...(store === undefined
      ? []
      : [`if the target has several stores, finish it with --store ${storeWord(store)}`]),
    "to restore all keys from a different point in time or backup instead: --overwrite",
  );
}

export function doesNotFitError(space: ClusterSpace, reason: string): OperatorError {
  return new OperatorError({
    code: "store-full",
    message: "the restore does not fit into the quota",
    reason,
    suggestions: [
      { purpose: "see which node sets the quota", command: "cluster doctor" },
      {
        commandLine: `give the nodes more ${space.resource}, or restore some keys with --prefix`,
        embedded: `${space.resource === "memory" ? "raise `memoryBytes`" : "give the nodes more disk space"}, or restore some keys with \`rusty-boat cluster restore TARGET --prefix PREFIX\``,
      },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}
