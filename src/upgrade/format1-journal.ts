/** Reads a format 1 journal, without modifying it, and computes the state after its last entry. */

import { must } from "../base/assert.ts";
import { logIndex, maxIndex, millis, type NodeId, term } from "../base/ids.ts";
import type { SnapshotMetadata } from "../raft/types.ts";
import { confirmedSource } from "../storage/confirmed-reads.ts";
import { hasLostEnd } from "../storage/copy-detection.ts";
import {
  type JournalCandidate,
  planRecoveredJournal,
  toCandidate,
} from "../storage/disaster-recovery.ts";
import type { Disk } from "../storage/disk.ts";
import { joinPath } from "../storage/errors.ts";
import {
  activeSegmentName,
  parseSnapshotName,
  repairedSegmentName,
  snapshotNames,
} from "../storage/file-names.ts";
import { PartialLog } from "../storage/partial-log.ts";
import { type SalvagedJournal, salvageSegments } from "../storage/salvage.ts";
import type { SegmentFile } from "../storage/scan.ts";
import { findSegmentFiles, openSegmentFile } from "../storage/segment-files.ts";
import { storeSections } from "../store/snapshot-sections.ts";
import type { Store } from "../store/store.ts";
import { convertStore } from "./convert-store.ts";
import { interruptedConversionError, undecodableCommandError } from "./errors.ts";
import { decodeFormat1Command } from "./format1-commands.ts";
import { convertedJournalName, format1Location } from "./format1-files.ts";
import { type Format1Snapshot, loadFormat1Snapshot } from "./format1-snapshot.ts";
import { applyFormat1Command, createFormat1Store } from "./format1-store.ts";

/** The state that a converted journal inherits from the old journal. */
export type NodeState = Pick<SalvagedJournal, "identity" | "segment" | "openCount"> &
  Pick<SalvagedJournal["state"], "hardState" | "peers" | "commitIndex">;

export type Format1Journal = {
  readonly candidate: JournalCandidate;
  /** The node's state, or null if the journal is too damaged to read. */
  readonly nodeState: NodeState | null;
};

function segmentFiles(disk: Disk, node: NodeId): readonly SegmentFile[] {
  const names = disk.list();
  if (names.includes(convertedJournalName(node, "complete")))
    throw interruptedConversionError(disk.folder, node);
  const name = repairedSegmentName(node, "complete");
  if (names.includes(name)) return [openSegmentFile(disk, name, "active")];
  return findSegmentFiles(disk, node).files;
}

/**
 * Like `salvageJournal`, but for format 1. The returned log starts after the newest valid snapshot.
 */
function salvage(disk: Disk, node: NodeId) {
  const result = salvageSegments(segmentFiles(disk, node), { node, cluster: 0 });
  if (result.kind === "unrecoverable") return result;
  const { identity, state, log } = result.salvage;
  const snapshot = loadNewestSnapshot(disk, identity);
  if (snapshot !== null) {
    state.setSnapshotConfiguration(snapshot.header);
    log.rebaseOnSnapshot(snapshot.header.last);
  }
  return { ...result, snapshot };
}

function loadNewestSnapshot(
  disk: Disk,
  { node, cluster }: NodeState["identity"],
): Format1Snapshot | null {
  const names = snapshotNames(node, disk.list()).filter((name) => parseSnapshotName(name) !== null);
  for (const name of names.toSorted().reverse()) {
    const loaded = loadFormat1Snapshot(confirmedSource(disk, name), null);
    if (loaded.kind === "loaded" && loaded.header.cluster === cluster) return loaded;
  }
  return null;
}

/**
 * Reads a summary of a format 1 journal. The result omits the entries and keys, so that the
 * journals of all nodes do not have to fit in memory at the same time.
 */
export function readFormat1Journal(disk: Disk, node: NodeId): Format1Journal {
  const result = salvage(disk, node);
  if (result.kind === "unrecoverable")
    return { candidate: { kind: "unreadable", node, reason: result.reason }, nodeState: null };
  const { identity, segment, openCount, state, log } = result.salvage;
  const { hardState, peers } = state;
  const commitIndex = maxIndex(state.commitIndex, log.base.index);
  return {
    nodeState: { identity, segment, openCount, hardState, peers, commitIndex },
    candidate: toCandidate(
      { ...result.salvage, snapshot: result.snapshot },
      hasLostEnd(disk, node, format1Location),
    ),
  };
}

export type ConvertedState = { readonly metadata: SnapshotMetadata; readonly store: Store };

const entriesPerReport = 100_000;

/**
 * Replays a format 1 journal and returns the converted state. The function applies every entry up
 * to the first gap in the log, even if the entry is not known to be committed. The journal must be
 * salvageable.
 */
export function replayFormat1Journal(
  disk: Disk,
  node: NodeId,
  onProgress: (applied: number, count: number) => void = () => {},
): ConvertedState & { readonly salvage: SalvagedJournal } {
  const result = salvage(disk, node);
  const read = must(result.kind === "salvaged" ? result : null, "the journal is readable");
  const { snapshot } = read;
  const old = snapshot?.format1Store ?? createFormat1Store();
  let { configuration } = snapshot?.header ?? read.salvage;
  const entries = read.salvage.log.entriesBeforeGap;
  for (const [at, entry] of entries.entries()) {
    if (at > 0 && at % entriesPerReport === 0) onProgress(at, entries.length);
    if (entry.kind === "configuration") configuration = entry.body;
    if (entry.kind !== "command") continue;
    const command = decodeFormat1Command(entry.body);
    if (command === null)
      throw undecodableCommandError(joinPath(disk.folder, activeSegmentName(node)), entry.index);
    applyFormat1Command(old, entry, command);
  }
  // A snapshot must have a last entry. Treat an empty log as if it contained only the first
  // leader's no-op.
  const end = entries.at(-1) ?? snapshot?.header.last ?? { index: logIndex(1), term: term(1) };
  const time = entries.at(-1)?.time ?? snapshot?.header.time ?? millis(0);
  return {
    metadata: { last: { index: end.index, term: end.term }, time, configuration },
    store: convertStore(old, { index: end.index, time }),
    salvage: read.salvage,
  };
}

/**
 * Like `planRecoveredJournal`, but for format 1. All old entries are folded into the new journal's
 * snapshot.
 */
export function planRecoveredFormat1Journal(
  disk: Disk,
  node: NodeId,
  cluster: Parameters<typeof planRecoveredJournal>[1],
): ReturnType<typeof planRecoveredJournal> {
  const { metadata, store, salvage: old } = replayFormat1Journal(disk, node);
  const { last, configuration } = metadata;
  const log = new PartialLog(last, last.index);
  return planRecoveredJournal(
    { state: old.state, log, configuration, snapshot: { metadata, content: store } },
    cluster,
    storeSections,
  );
}
