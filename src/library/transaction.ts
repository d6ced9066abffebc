/** The public types for `txn`, and the code that validates and encodes them. */

import { emptyBytes } from "../base/bytes.ts";
import { describeValue } from "../base/describe-value.ts";
import { forwardCode } from "../base/error-codes.ts";
import { idLimits } from "../base/ids.ts";
import type { Committed } from "../connection/connection.ts";
import {
  type Compare,
  getOperation,
  type KeyRange,
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
} from "../operations/command.ts";
import type { Blocker, CoalesceMode, TimeScale } from "../operations/queues/timed-steps.ts";
import { admitModes } from "../operations/rate-window.ts";
import {
  type InvalidOperationReason,
  invalidOperationReasons,
  payloadBytes,
} from "../operations/validation.ts";
import {
  type Argument,
  argumentError,
  checkCount,
  checkDelay,
  checkFields,
  checkFlag,
  checkIncrement,
  checkOptions,
  checkRevision,
  checkTimestamp,
  checkTtl,
  checkValue,
  fieldError,
  missingError,
} from "./arguments.ts";
import { withStackOfCall } from "./call-stack.ts";
import { type CallOptions, callOptions, type Requests, type SendOptions } from "./calls.ts";
import {
  checkedKey,
  type Entry,
  encodeValue,
  entryAt,
  entryOf,
  type Listed,
  type ListedKey,
  toListed,
  type Value,
} from "./entry.ts";
import { type BoatError, hasCode, replyError } from "./errors.ts";
import type { Lease } from "./lease.ts";
import { isAbsolute, markAbsolute } from "./namespace.ts";
import { encodeExplicitRange, encodeRange, type Range, rangeFields } from "./range.ts";
import { checkOwnExpiry, encodeExpiry } from "./writes.ts";

/**
 * A transaction condition that checks a key's value, revision or existence. For a range, `exists`
 * checks whether the range contains any key. A condition on the value or revision must hold for
 * every key in the range.
 */
export type TxnCondition = ({ readonly key: string } | Range) &
  (
    | { readonly exists: boolean }
    | { readonly value: Value }
    | { readonly revision: number }
    /** True if none of the selected keys that currently exist was written after this revision. */
    | { readonly maxRevision: number }
    /** True if the number of existing keys in the range equals `count`. */
    | { readonly count: number }
  );

/** @internal True if the key has been written fewer than `versionBelow` times since it was created. */
export type VersionCondition = { readonly key: string; readonly versionBelow: number };

/** One step of a transaction: a put, delete, get or increment. */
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

/**
 * A transaction step that reads one page of a range, up to 1,000 keys and 1 MiB. `hasMore` in its
 * result is true if the range has more keys. If the page size has cut the result off, `hasMore` is
 * enumerable, so that a log shows it.
 */
export type TxnListStep = { readonly list: Range; readonly limit?: number };

/**
 * A sliding-window rate limit that allows at most `limit` units within any period of `windowMs`
 * milliseconds. Each call uses `cost` units (default: 1).
 */
export type Rate = { readonly limit: number; readonly windowMs: number; readonly cost?: number };

/**
 * The low-level transaction steps on which queues and rate limits are built.
 *
 * If a step names a `clock` key, the step's delays are measured in cluster time. Cluster time
 * pauses while the cluster has no leader. The store saves the cluster time in the `clock` key so
 * that the time survives a restore.
 *
 * If a step has no `clock` key, the step's delays continue to elapse even while the cluster is
 * down.
 */
export type TxnTimedStep =
  /**
   * Creates a key under the prefix given in `schedule`. The key becomes due after `delayMs` or at
   * `runAt`.
   *
   * To prevent duplicates, set `unique` to the name of a second key. If the second key already
   * exists, the step does nothing. Otherwise the step creates both keys.
   */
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
      /** @internal */
      readonly coalesce?: CoalesceMode | undefined;
    }
  /**
   * Moves due keys from the `take` prefix to the `into` prefix, starting with the first due key.
   * The moved keys keep their values and are scheduled again. The step moves at most `limit` keys
   * (default: 1).
   */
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
      /** @internal */
      readonly freeSlots?: number | undefined;
    }
  /**
   * Counts a call against a rate limit, unless the call would exceed the limit. `admit` is the name
   * of the key that stores the rate limit. If `mode` is given, the result includes `resetMs`.
   */
  | ({
      readonly admit: string;
      readonly mode?: "count" | "look" | "refund";
      /** @internal */
      readonly claimAgeMs?: number | undefined;
    } & Rate);

