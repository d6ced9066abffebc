/**
 * Finds voters that answer status requests but do not count toward the quorum, for example because
 * their disk is full. Such voters look healthy, but they reduce the number of failures that the
 * cluster can tolerate.
 */
import { formatAdvice, joinOptions } from "../base/command-line.ts";
import type { NodeStatus } from "../client/status/node-status.ts";

export type QuorumProblem = { readonly node: number; readonly reason: string };

/**
 * Returns the responding voters that do not count toward the quorum, each with the reason. Pass
 * null as `leader` if no leader responded.
 */
export const findQuorumProblems = (
  statuses: readonly NodeStatus[],
  leader: NodeStatus | null,
): readonly QuorumProblem[] =>
  statuses.flatMap((status) => {
    const { voters, outgoing } = (leader ?? status).members;
    const isVoter = voters.includes(status.id) || outgoing.includes(status.id);
    const reason = isVoter && status.role !== "removed" ? findReason(status, leader) : null;
    return reason === null ? [] : [{ node: status.id, reason }];
  });

function findReason(status: NodeStatus, leader: NodeStatus | null): string | null {
  const { id, rejectedBy, unconfirmedBy } = status;
  if (rejectedBy.length > 0)
    return `node ${rejectedBy[0]} knows this id by a different data folder. Start the node on its original folder, or replace it with a node that has a new id (${formatAdvice([{ command: "node", args: [], options: joinOptions(id) }])})`;
  if (unconfirmedBy.length > 0)
    return `it is waiting for node ${unconfirmedBy[0]} to confirm its identity`;
  if (status.role === "repairing") return "it is repairing its journal";
  if (status.role === "replaying") return "it is replaying its log";
  if (status.isDiskFull) return "its disk is full";
  if (status.isDiskStalled) return "a write to its journal does not complete";
  if (leader === null || leader.id === id) return null;
  if (status.leader !== leader.id) return "it is not following the leader";
  if (leader.silentFollowers.includes(id)) return "the leader is receiving no responses from it";
  return null;
}

export const formatQuorumProblem = ({ node, reason }: QuorumProblem): string =>
  `node ${node} does not count toward the quorum: ${reason}`;
