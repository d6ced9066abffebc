/**
 * Sends one operation and prints its result. Used by the `client` commands and for s-expressions
 * typed at the interactive prompt (see cli/repl/).
 */

import type { Revision } from "../../../base/ids.ts";
import type { RequestId } from "../../../client/request.ts";
import type { Operation, Reply } from "../../../operations/command.ts";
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
    if (operation.kind === "lease-keep-alive" && retryOf === null)
      await checkRenewable(
        operation.lease,
        async (lookup) =>
          (await executeExpecting(scope, { operation: lookup }, "leases-listed")).reply,
      );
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
    async (read) => (await executeExpecting(scope, { operation: read }, "listed")).reply.revision,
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
  const { connection, context } = scope;
  const { client } = connection.cluster;
  const startedAt = client.now;
  const throwIfInterrupted = async (): Promise<void> => {
    const signal = connection.interruptedBy();
    if (signal === null) return;
    await context.messages.printLine(`${nameOf(request)} was interrupted; nothing was done`);
    throw new Interrupted(signal);
  };
  // The signal handler aborts only requests that are already pending. This check keeps a new
  // request from being sent after a signal has arrived.
  await throwIfInterrupted();
  const outcome = await sendDespiteRestore(scope, request);
  if (outcome.kind === "committed") return { ...outcome, ms: client.now - startedAt };
  if (outcome.failure.applied === "no") await throwIfInterrupted();
  throw requestError({ ...request, ...scope }, outcome);
}

/** Like `execute`, but also throws an `OperatorError` if the reply is not of the given kind. */
export async function executeExpecting<Kind extends Reply["kind"]>(
  scope: OperationScope,
  request: OperationRequest,
  kind: Kind,
  send = (sent: OperationRequest): Promise<Committed> => execute(scope, sent),
): Promise<Committed<Extract<Reply, { kind: Kind }>>> {
  const result = await send(request);
  const { reply } = result;
  const isExpected = (other: Reply): other is Extract<Reply, { kind: Kind }> => other.kind === kind;
  if (isExpected(reply)) return { ...result, reply };
  throw replyError({ ...request, ...scope }, result.requestId, reply);
}