/** The result of a `schedule` or `take` step. */
export type Scheduled = {
  /** The scheduled keys that the step created. */
  readonly entries: readonly Entry[];
  /**
   * For a `take` step, the number of milliseconds until the next unclaimed key is due, or null if
   * no keys remain.
   */
  readonly nextMs: number | null;
  /** @internal */
  readonly blockedBy?: Blocker;
  /** @internal */
  readonly rateRoom?: number;
};

/** The result of `rateLimit` or of an `admit` step. */
export type Admission = {
  /** Whether the call is allowed. A rejected call does not count toward the limit. */
  readonly allowed: boolean;
  /** How much of the limit is still available in the current window. */
  readonly remaining: number;
  /**
   * Milliseconds until the same call would be allowed, assuming no other calls in the meantime. 0
   * if the call was allowed.
   */
  readonly retryAfterMs: number;
};

/** @internal */
export type AnyTxnStep = TxnStep | TxnListStep | TxnTimedStep;

/** @internal */
export type AnyTxnResult = TxnResult<Listed<ListedKey> | Scheduled | Admission>;

/** The result of `txn`. */
export type TxnResult<List = never> = {
  /** True if all conditions held and the `do` steps ran. False if the `else` steps ran instead. */
  readonly succeeded: boolean;
  readonly revision: number;
  /**
   * One result for each step that ran:
   *
   * - get: the entry, or null if the key does not exist
   * - increment: the new value
   * - delete of a key: whether the key existed
   * - delete of a range: the number of keys deleted
   * - list: the entries
   * - put: null
   */
  readonly results: readonly (Entry | number | boolean | List | null)[];
};

/**
 * A conditional transaction for `txn`. It runs the `do` steps if all `if` conditions hold, and
 * otherwise the `else` steps.
 */
export type Transaction<Step extends TxnStep | TxnListStep | TxnTimedStep = TxnStep> = {
  /** The conditions, all of which must hold. If there are none, `do` always runs. */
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
  try {
    const { reply } = await (traced === null
      ? calls.send(operation, options)
      : sendTraced({ plain: operation, traced }, (one, settings) =>
          calls.send(one, options, settings),
        ));
    return toTxnResult(operation, reply);
  } catch (error) {
    throw withStackOfCall(error);
  }
}

/**
 * Sends a transaction whose jobs include a trace context, or else `plain`, which has none. The first
 * request is made at once, so that later calls cannot pass it.
 *
 * Tracing makes the transaction larger, so it may be the cause of a rejection. `plain` is then sent
 * as a new call, unless the store has refused the transaction and a later write shares one of its
 * keys. It would take effect out of order.
 */
async function sendTraced(
  { plain, traced }: { readonly plain: Operation; readonly traced: Transaction<AnyTxnStep> },
  send: (operation: Operation, settings?: SendOptions) => Promise<Committed>,
): Promise<Committed> {
  try {
    let isFollowed = false;
    const onFollowed = (): void => {
      isFollowed = true;
    };
    const committed = await send(encodeTransaction(traced), { onFollowed });
    if (committed.reply.kind === "transacted" || isFollowed) return committed;
  } catch (error) {
    if (!hasCode(error, "transaction-too-large")) throw error;
  }
  return send(plain);
}

function toTxnResult(operation: Extract<Operation, { kind: "txn" }>, reply: Reply): AnyTxnResult {
  if (reply.kind !== "transacted") {
    const error = replyError(reply, operation);
    if (reply.kind === "txn-refused") rejectedSteps.set(error, reply.operationIndex);
    throw error;
  }
  const succeeded = reply.branch === "then";
  const executed = succeeded ? operation.success : operation.failure;
  const results = executed.map((step, at) => toResult(step, reply.replies[at]!));
  return { succeeded, revision: reply.revision, results };
}

/** @internal */
export function encodeTransaction(
  transaction: Transaction<AnyTxnStep>,
): Extract<Operation, { kind: "txn" }> {
  checkFields(transaction, ["if", "do", "else"], call, "the transaction");
  const { if: conditions = [], do: steps, else: otherwise = [] } = transaction;
  // The "and" that joins the conditions counts as one of them.
  const size: TxnSize = { conditions: 1, steps: 0, bytes: 0 };
  return {
    kind: "txn",
    compare: { kind: "and", operands: encodeEach(conditions, "if", toCompare, size) },
    success: encodeEach(steps, "do", toOperation, size),
    failure: encodeEach(otherwise, "else", toOperation, size),
  };
}

const tracedValue = Symbol("traced value");

type TracedStep = AnyTxnStep & { readonly [tracedValue]?: Uint8Array };

