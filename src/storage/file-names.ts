/**
 * The names of a node's files.
 *
 * The active segment is always `node1.log`. A closed segment is `node1.<number>.log`, where the
 * 15-digit number is the index of the first entry that the segment can contain. The names therefore
 * sort in log order, with the active segment last.
 *
 * If entries were overwritten, a newer segment can begin at or before the first index of an older
 * segment. To keep the names unique and sorted, the newer segment is then named with the older
 * segment's number plus one. The segment header records the real index.
 *
 * A snapshot is `node1.<index>.snapshot`, named after the index of its last entry. It has a
 * temporary name while it is being written or received.
 */
import { type FeatureLevel, isNodeId, type NodeId } from "../base/ids.ts";
import { snapshotExtensionLevel } from "../machine/feature-level.ts";
import type { SnapshotId } from "../raft/types.ts";

const numberDigits = 15;

export const activeSegmentName = (node: NodeId): string => `node${node}.log`;

/**
 * Returns the temporary name of a new segment, which is used until the segment's header is durable.
 */
export const temporarySegmentName = (node: NodeId): string => `node${node}.log.new`;

export const closedSegmentName = (node: NodeId, number: number): string =>
  `node${node}.${number.toString().padStart(numberDigits, "0")}.log`;

export type SnapshotExtension = "snapshot" | "snap";

/**
 * Returns the extension for a snapshot of a state at `level`. `jest --updateSnapshot` deletes every
 * `.snap` file in a project that has no matching test, so only the levels that an earlier release
 * may have to open use that extension.
 */
export const snapshotExtensionAt = (level: FeatureLevel): SnapshotExtension =>
  level >= snapshotExtensionLevel ? "snapshot" : "snap";

/** Identifies a snapshot and its file. */
export type StoredSnapshotId = SnapshotId & { readonly extension: SnapshotExtension };

const snapshotStem = (node: NodeId, index: number): string =>
  `node${node}.${index.toString().padStart(numberDigits, "0")}`;

export const snapshotName = (
  node: NodeId,
  { last, extension }: Pick<StoredSnapshotId, "last" | "extension">,
): string => `${snapshotStem(node, last.index)}.${extension}`;

/** Matches a snapshot's name. The groups are the node, the index and any temporary suffix. */
const snapshotPattern = /^node(\d+)\.(\d{15})\.snap(?:shot)?(\.new|\.part)?$/;

/** Returns true if a name or path has the extension of a complete snapshot. */
export const hasSnapshotExtension = (name: string): boolean => /\.snap(?:shot)?$/.test(name);

/**
 * Returns the name that a snapshot has while it is being written or received. It is renamed once it
 * is durable.
 */
export const temporarySnapshotName = (
  node: NodeId,
  index: number,
  origin: "made" | "received",
): string => `${snapshotStem(node, index)}.snap.${origin === "made" ? "new" : "part"}`;

/** Returns the names of a node's snapshots, both complete and temporary. */
export const snapshotNames = (node: NodeId, names: readonly string[]): readonly string[] =>
  names.filter((name) => Number(snapshotPattern.exec(name)?.[1]) === node);

/** Returns the log index in a complete snapshot's name, or null for any other name. */
export function parseSnapshotName(name: string): number | null {
  const match = snapshotPattern.exec(name);
  return match === null || match[3] !== undefined ? null : Number(match[2]);
}

/** Returns the names of a node's complete snapshots, oldest first. */
export const completeSnapshotNames = (node: NodeId, names: readonly string[]): readonly string[] =>
  snapshotNames(node, names)
    .filter((name) => parseSnapshotName(name) !== null)
    .sort();

/** Returns the name of a repaired journal that has not yet replaced the damaged one. */
export const repairedSegmentName = (node: NodeId, state: "incomplete" | "complete"): string =>
  `node${node}.log.${state === "complete" ? "repaired" : "repairing"}`;

/**
 * Returns the name of a journal that was saved from memory, which only `cluster recover` reads. The
 * name avoids ".log", so that the job that has truncated the original does not match it.
 */
export const rescuedSegmentName = (node: NodeId): string => `node${node}.rescued`;

export const temporaryRescuedSegmentName = (node: NodeId): string => `node${node}.rescued.new`;

