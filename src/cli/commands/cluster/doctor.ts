/**
 * `cluster doctor`: explains in one sentence why there is no leader, or which node needs attention.
 * The command works even without a leader. If an unresponsive node has files in the data folder,
 * the command also checks whether the node could start from those files.
 */

import { join, resolve } from "node:path";
import { must } from "../../../base/assert.ts";
import { type ExitCode, exitCodes, type OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import { noStore } from "../../../base/ids.ts";
import { restoreMarkOf } from "../../../client/restore-mark.ts";
import type { NodeStatus } from "../../../client/status/node-status.ts";
import { mostUpToDate } from "../../../client/status/node-status.ts";
import { conflictJson, formatConflict } from "../../../client/stores/store-conflict.ts";
import { ClusterObserver } from "../../../connection/cluster-observer.ts";
import { queryCluster } from "../../../connection/node-client.ts";
import { nodesWithJournal } from "../../../devcluster/cluster-file.ts";
import { clusterLevel } from "../../../diagnostics/cluster-level.ts";
import { type Diagnosis, diagnoseCluster, loneNodeLines } from "../../../diagnostics/diagnosis.ts";
import { failedChecks, formatFailedCheck } from "../../../diagnostics/health-checks.ts";
import { findHeldBackClients } from "../../../diagnostics/held-back-clients.ts";
import { clusterLimits } from "../../../diagnostics/limit-warnings.ts";
import { type FeedMessage, statusOf } from "../../../diagnostics/reports/cluster-activity.ts";
import {
  explainClockJump,
  explainSkews,
  latestClockJump,
} from "../../../diagnostics/reports/cluster-clocks.ts";
import { clusterSpace } from "../../../diagnostics/reports/cluster-space.ts";
import {
  type ClusterStatus,
  unresolvedError,
} from "../../../diagnostics/reports/cluster-status.ts";
import { findSlowFollowers } from "../../../diagnostics/slow-followers.ts";
import { findSlowLeader, formatSlowLeader } from "../../../diagnostics/slow-leader.ts";
import { noSuspects } from "../../../library/queue/queue-admin.ts";
import { formatHeldBack } from "../../../machine/held-back.ts";
import { formatSlowFollower } from "../../../machine/slowdown.ts";
import { rescueJson, rescueNotices, withRescueAdvice } from "../../../node/rescue-advice.ts";
import { combineLostCommits } from "../../../protocol/lost-commits.ts";
import { activeSegmentName } from "../../../storage/file-names.ts";
import { resolveTarget, targetArgs } from "../../args/target.ts";
import { command } from "../../command.ts";
import { withClusterFlags } from "../../output/format-error.ts";
import { escapeControl } from "../../output/format-values.ts";
import { columnsOf, wrapLine } from "../../output/layout.ts";
import {
  levelJson,
  levelLines,
  limitLines,
  limitsJson,
  lostCommitLines,
  remedyLines,
  restoreJson,
  restoreLines,
  spaceLines,
} from "../../output/status-warnings.ts";
import { openLogs } from "../inspect/log-files.ts";
import { type LogScan, scanAsAtStartup } from "../inspect/log-reader.ts";
import { findStartError } from "../inspect/verify.ts";
import { replyTimeoutArg } from "./command-timeout.ts";
import { readSuspects, suspectAdvice, suspectLines } from "./doctor-suspects.ts";
import { throwIfDenied } from "./status-errors.ts";

/**
 * The delay between the two status samples that the command takes. It compares the samples to find
 * out whether a disk is currently slow.
 */
const observedMs = 1000;

export const doctorCommand = command({
  description:
    "Explain why there is no leader, or which node needs attention. Exit 1 if a node needs attention, 4 if there is no leader, 3 if no node responds.",
  args: {
    ...targetArgs,
    timeout: replyTimeoutArg,
  },
  examples: {
    "rusty-boat cluster doctor": "one sentence",
    "rusty-boat cluster doctor --data /var/lib/rusty-boat":
      "also check the files of a node that fails to start",
  },
  onlyLists: true,
  async run({ args, context }) {
    const target = await resolveTarget(args).catch((error: unknown) => {
      // A folder that has lost all its logs looks as if it had no cluster.
      throw withRescueAdvice(error, args.data);
    });
    const observer = new ClusterObserver({ ...target, timeoutMs: args.timeout });
    const earlier = await observer.observe();
    // Unlike the observer's requests, status requests are answered by other clusters too.
    const [status] = earlier.some(({ activity }) => activity !== null)
      ? await Promise.all([queryCluster(target, args.timeout), Bun.sleep(observedMs)])
      : [];
    const conflict = status?.conflict;
    const messages = (await observer.observe()).filter((one) => !isOfPredecessor(one, status));
    observer.close();
    const diagnosis = diagnoseCluster(messages, earlier, conflict);
    const stopped = checkStoppedNodes(resolve(args.data), messages);
    const statuses = messages.flatMap((message) => statusOf(message) ?? []);
    const level = clusterLevel(statuses);
    const releases = statuses.map(({ id: node, release }) => ({ node, release }));
    const notReady = failedChecks(messages);
    const slowLeader = findSlowLeader(messages, earlier);
    // If the leader's own link is slow, a follower that falls behind is not to blame.
    const slowFollowers = slowLeader?.fasterNode == null ? findSlowFollowers(messages) : [];
    const space = clusterSpace(statuses);
    const busyClients = findHeldBackClients(messages);
    const limits = clusterLimits(statuses);
    const mark = restoreMarkOf(statuses);
    const lostCommits = combineLostCommits(statuses);
    const clocks = mostUpToDate(statuses)?.clocks ?? [];
    const skews = explainSkews(clocks);
    const clockJump = latestClockJump(statuses);
    const suspects =
      diagnosis.state === "broken" ? noSuspects : await readSuspects(target, args.timeout);
    const isNew = (line: string): boolean => !diagnosis.text.includes(line.slice(1));
    await context.output.print({
      text: () =>
        [
          escapeControl(diagnosis.text),
          ...(conflict === undefined ? [] : [formatConflict(conflict)])
            .filter(isNew)
            .map((line) => escapeControl(line)),
          ...lostCommitLines(lostCommits).filter(isNew),
          ...notReady
            .map(formatFailedCheck)
            .concat(slowLeader === null ? [] : formatSlowLeader(slowLeader))
            .filter(isNew)
            .map((line) => `  ${line}`),
          ...slowFollowers.map((one) => `  ${formatSlowFollower(one)}`),
          ...stopped.map(formatStoppedNode),
          ...restoreLines(mark).slice(diagnosis.state === "degraded" ? 1 : 0),
          ...spaceLines(space).filter(isNew),
          ...(skews === null || !isNew(skews) ? [] : [`  ${skews}`]),
          ...(clockJump === null ? [] : [`  ${explainClockJump(clockJump)}`]),
          ...limitLines(limits).filter(isNew),
          ...busyClients.map((one) => `  ${escapeControl(formatHeldBack(one))}`),
          ...levelLines(level),
          ...(conflict === undefined ? loneNodeLines(status?.nodes ?? []) : []),
        ]
          .map((line) => withClusterFlags(line, args))
          .concat(rescueNotices(args.data).map((line) => `  ${escapeControl(line)}`))
          .concat(remedyLines(limits, args), suspectLines(suspects))
          .concat(suspects.total === 0 ? [] : withClusterFlags(suspectAdvice, args))
          .map((line) => wrapLine(line, columnsOf(context, context.output)))
          .join("\n"),
      json: () => ({
        ...diagnosis,
        stopped: stopped.map(stoppedNodeJson),
        rescued: rescueJson(args.data),
        notReady,
        slowFollowers,
        slowLeader,
        space,
        limits: limitsJson(limits),
        busyClients,
        restore: restoreJson(mark),
        lostCommits,
        ...levelJson(level),
        releases,
        clocks,
        clockJump,
        suspects,
        otherStore: conflict === undefined ? null : conflictJson(conflict),
      }),
    });
    const isAnyResolved = messages.some(({ error }) => error !== unresolvedError);
    if (statuses.length === 0 && isAnyResolved)
      throwIfDenied(await queryCluster(target, args.timeout));
    return exitCodeOf(diagnosis, messages);
  },
});

/** Returns true for a node that `status` has left out because its store was superseded. */
function isOfPredecessor(message: FeedMessage, status: ClusterStatus | undefined): boolean {
  if (status?.conflict?.kind !== "superseded") return false;
  const { id } = status.conflict.earlier;
  const hasStore = (node: NodeStatus | null): boolean =>
    node !== null && (node.identity?.id ?? noStore) === id;
  return hasStore(statusOf(message)) && !status.nodes.some((node) => hasStore(node.status));
}

function exitCodeOf({ state }: Diagnosis, messages: readonly FeedMessage[]): ExitCode {
  if (messages.every(({ activity }) => activity === null)) return exitCodes.unreachable;
  if (state === "broken") return exitCodes.notApplied;
  return state === "degraded" ? exitCodes.negative : exitCodes.ok;
}

/**
 * The result of checking an unresponsive node's files. `error` is the problem that keeps the node
 * from starting, or null if the files are fine.
 */
type StoppedNode = {
  readonly node: NodeId;
  readonly last: LogScan["last"];
  readonly error: OperatorError | null;
};

/** Checks the files of every unresponsive member that has a journal in the data folder. */
function checkStoppedNodes(
  dataFolder: string,
  messages: readonly FeedMessage[],
): readonly StoppedNode[] {
  const responding = messages.filter(({ activity }) => activity !== null).map(({ node }) => node);
  // A removed node's files stay in the data folder, so finding a node's files does not prove that
  // the node is still a member.
  const isMember = (id: NodeId): boolean =>
    responding.length === 0 || messages.some(({ node }) => node === id);
  return nodesWithJournal(dataFolder)
    .filter((id) => isMember(id) && !responding.includes(id))
    .map((node) => {
      const path = join(dataFolder, activeSegmentName(node));
      const log = must(openLogs([path], "log")[0], "a path has a log");
      try {
        const scan = scanAsAtStartup(log);
        return { node, last: scan.last, error: findStartError(scan) };
      } finally {
        log.close();
      }
    });
}

function formatStoppedNode({ node, last, error }: StoppedNode): string {
  if (error === null)
    return `  node ${node} can start from its files: they are intact up to entry ${last.index} of term ${last.term}`;
  const { message, reason } = error.details;
  return `  node ${node} cannot start: ${escapeControl(message)} (${escapeControl(reason)})`;
}

const stoppedNodeJson = ({ node, last, error }: StoppedNode): object => ({
  node,
  last: last.index,
  term: last.term,
  error: error === null ? null : error.details.message,
});
