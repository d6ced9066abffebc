/** The errors of commands that have queried the nodes and found no working cluster. */

import { formatAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { errorTable } from "../../../client/failure.ts";
import { otherSecretText } from "../../../client/request.ts";
import { mostUpToDate } from "../../../client/status/node-status.ts";
import { adviseOnConflict, explainConflict } from "../../../client/stores/store-conflict.ts";
import { hasDenied } from "../../../connection/node-client.ts";
import type { ClusterStatus } from "../../../diagnostics/reports/cluster-status.ts";
import { embeddedAdvice, type Target, udpAdvice } from "../../args/target.ts";
import { splitOf, unreachedLeaderOf } from "../../output/status-table.ts";

/**
 * Throws a permission error if no node returned a status and at least one node rejected the
 * client's key. Reporting the nodes as unreachable would wrongly suggest that a retry could help.
 */
export function throwIfDenied({ nodes }: ClusterStatus): void {
  const denied = nodes.find(hasDenied);
  if (denied === undefined || nodes.some(({ status }) => status !== null)) return;
  throw new OperatorError({
    code: "not-permitted",
    message: "the nodes rejected the key",
    reason: `${denied.error}`,
    suggestions: ["pass another key: --secret-file FILE"],
    exitCode: exitCodes.negative,
  });
}

export function throwWithoutQuorum(
  status: ClusterStatus,
  target: Pick<Target, "source" | "isLocalCluster" | "isDefaultAddress" | "embeddedLog">,
): void {
  if (status.quorum === "yes") return;
  throwIfDenied(status);
  const { conflict } = status;
  if (conflict !== undefined && splitOf(status).length > 0)
    throw new OperatorError({
      code: errorTable.split.commandLine,
      message: "the nodes have more than one leader",
      reason: explainConflict(conflict),
      suggestions: [adviseOnConflict(conflict)],
      exitCode: errorTable.split.exitCode,
    });
  const unreachable = status.nodes.filter((node) => node.status === null);
  const isAnyReachable = unreachable.length < status.nodes.length;
  const answered = `${status.nodes.length - unreachable.length} of ${status.nodes.length} nodes responded`;
  const errors = unreachable.map(({ id, address, error }) => {
    const name = id === null ? formatAddress(address) : `node${id}`;
    return `${name}: ${error}`;
  });
  const stopped = unreachable.find(({ id, pid }) => id !== null && pid === null);
  const restart = target.isLocalCluster && stopped !== undefined ? stopped.id : null;
  const suggestions = restart === null ? [] : [{ command: `cluster restart ${restart}` }];
  if (!isAnyReachable) {
    const needsSecret = unreachable.some(({ error }) => error?.includes(otherSecretText));
    const startAdvice =
      target.isLocalCluster || target.isDefaultAddress ? [{ command: "cluster up" }] : [];
    throw new OperatorError({
      code: "no-cluster",
      message: "no node responds",
      reason: `tried the nodes from ${target.source}; ${errors.join(", ") || "the list is empty"}`,
      suggestions: (needsSecret ? null : embeddedAdvice(target)) ?? [
        ...(needsSecret ? ["pass the cluster secret: --secret-file FILE"] : startAdvice),
        "pass the nodes' addresses: --nodes HOST:PORT,…",
        ...(needsSecret || target.isLocalCluster ? [] : [udpAdvice]),
      ],
      exitCode: exitCodes.unreachable,
    });
  }
  const leader = unreachable.find(({ id }) => id !== null && id === unreachedLeaderOf(status));
  const why =
    leader === undefined
      ? "no leader responded"
      : `this client cannot reach the leader, node${leader.id} at ${formatAddress(leader.address)}`;
  throw new OperatorError({
    code: "no-quorum",
    message:
      status.quorum === "no"
        ? "the cluster has no leader and cannot accept writes"
        : `cannot tell whether the cluster accepts writes: ${why}`,
    reason: [answered, ...errors].join("; "),
    suggestions: [
      ...suggestions,
      formatWaitAdvice(status),
      ...(leader === undefined
        ? []
        : [
            `if the other nodes are still following node${leader.id} by then, check the network between this machine and that node`,
          ]),
    ],
    exitCode: exitCodes.notApplied,
  });
}

/**
 * Returns advice for a cluster without a leader. A brand-new cluster holds no election until all
 * members have responded, so in that case the advice names the missing members.
 */
function formatWaitAdvice({ nodes }: ClusterStatus): string {
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  const absent = new Set(
    statuses
      .flatMap(({ unconfirmedBy }) => unconfirmedBy)
      .filter((id) => !statuses.some((status) => status.id === id)),
  );
  const voters = mostUpToDate(statuses)?.members.voters ?? [];
  const missing = voters.filter((id) => !statuses.some((status) => status.id === id));
  const isMajorityMissing = 2 * missing.length >= voters.length && missing.length > 0;
  if (absent.size === 0 && isMajorityMissing && statuses.every(({ leader }) => leader === null))
    return `start ${missing.map((id) => `node${id}`).join(" or ")}: a majority of the voters must be running and reach each other`;
  if (absent.size === 0) return "an election takes about a second: run the command again";
  const names = [...absent].map((id) => `node${id}`).join(", ");
  return `start ${names}: all members must be running the first time a cluster starts`;
}
