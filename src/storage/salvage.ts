/**
 * Opens a journal that may be damaged. A damaged journal is never modified. Instead, this module
 * works out which entries are missing, so that the node can fetch them from its peers
 * (docs/internals/file-format.md, "Repair").
 */

import { assert } from "../base/assert.ts";
import { OperatorError } from "../base/error.ts";
import { maxIndex, type NodeId } from "../base/ids.ts";
import { runAllSteps, type Steps } from "../base/steps.ts";
import type { Restore } from "../machine/state-machine.ts";
import { memberIds } from "../raft/membership.ts";
import type { Configuration, SnapshotId } from "../raft/types.ts";
import { confirmedSource } from "./confirmed-reads.ts";
import type { Disk } from "./disk.ts";
import type { UnrecoverableReason } from "./errors.ts";
import { unrecoverableJournalError, withOpenErrors } from "./errors.ts";
import { completeSnapshotNames } from "./file-names.ts";
import type { RepairedJournal } from "./install-repaired.ts";
import type { JournalState } from "./journal-state.ts";
import {
  type JournalOpenOptions,
  type OpenedJournal,
  openJournalInSteps,
  type RecoveredSnapshot,
} from "./open-journal.ts";
import type { PartialLog } from "./partial-log.ts";
import type { JournalIdentity } from "./record.ts";
import { type DamagedRange, type ScanResult, type SegmentFile, scanJournal } from "./scan.ts";
import { describeJournal, findSegmentFiles, type SegmentFiles } from "./segment-files.ts";
import { loadSnapshot } from "./snapshot.ts";

export type OpenOrSalvageResult<Content = unknown> =
  | ({ readonly kind: "opened" } & OpenedJournal<Content>)
  /** The journal is damaged. `error` is the error that opening it produced. */
  | { readonly kind: "damaged"; readonly salvage: SalvagedJournal; readonly error: OperatorError };

/**
 * Opens the journal, or salvages its readable parts if it is damaged. Throws an `OperatorError` if
 * it can be neither opened nor repaired.
 */
export const openOrSalvage = <Content>(
  options: JournalOpenOptions<Content>,
): OpenOrSalvageResult<Content> => runAllSteps(openOrSalvageInSteps(options));

export function* openOrSalvageInSteps<Content>(
  options: JournalOpenOptions<Content>,
): Steps<OpenOrSalvageResult<Content>> {
  try {
    return { kind: "opened", ...(yield* openJournalInSteps(options)) };
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    if (error.details.code !== "log-damaged" && error.details.code !== "snapshot-damaged")
      throw error;
    return { kind: "damaged", salvage: salvageOrThrow(options, error), error };
  }
}

function salvageOrThrow(
  { disk, node, cluster, restore }: JournalOpenOptions,
  openError: OperatorError,
): SalvagedJournal {
  const result = withOpenErrors(disk, () => salvageJournal(disk, { node, cluster }, restore));
  if (result.kind === "salvaged") return result.salvage;
  const journal = withOpenErrors(disk, () => describeJournal(disk, node));
  throw unrecoverableJournalError(openError, { ...journal, reason: result.reason });
}

export type SalvagedJournal<Content = unknown> = {
  readonly identity: JournalIdentity;
  readonly segment: number;
  readonly openCount: number;
  readonly state: JournalState;
  readonly log: PartialLog;
  /** The newest valid snapshot, or null if there is none. */
  readonly snapshot: RecoveredSnapshot<Content> | null;
  /** The configuration at the base of the log. */
  readonly configuration: Configuration;
  /** Every other node that appears in any of the journal's configurations. */
  readonly otherMembers: readonly NodeId[];
  readonly damages: readonly DamagedRange[];
  readonly damagedSnapshots: readonly string[];
};

export type SalvageResult<Content> =
  | { readonly kind: "salvaged"; readonly salvage: SalvagedJournal<Content> }
  | { readonly kind: "unrecoverable"; readonly reason: UnrecoverableReason };

/** Reads all usable records from a damaged journal, along with its newest valid snapshot. */
export function salvageJournal<Content>(
  disk: Disk,
  owner: { readonly node: NodeId; readonly cluster: number },
  restore: Restore<Content>,
  { files }: SegmentFiles = findSegmentFiles(disk, owner.node),
): SalvageResult<Content> {
  const result = salvageSegments(files, owner);
  if (result.kind === "unrecoverable") return result;
  const { identity, state, log } = result.salvage;
  const { snapshot, damagedSnapshots } = findNewestSnapshot(disk, identity, restore);
  if (snapshot !== null) {
    state.setSnapshotConfiguration(snapshot.metadata);
    log.rebaseOnSnapshot(snapshot.metadata.last);
  }
  const configuration = snapshot?.metadata.configuration ?? result.salvage.configuration;
  const members = new Set([...result.salvage.otherMembers, ...memberIds(state.configuration)]);
  const otherMembers = [...members].filter((id) => id !== owner.node).sort((a, b) => a - b);
  return {
    kind: "salvaged",
    salvage: { ...result.salvage, snapshot, damagedSnapshots, configuration, otherMembers },
  };
}

