/**
 * Journal errors for operators. Each error names the file and its problem, gives the evidence, and
 * suggests what to do.
 */

import { unreachable } from "../base/assert.ts";
import type { SuggestedCommand } from "../base/command-line.ts";
import { OperatorError, type Suggestion } from "../base/error.ts";
import { formatClusterId, type NodeId } from "../base/ids.ts";
import { type Disk, DiskError } from "./disk.ts";
import { activeSegmentName } from "./file-names.ts";
import type { JournalEnd } from "./journal.ts";
import type { Inconsistency } from "./journal-state.ts";
import { gapEntriesMax } from "./partial-log.ts";
import type { JournalIdentity } from "./record.ts";
import type { BadRecordReason } from "./record-reader.ts";
import type { JournalProblem, ScanResult, SegmentOrderProblem } from "./scan.ts";
import type { SnapshotLoadFailure, SnapshotProblem } from "./snapshot.ts";

export type JournalLocation = {
  readonly folder: string;
  readonly node: NodeId;
  /**
   * True if the journal lists no other members (only-member.ts), so no other node can repair or
   * replace this one.
   */
  readonly isAlone?: boolean;
};

export const joinPath = (folder: string, name: string): string => `${folder}/${name}`;

/**
 * Suggests `cluster recover`, which reads a journal up to its first missing entry and writes the
 * result to another folder.
 */
const recoverSuggestion = (
  purpose: string,
  { folder, node }: { readonly folder: string; readonly node: number | "NODE" },
): Suggestion => ({
  purpose,
  command: "cluster recover",
  options: { from: `${node}`, out: "recovered", data: folder },
});

const rescueCopySuggestion = (location: Parameters<typeof recoverSuggestion>[1]): Suggestion =>
  recoverSuggestion(
    "if the files were copied while the node was running, create a new cluster from their intact part",
    location,
  );

const restoreBackupSuggestion: Suggestion & SuggestedCommand = {
  purpose: "if you have a backup, start a new cluster in NEW_FOLDER, and restore it there",
  command: "cluster restore",
  args: ["BACKUP"],
  options: { data: "NEW_FOLDER" },
};

/**
 * Suggests replacing the node, even if the journal lists no other members. The journal may be an
 * old copy or may be truncated, in which case it would not show nodes that joined later.
 */
const replaceSuggestion = ({ node, isAlone }: Omit<JournalLocation, "folder">): Suggestion => ({
  purpose: `${isAlone === true ? "if other nodes have joined since, " : ""}replace the node with a new one`,
  command: `cluster replace ${node}`,
});

/** Returns the fallback suggestion for an operator who cannot restore a missing or damaged file. */
const withoutFileSuggestion = ({ node, isAlone }: JournalLocation): Suggestion =>
  isAlone === true
    ? restoreBackupSuggestion
    : `leave node ${node} stopped: the cluster works without it while a majority is running`;

/** Returns advice for any cluster size, because no log is left that would list the members. */
const withoutLogSuggestions = ({ folder, node }: JournalLocation): readonly Suggestion[] => [
  `if the cluster has other nodes and still works, leave node ${node} stopped`,
  {
    ...restoreBackupSuggestion,
    purpose: "otherwise, start a new cluster in NEW_FOLDER, and restore a backup there",
  },
  recoverSuggestion("without a newer backup, create a new cluster from the snapshot", {
    folder,
    node,
  }),
];

/**
 * Extracts the folder and node ID from a segment's path. Falls back to the placeholder "NODE",
 * because `inspect` also accepts files that are not named after a node.
 */
function ownerOfSegment(path: string): Parameters<typeof recoverSuggestion>[1] {
  const [, folder = ".", name = path] = /^(.*)[/\\]([^/\\]*)$/.exec(path) ?? [];
  const node = /^node(\d+)\./.exec(name)?.[1];
  return { folder, node: node === undefined ? "NODE" : Number(node) };
}

/**
 * Explains how copying a running node's files could have caused this problem. Returns null if
 * copying cannot be the cause.
 */
