/**
 * Declares what each kind of operation reads, writes and replies. The leader, the clients and the
 * feature levels take these facts from here, and an operation without a complete declaration does
 * not compile (docs/internals/contributing.md, "Adding an operation").
 */
import { unreachable } from "../base/assert.ts";
import { noRevision, type Revision } from "../base/ids.ts";
import { tagKeysOf } from "./cache-tags.ts";
import {
  type Compare,
  isReversedList,
  type KeyRange,
  type Operation,
  type ReadOperation,
  type Reply,
  type TxnOperation,
} from "./command.ts";
import { queueNameOf, queuePrefixOf } from "./queues/names-in-keys.ts";
import { type QueueKeys, queueKeysOf, queueOfTake } from "./queues/queue-keys.ts";
import { isQuestionTopic, type QueueQuery } from "./queues/queue-operations.ts";
import { keysOfTimedStep } from "./queues/timed-steps.ts";

type Kind = Operation["kind"];
type Keys = readonly (string | KeyRange)[];

type Declaration<Of extends Kind> = {
  /** The feature level that introduced the operation. levels.ts has the levels of later fields. */
  readonly level: number;
  /**
   * Returns the keys and ranges that the caller wants to read or change. A client keeps its calls on
   * these keys in order (client/window/footprint.ts). Keys that the store picks itself, such as the
   * jobs that a "take" claims, are not included.
   */
  readonly targets: (operation: Extract<Operation, { readonly kind: Of }>) => Keys;
  /**
   * Returns the keys and ranges whose current state affects the result. If one of these keys has
   * expired, the operation waits until the key has been deleted (leases/overdue.ts).
   */
  readonly reads: (operation: Extract<Operation, { readonly kind: Of }>) => Keys;
  /**
   * - "nothing": the operation is a read, and needs no log entry.
   * - "log-only": it has a log entry, but never changes the store.
   * - "store": it can change the store.
   * - "upkeep": like "store", but it is exempt from write throttling if it is small.
   */
  readonly writes: Of extends ReadOperation["kind"] ? "nothing" : "log-only" | "store" | "upkeep";
  /**
   * The replies from which a client concludes that its write was applied, when it settles a request
   * whose outcome was unknown.
   */
  readonly appliedReplies: readonly Exclude<Reply["kind"], OtherReply>[];
  /** Whether the operation can be a step of a transaction. */
  readonly isStep: Of extends TxnOperation["kind"] ? true : false;
};

/** The replies that do not show that a write was applied. */
type OtherReply =
  // The results of reads.
  | ("found" | "listed" | "counted" | "history" | "sizes-listed" | "time")
  | ("lease-keys-listed" | "leases-listed" | "cache-checked")
  | ("groups-listed" | "groups-measured" | "queues-measured" | "suspects-listed")
  | ("jobs-listed" | "jobs-counted" | "queue-summarized")
  // The store declined the write.
  | ("absent" | "condition-failed" | "not-incremented" | "txn-refused" | "range-too-large")
  | ("lease-exists" | "lease-unknown" | "lease-limit" | "revision-unavailable")
  | ("store-full" | "restore-refused" | "denied")
  // These occur only inside a "transacted" reply.
  | ("scheduled" | "admitted" | "swept")
  // The replies to commands other than requests, and those of the session table.
  | ("registered" | "expired" | "session-unknown" | "already-acknowledged" | "window-exceeded")
  // A client settles a request by sending a "noop" in its place, so "done" means "not applied".
  | "done"
  // The etcd gateway repeats "keep-history" periodically instead of settling it.
  | "history-kept";

const noKeys = (): Keys => [];
const ownKey = ({ key }: { readonly key: string }): Keys => [key];
const ownRange = (range: KeyRange): Keys => [range];
const currentRange = (range: KeyRange & { readonly revision: Revision }): Keys =>
  range.revision === noRevision ? [range] : [];

const read = { writes: "nothing", appliedReplies: [] } as const;
const onOwnKey = { targets: ownKey, reads: ownKey } as const;
/** A step that the store wraps in a transaction if it arrives on its own. */
const wrappedStep = { writes: "store", appliedReplies: ["transacted"], isStep: true } as const;

