/** Implements the client methods that write and delete keys. */

import { noRevision } from "../base/ids.ts";
import { deleteInParts } from "../connection/pages.ts";
import { removeQueueInSteps } from "../connection/queue-removal.ts";
import {
  type KeyExpiry,
  type KeyRange,
  listAllKeys,
  type Operation,
  type PutCondition,
  putOperation,
  type UpdateOperation,
} from "../operations/command.ts";
import { freeValues } from "../operations/free-values.ts";
import {
  checkArgument,
  checkFlag,
  checkIncrement,
  checkOptions,
  checkRevision,
  checkTimestamp,
  checkTtl,
  checkValue,
} from "./arguments.ts";
import type { CallContext } from "./call-context.ts";
import { withStack, withStackOfCall } from "./call-stack.ts";
import { type CallOptions, callOptions, type Requests } from "./calls.ts";
import { checkedKey, encodeValue, type Value } from "./entry.ts";
import { conditionFailedError, replyError } from "./errors.ts";
import type { Lease } from "./lease.ts";
import type { NamespacedRequests } from "./namespace.ts";
import { removalRequests } from "./queue-requests.ts";
import { encodeExplicitRange, type Range } from "./range.ts";
import { reader } from "./reads.ts";

/** Options for `put`. */
export type PutOptions = CallOptions & {
  /** Writes only if the key does not exist. */
  readonly ifAbsent?: boolean;
  /**
   * Writes only if the key currently has this revision (compare-and-swap). Use 0 to require that
   * the key does not exist. `undefined` is an error.
   */
  readonly ifRevision?: number;
  /** Milliseconds after which the key expires. The TTL keeps running while the cluster is down. */
  readonly ttlMs?: number;
  /** When the key expires, as a Date or in Unix milliseconds. */
  readonly expiresAt?: Date | number;
  /** Attaches the key to a lease, so that it is deleted when the lease expires or is revoked. */
  readonly lease?: Lease;
  /**
   * Keeps the key's current lease or TTL. If the key does not exist, `put` throws a
   * ConditionFailedError.
   */
  readonly keepLease?: boolean;
};

/** Options for `delete`. */
export type DeleteOptions = CallOptions & {
  /**
   * Deletes the key only if it currently has this revision. `undefined` is an error. Cannot be used
   * with a range.
   */
  readonly ifRevision?: number;
  /**
   * Allows a range that is too large for one request to be deleted in several requests. The
   * deletion is then not atomic.
   */
  readonly inParts?: boolean;
};

/** Options for `expire`. Pass either `ttlMs` or `expiresAt`. */
export type ExpireOptions = CallOptions & {
  /** Milliseconds from now after which the key expires. */
  readonly ttlMs?: number;
  /** When the key expires, as a Date or in Unix milliseconds. */
  readonly expiresAt?: Date | number;
};

/** Options for `increment`. */
export type IncrementOptions = CallOptions & {
  /**
   * The key's TTL in milliseconds. It is set only if the key has neither an expiry nor a lease, so
   * later increments do not extend the key's lifetime.
   */
  readonly ttlMs?: number;
  /**
   * The key's expiry time, as a Date or in Unix milliseconds. It applies under the same
   * condition as `ttlMs`.
   */
  readonly expiresAt?: Date | number;
};

const putOptions: readonly (keyof PutOptions)[] = [
  "ifAbsent",
  "ifRevision",
  "ttlMs",
  "expiresAt",
  "lease",
  "keepLease",
  ...callOptions,
];

/** @internal */
export async function put(
  calls: Requests,
  { key, value }: { readonly key: string; readonly value: Value },
  options: PutOptions,
): Promise<{ revision: number }> {
  const operation = encodePut(key, value, options);
  try {
    const { reply } = await calls.send(operation, options);
    if (reply.kind === "absent") throw conditionFailedError(key, 0);
    if (reply.kind === "condition-failed") throw conditionFailedError(key, reply.revision);
    if (reply.kind !== "written") throw replyError(reply);
    freeValues(operation);
    return { revision: reply.revision };
  } catch (error) {
    throw withStackOfCall(error);
  }
}