function explainHotCopy(problem: JournalProblem): string | null {
  if (problem.kind === "damaged" && problem.isHole)
    return "zeros are followed by later records, which is typical of a copy made by tar, rsync or cp while the node was running";
  if (problem.kind === "segment-order" && problem.reason === "segment-missing")
    return "a copy made while the node was running may be missing a file";
  return null;
}

/**
 * Creates the error for a journal problem other than a torn write. `readable` describes the intact
 * part before the problem.
 */
export function unreadableJournalError(
  path: string,
  problem: JournalProblem,
  readable: string,
  { isAlone = false }: Pick<JournalLocation, "isAlone"> = {},
): OperatorError {
  const isIncompatible = problem.kind === "incompatible";
  const hotCopy = explainHotCopy(problem);
  return new OperatorError({
    code: isIncompatible ? "log-incompatible" : "log-damaged",
    message: isIncompatible
      ? `this version cannot read ${path} from byte ${problem.offset}`
      : `${path} is damaged at byte ${problem.offset}`,
    reason: `${describeProblem(problem)}${hotCopy === null ? "" : `; ${hotCopy}`}; readable before it: ${readable}`,
    suggestions: isIncompatible
      ? ["use the version of rusty-boat that wrote the file, or a newer one"]
      : damagedLogSuggestions(path, { isAlone, mayBeHotCopy: hotCopy !== null }),
    exitCode: 6,
    effect: "nothing was changed",
  });
}

/** Returns the suggestions for a damaged log, starting with those that lose no writes. */
function damagedLogSuggestions(
  path: string,
  { isAlone, mayBeHotCopy }: { readonly isAlone: boolean; readonly mayBeHotCopy: boolean },
): readonly Suggestion[] {
  const owner = ownerOfSegment(path);
  const restoreFiles =
    "restore the files exactly as they were when the node stopped; do not use an older copy: it " +
    "lacks votes and entries that the node has acknowledged since";
  if (isAlone) {
    const purpose = "the cluster has no other node, so create a new one from the intact part";
    return [restoreFiles, recoverSuggestion(purpose, owner), restoreBackupSuggestion];
  }
  return [
    "start the node with --repair: it copies the missing entries from the other nodes",
    "leave the node stopped: the cluster works without it while a majority is running",
    restoreFiles,
    ...(mayBeHotCopy ? [rescueCopySuggestion(owner)] : []),
  ];
}

/**
 * Adds a note to an error, explaining that the journal cannot be repaired from other nodes. A
 * repair is impossible when the node cannot tell which entries are missing.
 */
export const unrecoverableJournalError = (
  { details }: OperatorError,
  { reason, ...owner }: Omit<JournalLocation, "folder"> & { readonly reason: UnrecoverableReason },
): OperatorError =>
  new OperatorError({
    ...details,
    reason: `${details.reason}; repair is not possible: ${unrecoverableReasons[reason]}`,
    suggestions: [...details.suggestions, replaceSuggestion(owner)],
  });

/** The reason why a damaged journal cannot be repaired from other nodes. */
export type UnrecoverableReason =
  "identity-lost" | "end-lost" | "inconsistent" | "incompatible" | "other-identity";

/** The operator-facing message for each `UnrecoverableReason`. */
export const unrecoverableReasons: Readonly<Record<UnrecoverableReason, string>> = {
  "identity-lost": "no readable record identifies the node",
  "end-lost": "no readable record shows where the log ended",
  inconsistent: "records after the damage are inconsistent with those before it",
  incompatible: "this version cannot decode a record after the damage",
  "other-identity": "the readable records belong to another node",
};

