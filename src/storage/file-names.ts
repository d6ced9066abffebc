/**
 * Names of a node's files. The active segment is always `node1.log`. A closed segment is `node1.<number>.log`. The
 * number has 15 digits and is the index of the first entry that the segment can contain. So the names sort in log
 * order, with the active segment last.
 *
 * After entries were replaced, a segment can begin at or before the first index of an earlier one. Its number is then
 * the number of that segment plus one, so that names stay unique and sorted. The header contains the real index.
 *
 * A snapshot is `node1.<index>.snap`, with the index of its last entry. While it is written or received, it has a
 * temporary name.
 */
import type { NodeId } from "../base/ids.ts";

const numberDigits = 15;

export const activeSegmentName = (node: NodeId): string => `node${node}.log`;

/** A new segment. It gets its final name when its header is durable. */
export const temporarySegmentName = (node: NodeId): string => `node${node}.log.new`;

export const closedSegmentName = (node: NodeId, number: number): string =>
  `node${node}.${number.toString().padStart(numberDigits, "0")}.log`;

export const snapshotName = (node: NodeId, index: number): string =>
  `node${node}.${index.toString().padStart(numberDigits, "0")}.snap`;

/** A snapshot that is being written or received. It gets its final name when it is durable. */
export const temporarySnapshotName = (
  node: NodeId,
  index: number,
  origin: "made" | "received",
): string => `${snapshotName(node, index)}.${origin === "made" ? "new" : "part"}`;

/** Returns the names of a node's snapshots, complete and temporary. */
export const snapshotNames = (node: NodeId, names: readonly string[]): readonly string[] =>
  names.filter((name) => {
    const match = /^node(\d+)\.\d{15}\.snap(\.new|\.part)?$/.exec(name);
    return match !== null && Number(match[1]) === node;
  });

/** Returns the index in the name of a complete snapshot, or null for other names. */
export function parseSnapshotName(name: string): number | null {
  const match = /^node\d+\.(\d{15})\.snap$/.exec(name);
  return match === null ? null : Number(match[1]);
}

/** Returns the names of a node's complete snapshots, oldest first. */
export const completeSnapshotNames = (node: NodeId, names: readonly string[]): readonly string[] =>
  snapshotNames(node, names)
    .filter((name) => parseSnapshotName(name) !== null)
    .sort();

/** A repaired journal that will replace a damaged one. */
export const repairedSegmentName = (node: NodeId, state: "incomplete" | "complete"): string =>
  `node${node}.log.${state === "complete" ? "repaired" : "repairing"}`;

/** New name of a damaged file that was replaced. `copy` counts from 1. */
export const damagedFileName = (name: string, copy: number): string => `${name}.damaged-${copy}`;

/** Backup of the bytes that were truncated at `offset`. `copy` counts from 1. */
export const truncatedTailName = (node: NodeId, offset: number, copy: number): string =>
  `node${node}.log.truncated-${offset}${copy === 1 ? "" : `-${copy}`}`;

/** In the names of location files. An earlier format has another word. */
export const locationWord: string = "location";

/** Location file: proves that the journal was not copied. The one with the highest number is valid. */
export const locationFileName = (node: NodeId, number: number, word = locationWord): string =>
  `node${node}.${word}-${number}`;

/** A location file that is being written. */
export const temporaryLocationFileName = (node: NodeId, word = locationWord): string =>
  `node${node}.${word}.new`;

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

/** Returns the number in the name of this node's closed segment, or null for other names. */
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

/** Returns whether a file name or path is that of a closed or an active segment. */
export const segmentRole = (name: string): "closed" | "active" =>
  /\.\d{15}\.log$/.test(name) ? "closed" : "active";
