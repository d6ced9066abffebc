/**
 * `cluster recover`: creates a new cluster from one node's log after a majority of the nodes has
 * been lost. The new cluster has a different ID, so the old cluster's nodes cannot interfere with
 * the new nodes. Writes that reached only the lost nodes cannot be recovered. `--dry-run` reports
 * which log entries are affected.
 */

import { statSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { formatClusterId, type NodeId } from "../../../base/ids.ts";
import { readClusterFile, writeClusterFile } from "../../../devcluster/cluster-file.ts";
import { type ClusterPlan, planCluster } from "../../../devcluster/cluster-plan.ts";
import { nodeLimits } from "../../../node/config.ts";
import { withClaimedDisk } from "../../../node/executable-claim.ts";
import {
  freeRecoveryFolder,
  rescueJson,
  rescueNotices,
  siblingNotices,
  withRescueAdvice,
} from "../../../node/rescue-advice.ts";
import { findRescues, parseRescueFolderName } from "../../../node/rescue-folders.ts";
import { checkNewStoreFolder } from "../../../node/surroundings.ts";
import { emptyRevision } from "../../../operations/command.ts";
import { listFolder } from "../../../platform/disk.ts";
import { isExportedPipe } from "../../../platform/input-file.ts";
import { secretPath } from "../../../platform/secret-file.ts";
import { randomId, systemRandom } from "../../../platform/system.ts";
import { isLessUpToDate } from "../../../raft/log.ts";
import { memberIds } from "../../../raft/membership.ts";
import { checkNotCopied, recordLocation } from "../../../storage/copy-detection.ts";
import {
  type DataLoss,
  estimateLoss,
  type JournalCandidate,
  mostUpToDate,
  planRecoveredJournal,
  type ReadableCandidate,
  readCandidate,
  salvageForRecovery,
} from "../../../storage/disaster-recovery.ts";
import type { Disk } from "../../../storage/disk.ts";
import { unrecoverableReasons } from "../../../storage/errors.ts";
import {
  loneSnapshotAdvice,
  rejectionMarkName,
  rescuedNodes,
  snapshotNodes,
} from "../../../storage/file-names.ts";
import { installRepairedJournal } from "../../../storage/install-repaired.ts";
import { recoveryJumpEntries, revokesKeys } from "../../../store/recovery-jump.ts";
import { restoreStore, storeSections } from "../../../store/snapshot-sections.ts";
import { isFormat1, nodesInFolder } from "../../../upgrade/detect-format.ts";
import {
  planRecoveredFormat1Journal,
  readFormat1Journal,
} from "../../../upgrade/format1-journal.ts";
import { countIn, filePath, flag, nodeName, option } from "../../args/flag-values.ts";
import { invalidValue, usageError } from "../../args/usage-errors.ts";
import { type CommandContext, command } from "../../command.ts";
import { pluralize, shellQuote } from "../../output/format-values.ts";
import { type CommandChanges, withChanges } from "../client/command-changes.ts";
import { exitCodeWithoutLog } from "./convert.ts";

export const recoverCommand = command({
  description:
    "Create a new cluster from one node's log after a majority of the nodes has been lost.",
  args: {
    "dry-run": flag("Print which logs are readable and which writes may be lost"),
    out: option("Data folder for the new cluster", filePath("folder")),
    from: option("Node whose log to use; --dry-run recommends one", nodeName),
    // `--nodes` would be set by RUSTY_BOAT_NODES, which holds the node addresses for clients.
    size: option(
      "Number of nodes in the new cluster (default: same as before)",
      countIn({ min: 1, max: nodeLimits.nodesMax, example: 3 }),
    ),
  },
  examples: {
    "rusty-boat cluster recover --dry-run": "always run this first",
    "rusty-boat cluster recover --from 2 --out recovered":
      "then: rusty-boat cluster up --data recovered",
  },
  refusedVariables: ["dry-run"],
  onlyLists: (flags) => flags.get("dry-run") === "true",
  async run({ args, context }) {
    if (isFile(args.data)) throw noReadableLogError(args.data, []);
    const names = listFolder(args.data);
    const nodes = [
      ...new Set([...nodesInFolder(names), ...rescuedNodes(names), ...snapshotNodes(names)]),
    ].sort((a, b) => a - b);
    if (nodes.length === 0) throw withRescueAdvice(noReadableLogError(args.data, []), args.data);
    return withChanges(async (changes) => {
      const report = await withClaimedDisk(args.data, { purpose: "recover", nodes }, (disk) =>
        recover(disk, { nodes, args, changes }),
      );
      return printReport(context, report);
    });
  },
});

type RecoverFlags = {
  readonly data: string;
  readonly "dry-run"?: boolean | undefined;
  readonly from?: NodeId | undefined;
  readonly out?: string | undefined;
  readonly size?: number | undefined;
};

async function recover(
  disk: Disk,
  {
    nodes,
    args,
    changes,
  }: {
    readonly nodes: readonly NodeId[];
    readonly args: RecoverFlags;
    readonly changes: CommandChanges;
  },
): Promise<RecoveryReport> {
  const candidates = nodes.map((node) =>
    isFormat1(disk, node)
      ? readFormat1Journal(disk, node).candidate
      : readCandidate(disk, node, restoreStore),
  );
  const best = mostUpToDate(candidates);
  if (best === null) throw withRescueAdvice(noReadableLogError(args.data, candidates), args.data);
  // A store that a node has saved is newer than the snapshot that it has left behind.
  const isSaved = findRescues(args.data).some(
    ({ journal, isDeclined }) => journal !== null && !isDeclined,
  );
  if (best.isSnapshotOnly && isSaved)
    throw withRescueAdvice(noReadableLogError(args.data, candidates), args.data);
  const source = args.from === undefined ? best : findSourceNode(candidates, args.from);
  const loss = estimateLoss(source, candidates);
  const isRejected = disk.list().includes(rejectionMarkName(source.node));
  const newer = await findNewerLog(args.data, { source, best });
  const report = { folder: args.data, candidates, best, source, newer, loss, isRejected };
  if (args["dry-run"] === true) {
    return { ...report, created: null };
  }
  if (args.from === undefined) {
    throw usageError({
      code: "missing-flag",
      message: "`cluster recover` needs --from NODE",
      reason: "acknowledged writes may be lost, depending on the node",
      suggestions: [{ purpose: "check the nodes first", command: "cluster recover --dry-run" }],
    });
  }
  if (newer !== null) throw outdatedLogError(source, newer);
  const plan = planRecoveredCluster(args, source);
  const hasRevokedKeys = await writeRecoveredCluster(disk, { from: source.node, plan, changes });
  return { ...report, created: plan, hasRevokedKeys };
}

type LocatedLog = { readonly folder: string; readonly log: ReadableCandidate };

/**
 * Returns the most up-to-date log if it is newer than `source`. Besides the folder's own logs, this
 * considers the logs that members of the same cluster have rescued into subfolders.
 */
async function findNewerLog(
  folder: string,
  { source, best }: Record<"source" | "best", ReadableCandidate>,
): Promise<LocatedLog | null> {
  const path = resolve(folder);
  const isRescue = parseRescueFolderName(basename(path)) !== null;
  let newest: LocatedLog = { folder, log: best };
  for (const rescue of findRescues(isRescue ? dirname(path) : folder)) {
    const { node } = rescue;
    if (rescue.journal === null || resolve(rescue.folder) === path) continue;
    const log = await withClaimedDisk(
      rescue.folder,
      { purpose: "recover", nodes: [node] },
      (disk) => readCandidate(disk, node, restoreStore),
    );
    // A node that has started empty has a new incarnation, and its log belongs to another store.
    const incarnation = node === source.node ? source.incarnation : source.peers.get(node);
    const isRelated = log.kind === "readable" && log.incarnation === incarnation;
    if (isRelated && isLessUpToDate(newest.log.last, log.last))
      newest = { folder: rescue.folder, log };
  }
  return isLessUpToDate(source.last, newest.log.last) ? newest : null;
}

const outdatedLogError = (source: ReadableCandidate, { folder, log }: LocatedLog): OperatorError =>
  usageError({
    code: "bad-value",
    message: `cannot recover from node${source.node}'s log`,
    reason: `node${log.node}'s log in ${folder} is more up to date, so acknowledged writes could be lost`,
    suggestions: [
      {
        purpose: "use that log",
        command: "cluster recover",
        options: { data: folder, from: `${log.node}`, out: freeRecoveryFolder() },
      },
      `to use the older log anyway, copy the files node${source.node}.* into a folder of their own, and pass it as --data`,
    ],
  });

function findSourceNode(candidates: readonly JournalCandidate[], id: NodeId): ReadableCandidate {
  const candidate = candidates.find(({ node }) => node === id);
  if (candidate?.kind === "readable") return candidate;
  throw invalidValue({
    source: "--from",
    value: `${id}`,
    expected: "a node with a readable log",
    example: { purpose: "print them", command: "cluster recover --dry-run" },
  });
}

function planRecoveredCluster(args: RecoverFlags, source: ReadableCandidate): ClusterPlan {
  const { out } = args;
  if (out === undefined || listFolder(out).length > 0) {
    throw usageError({
      code: out === undefined ? "missing-flag" : "not-empty",
      message: out === undefined ? "`cluster recover` needs --out FOLDER" : `${out} is not empty`,
      reason: "the new cluster's files must be written to a separate, empty folder",
      suggestions: [`--out ${freeRecoveryFolder()}`],
    });
  }
  checkNewStoreFolder(out, "--out");
  const old = readClusterFile(args.data);
  const members = source.configuration.voters.length;
  const nodes = args.size ?? old?.nodes.length ?? Math.max(1, members);
  return planCluster({
    dataFolder: out,
    nodes,
    basePort: old?.basePort ?? null,
    clusterId: null,
    secretFile: old?.secretFile ?? null,
    isFresh: false,
  });
}

/**
 * Writes the new cluster's files, giving every node a copy of the log and snapshot of node `from`.
 * Returns whether the recovery revokes the named keys.
 */
async function writeRecoveredCluster(
  old: Disk,
  {
    from,
    plan,
    changes,
  }: { readonly from: NodeId; readonly plan: ClusterPlan; readonly changes: CommandChanges },
): Promise<boolean> {
  const { dataFolder, file } = plan;
  const { clusterId: cluster } = file;
  const nodes = file.nodes.map(({ id }) => id);
  const configuration = { voters: nodes, outgoing: [], learners: [] };
  const planJournal = (disk: Disk): PlannedJournal => {
    if (isFormat1(disk, from)) {
      const converted = planRecoveredFormat1Journal(disk, from, { cluster, configuration });
      // In data format 1, revisions are log indexes, so the snapshot's index is also its revision.
      return withJump(converted, { snapshotRevision: converted.base.index });
    }
    const result = salvageForRecovery(disk, from, restoreStore);
    if (result.kind !== "salvaged") throw new TypeError("the journal has become unreadable");
    const { salvage } = result;
    const planned = planRecoveredJournal(salvage, { cluster, configuration }, storeSections);
    const store = salvage.snapshot?.content;
    return withJump(planned, {
      snapshotRevision: store?.keys.revision ?? emptyRevision,
      snapshotLeaseOffset: store?.leases.idOffset ?? 0,
      snapshotHasKeys: (store?.access.byKeyId.size ?? 0) > 0,
      snapshot: store,
    });
  };
  const journal = planJournal(old);
  await withClaimedDisk(dataFolder, { purpose: "recover", nodes }, (disk, claim) => {
    changes.recordStep(
      `${dataFolder} contains an incomplete cluster; empty it before you run the command again`,
    );
    for (const node of nodes) {
      checkNotCopied(disk, node);
      const identity = { node, cluster, incarnation: randomId() };
      installRepairedJournal(disk, { ...journal, identity });
      // The location file must name a segment, so that the node notices if this log is deleted.
      recordLocation(disk, node, { segment: 1, bytes: 0 });
    }
    writeClusterFile(claim.folder, file);
  });
  changes.recordStep(`the new cluster was created in ${dataFolder}`);
  return revokesKeys(journal.entries);
}

type PlannedJournal = ReturnType<typeof planRecoveredJournal>;

/**
 * Appends log entries that advance the store's revision and lease ID counters. The lost nodes may
 * have issued revisions and lease IDs beyond the end of this journal. The recovered cluster must
 * not issue the same numbers again.
 */
function withJump(
  journal: PlannedJournal,
  snapshot: Omit<Parameters<typeof recoveryJumpEntries>[1], "unixMs" | "random">,
): PlannedJournal {
  const { entries } = journal;
  const jump = recoveryJumpEntries(entries, {
    ...snapshot,
    unixMs: Date.now(),
    random: systemRandom(),
  });
  return { ...journal, entries: [...entries, ...jump] };
}

type RecoveryReport = {
  readonly folder: string;
  readonly candidates: readonly JournalCandidate[];
  readonly best: ReadableCandidate;
  /** The node whose log is used. */
  readonly source: ReadableCandidate;
  /** The log to use instead of an outdated `source`. */
  readonly newer: LocatedLog | null;
  readonly loss: DataLoss;
  /** True if the source's cluster has rejected it, so that it cannot simply be started. */
  readonly isRejected: boolean;
  /** The cluster that was created, or null for a dry run. */
  readonly created: ClusterPlan | null;
  readonly hasRevokedKeys?: boolean;
};

function printReport(context: CommandContext, report: RecoveryReport): Promise<void> {
  const { candidates, source, loss, created } = report;
  return context.output.print({
    text: () => formatReport(report).join("\n"),
    json: () => ({
      ok: true,
      dryRun: created === null,
      from: source.node,
      best: report.best.node,
      last: source.last,
      candidates: candidates.map(candidateJson),
      rescued: rescueJson(report.folder),
      ...loss,
      ...(report.hasRevokedKeys === true ? { namedKeysRevoked: true } : {}),
      cluster: created === null ? null : formatClusterId(created.file.clusterId),
      out: created?.dataFolder ?? null,
      nodes: created === null ? null : created.file.nodes.map(({ id }) => id),
    }),
  });
}

function formatReport({
  folder,
  candidates,
  best,
  source,
  newer,
  loss,
  isRejected,
  created,
  hasRevokedKeys = false,
}: RecoveryReport): readonly string[] {
  const { index, term } = source.last;
  const lines = candidates.map(formatCandidate);
  lines.push(
    `using node${source.node}'s ${source.isSnapshotOnly ? "snapshot" : "log"}: keeping entries up to ${index}, term ${term}`,
  );
  const isOutdated = isLessUpToDate(source.last, best.last);
  if (isOutdated) {
    lines.push(
      `warning: node${best.node}'s log is more up to date; this log may be missing any write after entry ${Math.min(index, source.commitIndex)}`,
    );
  }
  const isAlone =
    candidates.length === 1 && memberIds(source.configuration).join() === `${source.node}`;
  const hasRescued = candidates.some((one) => one.kind === "readable" && one.isRescued);
  if (isRejected)
    lines.push(`node${source.node} was rejected: this log does not contain its cluster's writes`);
  else lines.push(...formatLoss(loss, { last: best.last.index, isOutdated, isAlone, hasRescued }));
  const notices = [...rescueNotices(folder), ...siblingNotices(folder)];
  lines.push(...notices.map((notice) => `warning: ${notice}`));
  if (created === null) {
    const flags = `--data ${shellQuote(newer?.folder ?? folder)} --from ${(newer?.log ?? source).node} --out ${freeRecoveryFolder()}`;
    lines.push("dry run: no files were written", `next: rusty-boat cluster recover ${flags}`);
    return lines;
  }
  const { dataFolder, file } = created;
  lines.push(
    `created cluster ${formatClusterId(file.clusterId)} with ${pluralize(file.nodes.length, "node")} in ${dataFolder}`,
    "revisions and fencing tokens continue far above the old ones, which are treated as compacted",
    ...(hasRevokedKeys
      ? ["all named keys are revoked, because a revocation may have been lost; create them again"]
      : []),
    "a running `cluster backup --follow` does not back up the new cluster; restart it with the new addresses or folder",
    ...formatNextSteps(created),
  );
  return lines;
}

/**
 * Returns the instructions to print after a recovery. They explain how to keep the old secret, and
 * they list the three ways to start the new cluster.
 */
function formatNextSteps({ dataFolder, file }: ClusterPlan): readonly string[] {
  const { nodes, secretFile } = file;
  const data = `--data ${shellQuote(dataFolder)}`;
  const cluster = formatClusterId(file.clusterId);
  const isPiped = secretFile !== null && isExportedPipe(secretFile);
  const secret = secretFile === null || isPiped ? "FILE" : shellQuote(secretFile);
  const node = `${data} --cluster-id ${cluster} --secret-file ${secret}`;
  const open = `data: ${JSON.stringify(dataFolder)}`;
  const peers = nodes.map(({ id }) => `${id}=HOST${id}:PORT`).join(",");
  return [
    secretFile === null
      ? `to keep the old secret, first copy its file to ${secretPath(dataFolder)}; otherwise \`cluster up\` creates a new secret and rejects clients that use the old one`
      : `the secret is still the one in ${secretFile}`,
    `next: rusty-boat cluster up ${data}${isPiped ? " --secret-file FILE" : ""}`,
    ...(nodes.length === 1
      ? [
          `  or: rusty-boat node --id 1 --listen HOST:PORT ${node}`,
          `  or, in an application: open({ ${open} }), with its other options unchanged`,
        ]
      : [
          `  or, for each node: rusty-boat node --id ID --listen HOST:PORT --peers ${peers} ${node}`,
          `  or, in each application: open({ ${open}, clusterId: "${cluster}", id, peers, secretFile })`,
        ]),
    `to move a node to another machine, copy its files nodeID.* there, and run once: rusty-boat node --id ID ${data} --accept-copied-data`,
  ];
}

function formatCandidate(candidate: JournalCandidate): string {
  if (candidate.kind === "unreadable") {
    const { reason } = candidate;
    return `node${candidate.node}: not usable: ${
      reason === "snapshot-lost"
        ? "the snapshot before its first log entry is missing or damaged"
        : unrecoverableReasons[reason]
    }`;
  }
  const { last, commitIndex, damaged, hasLostEnd } = candidate;
  if (candidate.isSnapshotOnly)
    return `node${candidate.node}: no usable log; a snapshot remains, up to entry ${last.index}, term ${last.term}`;
  const end = hasLostEnd ? "; the end of the log is lost" : "";
  const origin = candidate.isRescued ? "rescued copy, " : "";
  const text = `node${candidate.node}: ${origin}last entry ${last.index}, term ${last.term}, committed up to ${commitIndex} or later${end}`;
  return damaged === null ? text : `${text}; damaged from entry ${damaged.from} to ${damaged.to}`;
}

function formatLoss(
  { hasMajority, committed, lost, uncertain }: DataLoss,
  {
    last,
    isOutdated,
    isAlone,
    hasRescued,
  }: {
    readonly last: number;
    readonly isOutdated: boolean;
    readonly isAlone: boolean;
    readonly hasRescued: boolean;
  },
): readonly string[] {
  const lines: string[] = [];
  if (lost !== null)
    lines.push(`lost: entries ${lost.from} to ${lost.to} were committed, but are not in this log`);
  if (hasMajority && hasRescued) {
    if (!isOutdated) lines.push("no write that was acknowledged before the rescue is lost");
  } else if (hasMajority) {
    if (!isOutdated)
      lines.push("a majority of the logs is readable, so no acknowledged write is lost");
    lines.push(
      "recovery is not necessary if these nodes can start as before, in their own folders",
    );
  } else if (isAlone) {
    lines.push(
      `lost: all writes after entry ${last}; the log lists no other node that could have them`,
    );
  } else {
    lines.push(
      `possibly lost: writes after entry ${Math.max(last, committed)} that only the lost nodes have`,
    );
  }
  if (uncertain !== null) {
    lines.push(
      `uncertain: entries ${uncertain.from} to ${uncertain.to} are kept, but may never have been committed`,
    );
  }
  return lines;
}

function candidateJson(candidate: JournalCandidate): object {
  if (candidate.kind === "unreadable") return candidate;
  const { node, kind, last, commitIndex: commit, damaged, hasLostEnd } = candidate;
  return {
    node,
    kind,
    last,
    commit,
    damaged,
    hasLostEnd,
    ...(candidate.isRescued && { isRescued: true }),
    ...(candidate.isSnapshotOnly && { isSnapshotOnly: true }),
  };
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

const noReadableLogError = (
  folder: string,
  candidates: readonly JournalCandidate[],
): OperatorError =>
  new OperatorError({
    code: "no-readable-log",
    message: `${folder} does not contain a readable log`,
    reason:
      candidates.length === 0
        ? isFile(folder)
          ? "it is a file, not a folder"
          : "the folder contains no logs"
        : candidates.map(formatCandidate).join("; "),
    suggestions: [
      "select the folder that contains the nodes' data: --data FOLDER",
      ...(candidates.length === 0 ? [loneSnapshotAdvice] : []),
    ],
    exitCode: candidates.length === 0 ? exitCodeWithoutLog(folder) : exitCodes.dataDamaged,
    effect: "nothing was changed",
  });
