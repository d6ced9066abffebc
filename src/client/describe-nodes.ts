/** Describes for an error message which nodes responded, and with what. */

import { formatAddress } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import { formatClusterId } from "../base/ids.ts";
import type { NodeReport, Reachability, ReportedRole } from "./request.ts";

/**
 * `2 of 5 nodes answered and 3 are needed (1 follows 3; 4 knows no leader; 2 refused; 3, 5 silent
 * for 2 s)`.
 */
export function formatNodeReports(nodes: readonly NodeReport[]): string {
  const answered = nodes.filter((node) => node.reachability.kind === "answered").length;
  const needed = Math.floor(nodes.length / 2) + 1;
  const verb = needed === 1 ? "is" : "are";
  const missing = answered < needed ? ` and ${needed} ${verb} needed` : "";
  const noun = nodes.length === 1 ? "node" : "nodes";
  return `${answered} of ${nodes.length} ${noun} answered${missing} (${formatGroups(nodes)})`;
}

/** Groups nodes with equal reports. Silent nodes form one group, with the longest silence. */
function formatGroups(nodes: readonly NodeReport[]): string {
  const groups = new Map<string, { readonly names: string[]; reachability: Reachability }>();
  for (const { id, address, reachability } of nodes) {
    const name = id === null ? formatAddress(address) : String(id);
    const key = reachability.kind === "silent" ? "silent" : formatReachability(reachability);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, { names: [name], reachability });
    else {
      group.names.push(name);
      group.reachability = longerSilence(group.reachability, reachability);
    }
  }
  const parts = [...groups.values()].map(
    (group) => `${group.names.join(", ")} ${formatReachability(group.reachability)}`,
  );
  return parts.join("; ");
}

const longerSilence = (a: Reachability, b: Reachability): Reachability =>
  a.kind === "silent" && b.kind === "silent" && b.forMs > a.forMs ? b : a;

export function formatReachability(reachability: Reachability): string {
  switch (reachability.kind) {
    case "not-asked":
      return "not asked";
    case "refused":
      return "refused";
    case "silent":
      return `silent for ${formatRoundedDuration(reachability.forMs)}`;
    case "answered":
      return formatReportedRole(reachability.role);
    case "other-cluster":
      return `belongs to cluster ${formatClusterId(reachability.cluster)}`;
    case "other-secret":
      return "has another secret";
    default:
      return unreachable(reachability);
  }
}

function formatReportedRole(role: ReportedRole): string {
  switch (role.kind) {
    case "leads":
      return "leads";
    case "follows":
      return `follows ${role.leader}`;
    case "knows-no-leader":
      return "knows no leader";
    case "has-no-quorum":
      return "leads without a quorum";
    case "busy":
      return "busy";
    case "alive":
      return "alive";
    default:
      return unreachable(role);
  }
}

const formatRoundedDuration = (ms: number): string =>
  ms < 1_000 ? `${Math.round(ms)} ms` : `${Math.round(ms / 1_000)} s`;