function encodePut(key: string, value: Value, options: PutOptions): Operation {
  const call = "put";
  checkOptions(options, putOptions, call);
  const condition = encodeCondition(options);
  const expiry = encodeExpiry(options, call);
  const keepLease = checkFlag(options.keepLease, { call, name: "keepLease" }) === true;
  checkArgument(
    !keepLease || (options.ifAbsent !== true && expiry === null),
    "`keepLease` excludes `ifAbsent`, `ttlMs`, `expiresAt` and `lease`",
    call,
  );
  const write = putOperation(
    checkedKey(key, { call, name: "key" }),
    encodeValue(value, { call, name: "value" }),
    { condition, expiry },
  );
  return keepLease ? { ...write, kind: "update", expiry: { kind: "keep" } } : write;
}

function encodeCondition(options: PutOptions): PutCondition {
  const call = "put";
  const { ifAbsent, ifRevision } = options;
  if (checkFlag(ifAbsent, { call, name: "ifAbsent" }) === true) {
    checkArgument(
      ifRevision === undefined,
      "`ifAbsent` and `ifRevision` are mutually exclusive",
      call,
    );
    return { kind: "absent" };
  }
  if (ifRevision === undefined) return { kind: "always" };
  const revision = checkRevision(ifRevision, { call, name: "ifRevision" });
  return revision === noRevision ? { kind: "absent" } : { kind: "revision", revision };
}

/** @internal */
export function checkOwnExpiry(
  { ttlMs, expiresAt }: Pick<PutOptions, "ttlMs" | "expiresAt">,
  call: string,
  path = "",
): { readonly ttlMs?: number | undefined; readonly expiresAt?: number | undefined } {
  if (expiresAt === undefined) return { ttlMs: checkTtl(ttlMs, { call, name: `${path}ttlMs` }) };
  const conflict = `\`${path}ttlMs\` and \`${path}expiresAt\` are mutually exclusive`;
  checkArgument(ttlMs === undefined, conflict, call);
  return { expiresAt: checkTimestamp(expiresAt, { call, name: `${path}expiresAt` }) };
}

/**
 * @internal Validates and encodes a key's expiry options. Returns null if the key does not expire.
 * Error messages prepend `path` to field names.
 */
export function encodeExpiry(
  options: Pick<PutOptions, "ttlMs" | "expiresAt" | "lease">,
  call: string,
  path = "",
): KeyExpiry | null {
  const { lease } = options;
  const { ttlMs, expiresAt } = checkOwnExpiry(options, call, path);
  if (lease === undefined) {
    if (expiresAt !== undefined) return { kind: "at", expiresAt };
    return ttlMs === undefined ? null : { kind: "ttl", ttlMs };
  }
  checkArgument(
    (ttlMs ?? expiresAt) === undefined,
    `\`${path}${ttlMs === undefined ? "expiresAt" : "ttlMs"}\` and \`${path}lease\` are mutually exclusive`,
    call,
  );
  checkValue(
    lease,
    Number.isSafeInteger(lease?.id) && lease.id > 0,
    `\`${path}lease\` must be a lease returned by \`await boat.lease({ ttlMs })\``,
    call,
  );
  return { kind: "lease", lease: lease.id };
}

/** @internal */
export async function expire(
  calls: Requests,
  key: string,
  options: ExpireOptions = {},
): Promise<boolean> {
  const call = "expire";
  checkOptions(options, ["ttlMs", "expiresAt", ...callOptions], call);
  const expiry = encodeExpiry(options, call);
  checkArgument(expiry !== null, "`ttlMs` or `expiresAt` is required", call);
  const change = { key: checkedKey(key, { call, name: "key" }), value: null, expiry };
  return await update(calls, change, options);
}

/** @internal */
export async function putIfPresent(
  calls: Requests,
  { key, value }: { readonly key: string; readonly value: Value },
  options: ExpireOptions,
): Promise<boolean> {
  const call = "put";
  checkOptions(options, ["ttlMs", "expiresAt", ...callOptions], call);
  const change = {
    key: checkedKey(key, { call, name: "key" }),
    value: encodeValue(value, { call, name: "value" }),
    expiry: encodeExpiry(options, call),
  };
  return await update(calls, change, options);
}

/** Changes a key if it exists, and returns whether it does. A null `value` keeps the value. */
async function update(
  calls: Requests,
  { key, value, expiry }: Pick<UpdateOperation, "key" | "value" | "expiry">,
  options: CallOptions,
): Promise<boolean> {
  const operation: Operation = {
    kind: "update",
    key,
    value,
    condition: { kind: "always" },
    expiry,
  };
  const { reply } = await withStack(calls.send(operation, options));
  if (reply.kind !== "written" && reply.kind !== "absent") throw replyError(reply);
  return reply.kind === "written";
}

