/** Transactions as the library's users write them. */

import { emptyBytes } from "../base/bytes.ts";
import { describeValue } from "../base/describe-value.ts";
import { idLimits } from "../base/ids.ts";
import {
  type Compare,
  getOperation,
  type KeyRange,
  listAllKeys,
  type Operation,
  putOperation,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
} from "../store/operations/command.ts";
import type { Blocker, TimeScale } from "../store/operations/timed-command.ts";
import { admitModes } from "../store/operations/timed-command.ts";
import {
  type InvalidOperationReason,
  invalidOperationReasons,
  payloadBytes,
  validateOperation,
} from "../store/operations/validation.ts";
import {
  type Argument,
  argumentError,
  checkCount,
  checkDelay,
  checkFields,
  checkFlag,
  checkIncrement,
  checkMoment,
  checkOptions,
  checkRevision,
  checkTtl,
  checkValue,
  fieldError,
  missingError,
} from "./arguments.ts";
import { type CallOptions, callOptions, type Requests } from "./calls.ts";
import {
  checkedKey,
  type Entry,
  encodeValue,
  entryOf,
  type Listed,
  type ListedKey,
  toListed,
  type Value,
} from "./entry.ts";
import { type BoatError, replyError } from "./errors.ts";
import type { Lease } from "./lease.ts";
import { isAbsolute, markAbsolute } from "./namespace.ts";
import { sendAtBestLevel, sendTraced } from "./older-levels.ts";
import { encodeExplicitRange, encodeRange, type Range, rangeFields } from "./range.ts";
import { checkOwnExpiry, encodeExpiry } from "./writes.ts";

/**
 * A condition of a transaction: on the value or the revision of a key, or whether it exists. With a range, `exists` asks
 * whether it has a key, and the other conditions must hold for all its keys.
 */
export type TxnCondition = ({ readonly key: string } | Range) &
  (
    | { readonly exists: boolean }
    | { readonly value: Value }
    | { readonly revision: number }
    /** No existing key was written after this revision. */
    | { readonly maxRevision: number }
    /** The number of keys that exist. Needs feature level 2. */
    | { readonly count: number }
  );

/** A step of a transaction. */
export type TxnStep =
  | {
      readonly put: string;
      readonly value: Value;
      readonly ttlMs?: number;
      readonly expiresAt?: Date | number;
      readonly lease?: Lease;
    }
  | { readonly delete: string | Range }
  | { readonly get: string }
  | {
      readonly increment: string;
      readonly by?: number;
      readonly ttlMs?: number;
      readonly expiresAt?: Date | number;
    };

/** A step that reads one page of a range: at most 1,000 keys and 1 MiB. `hasMore` of its result says whether there are more. */
export type TxnListStep = { readonly list: Range; readonly limit?: number };

/** At most `limit` in any `windowMs`. A call counts as `cost`, by default 1. */
export type Rate = { readonly limit: number; readonly windowMs: number; readonly cost?: number };

/**
 * The steps on which queues and rate limits are built. They need feature level 2. Without a `clock`, they need level 3, and delays count
 * real time, downtime included. With one, they count cluster time, which that key carries through a restore.
 */
export type TxnTimedStep =
  /** Creates a key with the prefix `schedule` that is due after `delayMs` or at `runAt`, and the key `unique`; nothing if `unique` exists. */
  | {
      readonly schedule: string;
      readonly clock?: string;
      readonly value: Value;
      readonly delayMs?: number;
      readonly runAt?: Date | number | undefined;
      /** @internal */
      readonly time?: TimeScale | undefined;
      readonly unique?: string;
      /** @internal */
      readonly rank?: number | undefined;
      /** @internal */
      readonly arrival?: string | undefined;
      /** @internal */
      readonly group?: string | undefined;
    }
  /** Deletes the first `limit` (default: 1) keys with the prefix `take` that are due, and schedules their values with the prefix `into`. */
  | {
      readonly take: string;
      readonly clock?: string;
      readonly into: string;
      /** @internal */
      readonly time?: TimeScale | undefined;
      readonly delayMs?: number;
      readonly limit?: number;
      /** @internal */
      readonly ranked?: string | undefined;
      /** @internal */
      readonly label?: string | undefined;
      /** @internal */
      readonly withGroups?: true | undefined;
      /** @internal */
      readonly rate?: { readonly jobs: number; readonly windowMs: number } | undefined;
      /** @internal */
      readonly suspects?: { readonly crashes: number; readonly jobs: number } | undefined;
    }
  /** Counts a call in the key `admit`, unless it exceeds the rate. With a `mode`, the result has `resetMs`. */
  | ({ readonly admit: string; readonly mode?: "count" | "look" | "refund" } & Rate);

