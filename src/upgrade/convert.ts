/**
 * Converts journals from format 1 to format 2. The nodes must be stopped.
 *
 * If the old entries stayed in the log, replaying them would assign different revisions. The
 * conversion therefore folds all old entries into one snapshot, `converted.snap`. Every node gets a
 * new journal that starts from this snapshot. Given the snapshot file, a node can convert its own
 * journal, even on another machine.
 *
 * The conversion compares the logs of a majority of the nodes and picks the most up-to-date log.
 * The snapshot holds the state at the end of that log. This choice is safe because the node with
 * that log could have won the next election. As the leader, that node would have committed exactly
 * the entries in its log (Raft paper §5.4.1).
 *
 * Two rules guard against operator mistakes:
 *
 * - A node rejects a snapshot that is older than the node's own log, so a majority never drops an
 *   acknowledged write.
 * - New incarnation numbers are derived from the snapshot's last entry, so nodes that were
 *   converted from different snapshots reject each other.
 */

import { must } from "../base/assert.ts";
import { OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { isLessUpToDate } from "../raft/log.ts";
import { memberIds } from "../raft/membership.ts";
import type { EntryId, SnapshotMetadata } from "../raft/types.ts";
import { confirmedSource } from "../storage/confirmed-reads.ts";
import { checkNotCopied } from "../storage/copy-detection.ts";
import {
  estimateLoss,
  mostUpToDate,
  type ReadableCandidate,
} from "../storage/disaster-recovery.ts";
import type { Disk } from "../storage/disk.ts";
import { unrecoverableReasons } from "../storage/errors.ts";
import type { StoredSnapshotId } from "../storage/file-names.ts";
import { encodeSnapshot, loadSnapshot } from "../storage/snapshot.ts";
import { restoreStore, storeSections } from "../store/snapshot-sections.ts";
import type { Store } from "../store/store.ts";
import { detectFormat, filesOf, nodesInFolder } from "./detect-format.ts";
import {
  cannotConvertAloneError,
  damagedStateError,
  mixedClustersError,
  noMajorityError,
  outdatedStateError,
  unconvertibleJournalError,
} from "./errors.ts";
import { convertedStateName, format1Location, originalsFolderName } from "./format1-files.ts";
import {
  type Format1Journal,
  type NodeState,
  readFormat1Journal,
  replayFormat1Journal,
} from "./format1-journal.ts";
import {
  finishReplacement,
  isReplacementInterrupted,
  type NewJournal,
  replaceJournal,
  writeSynced,
} from "./replace-journal.ts";

export type ConversionOptions = {
  readonly disk: Disk;
  /** The nodes whose journals are in format 1. */
  readonly nodes: readonly NodeId[];
  /**
   * The scope of the conversion, which determines how journals that were copied from elsewhere are
   * treated. A copied journal is never converted itself, but it may count toward the majority of
   * journals that a conversion needs.
   *
   * - "node": converts a single node as it starts. That node is the only one in `nodes`.
   * - "folder": converts a whole folder. Copied journals do not count toward the majority.
   * - "copies": copied journals count toward the majority, because an operator collected them on
   *   purpose.
   */
  readonly scope: "node" | "folder" | "copies";
  readonly report: (text: string) => void;
};

/** The contents of `converted.snap`. */
type ClusterState = {
  readonly id: StoredSnapshotId;
  readonly header: SnapshotMetadata & { readonly cluster: number };
  readonly bytes: Uint8Array;
  readonly keys: number;
  readonly leases: number;
};

type NodeJournal = Format1Journal & {
  readonly node: NodeId;
  /** The reason why this journal cannot be converted, or null if it can. */
  readonly problem: OperatorError | null;
};

export type ConversionPlan = {
  readonly state: ClusterState | null;
  readonly journals: readonly NodeJournal[];
  readonly interrupted: readonly NodeId[];
};

/**
 * Reads the journals and computes the converted state, without changing anything. Throws an
 * `OperatorError` if the journals cannot be converted.
 */
export function planConversion(options: ConversionOptions): ConversionPlan {
  const { disk, nodes, scope, report } = options;
  const interrupted = nodes.filter((node) => isReplacementInterrupted(disk, node));
  const journals = nodes
    .filter((node) => !interrupted.includes(node))
    .map((node) => {
      if (scope !== "node") report(`reading the journal of node${node}, format 1`);
      return readJournal(disk, node);
    });
  if (scope === "node" && journals[0]?.problem) throw journals[0].problem;
  const isSaved = disk.list().includes(convertedStateName);
  if (!isSaved && journals.length === 0) return { state: null, journals, interrupted };
  const state = isSaved ? loadState(disk) : computeState(options, journals);
  const checked = journals.map((journal) => {
    const { node, nodeState } = journal;
    if (nodeState !== null && nodeState.identity.cluster !== state.header.cluster)
      throw mixedClustersError(disk.folder, `${convertedStateName} and the files of node ${node}`);
    if (!isAhead(journal, state.id.last)) return journal;
    const problem = outdatedStateError(disk.folder, { node, last: state.id.last });
    // This node's log is ahead of the converted state, so that state is outdated. In the "folder"
    // scope, skip the node, because a local cluster can start with a node missing. In the other
    // scopes, fail before the outdated state is used.
    if (scope === "folder") return { ...journal, problem };
    throw problem;
  });
  return { state, journals: checked, interrupted };
}

function readJournal(disk: Disk, node: NodeId): NodeJournal {
  const journal = { node, ...readFormat1Journal(disk, node) };
  const { candidate } = journal;
  if (candidate.kind === "unreadable" && candidate.reason !== "snapshot-lost") {
    const reason = unrecoverableReasons[candidate.reason];
    return { ...journal, problem: unconvertibleJournalError(disk.folder, { node, reason }) };
  }
  try {
    checkNotCopied(disk, node, format1Location);
    return { ...journal, problem: null };
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    return { ...journal, problem: error };
  }
}

const isComplete = (candidate: Format1Journal["candidate"]): candidate is ReadableCandidate =>
  candidate.kind === "readable" && candidate.damaged === null;

/**
 * Returns true if the journal's log is more up to date than a log that ends at `last`. If the
 * journal is damaged, its last entry is unreliable, so its commit index is compared instead.
 */
const isAhead = ({ candidate, nodeState }: Format1Journal, last: EntryId): boolean =>
  isComplete(candidate)
    ? isLessUpToDate(last, candidate.last)
    : nodeState !== null && nodeState.commitIndex > last.index;

export const isCopy = ({ problem }: Pick<NodeJournal, "problem">): boolean =>
  problem?.details.code === "journal-copied";

function loadState(disk: Disk): ClusterState {
  const source = confirmedSource(disk, convertedStateName);
  const loaded = loadSnapshot(source, null, restoreStore);
  if (loaded.kind === "invalid") throw damagedStateError(disk.folder, loaded);
  const { id, header, content: store } = loaded;
  return { id, header, bytes: source.read(0, source.size), ...countsOf(store) };
}

const countsOf = ({ keys, leases }: Store) => ({ keys: keys.size, leases: leases.byId.size });

function computeState(options: ConversionOptions, journals: readonly NodeJournal[]): ClusterState {
  const { disk, report } = options;
  const clusters = new Set(journals.flatMap(({ nodeState }) => nodeState?.identity.cluster ?? []));
  if (clusters.size > 1) throw mixedClustersError(disk.folder, "the journals");
  const { node, last } = selectLog(options, journals);
  report(`applying the log of node${node} up to entry ${last.index}`);
  const { metadata, store, salvage } = replayFormat1Journal(disk, node, (applied, count) =>
    report(`applied ${applied} of ${count} entries`),
  );
  const { memberInfo, ...members } = metadata.configuration;
  const changed = memberInfo?.map(({ incarnation, ...member }) => ({
    ...member,
    incarnation: incarnation === null ? null : convertIncarnation(incarnation, metadata.last),
  }));
  const configuration = changed === undefined ? members : { ...members, memberInfo: changed };
  const header = { ...metadata, configuration, cluster: salvage.identity.cluster };
  return { header, ...encodeSnapshot(header, storeSections(store)), ...countsOf(store) };
}

/**
 * Returns the most up-to-date of the complete logs. Throws unless that log is recent enough for its
 * node to have won an election with a majority of the votes.
 */
function selectLog(
  { disk, scope, nodes }: ConversionOptions,
  journals: readonly NodeJournal[],
): ReadableCandidate {
  const logs = journals.flatMap((journal) => {
    const { candidate } = journal;
    // Skip incomplete logs. Also skip a node that has not received a configuration yet, because it
    // does not know the voters.
    if (!isComplete(candidate) || candidate.configuration.voters.length === 0) return [];
    const mayBeOld = scope !== "copies" && isCopy(journal);
    return { ...candidate, hasLostEnd: candidate.hasLostEnd || mayBeOld };
  });
  const best = mostUpToDate(logs);
  if (best !== null && estimateLoss(best, logs).hasMajority) return best;
  if (scope === "node") {
    const isShared = nodesInFolder(disk.list()).length > 1;
    throw cannotConvertAloneError(disk.folder, { node: nodes[0]!, isShared });
  }
  const copied = scope === "folder" ? journals.find(isCopy)?.problem : null;
  const complete = logs.filter(({ hasLostEnd }) => !hasLostEnd).map(({ node }) => node);
  throw (
    copied ?? noMajorityError(disk.folder, { complete, configuration: best?.configuration ?? null })
  );
}

/**
 * Derives a node's new incarnation (the random ID of its journal) from the old incarnation and the
 * snapshot's last entry. The result is at least 1. Different old incarnations map to different new
 * incarnations.
 */
function convertIncarnation(incarnation: number, { index, term }: EntryId): number {
  const sum = BigInt(incarnation) + BigInt(index) + (BigInt(term) << 32n);
  return Number(sum % (2n ** 48n - 1n)) + 1;
}

export type ConversionResult = {
  readonly converted: readonly NodeId[];
  /** The journals that were left in format 1, and why. */
  readonly skipped: readonly { readonly node: NodeId; readonly problem: OperatorError }[];
  /**
   * Members that have no converted journal in this folder. They still need a copy of
   * `converted.snap`.
   */
  readonly remaining: readonly NodeId[];
  readonly state: (Pick<ClusterState, "keys" | "leases"> & { readonly last: EntryId }) | null;
};

/**
 * Carries out a conversion plan. `openOriginals` opens the folder where the original files are
 * kept. To resume after a crash or a `DiskError`, make a new plan and call this function again.
 */
export function convert(
  { state, journals, interrupted }: ConversionPlan,
  { disk, report }: ConversionOptions,
  openOriginals: () => Disk,
): ConversionResult {
  // The previous process may have exited before syncing its last rename.
  disk.syncFolder();
  if (state !== null && !disk.list().includes(convertedStateName)) {
    const temporary = `${convertedStateName}.new`;
    writeSynced(disk, temporary, [state.bytes]);
    disk.rename(temporary, convertedStateName);
    disk.syncFolder();
  }
  for (const node of interrupted) {
    finishReplacement(disk, node);
    report(`completed the conversion of node${node}`);
  }
  const converted = [...interrupted];
  for (const { node, nodeState, candidate, problem } of journals) {
    if (problem !== null) continue;
    const isEmpty = candidate.kind === "readable" && candidate.last.index === 0;
    const old = must(nodeState, "a journal without a problem is readable");
    const journal = newJournal(must(state, "there is a state for the journals"), old, isEmpty);
    replaceJournal({ disk, originals: openOriginals() }, journal);
    converted.push(node);
    report(
      `converted node${node}; its original files are in ${disk.folder}/${originalsFolderName}`,
    );
  }
  const skipped = journals.flatMap(({ node, problem }) =>
    problem === null ? [] : { node, problem },
  );
  if (state === null) return { converted, skipped, remaining: [], state };
  const files = filesOf(disk);
  const present = nodesInFolder(files.names);
  const isConverted = (node: NodeId) => detectFormat(files, node) === 2;
  const remaining = memberIds(state.header.configuration).filter((node) => !isConverted(node));
  if (remaining.length === 0 && present.every(isConverted)) {
    disk.remove(convertedStateName);
    disk.syncFolder();
  }
  const { keys, leases, id } = state;
  return { converted, skipped, remaining, state: { keys, leases, last: id.last } };
}

function newJournal(state: ClusterState, old: NodeState, isEmpty: boolean): NewJournal {
  const { last, configuration } = state.header;
  const { identity, hardState, segment, openCount } = old;
  const changed = (incarnation: number) => convertIncarnation(incarnation, last);
  // A node that has not joined the cluster yet must keep an empty log. Otherwise it would never ask
  // to join.
  const isJoining = isEmpty && !memberIds(configuration).includes(identity.node);
  return {
    identity: { ...identity, incarnation: changed(identity.incarnation) },
    segment: segment + 1,
    openCount,
    hardState: hardState.term >= last.term ? hardState : { term: last.term, votedFor: null },
    peers: new Map([...old.peers].map(([node, incarnation]) => [node, changed(incarnation)])),
    snapshot: isJoining ? null : { id: state.id, configuration, bytes: state.bytes },
  };
}