/** @internal */
export async function deleteKeys(
  calls: NamespacedRequests,
  keys: string | Range,
  options: DeleteOptions,
  context: Pick<CallContext, "report">,
): Promise<number> {
  const call = "delete";
  checkOptions(options, ["ifRevision", "inParts", ...callOptions], call);
  const { ifRevision } = options;
  const inParts = checkFlag(options.inParts, { call, name: "inParts" }) === true;
  if (typeof keys === "string") {
    if (ifRevision !== undefined)
      return await deleteIfRevision(calls, keys, { ...options, ifRevision });
    const { reply } = await withStack(
      calls.send({ kind: "delete", key: checkedKey(keys, { call, name: "key" }) }, options),
    );
    if (reply.kind !== "deleted" && reply.kind !== "absent") throw replyError(reply);
    return reply.kind === "deleted" ? 1 : 0;
  }
  const range = encodeExplicitRange(keys, call);
  checkArgument(ifRevision === undefined, "`ifRevision` needs a single key, not a range", call);
  if (inParts) return await deleteLargeRange(calls, range, context);
  const operation = { kind: "delete-range", ...range } as const;
  const { reply } = await withStack(calls.send(operation, options));
  if (reply.kind === "range-deleted") return reply.keys;
  const error = replyError(reply, operation);
  if (reply.kind === "range-too-large") error.message += ", or pass `{ inParts: true }`";
  throw error;
}

async function deleteIfRevision(
  calls: Requests,
  name: string,
  options: CallOptions & { readonly ifRevision: number },
): Promise<number> {
  const key = checkedKey(name, { call: "delete", name: "key" });
  const operand = checkRevision(options.ifRevision, { call: "delete", name: "ifRevision" });
  const operation: Operation = {
    kind: "txn",
    compare: { kind: "number", field: "revision", keys: key, relation: "=", operand },
    success: [{ kind: "delete", key }],
    // Fetch the current revision with a list rather than a get, because a list can omit the value.
    failure: [{ ...listAllKeys, prefix: key, limit: 1 }],
  };
  const { reply } = await withStack(
    calls.send(operation, options, {
      isApplied: (settled) => settled.kind === "transacted" && settled.branch === "then",
    }),
  );
  if (reply.kind !== "transacted") throw replyError(reply);
  const [result] = reply.replies;
  if (result?.kind !== "listed") return result?.kind === "deleted" ? 1 : 0;
  const [item] = result.items;
  throw conditionFailedError(name, item?.key === key ? item.revision : 0);
}

/**
 * @internal Deletes a range in one request if possible, and otherwise in parts. `calls` must send
 * through the context of a running call.
 */
export async function deleteLargeRange(
  calls: NamespacedRequests,
  range: KeyRange,
  context: Pick<CallContext, "report">,
): Promise<number> {
  const remove = async (operation: Operation): Promise<number | null> => {
    const { reply } = await withStack(calls.send(operation, {}));
    if (reply.kind === "range-too-large") return null;
    if (reply.kind !== "range-deleted") throw replyError(reply);
    return reply.keys;
  };
  const removeQueue = async function* (queue: string): AsyncGenerator<number, void> {
    for await (const { keys } of removeQueueInSteps(removalRequests(calls), queue)) yield keys;
  };
  const requests = {
    remove,
    list: reader(calls, {}),
    removeQueue: calls.isNamespaced ? undefined : removeQueue,
    namespaceBytes: calls.namespaceBytes,
  };
  let deleted = 0;
  for await (const keys of deleteInParts(requests, range)) {
    deleted += keys;
    if (deleted > 0)
      context.report({
        done: `${deleted} keys were deleted`,
        advice: "call again to delete the rest",
      });
  }
  return deleted;
}

/** @internal */
export async function increment(
  calls: Requests,
  { key, by }: { readonly key: string; readonly by: number | undefined },
  options: IncrementOptions,
): Promise<number> {
  const call = "increment";
  checkOptions(options, ["ttlMs", "expiresAt", ...callOptions], call);
  const operation = {
    kind: "incr",
    key: checkedKey(key, { call, name: "key" }),
    by: checkIncrement(by, { call, name: "by" }),
    ...checkOwnExpiry(options, call),
  } as const;
  const { reply } = await withStack(calls.send(operation, options));
  if (reply.kind === "incremented") return reply.value;
  throw replyError(reply, operation);
}
