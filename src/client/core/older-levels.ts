/**
 * Decides what a client may send to a node that runs an older release. Such a node silently drops
 * messages that it cannot decode, so the client first checks each request against the node's
 * status.
 */
import type { Millis } from "../../base/ids.ts";
import { firstLevel, latestLevel } from "../../machine/feature-level.ts";
import type { Operation } from "../../operations/command.ts";
import { levelOfOperation } from "../../operations/levels.ts";
import { isEtcdCaller } from "../../operations/rights.ts";
import type { RequestRefusalReason } from "../../protocol/requests.ts";
import type { Call, RequestSpec } from "../call.ts";
import type { Node } from "../nodes.ts";
import { hasUnknownOutcome } from "../pending-requests.ts";
import type { Rejection } from "../request.ts";
import { clientTiming } from "../timing.ts";

/**
 * Whether to send a request, reject it, or hold it back until the node's next status arrives
 * ("ask-status").
 */
type Verdict = "send" | "ask-status" | Rejection;

export const unreadableStatus: Rejection = { kind: "refused", refusal: "unreadable-status" };

/**
 * Decides whether a request can be sent to `node`. The result "send-without-user" applies to a
 * request made on behalf of an etcd user, when the node's release predates etcd users. Such a node
 * could not decode the user's name, so the client must omit the name.
 */
export function checkRequest(
  node: Node,
  { spec, submittedAt, onBehalfOf }: Call,
  now: Millis,
): Verdict | "send-without-user" {
  const supportedLevel = node.supportedLevel ?? firstLevel;
  if (supportedLevel >= latestLevel) return "send";
  // If a batch contains a read that a node's release does not support, the node drops the whole
  // batch.
  const level = spec.kind === "read" ? levelOfOperation(spec.operation) : firstLevel;
  if (level > supportedLevel)
    return node.statusAt >= submittedAt ? { kind: "level-too-low", level } : "ask-status";
  if (supportedLevel > firstLevel || !isEtcdCaller(onBehalfOf)) return "send";
  // If the node's last status is too old, request a new one. The node may have been upgraded in the
  // meantime.
  return now - node.statusAt > clientTiming.oldReleaseMs ? "ask-status" : "send-without-user";
}

/**
 * Decides whether a command that exceeds the size limit of feature level 1 can be sent to the
 * leader.
 */
export function checkLargeCommand(leader: Node, pending: Call): Verdict {
  if ((leader.supportedLevel ?? firstLevel) > firstLevel) return "send";
  const hasStatus = leader.statusAt >= pending.submittedAt;
  if (!hasStatus && leader.unreadableStatusAt < pending.submittedAt) return "ask-status";
  if (hasUnknownOutcome(pending)) return "send";
  return hasStatus ? rejectionOf(pending.spec, "level-too-low") : unreadableStatus;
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
  const isTooLow = leader.isLevelSettled || (leader.supportedLevel ?? firstLevel) < level;
  return isTooLow ? { kind: "level-too-low", level } : "ask-status";
}

/** Returns the best replacement for a write that needs more than `levelMax`, if there is one. */
export function fallbackOf({ spec, settings }: Call, levelMax: number): Operation | null {
  if (levelMax >= latestLevel || spec.kind !== "command") return null;
  const fits = (operation: Operation): boolean => levelOfOperation(operation) <= levelMax;
  return fits(spec.operation) ? null : (settings.fallbacks?.().find(fits) ?? null);
}

/**
 * Converts a node's refusal into a `Rejection`. A release that predates feature levels knows only
 * the commands of level 1, and reports any newer command as "malformed". This function translates
 * that report to "level-too-low".
 */
export function rejectionOf(spec: RequestSpec, refusal: RequestRefusalReason): Rejection {
  const level = "operation" in spec ? levelOfOperation(spec.operation) : firstLevel;
  return refusal === "level-too-low" || (refusal === "malformed" && level > firstLevel)
    ? { kind: "level-too-low", level }
    : { kind: "refused", refusal };
}
