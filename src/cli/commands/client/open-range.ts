/**
 * Asks before an operation deletes the keys of every prefix, however it was written: as a command, in
 * a transaction, or as an s-expression at the prompt.
 *
 * The answer covers the keys as they were at the question. The deletion is atomic, so the store
 * rejects all of it if a key in its range has been written since.
 */

import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { Revision } from "../../../base/ids.ts";
import { decodeKey } from "../../../library/entry.ts";
import { QueueAdmin } from "../../../library/queue/queue-admin.ts";
import {
  type Compare,
  type KeyRange,
  type Operation,
  readRevisionOperation,
  type TxnOperation,
} from "../../../operations/command.ts";
import { queuePrefixOf } from "../../../operations/queues/names-in-keys.ts";
import type { CommandContext } from "../../command.ts";
import { askToDelete, canAsk } from "../../confirm.ts";
import type { Committed } from "./context.ts";
import { libraryCallsOf } from "./library-calls.ts";

type Send = (operation: Operation) => Promise<Committed>;

function deletedRanges(operation: Operation): KeyRange[] {
  if (operation.kind === "txn")
    return [...operation.success, ...operation.failure].flatMap(deletedRanges);
  if (operation.kind !== "delete-range") return [];
  return [{ prefix: operation.prefix, from: operation.from, to: operation.to }];
}

/** An empty prefix, which may be an unset variable, is accepted only between two bounds. */
const isOpen = ({ prefix, from, to }: KeyRange): boolean =>
  prefix === "" && (from === "" || to === "");

const needsQuestion = (context: CommandContext, operation: Operation): boolean =>
  context.line.flags.get("yes") !== "true" && deletedRanges(operation).some(isOpen);

const ask = (context: CommandContext): Promise<void> =>
  askToDelete(
    context,
    "keys of every prefix, including locks and queues",
    "yes" in context.line.command.args ? undefined : "pass the expression to `txn`, with --yes",
  );

/** Throws if the operation needs a question, but there is no terminal. Needs no connection. */
export async function checkCanConfirm(
  context: CommandContext,
  operation: Operation,
): Promise<void> {
  if (needsQuestion(context, operation) && !canAsk(context)) await ask(context);
}

/** Asks, and returns the revision that the answer covers. Returns null if no question is needed. */
export async function confirmOpenRange(
  context: CommandContext,
  operation: Operation,
  readRevision: (read: typeof readRevisionOperation) => Promise<Revision>,
): Promise<Revision | null> {
  if (!needsQuestion(context, operation)) return null;
  const revision = await readRevision(readRevisionOperation);
  await ask(context);
  return revision;
}

/** Sends a deletion or a transaction, and throws if a key that it deletes is newer than `revision`. */
export async function sendIfUnchanged(
  send: Send,
  operation: Operation,
  revision: Revision,
): Promise<Committed> {
  const guarded = (steps: readonly TxnOperation[]): TxnOperation[] => {
    const operands = steps.flatMap(deletedRanges).map(
      (keys): Compare => ({
        kind: "number",
        field: "revision",
        keys,
        relation: "<=",
        operand: revision,
      }),
    );
    const compare = { kind: "and", operands } as const;
    return [{ kind: "txn", compare, success: [], failure: [{ kind: "abort" }] }, ...steps];
  };
  const transaction =
    operation.kind === "txn"
      ? operation
      : ({
          kind: "txn",
          compare: { kind: "and", operands: [] },
          success: [operation as TxnOperation],
          failure: [],
        } as const);
  const result = await send({
    ...transaction,
    success: guarded(transaction.success),
    failure: guarded(transaction.failure),
  });
  const { reply } = result;
  if (reply.kind === "txn-refused") {
    if (reply.operationIndex === 0) throw changedError();
    return { ...result, reply: { ...reply, operationIndex: reply.operationIndex - 1 } };
  }
  if (reply.kind !== "transacted") return result;
  const replies = reply.replies.slice(1);
  return { ...result, reply: operation.kind === "txn" ? { ...reply, replies } : replies[0]! };
}

/** Removes a queue and returns its number of keys. Throws if a key is newer than `revision`. */
export async function removeQueueIfUnchanged(
  send: Send,
  queue: string,
  revision: Revision,
): Promise<number> {
  const root = libraryCallsOf(({ operation }) => send(operation));
  const admin = new QueueAdmin(root, decodeKey(queue));
  const prefix = queuePrefixOf(admin.name);
  let count = 0;
  const { isRemoved } = await admin.removeConfirmed({
    // The user has already answered, for the queue as it was at `revision`.
    async ask() {
      for await (const page of root.pages({ prefix }, { keysOnly: true, live: true })) {
        if (page.some((entry) => entry.revision > revision)) throw changedError();
        count += page.length;
      }
    },
    onProgress: () => undefined,
  });
  if (!isRemoved) throw changedError();
  return count;
}

const changedError = (): OperatorError =>
  new OperatorError({
    code: "conflict",
    message: "the keys were not deleted",
    reason: "a client has written some of them since the question",
    suggestions: ["stop the applications, or run the command again with --yes"],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
