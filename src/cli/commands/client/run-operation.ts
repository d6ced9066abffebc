/**
 * Sends one operation and prints its result. Used by the `client` commands and for s-expressions
 * typed at the interactive prompt (see cli/repl/).
 */

import type { Revision } from "../../../base/ids.ts";
import type { RequestId } from "../../../client/request.ts";
import { requestResult } from "../../../connection/request-result.ts";
import type { Operation, ReadOperation, Reply } from "../../../operations/command.ts";
import { findLease, leasesFrom } from "../../../operations/lease-lookup.ts";
import type { ResultOf } from "../../../operations/results.ts";
import type { CommandContext } from "../../command.ts";
import { Interrupted } from "../../signals.ts";
import type { Committed, OperationRequest } from "./context.ts";
import { type ClientFlags, type OperationScope, withConnection } from "./context.ts";
import { sendDespiteRestore } from "./during-restore.ts";
import { checkCanConfirm, confirmOpenRange, sendIfUnchanged } from "./open-range.ts";
import { checkRenewable } from "./operation-checks.ts";
import { printReply } from "./print-results.ts";
import { nameOf, replyError, requestError } from "./request-errors.ts";

type RequestFlags = ClientFlags & { readonly "request-id"?: RequestId | undefined };

/** Connects to the cluster, sends the operation and prints the reply. */
export async function runOperation(
  { args, context }: { readonly args: RequestFlags; readonly context: CommandContext },
  options: Omit<OperationRequest, "retryOf">,
): Promise<void> {
  const { "request-id": retryOf = null } = args;
  const { operation } = options;
  await checkCanConfirm(context, operation);
  return withConnection({ args, context }, async (scope) => {
    // A retry must report the outcome of the first attempt, which has passed the check.
    if (operation.kind === "lease-keep-alive" && retryOf === null) {
      const leases = await readResult(scope, { operation: leasesFrom(operation.lease) });
      checkRenewable(findLease(leases, operation.lease));
    }
    const request = { ...options, retryOf };
    const covered = await confirmDeletion(scope, operation);
    const send = (sent: Operation) => execute(scope, { ...request, operation: sent });
    const result = await (covered === null
      ? send(operation)
      : sendIfUnchanged(send, operation, covered));
    if (!(await printReply(scope, request, result)))
      throw replyError({ ...request, ...scope }, result.requestId ?? retryOf, result.reply);
  });
}

/** Asks if the operation needs a question, and returns the revision that the answer covers. */
export const confirmDeletion = (
  scope: OperationScope,
  operation: Operation,
): Promise<Revision | null> =>
  confirmOpenRange(
    scope.context,
    operation,
    async (read) => (await readResult(scope, { operation: read })).revision,
  );

/**
 * Sends the request and waits for the reply. Throws an `OperatorError` if the request was rejected
 * or its outcome is unknown. Throws `Interrupted` if a signal such as Ctrl-C aborted the request
 * and the request had no effect.
 */
export async function execute(
  scope: OperationScope,
  request: OperationRequest,
): Promise<Committed> {
  const { connection, context, changes } = scope;
  const { client } = connection.cluster;
  const startedAt = client.now;
  const throwIfInterrupted = async (): Promise<void> => {
    const signal = connection.interruptedBy();
    if (signal === null) return;
    await context.messages.printLine(`${nameOf(request)} was interrupted; ${changes.effect}`);
    throw new Interrupted(signal);
  };
  // The signal handler aborts only requests that are already pending. This check keeps a new
  // request from being sent after a signal has arrived.
  await throwIfInterrupted();
  const outcome = await sendDespiteRestore(scope, request);
  if (outcome.kind === "committed") {
    // The reply to a retry can belong to another command's request.
    if (!request.retryOf) changes.record(request.operation, outcome.reply);
    return { ...outcome, ms: client.now - startedAt };
  }
  if (outcome.failure.applied === "no") await throwIfInterrupted();
  throw requestError({ ...request, ...scope }, outcome);
}

/** Executes a read and returns its result. Throws an `OperatorError` if there is none. */
export function readResult<Sent extends ReadOperation>(
  scope: OperationScope,
  request: OperationRequest & { readonly operation: Sent },
  send = (sent: OperationRequest): Promise<Committed> => execute(scope, sent),
): Promise<ResultOf<Sent>> {
  const replyOf = async (): Promise<Reply> => (await send(request)).reply;
  return requestResult<Sent>(replyOf, request.operation, (reply) => {
    throw replyError({ ...request, ...scope }, null, reply);
  });
}