/** Creates the error for an active snapshot that is missing, damaged, or in a newer format. */
export function unreadableSnapshotError(
  location: JournalLocation,
  name: string,
  { offset, reason }: SnapshotLoadFailure,
): OperatorError {
  const path = joinPath(location.folder, name);
  const isNewer = reason === "unknown-version" || reason === "unknown-section";
  return new OperatorError({
    code: isNewer ? "snapshot-incompatible" : "snapshot-damaged",
    message:
      reason === "missing" ? `${path} is missing` : `${path} is not valid from byte ${offset}`,
    reason: `${describeSnapshotProblem(reason)}; the log does not contain the entries before it`,
    suggestions: [
      isNewer
        ? "start the node with the version of rusty-boat that wrote the file, or a newer one"
        : "restore the file exactly as it was when the node stopped",
      withoutFileSuggestion(location),
      ...(reason === "missing" ? [rescueCopySuggestion(location)] : []),
      {
        command: "inspect --verify",
        args: [joinPath(location.folder, activeSegmentName(location.node))],
      },
    ],
    exitCode: 6,
    effect: "nothing was changed",
  });
}

/** Describes why a snapshot is invalid, as a sentence without a final period. */
export const describeSnapshotProblem = (fault: SnapshotProblem): string => snapshotProblems[fault];

const snapshotProblems: Readonly<Record<SnapshotProblem, string>> = {
  missing: "the log begins with this snapshot",
  truncated: "the file ends before its last block",
  "trailing-data": "there are bytes after the last block",
  checksum: "a block's checksum is wrong",
  malformed: "a block has a valid checksum, but is malformed",
  "unknown-version": "the format version of the file is unknown",
  "unknown-section": "the kind of a block is unknown",
  "id-mismatch": "it is not the snapshot that the log refers to",
};

/**
 * Creates the error for a missing active segment, in cases where a crash cannot explain its
 * absence.
 */
export const activeSegmentMissingError = (
  location: JournalLocation,
  name: string,
  { hasClosedSegments } = { hasClosedSegments: true },
): OperatorError =>
  new OperatorError({
    code: "log-damaged",
    message: `${joinPath(location.folder, name)} is missing`,
    reason: `${hasClosedSegments ? "older log files of this node exist" : "a snapshot of this node exists"}, so the active file was removed`,
    suggestions: [
      "restore the file",
      ...(hasClosedSegments ? [withoutFileSuggestion(location)] : withoutLogSuggestions(location)),
      hasClosedSegments
        ? rescueCopySuggestion(location)
        : `to discard its data, move the files node${location.node}.* out of the folder`,
    ],
    exitCode: 6,
    effect: "nothing was changed",
  });

/** Creates the error for files that belong to another node or cluster. */
export function identityMismatchError(
  location: JournalLocation,
  expected: ExpectedIdentity,
  found: JournalIdentity,
): OperatorError {
  const path = joinPath(location.folder, `node${location.node}.log`);
  const isSameNode = found.node === expected.node;
  const cluster = formatClusterId(found.cluster);
  const reason = isSameNode
    ? `it belongs to cluster ${cluster}, not to ${formatClusterId(expected.cluster)}`
    : `it belongs to node ${found.node}, not to node ${expected.node}`;
  return new OperatorError({
    code: "wrong-folder",
    message: `${path} does not belong to this node`,
    reason,
    suggestions: [
      // The default cluster ID is derived from the initial members' addresses, so changing an
      // address also changes the expected ID.
      ...(isSameNode
        ? [`if the members' addresses have changed, pass the cluster id: --cluster-id ${cluster}`]
        : []),
      "pass the data folder of this node and cluster: --data FOLDER",
      "for a new node, pass an empty folder",
    ],
    exitCode: 6,
    effect: "nothing was changed",
  });
}

/**
 * Creates the error for a journal that was copied from elsewhere. If `location` is null, there is
 * no valid location file, and the message only says that the journal may be a copy.
 */
