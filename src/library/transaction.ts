/** Transactions as the library's users write them. */
import {
  type Compare,
  getOperation,
  type Operation,
  putOperation,
  type Reply,
  type TxnOperation,
} from "../store/command.ts";
import { type Entry, encodeKey, encodeValue, entryOf, type Value } from "./entry.ts";
import { checkArgument } from "./errors.ts";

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

/** The types permit several of the fields, but only the first one would have an effect. */
function checkOneOf(part: TxnCondition | TxnStep, fields: readonly string[]): void {
  const count = fields.filter((field) => field in part).length;
  checkArgument(
    count === 1,
    `a part of a transaction must have exactly one of: ${fields.join(", ")}`,
  );
}

function toCompare(condition: TxnCondition): Compare {
  const keys = encodeKey(condition.key);
  checkOneOf(condition, ["exists", "value", "revision"]);
  if ("exists" in condition) {
    checkArgument(typeof condition.exists === "boolean", "`exists` must be true or false");
    const exists = { kind: "exists", keys } as const;
    return condition.exists ? exists : { kind: "not", operand: exists };
  }
  return "value" in condition
    ? { kind: "value", keys, relation: "=", value: encodeValue(condition.value) }
    : { kind: "number", field: "revision", keys, relation: "=", operand: condition.revision };
}

function toOperation(step: TxnStep): TxnOperation {
  checkOneOf(step, ["put", "delete", "get", "increment"]);
  if ("put" in step) return putOperation(encodeKey(step.put), encodeValue(step.value));
  if ("delete" in step) return { kind: "delete", key: encodeKey(step.delete) };
  if ("get" in step) return getOperation(encodeKey(step.get));
  return { kind: "incr", key: encodeKey(step.increment), by: step.by ?? 1 };
}