/** Returns the name of a node's saved journal, even if its rescue was interrupted, or null. */
export const findRescuedSegment = (node: NodeId, names: readonly string[]): string | null =>
  [rescuedSegmentName(node), temporaryRescuedSegmentName(node)].find((name) =>
    names.includes(name),
  ) ?? null;

/** `cluster recover` takes the index from the snapshot's header, so any index in the name will do. */
export const loneSnapshotAdvice =
  "for a node's snapshot, copy it into an empty folder as node1.000000000000001.snapshot, and run `rusty-boat cluster recover --data FOLDER --from 1 --out recovered`";

/** Returns the node of each complete snapshot. */
export const snapshotNodes = (names: readonly string[]): readonly NodeId[] =>
  names
    .filter(hasSnapshotExtension)
    .map((name) => Number(snapshotPattern.exec(name)?.[1]))
    .filter(isNodeId);

export const rescuedNodes = (names: readonly string[]): readonly NodeId[] =>
  names.map((name) => Number(/^node(\d+)\.rescued(\.new)?$/.exec(name)?.[1])).filter(isNodeId);

/**
 * Returns the name under which a damaged file is kept after it has been replaced. `copy` is a
 * number, starting at 1, that distinguishes damaged files with the same original name.
 */
export const damagedFileName = (name: string, copy: number): string => `${name}.damaged-${copy}`;

/** Returns the first name for a damaged file that is not among `names`. */
export function freeDamagedName(name: string, names: readonly string[]): string {
  let copy = 1;
  while (names.includes(damagedFileName(name, copy))) copy += 1;
  return damagedFileName(name, copy);
}

/**
 * Returns the name of the backup file for the bytes truncated from the journal at `offset`. `copy`
 * numbers the backups for the same offset, starting at 1.
 */
export const truncatedTailName = (node: NodeId, offset: number, copy: number): string =>
  `node${node}.log.truncated-${offset}${copy === 1 ? "" : `-${copy}`}`;

/** Returns the name of the file that marks a node as rejected (see rejection-mark.ts). */
export const rejectionMarkName = (node: NodeId): string => `node${node}.rejected`;

/** Returns the name of the file with which an operator lets a node start without its lost log. */
export const startEmptyName = (node: NodeId): string => `node${node}.start-empty`;

/**
 * The word that identifies a location file in its name, as in `node1.location-7`. Data format 1
 * uses "home" instead.
 */
export const locationWord: string = "location";

/**
 * Returns the name of a location file, which is used to detect a copied journal (see
 * copy-detection.ts). If a node has several location files, only the one with the highest number is
 * used.
 */
export const locationFileName = (node: NodeId, number: number, word = locationWord): string =>
  `node${node}.${word}-${number}`;

/** Returns the name that a location file has while it is being written. */
export const temporaryLocationFileName = (node: NodeId, word = locationWord): string =>
  `node${node}.${word}.new`;

/** Returns the IDs of the nodes that have a location file, and so have run on this folder. */
export const locatedNodes = (names: readonly string[]): readonly NodeId[] =>
  names.map((name) => Number(/^node(\d+)\.location-\d+$/.exec(name)?.[1])).filter(isNodeId);

/** Returns the numbers of a node's location files, lowest first. */
export const locationFileNumbers = (
  node: NodeId,
  names: readonly string[],
  word = locationWord,
): readonly number[] =>
  names
    .map((name) => /^node(\d+)\.(\w+)-(\d{1,15})$/.exec(name))
    .filter((match) => match !== null && Number(match[1]) === node && match[2] === word)
    .map((match) => Number(match?.[3]))
    .sort((a, b) => a - b);

/**
 * Returns the number in a closed segment's name, or null if the name is not one of this node's
 * closed segments.
 */
export function parseClosedSegmentName(node: NodeId, name: string): number | null {
  const match = /^node(\d+)\.(\d{15})\.log$/.exec(name);
  return match !== null &&
    Number(match[1]) === node &&
    name === closedSegmentName(node, Number(match[2]))
    ? Number(match[2])
    : null;
}

/** Returns the names of a node's closed segments, oldest first. */
export const closedSegmentNames = (node: NodeId, names: readonly string[]): readonly string[] =>
  names.filter((name) => parseClosedSegmentName(node, name) !== null).sort();

/** Returns "closed" if the name or path refers to a closed segment, and "active" otherwise. */
export const segmentRole = (name: string): "closed" | "active" =>
  /\.\d{15}\.log$/.test(name) ? "closed" : "active";
