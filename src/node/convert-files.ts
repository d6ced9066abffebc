/**
 * Converts the journals in a data folder from an earlier format. This runs upgrade/convert.ts on
 * real files, under the folder's locks.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { Disk } from "../storage/disk.ts";
import {
  type ConversionOptions,
  type ConversionResult,
  convert,
  planConversion,
} from "../upgrade/convert.ts";
import {
  type DataFormat,
  detectFormat,
  filesOf,
  isFormat1,
  isFormatUnknown,
  nodesInFolder,
} from "../upgrade/detect-format.ts";
import { incompleteConversionError, withConversionErrors } from "../upgrade/errors.ts";
import { convertedStateName } from "../upgrade/format1-files.ts";
import { FolderClaim, readFolder } from "./data-folder.ts";
import { executableLocks } from "./executable-claim.ts";

type Report = ConversionOptions["report"];

/**
 * Converts one node's journal at startup. If the conversion needs other nodes' journals, throws an
 * `OperatorError` without changing anything.
 */
export async function convertNodeFiles(
  folder: string,
  node: NodeId,
  report: Report,
): Promise<ConversionResult | null> {
  if (findFormat(1, folder, [node]).length === 0) return null;
  return await convertLocked(folder, { nodes: [node], scope: "node", report });
}

/**
 * Converts all journals in the folder for `cluster up`. If a member's journal cannot be converted,
 * that member reports the reason when it starts.
 */
export async function convertClusterFiles(
  folder: string,
  { members, report }: { readonly members: readonly NodeId[]; readonly report: Report },
): Promise<ConversionResult | null> {
  if (!needsConversion(folder, members)) return null;
  const nodes = findNodes(folder, (disk) => nodesInFolder(disk.list()));
  return await convertLocked(folder, { nodes, scope: "folder", report });
}

/**
 * Returns true if `cluster up` must convert journals from an earlier format before starting the
 * nodes.
 *
 * An earlier run may have converted only some of the journals. Converting the rest requires a state
 * file saved by that run. If the state file is gone and a majority of the journals is already
 * converted, the function returns false. The cluster then starts without the unconverted nodes.
 */
function needsConversion(folder: string, members: readonly NodeId[]): boolean {
  if (findFormat(1, folder, members).length === 0) return false;
  if (existsSync(join(folder, convertedStateName))) return true;
  return 2 * findFormat(2, folder, members).length <= members.length;
}

/**
 * Converts every format 1 journal in the folder, for `cluster convert`. Returns null if there are
 * none.
 */
export async function convertAllFiles(
  folder: string,
  report: Report,
): Promise<ConversionResult | null> {
  const nodes = findNodes(folder, (disk) =>
    nodesInFolder(disk.list()).filter((node) => isFormat1(disk, node)),
  );
  return nodes.length === 0 ? null : convertLocked(folder, { nodes, scope: "copies", report });
}

export const nodesOfUnknownFormat = (folder: string, nodes: readonly NodeId[]): readonly NodeId[] =>
  findNodes(folder, (disk) => nodes.filter((node) => isFormatUnknown(filesOf(disk), node)));

const findFormat = (
  format: DataFormat,
  folder: string,
  nodes: readonly NodeId[],
): readonly NodeId[] =>
  findNodes(folder, (disk) => nodes.filter((node) => detectFormat(filesOf(disk), node) === format));

/**
 * Calls `find` on the folder's files and returns the node IDs that it finds. Returns an empty array
 * if the folder does not exist.
 */
const findNodes = (folder: string, find: (disk: Disk) => readonly NodeId[]): readonly NodeId[] =>
  existsSync(folder) ? readFolder(folder, find) : [];

async function convertLocked(
  folder: string,
  request: Omit<ConversionOptions, "disk">,
): Promise<ConversionResult> {
  const optionsFor = (disk: Disk): ConversionOptions => ({
    ...request,
    disk,
    nodes: request.nodes.filter((node) => isFormat1(disk, node)),
  });
  // A starting node checks that its journal can be converted before it locks the folder. Locking
  // creates lock files, which a failed conversion would leave behind. A failed check, in contrast,
  // leaves the folder unchanged.
  const check = (): void => {
    if (request.scope !== "node") return;
    readFolder(folder, (disk) =>
      withConversionErrors(folder, () => planConversion({ ...optionsFor(disk), report: () => {} })),
    );
  };
  const { nodes } = request;
  const locks = executableLocks;
  using claim = await FolderClaim.take(folder, { purpose: "convert", nodes, locks, check });
  const options = withConversionErrors(folder, () => optionsFor(claim.openDisk()));
  const plan = withConversionErrors(folder, () => planConversion(options));
  try {
    return withConversionErrors(folder, () => convert(plan, options, () => claim.openOriginals()));
  } catch (error) {
    throw error instanceof OperatorError ? incompleteConversionError(error) : error;
  }
}
