/**
 * Lets commands that only show keys, such as `get` and `ls`, work during a restore. Clients
 * normally have to wait until the restore has finished. These commands instead show the keys right
 * away, with a warning that some may be missing.
 */
import { explainRestore } from "../../../client/restore-mark.ts";
import type { Outcome } from "../../../connection/connection.ts";
import { isReadOperation } from "../../../operations/declarations.ts";
import { restoringCaller } from "../../../operations/identity.ts";
import { escapeControl } from "../../output/format-values.ts";
import type { OperationRequest, OperationScope } from "./context.ts";

/** How long a read may go unanswered before the command checks whether a restore is in progress. */
const slowReadMs = 50;

const warned = new WeakSet<OperationScope>();

export async function sendDespiteRestore(
  scope: OperationScope,
  request: OperationRequest,
): Promise<Outcome> {
  const { connection, context, timeoutMs } = scope;
  const send = (sent: OperationRequest) => connection.cluster.send(sent, timeoutMs);
  const { operation, consistency = "linearizable", needsWholeStore, onBehalfOf } = request;
  const mayBePartial =
    isReadOperation(operation) && needsWholeStore !== true && onBehalfOf === undefined;
  if (!mayBePartial || connection.nodes === undefined) return send(request);
  const partial = { ...request, onBehalfOf: restoringCaller };
  if (warned.has(scope)) return send(partial);
  const sent = send(request);
  let timer: ReturnType<typeof setTimeout> | undefined;
  const marked = new Promise<string>((resolve) => {
    timer = setTimeout(async () => {
      // Do not use "logged" consistency to check for a restore. With that consistency, every slow
      // read would add an extra log entry.
      const unlogged = consistency === "logged" ? "linearizable" : consistency;
      const read = await send({ operation: { kind: "identity" }, consistency: unlogged });
      const mark =
        read.kind === "committed" && read.reply.kind === "identity"
          ? read.reply.identity.restoreMark
          : null;
      if (mark !== null) resolve(mark);
    }, slowReadMs);
  });
  const first = await Promise.race([sent, marked]).finally(() => clearTimeout(timer));
  if (typeof first !== "string") return first;
  warned.add(scope);
  await context.messages.printLine(
    `warning: ${escapeControl(explainRestore(first))}, so keys may be missing`,
  );
  return send(partial);
}