const declarations = {
  get: {
    ...read,
    level: 1,
    targets: ownKey,
    reads: ({ key, revision }) => (revision === noRevision ? [key] : []),
    isStep: true,
  },
  list: { ...read, level: 1, targets: ownRange, reads: currentRange, isStep: true },
  count: { ...read, level: 2, targets: ownRange, reads: currentRange, isStep: false },
  history: { ...read, level: 1, targets: ownKey, reads: noKeys, isStep: false },
  sizes: { ...read, level: 3, targets: ownRange, reads: noKeys, isStep: false },
  leases: { ...read, level: 1, targets: noKeys, reads: noKeys, isStep: false },
  "lease-keys": { ...read, level: 2, targets: noKeys, reads: noKeys, isStep: false },
  "access-read": { ...read, level: 2, targets: noKeys, reads: noKeys, isStep: false },
  identity: { ...read, level: 3, targets: noKeys, reads: noKeys, isStep: false },
  time: { ...read, level: 3, targets: noKeys, reads: noKeys, isStep: false },
  "cache-check": { ...read, ...onOwnKey, level: 10, isStep: false },
  "queue-query": {
    ...read,
    level: 5,
    targets({ topic, prefix, id }) {
      if (!isQuestionTopic(topic)) return [];
      return [id === undefined ? keysBelow(prefix) : keysOfPrefix(prefix).id + id];
    },
    reads: keysReadByQuery,
    isStep: false,
  },

  put: {
    level: 1,
    targets: ownKey,
    reads: ({ key, condition }) => (condition.kind === "always" ? [] : [key]),
    writes: "store",
    appliedReplies: ["written"],
    isStep: true,
  },
  "tagged-put": {
    level: 12,
    targets: (put) => [put.key, ...tagKeysOf(put)],
    reads: ({ key, condition }) => (condition.kind === "always" ? [] : [key]),
    writes: "store",
    appliedReplies: ["written"],
    isStep: false,
  },
  update: { ...onOwnKey, level: 2, writes: "store", appliedReplies: ["written"], isStep: true },
  cas: { ...onOwnKey, level: 1, writes: "store", appliedReplies: ["written"], isStep: false },
  incr: { ...onOwnKey, level: 1, writes: "store", appliedReplies: ["incremented"], isStep: true },
  delete: { ...onOwnKey, level: 1, writes: "upkeep", appliedReplies: ["deleted"], isStep: true },
  "delete-range": {
    level: 1,
    targets: ownRange,
    reads: ownRange,
    writes: "upkeep",
    appliedReplies: ["range-deleted"],
    isStep: true,
  },
  txn: {
    level: 1,
    targets: ({ compare, success, failure }): Keys => [
      ...keysComparedBy(compare),
      ...success.flatMap(targetsOf),
      ...failure.flatMap(targetsOf),
    ],
    reads: ({ compare, success, failure }): Keys => [
      ...keysComparedBy(compare),
      ...success.flatMap(keysReadBy),
      ...failure.flatMap(keysReadBy),
    ],
    // `canChangeStore` and `isUpkeep` look at the steps of a transaction instead.
    writes: "store",
    appliedReplies: ["transacted"],
    isStep: true,
  },
  publish: {
    level: 11,
    targets: ownKey,
    reads: noKeys,
    writes: "store",
    appliedReplies: ["transacted"],
    isStep: true,
  },
  abort: {
    level: 2,
    targets: noKeys,
    reads: noKeys,
    writes: "log-only",
    appliedReplies: [],
    isStep: true,
  },

  schedule: {
    ...wrappedStep,
    level: 2,
    targets: targetsOfJob,
    reads: (step) => keysOfTimedStep(step).keys,
  },
  take: {
    ...wrappedStep,
    level: 2,
    targets: noKeys,
    reads(step) {
      const queue = queueOfTake(step);
      return queue === undefined ? [] : pausesOf(queue);
    },
  },
  // A rate limit's key stores the time of each request, so the result is the same whether or not
  // the expired key has been deleted.
  admit: { ...wrappedStep, level: 2, targets: ownKey, reads: noKeys },
  sweep: {
    ...wrappedStep,
    level: 5,
    targets: noKeys,
    reads({ state, prefix }) {
      if (state === "completed") return completionNotesOf(prefix);
      return state === "failed" ? [failedJobsOf(prefix)] : [];
    },
    // `isUpkeep` makes an exception for the action "retry".
    writes: "upkeep",
  },

  "lease-grant": withoutKeys(1, "store", ["lease-granted"]),
  "lease-revoke": withoutKeys(1, "upkeep", ["lease-revoked"]),
  "lease-keep-alive": withoutKeys(1, "upkeep", ["lease-renewed"]),
  "leases-keep-alive": withoutKeys(2, "upkeep", ["leases-renewed"]),
  access: withoutKeys(2, "upkeep", ["access"]),
  compact: withoutKeys(1, "store", ["compacted"]),
  jump: withoutKeys(2, "store", ["jumped"]),
  "keep-history": withoutKeys(2, "store", []),
  "restore-begin": withoutKeys(3, "store", ["identity"]),
  "restore-end": withoutKeys(3, "store", ["identity"]),
  noop: withoutKeys(1, "store", []),
} as const satisfies { readonly [Of in Kind]: Declaration<Of> };