/** The result of `schedule` and `take`. */
export type Scheduled = {
  /** The keys that the step has created with its prefix. */
  readonly entries: readonly Entry[];
  /** After `take`: the time until the first remaining key is due; null if no key remains. */
  readonly nextMs: number | null;
  /** @internal */
  readonly blockedBy?: Blocker;
  /** @internal */
  readonly rateRoom?: number;
};

/** The result of `rateLimit` and `admit`. */
export type Admission = {
  /** A call that is not allowed does not count. */
  readonly allowed: boolean;
  /** What is left of the limit. */
  readonly remaining: number;
  /** The time after which the same call is allowed, unless others come first; 0 if it was. */
  readonly retryAfterMs: number;
};

/** @internal */
export type AnyTxnStep = TxnStep | TxnListStep | TxnTimedStep;

/** @internal */
export type AnyTxnResult = TxnResult<Listed<ListedKey> | Scheduled | Admission>;

/** What a transaction has done. */
export type TxnResult<List = never> = {
  /** Whether all conditions held, so that the steps of `do` were executed, and not those of `else`. */
  readonly succeeded: boolean;
  readonly revision: number;
  /**
   * One result per step: the entry of a get, the number of an increment, whether a key was deleted, how many keys of a
   * range were deleted, the entries of a list, else null.
   */
  readonly results: readonly (Entry | number | boolean | List | null)[];
};

/** What `txn` executes. */
export type Transaction<Step extends TxnStep | TxnListStep | TxnTimedStep = TxnStep> = {
  /** Default: no condition, so that `do` is executed. */
  readonly if?: readonly TxnCondition[];
  readonly do: readonly Step[];
  readonly else?: readonly Step[];
};

const call = "txn";

/** @internal */
export async function transact(
  calls: Requests,
  transaction: Transaction<AnyTxnStep>,
  options: CallOptions,
): Promise<AnyTxnResult> {
  checkOptions(options, callOptions, call);
  const operation = encodeTransaction(transaction);
  const traced = withTracedValues(transaction);
  const committed = traced && (await sendTraced(calls, () => encodeTransaction(traced), options));
  const { reply } = committed ?? (await sendAtBestLevel(calls, operation, options));
  if (reply.kind !== "transacted") throw replyError(reply, operation);
  const succeeded = reply.branch === "then";
  const executed = succeeded ? operation.success : operation.failure;
  const results = executed.map((step, at) => toResult(step, reply.replies[at]!));
  return { succeeded, revision: reply.revision, results };
}

function encodeTransaction(
  transaction: Transaction<AnyTxnStep>,
): Extract<Operation, { kind: "txn" }> {
  checkFields(transaction, ["if", "do", "else"], call, "the transaction");
  const { if: conditions = [], do: steps, else: otherwise = [] } = transaction;
  const size: TxnSize = { conditions: 0, steps: 0, bytes: 0 };
  const operation: Operation = {
    kind: "txn",
    compare: { kind: "and", operands: encodeEach(conditions, "if", toCompare, size) },
    success: encodeEach(steps, "do", toOperation, size),
    failure: encodeEach(otherwise, "else", toOperation, size),
  };
  const problem = validateOperation(operation);
  if (problem !== null) throw invalidError(problem);
  return operation;
}

const tracedValue = Symbol("traced value");

/** `guard`: a step that takes no job, and fails below feature level 4. */
type TracedValue = { readonly value: Uint8Array; readonly guard: AnyTxnStep };
type TracedStep = AnyTxnStep & { readonly [tracedValue]?: TracedValue };

/** @internal The step writes this value instead of its own, if the cluster stores traces. */
export const withTracedValue = (step: AnyTxnStep, traced: TracedValue): AnyTxnStep =>
  ({ ...step, [tracedValue]: traced }) as TracedStep;

/** Returns null if no step has a traced value. */
function withTracedValues(transaction: Transaction<TracedStep>): Transaction<AnyTxnStep> | null {
  const guard = transaction.do.find((step) => step[tracedValue])?.[tracedValue]?.guard;
  if (guard === undefined) return null;
  const steps = transaction.do.map((step): AnyTxnStep => {
    const value = step[tracedValue]?.value;
    return value === undefined ? step : { ...step, value };
  });
  return { ...transaction, do: steps, else: [...(transaction.else ?? []), markAbsolute(guard)] };
}

const invalidError = (problem: InvalidOperationReason): BoatError =>
  argumentError(invalidOperationReasons[problem], call, problem);

/** Of the parts that are encoded so far. The encoding ends at the first part above a limit. */
type TxnSize = { conditions: number; steps: number; bytes: number };

