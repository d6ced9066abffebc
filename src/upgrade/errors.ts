/** Errors that can occur when converting from format 1. */
import { exitCodes, OperatorError, type OperatorErrorDetails } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { Configuration, EntryId } from "../raft/types.ts";
import { DiskError } from "../storage/disk.ts";
import { describeSnapshotProblem, diskSuggestions, joinPath } from "../storage/errors.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import type { SnapshotLoadFailure } from "../storage/snapshot.ts";
import { convertedStateName } from "./format1-files.ts";

const conversionError = (details: Omit<OperatorErrorDetails, "exitCode">): OperatorError =>
  new OperatorError({ exitCode: exitCodes.dataDamaged, effect: "nothing was changed", ...details });

const journalPath = (folder: string, node: NodeId): string =>
  joinPath(folder, activeSegmentName(node));

export const formatNodes = (nodes: readonly NodeId[]): string =>
  nodes.length === 0 ? "no node" : nodes.map((node) => `node${node}`).join(", ");

const votersOf = ({ voters, outgoing }: Configuration): readonly NodeId[] =>
  [...new Set([...voters, ...outgoing])].sort((a, b) => a - b);

/**
 * Creates the error that a node reports at startup if it needs other nodes' journals to convert its
 * own format 1 journal. `isShared` is true if the data folder also contains journals of other
 * nodes.
 */
export const cannotConvertAloneError = (
  folder: string,
  { node, isShared }: { readonly node: NodeId; readonly isShared: boolean },
): OperatorError =>
  conversionError({
    code: "conversion-required",
    message: `${journalPath(folder, node)} is in format 1 and must be converted`,
    reason: `node ${node} cannot do that alone: other nodes may have acknowledged writes that its log lacks`,
    suggestions: [
      {
        purpose: isShared
          ? "stop all nodes, then run"
          : "stop all nodes, copy the other nodes' node* files into this folder, then run",
        command: "cluster convert",
      },
      ...(isShared
        ? []
        : [
            `if that was done on another machine, copy ${convertedStateName} from there to ${folder}`,
          ]),
    ],
  });

export const noMajorityError = (
  folder: string,
  {
    complete,
    configuration,
  }: { readonly complete: readonly NodeId[]; readonly configuration: Configuration | null },
): OperatorError =>
  conversionError({
    code: "conversion-needs-majority",
    message: `cannot convert ${folder} from format 1`,
    reason:
      "only the logs of a majority of the voters contain all acknowledged writes; " +
      `the folder contains complete logs of ${formatNodes(complete)}` +
      (configuration === null
        ? ""
        : `, and the voters are ${formatNodes(votersOf(configuration))}`),
    suggestions: [
      {
        purpose: "stop all nodes, copy the other nodes' node* files into this folder, then run",
        command: "cluster convert",
      },
      { purpose: "if a majority is lost", command: "cluster recover --dry-run" },
    ],
  });

export const mixedClustersError = (folder: string, what: string): OperatorError =>
  conversionError({
    code: "wrong-folder",
    message: `cannot convert ${folder} from format 1`,
    reason: `${what} belong to different clusters`,
    suggestions: ["move the files of the other cluster out of the folder"],
  });

export const outdatedStateError = (
  folder: string,
  { node, last }: { readonly node: NodeId; readonly last: EntryId },
): OperatorError =>
  conversionError({
    code: "conversion-outdated",
    message: `${joinPath(folder, convertedStateName)} is older than the log of node ${node}`,
    reason: `it ends with entry ${last.index} of term ${last.term}; the later entries of the log may be acknowledged writes`,
    suggestions: [
      `if no node was converted with it: stop all nodes, delete every copy of ${convertedStateName}, and convert again with new copies of all logs`,
      {
        purpose: "if the converted cluster is running, replace the node",
        command: `cluster replace ${node}`,
      },
    ],
  });

export const damagedStateError = (
  folder: string,
  { offset, reason }: SnapshotLoadFailure,
): OperatorError =>
  conversionError({
    code: "snapshot-damaged",
    message: `${joinPath(folder, convertedStateName)} is not valid from byte ${offset}`,
    reason: describeSnapshotProblem(reason),
    suggestions: ["copy the file again from the machine where `cluster convert` wrote it"],
  });

export const unconvertibleJournalError = (
  folder: string,
  { node, reason }: { readonly node: NodeId; readonly reason: string },
): OperatorError =>
  conversionError({
    code: "log-damaged",
    message: `cannot convert ${journalPath(folder, node)} from format 1`,
    reason: `the journal is damaged: ${reason}`,
    suggestions: [
      { purpose: "replace the node with a new one", command: `cluster replace ${node}` },
    ],
  });

export const undecodableCommandError = (path: string, index: number): OperatorError =>
  conversionError({
    code: "log-incompatible",
    message: `cannot convert ${path} from format 1`,
    reason: `the command of entry ${index} is not in format 1`,
    suggestions: [
      { command: `inspect --from ${index} --to ${index}`, args: [path] },
      "move the files of this node out of the folder, and convert the others",
    ],
  });

export const interruptedConversionError = (folder: string, node: NodeId): OperatorError =>
  conversionError({
    code: "conversion-required",
    message: `cannot read ${journalPath(folder, node)}`,
    reason: "its conversion from format 1 was interrupted",
    suggestions: [{ purpose: "complete it", command: "cluster convert" }],
  });

/** Describes an error that has occurred after the conversion began to write. */
export const incompleteConversionError = ({ details }: OperatorError): OperatorError =>
  new OperatorError({
    ...details,
    applied: "unknown",
    effect: "some journals may have been converted; no acknowledged write is lost",
  });

/** Runs `act`, and converts any `DiskError` into an `OperatorError`. */
export function withConversionErrors<T>(folder: string, act: () => T): T {
  try {
    return act();
  } catch (error) {
    if (!(error instanceof DiskError)) throw error;
    throw new OperatorError({
      code: error.code === "disk-full" || error.code === "permission" ? error.code : "disk-failed",
      message: `cannot convert ${folder} from format 1`,
      reason: error.message,
      suggestions: [diskSuggestions[error.code], "then run the same command again"],
      exitCode: exitCodes.environment,
      effect: "no acknowledged write is lost",
    });
  }
}
