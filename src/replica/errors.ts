/**
 * Fatal errors that shut a server down. A failed fsync is never retried, and a failed write is
 * retried only if the disk was full (see storage/disk-queue.ts).
 */

import { OperatorError } from "../base/error.ts";
import type { FeatureLevel, LogIndex, NodeId } from "../base/ids.ts";
import { formatHash } from "../base/ids.ts";
import type { RepairUnavailableReason } from "../protocol/peer-messages.ts";
import type { DiskError } from "../storage/disk.ts";
import { diskSuggestions } from "../storage/errors.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import type { SalvagedJournal } from "../storage/salvage.ts";
import type { SnapshotLoadFailure } from "../storage/snapshot.ts";
import { formatMissingEntries } from "./describe.ts";
import type { Divergence } from "./divergence-check.ts";

export const diskFailedError = (error: DiskError): OperatorError =>
  new OperatorError({
    code: error.code === "disk-full" ? "disk-full" : "disk-failed",
    message: `cannot write ${error.file === "" ? "the data folder" : error.file}`,
    reason: `${error.message}; the state of the last write is unknown, so the node is stopping`,
    suggestions: [
      diskSuggestions[error.code],
      "then start the node again: it will read its journal and catch up",
    ],
    exitCode: 7,
    effect: "no acknowledged write is lost",
  });

/**
 * Returns the error for a snapshot that was received from the leader but cannot be loaded. The
 * snapshot's checksums were valid on arrival, so the local disk is the likely cause.
 */
export const receivedSnapshotError = (
  file: string,
  { offset, reason }: SnapshotLoadFailure,
): OperatorError =>
  new OperatorError({
    code: "disk-failed",
    message: `cannot load ${file}, which the leader sent`,
    reason: `the file is invalid at byte ${offset} (${reason})`,
    suggestions: ["check the disk", "then start the node with --repair"],
    exitCode: 7,
    effect: "no acknowledged write is lost",
  });

/** Error for two servers whose stores differ even though they applied the same log. */
export const storeDivergedError = (
  me: NodeId,
  { index, peer, theirs, ours }: Divergence,
): OperatorError =>
  new OperatorError({
    code: "store-diverged",
    message: `the store of node ${me} differs from the store of node ${peer} after entry ${index}`,
    reason:
      `the store hash is ${formatHash(ours)} on node ${me} and ${formatHash(theirs)} on node ${peer}, the leader; ` +
      "possible causes: different logs, bad memory, or different versions of the program",
    suggestions: [
      {
        purpose: `compare the two logs (if node ${peer} is on another machine, copy its files here first)`,
        command: "inspect --diff",
        dataFiles: [activeSegmentName(peer), activeSegmentName(me)],
      },
      {
        purpose: "replay the log and print the store hash",
        command: `inspect --at ${index}`,
        dataFiles: [activeSegmentName(me)],
      },
      { purpose: "rebuild the store from the log", command: `cluster restart ${me}` },
    ],
    exitCode: 6,
    effect: "the node has stopped, so this store will not serve clients",
  });

/**
 * Error for a cluster whose feature level is higher than this server supports. `level` is null if
 * the cluster's level is unknown.
 */
export const releaseTooOldError = (
  me: NodeId,
  {
    level,
    supportedLevel,
  }: { readonly level: FeatureLevel | null; readonly supportedLevel: FeatureLevel },
): OperatorError =>
  new OperatorError({
    code: "release-too-old",
    message: `the release of node ${me} is too old for its cluster`,
    reason: `the cluster is at ${level === null ? "a higher feature level" : `feature level ${level}`}, and this release supports levels up to ${supportedLevel}`,
    suggestions: [
      `start node ${me} with the same release as the other nodes, or a newer one`,
      { purpose: "show their releases", command: "cluster status" },
    ],
    exitCode: 6,
    effect: "the node has stopped, and its data is intact",
  });

/** Error for a committed entry whose command is not part of the store's current feature level. */
export const unknownCommandError = (
  me: NodeId,
  { index, level }: { readonly index: LogIndex; readonly level: FeatureLevel },
): OperatorError =>
  new OperatorError({
    code: "unknown-command",
    message: `node ${me} cannot apply entry ${index}`,
    reason: `its command is not valid at feature level ${level} according to this release`,
    suggestions: [
      `start node ${me} with the release that wrote the entry, or a newer one`,
      { command: "inspect --verify", dataFiles: [activeSegmentName(me)] },
    ],
    exitCode: 6,
    effect: "the node has stopped, and its data is intact",
  });

/**
 * Error for a journal repair that failed because no other member has an intact copy of the missing
 * data.
 */
export function repairFailedError(
  { details }: OperatorError,
  about: {
    readonly salvage: Pick<SalvagedJournal, "identity" | "log">;
    readonly reasons: ReadonlyMap<NodeId, RepairUnavailableReason>;
  },
): OperatorError {
  const { identity, log } = about.salvage;
  const answers = [...about.reasons]
    .map(([id, reason]) => `node ${id} ${unavailableText[reason]}`)
    .join(", ");
  const missing =
    log.missingCount > 0
      ? formatMissingEntries(log)
      : `the entries before entry ${log.base.index + 1}`;
  const withOtherNodes = [
    { purpose: "replace it with a new node", command: `cluster replace ${identity.node}` },
    { purpose: "if a majority of the nodes is lost", command: "cluster recover --dry-run" },
  ];
  return new OperatorError({
    ...details,
    code: "journal-unrepairable",
    reason: `${details.reason}; no other node has a good copy of ${missing}: ${answers === "" ? "there is no other node" : answers}`,
    suggestions: [...details.suggestions, ...(about.reasons.size === 0 ? [] : withOtherNodes)],
  });
}

const unavailableText: Readonly<Record<RepairUnavailableReason, string>> = {
  lagging: "has a shorter or different log",
  damaged: "has a damaged copy",
  compacted: "has compacted it",
  "other-snapshot": "has a different snapshot",
};