/** Like `salvageJournal`, but reads only the segments and ignores snapshots. */
export function salvageSegments(
  files: readonly SegmentFile[],
  { node, cluster }: { readonly node: NodeId; readonly cluster: number },
): SalvageResult<never> {
  const scan = scanJournal(files, { from: "any-segment", keep: "entries", policy: "salvage" });
  const reason = unrecoverableReason(scan);
  if (reason !== null) return { kind: "unrecoverable", reason };
  const { first, state, log, segment, openCount, damages } = scan;
  if (first === null || state === null || log === null) {
    return { kind: "unrecoverable", reason: "identity-lost" };
  }
  const { identity } = first;
  if (identity.node !== node || (cluster !== 0 && identity.cluster !== cluster)) {
    return { kind: "unrecoverable", reason: "other-identity" };
  }
  return {
    kind: "salvaged",
    salvage: {
      identity,
      segment,
      openCount,
      state,
      log,
      damages,
      damagedSnapshots: [],
      snapshot: null,
      configuration: first.configuration,
      otherMembers: allMembers([...scan.configurations, state.configuration]).filter(
        (id) => id !== node,
      ),
    },
  };
}

function unrecoverableReason({ problem, first }: ScanResult): UnrecoverableReason | null {
  if (problem === null) return null;
  switch (problem.kind) {
    case "torn-write":
      return null;
    case "damaged":
      return first === null ? "identity-lost" : "end-lost";
    case "segment-order":
      return problem.reason === "other-identity" ? "other-identity" : "inconsistent";
    default:
      return problem.kind;
  }
}

const allMembers = (configurations: readonly Configuration[]): readonly NodeId[] =>
  [...new Set(configurations.flatMap(memberIds))].sort((a, b) => a - b);

/**
 * Finds the newest valid snapshot, even if no readable journal record refers to it. Using an
 * unrecorded snapshot is safe for two reasons: a snapshot contains only committed entries, and only
 * a complete snapshot file gets its final name.
 */
function findNewestSnapshot<Content>(
  disk: Disk,
  { node, cluster }: JournalIdentity,
  restore: Restore<Content>,
): {
  readonly snapshot: RecoveredSnapshot<Content> | null;
  readonly damagedSnapshots: readonly string[];
} {
  const names = completeSnapshotNames(node, disk.list());
  const damagedSnapshots: string[] = [];
  for (const name of names.toReversed()) {
    const loaded = loadSnapshot(confirmedSource(disk, name), null, restore);
    if (loaded.kind === "loaded" && loaded.header.cluster === cluster) {
      const { header: metadata, content, id } = loaded;
      return { snapshot: { id, metadata, content }, damagedSnapshots };
    }
    damagedSnapshots.push(name);
  }
  return { snapshot: null, damagedSnapshots };
}

/** A snapshot fetched from another node. */
export type FetchedSnapshot = Pick<NonNullable<SalvagedJournal["snapshot"]>, "id" | "metadata"> & {
  readonly bytes: readonly Uint8Array[];
};

/** Returns the contents of the repaired journal. All gaps in the log must have been filled. */
export function planRepairedJournal(
  salvage: SalvagedJournal,
  fetchedData: {
    /** The peers recorded in the journal, plus any that were discovered during the repair. */
    readonly peers: ReadonlyMap<NodeId, number>;
    readonly fetched: FetchedSnapshot | null;
  },
): RepairedJournal {
  const { identity, segment, openCount, state, log, damagedSnapshots } = salvage;
  const snapshot = fetchedData.fetched ?? salvage.snapshot;
  const { base, last, commitIndex } = log;
  const { term } = state.hardState;
  assert(base.term !== null, "the entry before the log is known");
  // A fetched entry can have a higher term than this node has ever seen. The node cannot have voted
  // in a term that it has never seen, so it adopts the higher term with no vote.
  const hardState = last.term > term ? { term: last.term, votedFor: null } : state.hardState;
  return {
    identity,
    segment,
    openCount,
    hardState,
    damagedSnapshots,
    peers: fetchedData.peers,
    commitIndex: maxIndex(commitIndex, base.index),
    base: { index: base.index, term: base.term },
    configuration: snapshot?.metadata.configuration ?? salvage.configuration,
    entries: log.entries,
    snapshot:
      snapshot === null ? null : { id: snapshot.id, bytes: fetchedData.fetched?.bytes ?? null },
  };
}

/**
 * Returns true if a snapshot must be fetched, because no local snapshot covers the entries before
 * the start of the log.
 */
export const needsSnapshot = (salvaged: {
  readonly log: Pick<PartialLog, "base">;
  readonly snapshot: { readonly id: SnapshotId } | null;
}): boolean => salvaged.log.base.index > (salvaged.snapshot?.id.last.index ?? 0);
