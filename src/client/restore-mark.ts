/** The mark that a store has while a restore runs (`StoreIdentity.restoreMark`). It is JSON, and says how to finish that restore. */
import { encodeUtf8 } from "../base/bytes.ts";
import { exitCodes, OperatorError, type SuggestedCommand } from "../base/error.ts";
import { isUint48, type Revision, type StoreId } from "../base/ids.ts";
import { parseJson } from "../base/json-text.ts";
import { mostUpToDate } from "./status/cluster-status.ts";
import type { NodeStatus } from "./status/node-status.ts";

/**
 * How the store was related to the backup when the restore began. "own": the saved store, or its successor. Another store is "blank" without
 * users and named keys, "new" with principals but without keys, and otherwise "other".
 */
export const relations = ["own", "blank", "new", "other"] as const;
export type Relation = (typeof relations)[number];

export type RestoreMark = {
  /** The location of the backup, the store that it has saved, and the revision. */
  readonly target: string;
  readonly store: StoreId;
  readonly revision: Revision;
  /** The word of `--at`. "10m ago" means this revision again when the command is repeated. */
  readonly at: string | null;
  readonly overwrites: boolean;
  readonly relation: Relation;
};

/** JSON needs up to 6 bytes for a character, and a mark has up to 1,024. */
export function shortenForMark(text: string): string {
  let characters = [...text.toWellFormed()].slice(-textBytesMax);
  while (encodeUtf8(JSON.stringify(characters.join(""))).length > textBytesMax)
    characters = characters.slice(1);
  return characters.join("");
}

const textBytesMax = 400;

export const formatRestoreMark = (mark: RestoreMark): string => JSON.stringify(mark);

/** Returns null for a mark that another program has set. */
export function parseRestoreMark(text: string): RestoreMark | null {
  const mark = (parseJson(text) ?? {}) as Partial<Record<keyof RestoreMark, unknown>>;
  const isValid =
    typeof mark.target === "string" &&
    isUint48(mark.store) &&
    isUint48(mark.revision) &&
    relations.some((relation) => relation === mark.relation);
  return isValid ? (mark as RestoreMark) : null;
}

/** `a restore of revision 42 from backups has not finished` */
export function explainRestore(text: string): string {
  const mark = parseRestoreMark(text);
  const what = mark === null ? "" : ` of revision ${mark.revision} from ${mark.target}`;
  return `a restore${what} has not finished`;
}

/** `statuses` are from the responding nodes. */
export const restoreMarkOf = (statuses: readonly NodeStatus[]): string | null =>
  mostUpToDate(statuses)?.identity?.restoreMark ?? null;

/** `work`: what cannot be done, like "cannot export the keys". */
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
      purpose: "if the backup is lost, use the keys that are there",
      flags: ["--abandon"],
    },
  ];
}
