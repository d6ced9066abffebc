/**
 * What a client sends to a node of an older release. Such a node drops what it cannot decode, without
 * a response. So the client checks the request against the node's status first.
 */
import type { Millis } from "../base/ids.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import type { RequestRefusalReason } from "../protocol/requests.ts";
import { levelOfOperation } from "../store/operations/levels.ts";
import { isEtcdCaller } from "../store/operations/rights.ts";
import type { Node } from "./nodes.ts";
import { hasUnknownOutcome, type PendingRequest, type RequestSpec } from "./pending-requests.ts";
import type { Rejection } from "./request.ts";
import { clientTiming } from "./timing.ts";

/** "ask-status": the request waits for the next status of the node. */
type Verdict = "send" | "ask-status" | Rejection;

export const unreadableStatus: Rejection = { kind: "refused", refusal: "unreadable-status" };

/** "send-without-user": the release has no users of etcd, and cannot decode their names. */
export function checkRequest(
  node: Node,
  { spec, submittedAt, onBehalfOf }: PendingRequest,
  now: Millis,
): Verdict | "send-without-user" {
  const supportedLevel = node.supportedLevel ?? firstLevel;
  if (supportedLevel >= latestLevel) return "send";
  // An old release drops a whole batch that contains a read of a later level.
  const level = spec.kind === "read" ? levelOfOperation(spec.operation) : firstLevel;
  if (level > supportedLevel)
    return node.statusAt >= submittedAt ? { kind: "level-too-low", level } : "ask-status";
  if (supportedLevel > firstLevel || !isEtcdCaller(onBehalfOf)) return "send";
  // The release can have been replaced since its last status.
  return now - node.statusAt > clientTiming.oldReleaseMs ? "ask-status" : "send-without-user";
}

/** For a command that is too large for level 1. */
export function checkLargeCommand(leader: Node, pending: PendingRequest): Verdict {
  if ((leader.supportedLevel ?? firstLevel) > firstLevel) return "send";
  const hasStatus = leader.statusAt >= pending.submittedAt;
  if (!hasStatus && leader.unreadableStatusAt < pending.submittedAt) return "ask-status";
  if (hasUnknownOutcome(pending)) return "send";
  return hasStatus ? rejectionOf(pending.spec, "level-too-low") : unreadableStatus;
}

/** A release without feature levels calls every command of a later level malformed. */
export function rejectionOf(spec: RequestSpec, refusal: RequestRefusalReason): Rejection {
  const level = "operation" in spec ? levelOfOperation(spec.operation) : firstLevel;
  return refusal === "level-too-low" || (refusal === "malformed" && level > firstLevel)
    ? { kind: "level-too-low", level }
    : { kind: "refused", refusal };
}