/** Declares a write that depends on no key and cannot be part of a transaction. */
function withoutKeys<const Replies extends readonly Reply["kind"][]>(
  level: number,
  writes: "store" | "upkeep",
  appliedReplies: Replies,
) {
  return { level, targets: noKeys, reads: noKeys, writes, appliedReplies, isStep: false } as const;
}

/** Fails to compile if a kind of reply is neither in some `appliedReplies` nor an `OtherReply`. */
export type UndeclaredReply<
  None extends never = Exclude<Reply["kind"], AppliedReplyKind<Kind> | OtherReply>,
> = None;

const kinds = Object.keys(declarations) as readonly Kind[];

/** Returns the kinds of operations whose declaration passes the test. */
const kindsWhere = (
  test: (declaration: (typeof declarations)[Kind]) => boolean,
): ReadonlySet<Kind> => new Set(kinds.filter((kind) => test(declarations[kind])));

const readKinds = kindsWhere(({ writes }) => writes === "nothing");
const changingKinds = kindsWhere(({ writes }) => writes === "store" || writes === "upkeep");
const upkeepKinds = kindsWhere(({ writes }) => writes === "upkeep");
const stepKinds = kindsWhere(({ isStep }) => isStep);

export const isReadOperation = (operation: Operation): operation is ReadOperation =>
  readKinds.has(operation.kind);

/**
 * Returns false for reads, and for transactions that only read in every branch. Such operations are
 * always safe to retry.
 */
export const canChangeStore = (operation: Operation): boolean =>
  operation.kind === "txn"
    ? operation.success.some(canChangeStore) || operation.failure.some(canChangeStore)
    : changingKinds.has(operation.kind);

/**
 * Returns true for *upkeep* operations: lease renewals, lease revocations, deletes and access
 * changes. A transaction counts as upkeep if all of its writes are upkeep operations. Small upkeep
 * operations are exempt from write throttling.
 */
export function isUpkeep(operation: Operation): boolean {
  if (operation.kind === "sweep" && operation.action === "retry") return false;
  if (operation.kind !== "txn") return upkeepKinds.has(operation.kind);
  return writesOnly(operation, isUpkeep);
}

type Transaction = Extract<Operation, { kind: "txn" }>;

/** Returns the steps of both branches. */
export const stepsOf = ({ success, failure }: Transaction): readonly TxnOperation[] =>
  failure.length === 0 ? success : success.concat(failure);

/** Returns true if the transaction has steps that write, and all of them pass the test. */
export function writesOnly(transaction: Transaction, test: (step: Operation) => boolean): boolean {
  let hasWrite = false;
  for (const step of stepsOf(transaction)) {
    if (!canChangeStore(step)) continue;
    if (!test(step)) return false;
    hasWrite = true;
  }
  return hasWrite;
}

export const isTxnOperation = (operation: Operation): operation is TxnOperation => {
  switch (operation.kind) {
    case "put":
    case "update":
      return operation.condition.kind === "always";
    case "get":
    case "list":
      return operation.revision === noRevision && !isReversedList(operation);
    default:
      return stepKinds.has(operation.kind);
  }
};

/** The feature level that introduced each kind of operation. */
export const operationLevels = Object.fromEntries(
  kinds.map((kind) => [kind, declarations[kind].level]),
) as Readonly<Record<Kind, number>>;

export type AppliedReplyKind<Of extends Kind> = (typeof declarations)[Of]["appliedReplies"][number];

export const appliedRepliesOf = ({ kind }: Operation): readonly Reply["kind"][] =>
  declarations[kind].appliedReplies;

