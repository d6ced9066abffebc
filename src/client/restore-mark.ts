/**
 * The restore mark is a JSON string that a store carries while a restore is in progress
 * (`StoreIdentity.restoreMark`). The mark holds the information needed to finish that restore.
 */

import { encodeUtf8 } from "../base/bytes.ts";
import type { SuggestedCommand } from "../base/command-line.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { isUint48, type Revision, type StoreId } from "../base/ids.ts";
import { parseJson } from "../base/json-text.ts";
import type { NodeStatus } from "./status/node-status.ts";
import { mostUpToDate } from "./status/node-status.ts";

/**
 * The ways in which a store can be related to the backup when a restore begins:
 *
 * - "own": the store that was backed up, or its successor.
 * - "blank": a different store that has no users or named keys.
 * - "new": a different store that has users or named keys, but no data.
 * - "other": any other store.
 */
export const relations = ["own", "blank", "new", "other"] as const;
export type Relation = (typeof relations)[number];

export type RestoreMark = {
  /**
   * The location of the backup. `store` is the ID of the store that was backed up, and `revision`
   * is the revision being restored.
   */
  readonly target: string;
  readonly store: StoreId;
  readonly revision: Revision;
  /**
   * The value that the user passed for `--at`. Saving the value ensures that a relative time such
   * as "10m ago" selects the same revision if the restore command is run again.
   */
  readonly at: string | null;
  readonly overwrites: boolean;
  readonly relation: Relation;
  /** Set if `restoreIfEmpty` has begun the restore. The store reads this field. */
  readonly isAutomatic?: true | undefined;
  /** Set if the restore may exceed the quota. The store reads this field, which must be last. */
  readonly suspendsQuota?: true | undefined;
};

/**
 * Removes characters from the start of a string until the string's JSON encoding fits in a restore
 * mark. The whole mark is limited to 1,024 bytes, and JSON can need up to 6 bytes per character.
 */
export function shortenForMark(text: string): string {
  let characters = [...text.toWellFormed()].slice(-textBytesMax);
  while (encodeUtf8(JSON.stringify(characters.join(""))).length > textBytesMax)
    characters = characters.slice(1);
  return characters.join("");
}

const textBytesMax = 400;

export const formatRestoreMark = ({ suspendsQuota, ...rest }: RestoreMark): string =>
  JSON.stringify({ ...rest, suspendsQuota });

/**
 * Parses a restore mark. Returns null if the text is not in the expected format, which means that
 * another program set the mark.
 */
export function parseRestoreMark(text: string): RestoreMark | null {
  const mark = (parseJson(text) ?? {}) as Partial<Record<keyof RestoreMark, unknown>>;
  const isValid =
    typeof mark.target === "string" &&
    isUint48(mark.store) &&
    isUint48(mark.revision) &&
    relations.some((relation) => relation === mark.relation);
  return isValid ? (mark as RestoreMark) : null;
}

/**
 * Describes an unfinished restore, for example `a restore of revision 42 from backups has not
 * finished`.
 */
export function explainRestore(text: string): string {
  const mark = parseRestoreMark(text);
  const what = mark === null ? "" : ` of revision ${mark.revision} from ${mark.target}`;
  return `a restore${what} has not finished`;
}

/**
 * Returns the store's restore mark, or null if it has none, given the statuses of the nodes that
 * responded.
 */
export const restoreMarkOf = (statuses: readonly NodeStatus[]): string | null =>
  mostUpToDate(statuses)?.identity?.restoreMark ?? null;

/**
 * Creates the error for an action that an unfinished restore prevents. `work` is the message, such
 * as "cannot export the keys".
 */
export const restoreIncompleteError = (
  work: string,
  mark: string,
  ...others: readonly string[]
): OperatorError =>
  new OperatorError({
    code: "restore-incomplete",
    message: work,
    reason: explainRestore(mark),
    suggestions: [...suggestFinishing(mark), ...others],
    exitCode: exitCodes.notApplied,
    effect: "nothing was done",
  });

function suggestFinishing(text: string): readonly SuggestedCommand[] {
  const command = {
    command: "cluster restore",
    args: [parseRestoreMark(text)?.target ?? "TARGET"],
  };
  return [
    { ...command, purpose: "if it has stopped, finish it" },
    {
      ...command,
      purpose: "if the backup is lost, keep the keys restored so far",
      options: { abandon: true },
    },
  ];
}
