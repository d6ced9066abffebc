/**
 * Why a request without an effect has reached its deadline. The reason states what the client has observed: a missing
 * response alone does not show that the cluster has no leader.
 */
import { distantPast, type Millis } from "../base/ids.ts";
import type { Node } from "./nodes.ts";
import type { Rejection, RequestStage } from "./request.ts";
import { clientTiming } from "./timing.ts";

type Observations = {
  /** The nodes that could have answered the request. */
  readonly nodes: readonly Node[];
  /** The node that has last answered as a leader with a quorum, unless it has failed since. */
  readonly confirmedLeader: Node | null;
  /** False for a stale read, which every node answers alone. */
  readonly needsLeader: boolean;
  readonly stage: RequestStage;
  readonly wasBusy: boolean;
  /** Whether nodes have answered a read for any node with "not-leader": they know no leader. */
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

/** Whether the nodes responded before the request, and the time has not sufficed to see that one of them has failed. */
const wasTooShort = ({ nodes, submittedAt, now }: Observations): boolean =>
  now - submittedAt < clientTiming.silentMs &&
  nodes.some((node) => node.lastResponseAt > distantPast) &&
  !nodes.some((node) => node.lastRequestAt >= submittedAt && isDown(node, now));

/**
 * A node whose disk is stalled lets requests time out too. But it answers the question for its status, which the client
 * asks after the second timeout.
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

/** The node that has answered as the leader, or that another node follows and that has not denied it. */
function findLeader(responding: readonly Node[], confirmed: Node | null): Node | undefined {
  const isFollowed = ({ id }: Node): boolean =>
    responding.some(({ reportedRole: role }) => role?.kind === "follows" && role.leader === id);
  return (
    responding.find((node) => node === confirmed) ??
    responding.find(({ reportedRole: role }) => role?.kind === "leads" || role?.kind === "busy") ??
    responding.find((node) => !deniesLeadership(node) && isFollowed(node))
  );
}

/** A member can have several addresses. */
function isMajorityDown(nodes: readonly Node[], responding: readonly Node[], now: Millis): boolean {
  const count = (some: readonly Node[]): number =>
    new Set(some.map((node) => node.id ?? node)).size;
  const members = nodes.filter(({ isFormer }) => !isFormer);
  const down = members.filter(
    (node) => isDown(node, now) && !responding.some(({ id }) => id === node.id),
  );
  return down.length > 0 && 2 * count(down) >= count(members);
}
