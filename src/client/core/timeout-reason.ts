/**
 * Works out why a request that had no effect timed out. The reason only states what the client
 * actually observed. For example, a missing response alone does not prove that the cluster has no
 * leader.
 */
import { distantPast, type Millis } from "../../base/ids.ts";
import type { Node } from "../nodes.ts";
import type { Rejection, RequestStage } from "../request.ts";
import { clientTiming } from "../timing.ts";

type Observations = {
  /** The nodes that could have answered the request. */
  readonly nodes: readonly Node[];
  /**
   * The node that last answered as a leader with a quorum. Null if no node has done so, or if that
   * node has since failed.
   */
  readonly confirmedLeader: Node | null;
  /**
   * Whether the request needs a leader. False for a stale read without an age limit, which any node
   * can answer on its own.
   */
  readonly needsLeader: boolean;
  readonly stage: RequestStage;
  readonly wasBusy: boolean;
  /**
   * True if nodes answered "not-leader" to a read that any node may serve. A follower can serve
   * such a read as long as the follower knows a leader. The answer therefore means that those nodes
   * know of no leader.
   */
  readonly wasDenied: boolean;
  /** See `Stalls.blockedMsSince`. */
  readonly blockedMs?: number;
  readonly submittedAt: Millis;
  readonly now: Millis;
};

export function timeoutReason(observed: Observations): Rejection {
  const { nodes, stage, submittedAt, now, blockedMs = 0 } = observed;
  const haveAllRefused = nodes.every(({ refusedAt }) => refusedAt >= submittedAt);
  if (blockedMs > 0 && !haveAllRefused)
    return { kind: "no-answer", stage, leader: null, blockedMs };
  if (nodes.every((node) => node.lastResponseAt < submittedAt) && !wasTooShort(observed))
    return { kind: "unreachable" };
  if (observed.wasDenied) return { kind: "no-leader" };
  const responding = nodes.filter(
    (node) => node.lastResponseAt > distantPast && !isDown(node, now),
  );
  const leader = findLeader(responding, observed.confirmedLeader);
  const isLeaderMissing =
    leader === undefined && (responding.length === 0 || responding.some(deniesLeadership));
  if (observed.needsLeader && isLeaderMissing) return { kind: "no-leader" };
  if (observed.wasBusy) return { kind: "busy" };
  if (observed.needsLeader && isMajorityDown(nodes, responding, now)) return { kind: "no-leader" };
  return { kind: "no-answer", stage, leader: leader?.id ?? null };
}

/**
 * Returns true if the request timed out too quickly to show that the nodes are unreachable. That is
 * the case if some node responded to an earlier request, the timeout was shorter than the time
 * needed to detect a node failure, and no node contacted since the request was submitted appears to
 * be down.
 */
const wasTooShort = ({ nodes, submittedAt, now }: Observations): boolean =>
  now - submittedAt < clientTiming.silentMs &&
  nodes.some((node) => node.lastResponseAt > distantPast) &&
  !nodes.some((node) => node.lastRequestAt >= submittedAt && isDown(node, now));

/**
 * Returns whether a node appears to be down. Two timeouts alone are not enough, because requests
 * also time out on a running node whose disk has stalled. To tell the two cases apart, the client
 * sends a status request after the second timeout. A running node answers that request even with a
 * stalled disk.
 */
function isDown(node: Node, now: Millis): boolean {
  if (node.refusedAt > node.lastResponseAt) return true;
  if (node.lastResponseAt === distantPast) return node.timeouts > 0;
  return (
    node.timeouts > 2 || (node.timeouts === 2 && now - node.lastTimeoutAt >= clientTiming.silentMs)
  );
}

const deniesLeadership = ({ reportedRole }: Node): boolean =>
  reportedRole?.kind === "follows" ||
  reportedRole?.kind === "knows-no-leader" ||
  reportedRole?.kind === "replaying";

/**
 * Returns the responding node that appears to be the leader. A node that has answered as the leader
 * is preferred. The fallback is a node that other nodes follow, unless that node has itself denied
 * being the leader.
 */
function findLeader(responding: readonly Node[], confirmed: Node | null): Node | undefined {
  const isFollowed = ({ id }: Node): boolean =>
    responding.some(({ reportedRole: role }) => role?.kind === "follows" && role.leader === id);
  return (
    responding.find((node) => node === confirmed) ??
    responding.find(({ reportedRole: role }) => role?.kind === "leads" || role?.kind === "busy") ??
    responding.find((node) => !deniesLeadership(node) && isFollowed(node))
  );
}

/**
 * Returns whether so many members are down that no majority is left. A member with several
 * addresses counts once.
 */
function isMajorityDown(nodes: readonly Node[], responding: readonly Node[], now: Millis): boolean {
  const count = (some: readonly Node[]): number =>
    new Set(some.map((node) => node.id ?? node)).size;
  const members = nodes.filter(({ isListed }) => isListed);
  const down = members.filter(
    (node) => isDown(node, now) && !responding.some(({ id }) => id === node.id),
  );
  return down.length > 0 && 2 * count(down) >= count(members);
}
