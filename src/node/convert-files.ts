/** Converts the journals of a data folder from an earlier format (upgrade/convert.ts), with real files and locks. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { NodeId } from "../base/ids.ts";
import { FileDisk } from "../platform/disk.ts";
import { flockJournals, withLockedJournals } from "../platform/locks/file-lock.ts";
import type { Disk } from "../storage/disk.ts";
import { withOpenErrors } from "../storage/errors.ts";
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
import { withConversionErrors } from "../upgrade/errors.ts";
import { convertedStateName, originalsFolderName } from "../upgrade/format1-files.ts";

type Report = ConversionOptions["report"];

/** For a node that starts. Throws an OperatorError, and changes nothing, if it needs the journals of other nodes. */
export async function convertNodeFiles(
  folder: string,
  node: NodeId,
  report: Report,
): Promise<void> {
  if (findFormat(1, folder, [node]).length === 0) return;
  await convertLocked(folder, { nodes: [node], scope: "node", report });
}

/** For `cluster up`. A member whose journal cannot be converted reports the reason when it starts. */
export async function convertClusterFiles(
  folder: string,
  options: {
    readonly members: readonly NodeId[];
    readonly isFresh: boolean;
    readonly report: Report;
  },
): Promise<void> {
  const { members, isFresh, report } = options;
  if (!isFresh && !needsConversion(folder, members)) return;
  const nodes = readFolder(folder, (disk) => nodesInFolder(disk.list()));
  // The files are about to be deleted, so no node of the first release may be using them.
  if (isFresh) flockJournals(folder, nodes).release();
  else await convertLocked(folder, { nodes, scope: "folder", report });
}

/** If a majority is converted and the state for the others is gone, the cluster starts without them. */
function needsConversion(folder: string, members: readonly NodeId[]): boolean {
  if (findFormat(1, folder, members).length === 0) return false;
  if (existsSync(join(folder, convertedStateName))) return true;
  return 2 * findFormat(2, folder, members).length <= members.length;
}

/** For `cluster convert`. Returns null if no journal has format 1. */
export async function convertAllFiles(
  folder: string,
  report: Report,
): Promise<ConversionResult | null> {
  const nodes = readFolder(folder, (disk) =>
    nodesInFolder(disk.list()).filter((node) => isFormat1(disk, node)),
  );
  return nodes.length === 0 ? null : convertLocked(folder, { nodes, scope: "copies", report });
}

export const nodesOfUnknownFormat = (folder: string, nodes: readonly NodeId[]): readonly NodeId[] =>
  readFolder(folder, (disk) => nodes.filter((node) => isFormatUnknown(filesOf(disk), node)));

const findFormat = (
  format: DataFormat,
  folder: string,
  nodes: readonly NodeId[],
): readonly NodeId[] =>
  readFolder(folder, (disk) =>
    nodes.filter((node) => detectFormat(filesOf(disk), node) === format),
  );

/** Takes no lock. A folder that does not exist has no nodes. */
function readFolder(folder: string, read: (disk: Disk) => readonly NodeId[]): readonly NodeId[] {
  if (!existsSync(folder)) return [];
  return withOpenErrors({ folder }, () => read(new FileDisk(folder, () => {})));
}

async function convertLocked(
  folder: string,
  request: Omit<ConversionOptions, "disk">,
): Promise<ConversionResult> {
  const optionsFor = (disk: Disk): ConversionOptions => ({
    ...request,
    disk,
    nodes: request.nodes.filter((node) => isFormat1(disk, node)),
  });
  const oldLock = flockJournals(folder, request.nodes);
  const opened: FileDisk[] = [];
  const open = (path: string): Disk => {
    opened.push(new FileDisk(path, () => {}));
    return opened.at(-1)!;
  };
  try {
    // A lock creates files. So a node first finds out whether it can convert its journal at all.
    if (request.scope === "node")
      withConversionErrors(folder, () =>
        planConversion({ ...optionsFor(open(folder)), report: () => {} }),
      );
    return await withLockedJournals(folder, request.nodes, (disk) =>
      withConversionErrors(folder, () => {
        const options = optionsFor(disk);
        return convert(planConversion(options), options, () =>
          open(join(folder, originalsFolderName)),
        );
      }),
    );
  } finally {
    for (const disk of opened) disk.close();
    oldLock.release();
  }
}
