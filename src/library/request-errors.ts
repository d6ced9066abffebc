/** Errors for results of requests that are no success. */

import { isUint48, type Revision } from "../base/ids.ts";
import { formatNodeReports } from "../client/describe-nodes.ts";
import type { RequestResult } from "../client/request.ts";
import { type InvalidOperationReason, invalidOperationReasons } from "../protocol/command.ts";
import type { Reply } from "../store/command.ts";
import { BoatError, ConditionFailedError, TimeoutError } from "./errors.ts";

export const closedError = (): BoatError =>
  new BoatError("the client is closed", { code: "closed", applied: "no" });

export const conditionFailedError = (key: string, revision: number): ConditionFailedError =>
  new ConditionFailedError(
    revision === 0 ? `"${key}" does not exist` : `"${key}" has revision ${revision}`,
    revision,
  );

const invalidOperationError = (code: InvalidOperationReason): BoatError =>
  new BoatError(invalidOperationReasons[code], { code, applied: "no" });

/** Throws a BoatError if the number cannot be a revision. */
export function toRevision(number: number): Revision {
  if (!isUint48(number)) throw invalidOperationError("number-out-of-range");
  return number;
}

/** The cluster has answered, and nothing was changed. */
export const replyError = (reply: Reply): BoatError => {
  const code = "reason" in reply ? reply.reason : reply.kind;
  return new BoatError(`the cluster answered: ${code}`, { code, applied: "no" });
};

const rejectionTexts = {
  refused: "a node rejected the request; the versions of client and nodes probably differ",
  unreachable: "no node answered",
  "no-leader": "the cluster has no leader",
  busy: "the leader is overloaded",
} as const;

export function rejectionError(
  { reason, nodes }: Pick<Extract<RequestResult, { kind: "rejected" }>, "reason" | "nodes">,
  hint = "",
): BoatError {
  const applied = "no";
  if (reason.kind === "invalid") {
    return invalidOperationError(reason.problem);
  }
  if (reason.kind === "refused" && reason.refusal === "not-permitted") {
    const text = "the key of this client permits only reads";
    return new BoatError(text, { code: reason.refusal, applied });
  }
  const message = `${rejectionTexts[reason.kind]}: ${formatNodeReports(nodes)}${reason.kind === "unreachable" ? hint : ""}`;
  return new TimeoutError(message, { code: reason.kind, applied });
}
