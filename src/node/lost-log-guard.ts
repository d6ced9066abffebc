/**
 * Keeps a node that has lost its log from starting with an empty store. A process manager restarts a
 * node without asking, and counters and fencing tokens would start again. The evidence is a store
 * that the node has saved (rescue.ts), or else its location file (storage/copy-detection.ts).
 */
import { statSync } from "node:fs";
import { join, resolve } from "node:path";
import { shellQuote } from "../base/command-line.ts";
import { exitCodes, OperatorError, type Suggestion } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { formatNodes } from "../client/status/format-nodes.ts";
import { listFolder } from "../platform/disk.ts";
import { isJournalDeleted } from "../storage/copy-detection.ts";
import type { Disk } from "../storage/disk.ts";
import { withOpenErrors } from "../storage/errors.ts";
import {
  completeSnapshotNames,
  freeDamagedName,
  rescuedSegmentName,
  startEmptyName,
} from "../storage/file-names.ts";
import { isOnlyMember } from "../storage/only-member.ts";
import { findRemainingSegments, openSegmentFile } from "../storage/segment-files.ts";
import { nodesInFolder } from "../upgrade/detect-format.ts";
import { readFolder } from "./data-folder.ts";
import {
  comparisonOfRescues,
  formatSavedAt,
  recoverySuggestions,
  renamedStoreNote,
  replaceSuggestion,
} from "./rescue-advice.ts";
import {
  hasRunSince,
  type Rescue,
  readRescues,
  rescueFolders,
  startEmptyPath,
} from "./rescue-folders.ts";

/**
 * Throws if none of `nodes` has a log, and one of them has lost a log that the operator has not
 * given up. Changes no file, so the logs can still be moved back.
 *
 * `hasBackup` is true if the empty store will be restored before it is used. That makes up for a
 * deleted log, but not for a saved store, which is newer than the backup.
 */
export function checkLogNotLost(
  dataFolder: string,
  nodes: readonly NodeId[],
  { hasBackup = false }: { readonly hasBackup?: boolean | undefined } = {},
): void {
  const names = listFolder(dataFolder);
  if (names.length === 0 || nodesInFolder(names).some((node) => nodes.includes(node))) return;
  const folders = rescueFolders(dataFolder);
  readFolder(dataFolder, (disk) => {
    // After a crash during a rotation, the only segment can still have its temporary name.
    if (nodes.some((node) => findRemainingSegments(disk, node).files.length > 0)) return;
    const pending = folders.flatMap((folder) => pendingRescues(disk, folder, nodes));
    if (pending.length > 0) throw pendingRescueError(disk, pending);
    const deleted = nodes.filter(
      (node) => isJournalDeleted(disk, node) && !mayStartEmpty(dataFolder, node),
    );
    if (deleted.length > 0 && !hasBackup) throw deletedLogError(dataFolder, deleted);
  });
}

/**
 * Returns true if the operator has given up the log that the node had last. A `start-empty` file
 * beside a saved store stays there for good, so it does not apply to a log that was written later.
 */
function mayStartEmpty(dataFolder: string, node: NodeId): boolean {
  if (listFolder(dataFolder).includes(startEmptyName(node))) return true;
  return rescueFolders(dataFolder).some((folder) => {
    const mark = statSync(startEmptyPath(folder, node), { throwIfNoEntry: false });
    return mark !== undefined && !hasRunSince(dataFolder, node, mark.mtimeMs);
  });
}

/** Removes the data folder's `start-empty` file once the node has a log, so that it works only once. */
export function removeStartEmptyFile(disk: Disk, node: NodeId): void {
  withOpenErrors(disk, () => {
    if (!disk.list().includes(startEmptyName(node))) return;
    disk.remove(startEmptyName(node));
    disk.syncFolder();
  });
}

const quotePath = (path: string): string => shellQuote(resolve(path));