export const copiedJournalError = (
  { folder, node, isAlone = false }: JournalLocation,
  location: object | null,
): OperatorError =>
  new OperatorError({
    code: "journal-copied",
    message: `${joinPath(folder, activeSegmentName(node))} ${location === null ? "may be" : "is"} a copy`,
    reason:
      (location === null
        ? `it has no valid location file node${node}.location-…; `
        : "it was copied or restored from a backup; ") +
      `node ${node} may have voted or acknowledged writes after the copy was made, and the copy does not contain them`,
    suggestions: [
      ...(isAlone ? [] : [replaceSuggestion({ node })]),
      {
        commandLine: `if node ${node} has not run since the copy was made, accept it: run the same command once with --accept-copied-data`,
        embedded: `if node ${node} has not run since the copy was made, accept it: call acceptCopiedData() once`,
      },
      rescueCopySuggestion({ folder, node }),
      ...(isAlone ? [replaceSuggestion({ node, isAlone })] : []),
    ],
    exitCode: 6,
    effect: "nothing was changed",
  });

/**
 * Returns the suggestions for a journal with data missing from its end. Repairing the journal from
 * other nodes is not suggested, because the lost data may have contained a vote.
 */
function lostEndSuggestions(location: JournalLocation): readonly Suggestion[] {
  const restoreFiles = `restore the files of node ${location.node} exactly as they were when it stopped`;
  const recover = (condition: string): Suggestion =>
    recoverSuggestion(`${condition} create a new cluster from what is left`, location);
  return location.isAlone === true
    ? [restoreFiles, recover("the log lists no other node, so"), replaceSuggestion(location)]
    : [replaceSuggestion(location), restoreFiles, recover("if no other node has the data,")];
}

/** Creates the error for a journal that ends before the position recorded in its location file. */
export const rolledBackJournalError = (
  { folder, node, isAlone = false }: JournalLocation,
  { end, known }: { readonly end: JournalEnd; readonly known: JournalEnd },
): OperatorError =>
  new OperatorError({
    code: "journal-rolled-back",
    message: `${joinPath(folder, activeSegmentName(node))} was truncated or replaced by an older version`,
    reason:
      `it ends at byte ${end.bytes} of segment ${end.segment}, but had already reached byte ${known.bytes} ` +
      `of segment ${known.segment}; the missing part may contain acknowledged writes and votes`,
    suggestions: lostEndSuggestions({ folder, node, isAlone }),
    exitCode: 6,
    effect: "nothing was changed",
  });

/** Creates the error for a single-member cluster that has a snapshot beyond the end of its log. */
export const snapshotAfterEndError = (
  { folder, node }: JournalLocation,
  { name, lastIndex }: { readonly name: string; readonly lastIndex: number },
): OperatorError =>
  new OperatorError({
    code: "journal-rolled-back",
    message: `${joinPath(folder, activeSegmentName(node))} was truncated or replaced by an older version`,
    reason: `it ends with entry ${lastIndex}, but the snapshot ${name} contains later writes`,
    suggestions: [
      recoverSuggestion("create a new cluster from the snapshot", { folder, node }),
      `restore the files of node ${node} exactly as they were when it stopped`,
    ],
    exitCode: 6,
    effect: "nothing was changed",
  });

/**
 * Creates the error for damage at the end of the journal. The damage looks like a torn write, but
 * the location file proves that the data had been durable.
 */
export const damagedEndError = (
  { folder, node, isAlone = false }: JournalLocation,
  { offset, known }: { readonly offset: number; readonly known: JournalEnd },
): OperatorError =>
  new OperatorError({
    code: "log-damaged",
    message: `${joinPath(folder, activeSegmentName(node))} is damaged at byte ${offset}`,
    reason:
      `its location file shows that it was durable up to byte ${known.bytes}; ` +
      `repair is not possible: ${unrecoverableReasons["end-lost"]}`,
    suggestions: lostEndSuggestions({ folder, node, isAlone }),
    exitCode: 6,
    effect: "nothing was changed",
  });

/** Runs `act`, and converts any `DiskError` into an `OperatorError`. */
export function withOpenErrors<T>({ folder }: Pick<Disk, "folder">, act: () => T): T {
  try {
    return act();
  } catch (error) {
    throw error instanceof DiskError ? openFailedError(folder, error) : error;
  }
}

