/**
 * `client outcome ID`: determines what happened to a request that got no response.
 *
 * Sends a no-op with the same request id. If the request was applied, the cluster returns its cached
 * reply. If not, the no-op uses up the id, so the request can never be applied later. The result is
 * therefore final, and the command cancels a request that has not been applied yet.
 *
 * The result is also "not applied" for an id that was never used, and for a no-op.
 */

import { exitCodes } from "../../../base/error.ts";
import { formatRequestId, isAppliedReply } from "../../../client/request.ts";
import type { Reply } from "../../../store/command.ts";
import { argument } from "../../args/flag-values.ts";
import { command } from "../../command.ts";
import { clientArgs, withConnection } from "./context.ts";
import { requestIdType } from "./read-value.ts";
import { replyError } from "./request-errors.ts";
import { execute } from "./run-operation.ts";

const refusedReplies: readonly Reply["kind"][] = [
  ...(["condition-failed", "absent", "not-incremented", "txn-refused", "range-too-large"] as const),
  ...(["revision-unavailable", "lease-exists", "lease-unknown", "lease-limit"] as const),
];

export const outcomeCommand = command({
  name: "outcome",
  description:
    "Determine whether a request was applied; if it was not, cancel it. Exit 0 if applied, else 1.",
  args: {
    id: argument("Request id from the error message, like 12-3", requestIdType),
    ...clientArgs,
  },
  examples: { "rusty-boat client outcome 12-3": "print the outcome of request 12-3" },
  run: (call) =>
    withConnection(call, async (scope) => {
      const { id, timeout: timeoutMs } = call.args;
      const name = `request ${formatRequestId(id)}`;
      const request = { name, operation: { kind: "noop" }, retryOf: id, timeoutMs } as const;
      const { reply } = await execute(scope, request);
      const { kind } = reply;
      const isApplied = isAppliedReply(reply);
      const isCancelled = kind === "done";
      // The cluster no longer has the reply of the request.
      if (!isApplied && !isCancelled && !refusedReplies.includes(kind))
        throw replyError({ ...request, ...scope }, id, reply);
      const revision = "revision" in reply ? reply.revision : undefined;
      const reason = "reason" in reply ? reply.reason : undefined;
      const outcome = isApplied ? "applied" : isCancelled ? "not-applied" : kind;
      const position = revision === undefined ? "" : ` at revision ${revision}`;
      await scope.context.output.print({
        text: () => {
          if (isApplied) return `${name} was applied${position}`;
          return `${name} was not applied${isCancelled ? " and is now cancelled" : `: ${reason ?? kind}${position}`}`;
        },
        json: () => ({ ok: isApplied, requestId: formatRequestId(id), outcome, revision, reason }),
      });
      return isApplied ? exitCodes.ok : exitCodes.negative;
    }),
});