const appliedReplies: ReadonlySet<Reply["kind"]> = new Set(
  kinds.flatMap((kind): readonly Reply["kind"][] => declarations[kind].appliedReplies),
);

/**
 * Returns true if the reply means that the store carried out the write. Returns false if the store
 * declined the write, for example because a condition failed.
 */
export const isAppliedReply = ({ kind }: Reply): boolean => appliedReplies.has(kind);

/**
 * Returns false if the reply shows that the operation has changed nothing. Unlike `isAppliedReply`,
 * this function looks at the steps of a transaction.
 */
export function hasChangedStore(operation: Operation, reply: Reply): boolean {
  if (operation.kind === "txn" && reply.kind === "transacted") {
    const steps = reply.branch === "then" ? operation.success : operation.failure;
    return reply.replies.some((one, at) => hasChangedStore(steps[at]!, one));
  }
  if (operation.kind === "sweep" && reply.kind === "swept")
    return operation.action !== "count" && reply.jobs + reply.keys > 0;
  if (reply.kind === "range-deleted") return reply.keys > 0;
  if (reply.kind === "access") return reply.answer.kind === "changed";
  return reply.kind !== "absent" && !isReadOperation(operation) && isAppliedReply(reply);
}

/** Returns the keys and ranges whose current state affects the operation's result. */
export function keysReadBy(operation: Operation): Keys {
  const reads = declarations[operation.kind].reads as (operation: Operation) => Keys;
  return reads(operation);
}

/** Returns the keys and ranges that the operation's caller wants to read or change. */
export function targetsOf(operation: Operation): Keys {
  const targets = declarations[operation.kind].targets as (operation: Operation) => Keys;
  return targets(operation);
}

/**
 * Jobs are related by their ID or their group, and a coalescing key is a group too. A group has no
 * key, so a name below its queue's prefix stands for it.
 */
function targetsOfJob({ prefix, unique, group }: Extract<Operation, { kind: "schedule" }>): Keys {
  const keys = unique === "" ? [] : [unique];
  if (group !== undefined && group !== "")
    keys.push(`${queuePrefixOf(queueNameOf(prefix) ?? "")}group/${group}`);
  return keys;
}

export function keysComparedBy(compare: Compare): Keys {
  const all: Keys[number][] = [];
  addComparedKeys(all, compare);
  return all;
}

function addComparedKeys(all: Keys[number][], compare: Compare): void {
  if ("keys" in compare) all.push(compare.keys);
  else if ("operand" in compare) addComparedKeys(all, compare.operand);
  else for (const operand of compare.operands) addComparedKeys(all, operand);
}

const keysBelow = (prefix: string): KeyRange => ({ prefix, from: "", to: "" });

const keysOfPrefix = (queuePrefix: string): QueueKeys => queueKeysOf(queueNameOf(queuePrefix)!);

const failedJobsOf = (queuePrefix: string): KeyRange => keysBelow(keysOfPrefix(queuePrefix).failed);

/** Leaves out the keys of unfinished jobs, which never expire. */
function keysReadByQuery({ topic, prefix, after, id, revision = noRevision }: QueueQuery): Keys {
  if (revision !== noRevision) return [];
  switch (topic) {
    case "groups":
    case "sized-groups":
    case "largest-groups":
      return [...pausesOf(queueNameOf(prefix)!), failedJobsOf(prefix)];
    case "failed":
    case "failed-jobs":
    case "counts":
      return [failedJobsOf(prefix)];
    case "completed-jobs":
      return [keysBelow(keysOfPrefix(prefix).id)];
    case "job":
      return [keysOfPrefix(prefix).id + id, keysOfPrefix(prefix).failed + id];
    case "summary":
      return [keysBelow(prefix)];
    case "first-keys":
      return [{ prefix, from: after, to: "" }];
    case "usage":
    case "suspects":
    case "waiting":
    case "delayed":
    case "waiting-jobs":
    case "delayed-jobs":
    case "running-jobs":
      return [];
    default:
      return unreachable(topic);
  }
}

function completionNotesOf(queuePrefix: string): Keys {
  const { done, recent } = keysOfPrefix(queuePrefix);
  return [done, recent].map(keysBelow);
}

function pausesOf(queue: string): Keys {
  const { paused, pausedGroup } = queueKeysOf(queue);
  return [paused, keysBelow(pausedGroup)];
}
