/**
 * Decides whether a request must fail because of its feature level. The client never emulates a
 * feature of a higher level.
 */
import { floorLevel, latestLevel, previousReleaseLevel } from "../../machine/feature-level.ts";
import { levelOfOperation } from "../../operations/levels.ts";
import type { RequestRefusalReason } from "../../protocol/requests.ts";
import type { Call, RequestSpec } from "../call.ts";
import type { Node } from "../nodes.ts";
import { hasUnknownOutcome } from "../pending-requests.ts";
import type { Rejection } from "../request.ts";

/**
 * Whether to send a request, reject it, or hold it back until the node's next status arrives
 * ("ask-status").
 */
type Verdict = "send" | "ask-status" | Rejection;

export const unreadableStatus: Rejection = { kind: "refused", refusal: "unreadable-status" };

/**
 * Decides whether `node` can decode a read. If a batch contains a read that the node's release does
 * not support, the node drops the whole batch.
 */
export function checkRead(node: Node, { spec, submittedAt }: Call): Verdict {
  const supportedLevel = node.supportedLevel ?? previousReleaseLevel;
  if (supportedLevel >= latestLevel || spec.kind !== "read") return "send";
  const level = levelOfOperation(spec.operation);
  if (level <= supportedLevel) return "send";
  return node.statusAt >= submittedAt ? { kind: "level-too-low", level } : "ask-status";
}

/**
 * Decides whether a request with a `levelMin` can be sent to the presumed leader. A high level in any
 * status is proof, but a low level counts only if the node's release is too old or the leader says
 * that the level is settled.
 */
export function checkLevelMin(leader: Node, pending: Call): Verdict {
  const { levelMin: level } = pending.settings;
  // A write that may have been applied has already passed this check.
  if (level === undefined || level <= leader.level || hasUnknownOutcome(pending)) return "send";
  if (leader.statusAt < pending.submittedAt)
    return leader.unreadableStatusAt < pending.submittedAt ? "ask-status" : unreadableStatus;
  const isTooLow = leader.isLevelSettled || (leader.supportedLevel ?? previousReleaseLevel) < level;
  return isTooLow ? { kind: "level-too-low", level } : "ask-status";
}

/**
 * Converts a node's refusal into a `Rejection`. The previous release cannot decode a command of a
 * higher level, and reports it as "malformed".
 */
export function rejectionOf(spec: RequestSpec, refusal: RequestRefusalReason): Rejection {
  const level = "operation" in spec ? levelOfOperation(spec.operation) : floorLevel;
  return refusal === "level-too-low" || (refusal === "malformed" && level > previousReleaseLevel)
    ? { kind: "level-too-low", level }
    : { kind: "refused", refusal };
}
