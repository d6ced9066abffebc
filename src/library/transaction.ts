/** Transactions as the library's users write them. */
import {
  type Compare,
  getOperation,
  type Operation,
  putOperation,
  type Reply,
  type TxnOperation,
} from "../store/command.ts";
import { checkArgument, checkFields } from "./arguments.ts";
import { type Entry, encodeKey, encodeValue, entryOf, type Value } from "./entry.ts";

/** A condition of a transaction: on the value or the revision of a key, or whether it exists. */
export type TxnCondition = { readonly key: string } & (
  | { readonly exists: boolean }
  | { readonly value: Value }
  | { readonly revision: number }
);

/** A step of a transaction. */
export type TxnStep =
  | { readonly put: string; readonly value: Value }
  | { readonly delete: string }
  | { readonly get: string }
  | { readonly increment: string; readonly by?: number };

/** What a transaction has done. */
export type TxnResult = {
  /** Whether all conditions held, so that the steps of `do` were executed, and not those of `else`. */
  readonly succeeded: boolean;
  readonly revision: number;
  /** One result per step: the entry of a get, the number of an increment, whether a key was deleted, else null. */
  readonly results: readonly (Entry | number | boolean | null)[];
};

/** What `txn` executes. */
export type Transaction = {
  /** Default: no condition, so that `do` is executed. */
  readonly if?: readonly TxnCondition[];
  readonly do: readonly TxnStep[];
  readonly else?: readonly TxnStep[];
};

/** @internal */
export const encodeTransaction = ({
  if: conditions = [],
  do: steps,
  else: otherwise = [],
}: Transaction): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: conditions.map(toCompare) },
  success: steps.map(toOperation),
  failure: otherwise.map(toOperation),
});

/** @internal */
export function decodeResult(
  { do: steps, else: otherwise = [] }: Transaction,
  { branch, replies, revision }: Extract<Reply, { kind: "transacted" }>,
): TxnResult {
  const executed = branch === "then" ? steps : otherwise;
  const results = replies.map((reply, at) => {
    const step = executed[at]!;
    if (reply.kind === "found")
      return entryOf({ ...reply, key: encodeKey("get" in step ? step.get : "") });
    if (reply.kind === "incremented") return reply.value;
    if (reply.kind === "deleted") return true;
    return reply.kind === "absent" && "delete" in step ? false : null;
  });
  return { succeeded: branch === "then", revision, results };
}

function toCompare(condition: TxnCondition): Compare {
  const keys = encodeKey(condition.key);
  if ("exists" in condition) {
    checkFields(condition, ["key", "exists"]);
    checkArgument(typeof condition.exists === "boolean", "`exists` must be true or false");
    const exists = { kind: "exists", keys } as const;
    return condition.exists ? exists : { kind: "not", operand: exists };
  }
  if ("value" in condition) {
    checkFields(condition, ["key", "value"]);
    return { kind: "value", keys, relation: "=", value: encodeValue(condition.value) };
  }
  checkArgument("revision" in condition, "a condition must have one of: exists, value, revision");
  checkFields(condition, ["key", "revision"]);
  return { kind: "number", field: "revision", keys, relation: "=", operand: condition.revision };
}

function toOperation(step: TxnStep): TxnOperation {
  if ("put" in step) {
    checkFields(step, ["put", "value"]);
    return putOperation(encodeKey(step.put), encodeValue(step.value));
  }
  if ("delete" in step) {
    checkFields(step, ["delete"]);
    return { kind: "delete", key: encodeKey(step.delete) };
  }
  if ("get" in step) {
    checkFields(step, ["get"]);
    return getOperation(encodeKey(step.get));
  }
  checkArgument("increment" in step, "a step must have one of: put, delete, get, increment");
  checkFields(step, ["increment", "by"]);
  return { kind: "incr", key: encodeKey(step.increment), by: step.by ?? 1 };
}