type ExpectedIdentity = { readonly node: NodeId; readonly cluster: number };

const openFailedError = (folder: string, error: DiskError): OperatorError =>
  new OperatorError({
    code: error.code === "disk-full" || error.code === "permission" ? error.code : "disk-failed",
    message: `cannot open the journal in ${folder}`,
    reason: error.message,
    suggestions: [diskSuggestions[error.code], "then start the node again"],
    exitCode: 7,
    effect: "no acknowledged write is lost",
  });

/** Advice to the operator for each kind of disk error. */
export const diskSuggestions: Readonly<Record<DiskError["code"], string>> = {
  "disk-full": "free some space on the disk of the data folder",
  permission: "run the command as the user that owns the data folder",
  "too-many-files": "raise the open file limit: ulimit -n",
  missing: "check whether another program is modifying the data folder",
  exists: "check whether another program is modifying the data folder",
  io: "check the system log for disk errors",
};

/** Describes the readable part of a journal, for example `the log up to entry 41 of term 3`. */
export function describeReadablePart(scan: ScanResult): string {
  const last = scan.state?.last;
  if (last === undefined) return "no part of the log";
  return last.index === 0
    ? "no entry yet"
    : `the log up to entry ${last.index} of term ${last.term}`;
}

/** Describes a problem and the evidence for it, as a sentence without a final period. */
export function describeProblem(problem: JournalProblem): string {
  switch (problem.kind) {
    case "torn-write":
      return `${badRecordReasons[problem.reason]} at the end of the file: an unfinished write`;
    case "damaged":
      return `${badRecordReasons[problem.reason]}, and ${explainProof(problem)}`;
    case "incompatible":
      return badRecordReasons[problem.reason];
    case "inconsistent":
      return inconsistencies[problem.inconsistency];
    case "segment-order":
      return segmentOrderProblems[problem.reason];
    default:
      return unreachable(problem);
  }
}

function explainProof(problem: JournalProblem & { readonly kind: "damaged" }): string {
  const { proof } = problem;
  switch (proof.kind) {
    case "batch-header":
      return (
        `the batch header at byte ${proof.batchHeader.offset} proves that everything before byte ` +
        `${proof.batchHeader.durableOffset} was durable`
      );
    case "closed":
      return "the file was synced before it was closed";
    case "header":
      return "the header was synced before the file got its name";
    default:
      return unreachable(proof);
  }
}

const badRecordReasons: Readonly<Record<BadRecordReason, string>> = {
  truncated: "the file ends inside a record",
  "no-record": "there is no record at this offset",
  checksum: "a record's checksum is wrong",
  "unknown-kind": "the kind of a record is unknown",
  "unknown-version": "the format version of the file is unknown",
  malformed: "a record has a valid checksum, but is malformed",
};

const segmentOrderProblems: Readonly<Record<SegmentOrderProblem, string>> = {
  "segment-missing": "the previous file is missing",
  "other-identity": "the file belongs to a different node than the previous file",
  "chain-broken": "the file does not continue the previous file, which was truncated or replaced",
  "header-mismatch": "the header of the file does not match the previous files",
};

const inconsistencies: Readonly<Record<Inconsistency, string>> = {
  "entry-gap": "an entry follows a missing entry",
  "committed-entry-replaced": "an entry replaces a committed entry",
  "entry-term-decreases": "an entry's term is lower than the previous entry's term",
  "entry-of-unknown-term": "the term of an entry is higher than the recorded term",
  "term-decreases": "the term decreases",
  "vote-changed": "the node votes twice in one term",
  "commit-decreases": "the commit index decreases",
  "snapshot-decreases": "a snapshot ends before the previous one",
  "snapshot-of-unknown-entry": "a snapshot ends after the log that contains its entries",
  "batch-header-mismatch": "a batch header does not match the records before it",
  "commit-of-unknown-entry": "the commit index is after the last entry",
  "gap-too-long": `more than ${gapEntriesMax} entries are missing before it, which is the most that can be repaired`,
};