function deletedLogError(dataFolder: string, nodes: readonly NodeId[]): OperatorError {
  const marks = nodes.map((node) => quotePath(startEmptyPath(dataFolder, node)));
  return new OperatorError({
    code: "log-damaged",
    message: `the log of ${formatNodes(nodes)} is missing from ${dataFolder}`,
    reason:
      "the log files were deleted, perhaps by a cleanup job; an empty store would restart counters and fencing tokens",
    suggestions: [
      "if the log files were only moved, move them back",
      replaceSuggestion(nodes[0]!),
      `to start with an empty store, into which you can restore a backup, run this and start again: touch ${marks.join(" ")}`,
    ],
    exitCode: exitCodes.dataDamaged,
    effect: "nothing was changed",
  });
}

/** `rescue` is null if the node was killed before it had created a file in the subfolder. */
type Pending = { readonly folder: string; readonly node: NodeId; readonly rescue: Rescue | null };

function pendingRescues(disk: Disk, folder: string, nodes: readonly NodeId[]): readonly Pending[] {
  if (listFolder(folder).length === 0)
    return nodes
      .filter((node) => isJournalDeleted(disk, node))
      .map((node) => ({ folder, node, rescue: null }));
  return readRescues(folder)
    .filter(({ node, isDeclined }) => nodes.includes(node) && !isDeclined)
    .map((rescue) => ({ folder, node: rescue.node, rescue }));
}

function pendingRescueError(disk: Disk, pending: readonly Pending[]): OperatorError {
  const nodes = [...new Set(pending.map(({ node }) => node))];
  const folders = [...new Set(pending.map(({ folder }) => folder))];
  // Each subfolder is described once, by a node that has got as far as its journal if there is one.
  const [newest, ...earlier] = folders.map(
    (folder) =>
      pending.find((one) => one.folder === folder && one.rescue?.journal != null) ??
      pending.find((one) => one.folder === folder)!,
  );
  return new OperatorError({
    code: "log-damaged",
    message: `the log of ${formatNodes(nodes)} is missing from ${disk.folder}`,
    reason: `${describe(newest!)}; an empty store would restart counters and fencing tokens`,
    suggestions: [
      ...waysToRecover(newest!),
      ...earlier.flatMap(({ folder, rescue }) => {
        if (rescue?.journal == null) return [];
        const purpose = `recover the earlier store of ${formatSavedAt(rescue)}`;
        return { ...comparisonOfRescues(folder), purpose };
      }),
      "if the log files were only moved, move them back",
      `to start with an empty store and keep the saved files, run this and start again: ${startEmptyCommand(disk, pending)}`,
    ],
    exitCode: exitCodes.dataDamaged,
    effect: "nothing was changed",
  });
}

function describe({ folder, node, rescue }: Pending): string {
  const outcome =
    rescue?.journal === rescuedSegmentName(node)
      ? `saved its store in ${folder} at ${formatSavedAt(rescue)}`
      : `did not finish saving its store in ${folder}`;
  const renamed = rescue?.hasRenamedStore === true ? renamedStoreNote : "";
  return `node ${node} lost a file while it was running, and ${outcome}${renamed}`;
}

function waysToRecover({ folder, node, rescue }: Pending): readonly Suggestion[] {
  const journal = rescue?.journal ?? null;
  if (journal === null)
    return [replaceSuggestion(node), "otherwise, start with an empty store and restore a backup"];
  const isAlone = readFolder(folder, (saved) =>
    isOnlyMember([openSegmentFile(saved, journal, "active")]),
  );
  return recoverySuggestions(folder, { node, isAlone });
}

/** Returns a shell command that declines the rescues. It deletes and overwrites nothing. */
function startEmptyCommand(disk: Disk, pending: readonly Pending[]): string {
  const marks = pending.map(({ folder, node }) => quotePath(startEmptyPath(folder, node)));
  const names = disk.list();
  // A node does not create a journal beside a snapshot either.
  const moves = [...new Set(pending.map(({ node }) => node))]
    .flatMap((node) => completeSnapshotNames(node, names))
    .map((name) => {
      const paths = [name, freeDamagedName(name, names)].map((one) => join(disk.folder, one));
      return `mv ${paths.map(quotePath).join(" ")}`;
    });
  return [`touch ${marks.join(" ")}`, ...moves].join(" && ");
}
