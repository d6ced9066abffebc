/** Sends the transactions for conditional changes to a queue, which the public `txn` cannot express. */
import { sweepOperation } from "../connection/queue-removal.ts";
import type { TxnOperation } from "../operations/command.ts";
import type { SweepStep, SweptReply } from "../operations/queues/queue-operations.ts";
import { withStack } from "./call-stack.ts";
import type { CallOptions, Requests } from "./calls.ts";
import { encodeKey } from "./entry.ts";
import { replyError } from "./errors.ts";
import {
  type AnyTxnStep,
  encodeTransaction,
  type Transaction,
  type TxnCondition,
} from "./transaction.ts";

/** @internal Runs the step only if the conditions hold. Returns null otherwise. */
export async function sweepQueueIf(
  calls: Requests,
  conditions: readonly TxnCondition[],
  step: SweepStep,
): Promise<SweptReply | null> {
  const { compare } = encodeTransaction({ if: conditions, do: [] });
  const operation = { ...sweepOperation(step), compare };
  const { reply } = await withStack(calls.send(operation, {}));
  if (reply.kind !== "transacted") throw replyError(reply, operation);
  const [result] = reply.replies;
  return result?.kind === "swept" ? result : null;
}

/** @internal */
export type JobTransaction = Transaction<AnyTxnStep> & {
  /** The key of a job. Adds the condition that the job is not due yet. */
  readonly whileDelayed?: string;
  /** If true, the keys that the transaction puts must exist, and keep their TTLs. */
  readonly keepsExpiry?: true;
};

const keepingExpiry = (step: TxnOperation): TxnOperation =>
  step.kind === "put" ? { ...step, kind: "update", expiry: { kind: "keep" } } : step;

function encodeJobTransaction({
  whileDelayed,
  keepsExpiry,
  ...transaction
}: JobTransaction): TxnOperation {
  const encoded = encodeTransaction(transaction);
  const operation = keepsExpiry
    ? { ...encoded, success: encoded.success.map(keepingExpiry) }
    : encoded;
  if (whileDelayed === undefined) return operation;
  const keys = encodeKey(whileDelayed);
  const isDelayed = { kind: "number", field: "delay", keys, relation: ">", operand: 0 } as const;
  return { ...operation, compare: { kind: "and", operands: [operation.compare, isDelayed] } };
}

/** @internal Runs independent transactions in one commit, and returns how many succeeded. */
export async function transactEach(
  calls: Requests,
  transactions: readonly JobTransaction[],
  options: CallOptions = {},
): Promise<number> {
  if (transactions.length === 0) return 0;
  const operation = {
    ...encodeTransaction({ do: [] }),
    success: transactions.map(encodeJobTransaction),
  };
  const { reply } = await withStack(calls.send(operation, options));
  if (reply.kind !== "transacted") throw replyError(reply, operation);
  return reply.replies.filter((one) => one.kind === "transacted" && one.branch === "then").length;
}