function encodeEach<Part, Encoded extends Compare | TxnOperation>(
  parts: readonly Part[],
  name: "if" | "do" | "else",
  encode: (part: Part, path: string) => Encoded,
  size: TxnSize,
): Encoded[] {
  checkValue(parts, Array.isArray(parts), `\`${name}\` must be an array`, call);
  const { compareNodesMax, txnOperationsMax, requestBytesMax } = storeLimits;
  size[name === "if" ? "conditions" : "steps"] += parts.length;
  if (size.conditions > compareNodesMax || size.steps > txnOperationsMax)
    throw invalidError("transaction-too-large");
  return Array.from(parts, (part: Part, at) => {
    checkValue(
      part,
      typeof part === "object" && part !== null,
      `\`${name}[${at}]\` must be an object`,
      call,
    );
    const encoded = encode(part, `${name}[${at}]`);
    size.bytes += payloadBytes(encoded.kind === "not" ? encoded.operand : encoded, storeLimits);
    if (size.bytes > requestBytesMax) throw invalidError("transaction-too-large");
    return isAbsolute(part) ? markAbsolute(encoded) : encoded;
  });
}

function toResult(step: TxnOperation, reply: TxnOperationReply) {
  if (reply.kind === "found" && step.kind === "get") return entryOf({ ...reply, key: step.key });
  if (reply.kind === "listed") return toListed({ ...reply, hasMore: reply.continueAfter !== null });
  if (reply.kind === "admitted") {
    const { remaining, retryAfterMs, resetMs } = reply;
    return {
      allowed: retryAfterMs === 0,
      remaining,
      retryAfterMs,
      ...(resetMs === undefined ? {} : { resetMs }),
    };
  }
  if (reply.kind === "scheduled") {
    const { items, revision, nextMs, blockedBy, rateRoom } = reply;
    const given = step.kind === "schedule" ? step.value : emptyBytes;
    return {
      entries: items.map(({ key, value }) => entryOf({ key, revision, value: value ?? given })),
      nextMs,
      ...(blockedBy === undefined ? {} : { blockedBy }),
      ...(rateRoom === undefined ? {} : { rateRoom }),
    };
  }
  if (reply.kind === "incremented") return reply.value;
  if (reply.kind === "range-deleted") return reply.keys;
  return step.kind === "delete" ? reply.kind === "deleted" : null;
}

const fieldOf = (path: string, name: string): Argument => ({ call, name: `${path}.${name}` });

function toCompare(condition: TxnCondition, path: string): Compare {
  const test = ["exists", "value", "revision", "maxRevision", "count"].find(
    (name) => name in condition,
  );
  checkValue(
    condition,
    test !== undefined,
    `\`${path}\` must be an object with one of the fields exists, value, revision, maxRevision or count`,
    call,
  );
  checkFields(
    condition,
    [...("key" in condition ? ["key"] : rangeFields), test],
    call,
    `\`${path}\``,
  );
  const keys = keysOf(condition, path);
  const field = fieldOf(path, test);
  if ("exists" in condition) {
    const exists = { kind: "exists", keys } as const;
    // Unlike an option, it has no default.
    return checkFlag(condition.exists ?? null, field) === true
      ? exists
      : { kind: "not", operand: exists };
  }
  if ("value" in condition)
    return { kind: "value", keys, relation: "=", value: encodeValue(condition.value, field) };
  if ("count" in condition) {
    const operand =
      condition.count === 0
        ? 0
        : checkCount(condition.count ?? Number.NaN, field, idLimits.uint48Max);
    return { kind: "number", field: "count", keys, relation: "=", operand };
  }
  const isExact = "revision" in condition;
  const operand = checkRevision(isExact ? condition.revision : condition.maxRevision, field);
  return { kind: "number", field: "revision", keys, relation: isExact ? "=" : "<=", operand };
}

function keysOf(condition: TxnCondition, path: string): string | KeyRange {
  if ("key" in condition) return checkedKey(condition.key, fieldOf(path, "key"));
  const bounds = rangeFields
    .filter((name) => name in condition)
    .map((name) => [name, condition[name]]);
  checkValue(
    condition,
    bounds.length > 0,
    `\`${path}\` must be an object with one of the fields key, prefix, from or to`,
    call,
  );
  return encodeExplicitRange(Object.fromEntries(bounds), call, path);
}

/** @internal `path` comes before the names of the fields in errors. */
export function checkRate(
  { limit, windowMs, cost = 1 }: Rate,
  call: string,
  path = "",
): Required<Rate> {
  const field = (name: string): Argument => ({ call, name: path + name });
  if (limit === undefined) throw missingError(field("limit"));
  const wholeMs = checkTtl(windowMs, field("windowMs"));
  if (wholeMs === undefined) throw missingError(field("windowMs"));
  checkCount(limit, field("limit"), idLimits.uint48Max);
  return { limit, windowMs: wholeMs, cost: checkCount(cost, field("cost"), limit) };
}