/**
 * @internal Attaches a variant of the step's value that includes a trace context. The step writes
 * this variant instead of its original value, unless it is too large.
 */
export const withTracedValue = (step: AnyTxnStep, value: Uint8Array): AnyTxnStep =>
  ({ ...step, [tracedValue]: value }) as TracedStep;

/**
 * Returns a copy of the transaction in which each step that has a trace context includes that
 * context in its value. Returns null if no step has a trace context.
 */
function withTracedValues(transaction: Transaction<TracedStep>): Transaction<AnyTxnStep> | null {
  if (!transaction.do.some((step) => tracedValue in step)) return null;
  const steps = transaction.do.map((step): AnyTxnStep => {
    const value = step[tracedValue];
    return value === undefined ? step : { ...step, value };
  });
  return { ...transaction, do: steps };
}

const invalidError = (problem: InvalidOperationReason): BoatError =>
  argumentError(invalidOperationReasons[problem], call, forwardCode(problem));

/**
 * The running size of a transaction while it is encoded. Encoding stops as soon as a limit is
 * exceeded.
 */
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
  const all = new Array<Encoded>(parts.length);
  for (let at = 0; at < parts.length; at++) {
    const part = parts[at];
    const path = `${name}[${at}]`;
    if (typeof part !== "object" || part === null)
      throw fieldError({ call, name: path }, `an object, not ${describeValue(part)}`);
    const encoded = encode(part, path);
    size.bytes += payloadBytes(encoded.kind === "not" ? encoded.operand : encoded, storeLimits);
    if (encoded.kind === "not") size.conditions += 1;
    if (size.bytes > requestBytesMax || size.conditions > compareNodesMax)
      throw invalidError("transaction-too-large");
    all[at] = isAbsolute(part) ? markAbsolute(encoded) : encoded;
  }
  return all;
}

function toResult(step: TxnOperation, reply: TxnOperationReply) {
  if (reply.kind === "found" && step.kind === "get") return entryAt(step.key, reply);
  if (reply.kind === "listed" && step.kind === "list") {
    const hasMore = reply.continueAfter !== null;
    // The rest cannot be read later, because the step saw the store in the middle of a transaction.
    const isLimited = reply.items.length === step.limit && step.limit < storeLimits.listKeysMax;
    return toListed({ ...reply, hasMore }, hasMore && !isLimited);
  }
  if (reply.kind === "admitted") {
    const { remaining, retryAfterMs, resetMs } = reply;
    const allowed = retryAfterMs === 0;
    return resetMs === undefined
      ? { allowed, remaining, retryAfterMs }
      : { allowed, remaining, retryAfterMs, resetMs };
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

function toCompare(condition: TxnCondition | VersionCondition, path: string): Compare {
  if ("versionBelow" in condition) {
    const keys = checkedKey(condition.key, fieldOf(path, "key"));
    const operand = checkRevision(condition.versionBelow, fieldOf(path, "versionBelow"));
    return { kind: "number", field: "version", keys, relation: "<", operand };
  }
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
    // `exists` is required and has no default value. Convert undefined to null so that `checkFlag`
    // rejects it.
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

/**
 * @internal Validates a rate limit and fills in the default `cost`. Error messages prepend `path`
 * to field names.
 */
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
    allow("admit", "limit", "windowMs", "cost", "mode", "claimAgeMs");
    const { mode, claimAgeMs } = step;
    if (mode !== undefined && !admitModes.includes(mode))
      throw fieldError(
        fieldOf(path, "mode"),
        `one of ${admitModes.join(", ")}, not ${describeValue(mode)}`,
      );
    const admitKey = key(step.admit, "admit");
    const { limit, windowMs, cost } = checkRate(step, call, `${path}.`);
    return { kind: "admit", key: admitKey, limit, windowMs, cost, mode, claimAgeMs };
  }
  const clock = step.clock === undefined ? "" : key(step.clock, "clock");
  const moment = "schedule" in step ? step.runAt : undefined;
  const runAt = moment === undefined ? undefined : checkTimestamp(moment, fieldOf(path, "runAt"));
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
      "freeSlots",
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
      freeSlots: step.freeSlots,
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
    "coalesce",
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
    coalesce: step.coalesce,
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

const rejectedSteps = new WeakMap<object, number>();

/**
 * @internal Returns the index of the step that caused a transaction to be rejected, or undefined if
 * the error was not caused by one particular step.
 */
export const rejectedStepOf = (error: unknown): number | undefined =>
  rejectedSteps.get(Object(error));
