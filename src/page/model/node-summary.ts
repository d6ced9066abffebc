/** Describes a node's role, and how its log compares with the leader's. */
import { formatCount, formatNodes, formatNumber } from "../format.ts";
import type { ClusterView, NodeView } from "./cluster-view.ts";
import type { Recording } from "./recording.ts";

export function describeRole(cluster: ClusterView, node: NodeView): string {
  const { error, isRecorded, role, leader, term } = node;
  if (error !== null) return error;
  if (!isRecorded) return "not recorded";
  if (role === "follower") return leader === null ? "no known leader" : `follows node ${leader}`;
  if (role === "leader") return term < cluster.term ? "leads an old term" : "leads";
  return role === "candidate" ? "requesting votes" : "requesting pre-votes";
}

/**
 * Returns the first index at which the node's entry has another term than the leader's entry.
 * Returns null if the recording shows no such index.
 */
export function firstConflict(
  recording: Recording,
  { at, leader }: ClusterView,
  node: NodeView,
): number | null {
  if (leader === null || leader.term < node.term) return null;
  let first: number | null = null;
  for (let index = Math.min(node.last, leader.last); index > node.commit; index--) {
    const own = recording.tracks.get(node.id)!.termAt(index, at);
    const leaders = recording.tracks.get(leader.id)!.termAt(index, at);
    // If two logs agree at one index, they agree at all earlier indexes (paper, §5.3).
    if (own === null || leaders === null || own === leaders) break;
    first = index;
  }
  return first;
}

export function describeLog(recording: Recording, cluster: ClusterView, node: NodeView): string {
  const { error, role, votes, durable, commit, last } = node;
  const conflict = firstConflict(recording, cluster, node);
  if (conflict === last) return `entry ${formatNumber(last)} conflicts`;
  if (conflict !== null) return `${formatNumber(last - conflict + 1)} entries conflict`;
  const granted = votes.filter((vote) => vote.granted).map((vote) => vote.node);
  if (error === null && granted.length > 0) {
    const voters = formatNodes(granted.sort((a, b) => a - b));
    return `${role === "candidate" ? "votes" : "pre-votes"} from ${voters}`;
  }
  if (!node.isLogRecorded) return "log not recorded";
  const entries = (count: number): string => formatCount(count, "entry", "entries");
  const { leader } = cluster;
  if (error === null && role === "leader") return `${entries(commit)} committed`;
  if (error !== null || leader === null || !leader.isLogRecorded)
    return `${entries(durable)} on disk`;
  if (durable < leader.commit) return `${entries(leader.commit - durable)} behind`;
  // The length of the log proves nothing until the node has heard from this leader.
  const isFollowing = node.term === leader.term && node.leader === leader.id;
  return isFollowing ? "up to date" : `${entries(durable)} on disk`;
}