function toTimedStep(step: TxnTimedStep, path: string): TxnOperation {
  const allow = (...fields: string[]): void => checkFields(step, fields, call, `\`${path}\``);
  const key = (text: string, name: string): string => checkedKey(text, fieldOf(path, name));
  if ("admit" in step) {
    allow("admit", "limit", "windowMs", "cost", "mode");
    const { mode } = step;
    if (mode !== undefined && !admitModes.includes(mode))
      throw fieldError(
        fieldOf(path, "mode"),
        `one of ${admitModes.join(", ")}, not ${describeValue(mode)}`,
      );
    return {
      kind: "admit",
      key: key(step.admit, "admit"),
      ...checkRate(step, call, `${path}.`),
      ...(mode && { mode }),
    };
  }
  const clock = step.clock === undefined ? "" : key(step.clock, "clock");
  const moment = "schedule" in step ? step.runAt : undefined;
  const runAt = moment === undefined ? undefined : checkMoment(moment, fieldOf(path, "runAt"));
  const time = step.time ?? (clock === "" || runAt !== undefined ? "real" : undefined);
  const delayMs = checkDelay(step.delayMs ?? 0, fieldOf(path, "delayMs"));
  if ("take" in step) {
    allow(
      "take",
      "clock",
      "into",
      "delayMs",
      "limit",
      "ranked",
      "label",
      "time",
      "withGroups",
      "rate",
      "suspects",
    );
    const { listKeysMax } = storeLimits;
    const limit =
      step.limit === 0 ? 0 : checkCount(step.limit ?? 1, fieldOf(path, "limit"), listKeysMax);
    return {
      kind: "take",
      prefix: key(step.take, "take"),
      clock,
      into: key(step.into, "into"),
      delayMs,
      limit,
      time,
      ranked: step.ranked && key(step.ranked, "ranked"),
      label: step.label && key(step.label, "label"),
      withGroups: step.withGroups,
      rateJobs: step.rate?.jobs,
      rateWindowMs: step.rate?.windowMs,
      suspectCrashes: step.suspects?.crashes,
      suspectsMax: step.suspects?.jobs,
    };
  }
  allow(
    "schedule",
    "clock",
    "value",
    "delayMs",
    "unique",
    "rank",
    "arrival",
    "time",
    "runAt",
    "group",
  );
  const unique = step.unique === undefined ? "" : key(step.unique, "unique");
  const value = encodeValue(step.value, fieldOf(path, "value"));
  return {
    kind: "schedule",
    prefix: key(step.schedule, "schedule"),
    clock,
    unique,
    delayMs,
    value,
    time,
    runAt,
    rank: step.rank,
    group: step.group && key(step.group, "group"),
    arrival: step.arrival && key(step.arrival, "arrival"),
  };
}

function toOperation(step: AnyTxnStep, path: string): TxnOperation {
  if ("schedule" in step || "take" in step || "admit" in step) return toTimedStep(step, path);
  const allow = (...fields: string[]): void => checkFields(step, fields, call, `\`${path}\``);
  if ("put" in step) {
    allow("put", "value", "ttlMs", "expiresAt", "lease");
    const key = checkedKey(step.put, fieldOf(path, "put"));
    const expiry = encodeExpiry(step, call, `${path}.`);
    return putOperation(key, encodeValue(step.value, fieldOf(path, "value")), { expiry });
  }
  if ("delete" in step) {
    allow("delete");
    return typeof step.delete === "string"
      ? { kind: "delete", key: checkedKey(step.delete, fieldOf(path, "delete")) }
      : { kind: "delete-range", ...encodeExplicitRange(step.delete, call, `${path}.delete`) };
  }
  if ("get" in step) {
    allow("get");
    return getOperation(checkedKey(step.get, fieldOf(path, "get")));
  }
  if ("list" in step) {
    allow("list", "limit");
    const limit = checkCount(step.limit, fieldOf(path, "limit"), storeLimits.listKeysMax);
    return {
      ...listAllKeys,
      ...encodeRange(step.list, call, `${path}.list`),
      limit,
      includeValues: true,
    };
  }
  checkValue(
    step,
    "increment" in step,
    `\`${path}\` must be an object with one of the fields put, delete, get, list, increment, schedule, take or admit`,
    call,
  );
  allow("increment", "by", "ttlMs", "expiresAt");
  return {
    kind: "incr",
    key: checkedKey(step.increment, fieldOf(path, "increment")),
    by: checkIncrement(step.by ?? 1, fieldOf(path, "by")),
    ...checkOwnExpiry(step, call, `${path}.`),
  };
}
