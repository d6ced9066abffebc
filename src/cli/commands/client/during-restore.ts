/** A store with an unfinished restore lets its clients wait. The commands that only show keys still show them, with a warning. */
import { explainRestore } from "../../../client/restore-mark.ts";
import type { Outcome } from "../../../connection/connection.ts";
import { isReadOperation } from "../../../store/operations/command.ts";
import { restoringCaller } from "../../../store/operations/identity.ts";
import { escapeControl } from "../../output/format-values.ts";
import type { OperationRequest, OperationScope } from "./context.ts";

/** If a read has no reply after this time, the command looks for the mark. */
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
      // A slow read must not add an entry to the log.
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
    `warning: ${escapeControl(explainRestore(first))}, so keys can be missing`,
  );
  return send(partial);
}
