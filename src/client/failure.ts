/**
 * Classifies failed requests. This module holds the single table of error codes, and no other
 * module maps a result to an error. The library, the CLI and the gateways each convert a `Failure`
 * into their own error type.
 */

import { formatAddress } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import { formatBytes } from "../base/byte-size.ts";
import { decodeUtf8, fromBinaryString } from "../base/bytes.ts";
import { withFlags } from "../base/data-flag.ts";
import { type ExitCode, exitCodes } from "../base/error.ts";
import { forwardCode, type KnownErrorCode, type LibraryErrorCode } from "../base/error-codes.ts";
import { formatSlowdown, slowdownAdvice } from "../machine/slowdown.ts";
import { type Operation, type Reply, storeLimits, type TxnRefusal } from "../operations/command.ts";
import { addedJobBytes } from "../operations/queues/indexed-keys.ts";
import { parseGroup, queueNameOf } from "../operations/queues/names-in-keys.ts";
import { type InvalidOperationReason, invalidOperationReasons } from "../operations/validation.ts";
import { explainDenial } from "./denial.ts";
import { findRejectedKey } from "./own-key.ts";
import {
  findUnreachedLeader,
  formatNodeReports,
  formatRequestId,
  formatRoundedDuration,
  type NodeReport,
  type Rejection,
  type RequestId,
  type RequestResult,
  type RequestStage,
} from "./request.ts";
import { unrelatedStoreAdvice } from "./stores/known-store.ts";

type ErrorRow = {
  /** The code that the library reports in `BoatError.code`. */
  readonly library: LibraryErrorCode;
  readonly commandLine: KnownErrorCode;
  readonly exitCode: ExitCode;
  /** A suggested fix, worded so that it suits the library, the CLI and the gateways alike. */
  readonly advice?: string;
};

const { negative, notApplied, outcomeUnknown } = exitCodes;

/** Advice for a full store, which never evicts ordinary keys. */
export const cacheAdvice: string =
  "if cached values fill the store, keep them in `boat.cache`, or pass the option `cache` to the adapter for Keyv or unstorage (see docs/guides/cache.md)";

/**
 * The error codes used by the library and the CLI. Applications compare against these codes, so a
 * code must never change. A code that is not listed here is the same in the library and the CLI.
 */
export const errorTable = {
  unreachable: {
    library: "unreachable",
    commandLine: "no-cluster",
    exitCode: exitCodes.unreachable,
  },
  "no-leader": { library: "no-leader", commandLine: "no-leader", exitCode: notApplied },
  "no-quorum": { library: "no-leader", commandLine: "no-quorum", exitCode: notApplied },
  split: {
    library: "no-leader",
    commandLine: "cluster-split",
    exitCode: notApplied,
  },
  "no-answer": { library: "no-answer", commandLine: "no-answer", exitCode: notApplied },
  busy: {
    library: "busy",
    commandLine: "busy",
    exitCode: notApplied,
    advice: "send fewer requests at a time",
  },
  restoring: {
    library: "busy",
    commandLine: "restore-incomplete",
    exitCode: notApplied,
    advice:
      "wait for it to finish, or run it again if it has stopped; `rusty-boat cluster status` shows the command",
  },
  refused: {
    library: "refused",
    commandLine: "refused",
    exitCode: notApplied,
    advice: "compare the output of rusty-boat --version here and on the nodes",
  },
  "not-permitted": {
    library: "not-permitted",
    commandLine: "not-permitted",
    exitCode: negative,
    advice: "use a key that permits writes",
  },
  denied: { library: "not-permitted", commandLine: "not-permitted", exitCode: negative },
  "level-too-low": {
    library: "level-too-low",
    commandLine: "level-too-low",
    exitCode: notApplied,
    advice: "once all nodes run the new release, run `rusty-boat cluster upgrade`",
  },
  "store-replaced": {
    library: "replaced",
    commandLine: "store-replaced",
    exitCode: negative,
    advice: "read the current values and start over",
  },
  overwritten: {
    library: "revision-unavailable",
    commandLine: "revision-unavailable",
    exitCode: negative,
    advice:
      "read again if a later value will do, or wait for the read before you write its key again",
  },
  "outcome-unknown": {
    library: "outcome-unknown",
    commandLine: "outcome-unknown",
    exitCode: outcomeUnknown,
  },
  "outcome-expired": {
    library: "outcome-unknown",
    commandLine: "outcome-expired",
    exitCode: outcomeUnknown,
  },
  absent: { library: "absent", commandLine: "no-such-key", exitCode: negative },
  "range-too-large": {
    library: "range-too-large",
    commandLine: "too-many-keys",
    exitCode: negative,
    advice: "use smaller ranges",
  },
  "lease-unknown": { library: "lease-unknown", commandLine: "no-such-lease", exitCode: negative },
  "store-full": {
    library: "store-full",
    commandLine: "store-full",
    exitCode: negative,
    advice: `delete keys, or give the limiting node more capacity; \`rusty-boat cluster doctor\` shows which node that is; ${cacheAdvice}`,
  },
  "group-full": {
    library: "group-full",
    commandLine: "group-full",
    exitCode: negative,
    advice: "add the job later, raise that limit, or cancel or discard jobs in the group",
  },
  done: { library: "done", commandLine: "cancelled", exitCode: negative },
} as const satisfies Record<string, ErrorRow>;

export type Failure = ErrorRow & {
  /** A description of what went wrong, including the value of the limit if one was exceeded. */
  readonly reason: string;
};

/** The failure of a request that received no reply from the store. */
export type RequestFailure = Failure & {
  readonly kind:
    | Rejection["kind"]
    | UnansweredKind
    | "not-permitted"
    | "no-quorum"
    | "leader-unreachable";
  readonly applied: "no" | "unknown";
  /** True if the client gave up waiting, false if the request was rejected. */
  readonly isTimeout: boolean;
};

type UnansweredKind = "outcome-unknown" | "outcome-expired";

export type FailedResult =
  | Pick<Extract<RequestResult, { kind: "rejected" }>, "kind" | "reason" | "nodes">
  | Extract<RequestResult, { kind: "unknown" }>;

/**
 * Converts a rejected or unknown result into a `RequestFailure`. If `operation` is given and
 * exceeds a size limit, the failure's reason includes the actual size.
 */
export function classifyResult(result: FailedResult, operation?: Operation): RequestFailure {
  if (result.kind === "unknown") return classifyUnknown(result);
  const { reason, nodes } = result;
  switch (reason.kind) {
    case "invalid":
      return {
        ...explainInvalid(reason.problem, operation),
        kind: "invalid",
        applied: "no",
        isTimeout: false,
      };
    case "level-too-low":
      return refusal(
        reason.kind,
        `the request requires feature level ${reason.level}, but the cluster is at a lower level`,
      );
    case "store-replaced":
      if (reason.wouldTokenFall === true) {
        const text = "the nodes now have a different store, in which fencing tokens would decrease";
        return { ...refusal(reason.kind, text), advice: unrelatedStoreAdvice };
      }
      return refusal(reason.kind, `${storeReplaced}; the request belongs to the previous store`);
    case "overwritten":
      return refusal(
        reason.kind,
        "this client wrote the key again before the read was answered, and the earlier value is no longer available",
      );
    case "denied":
      return refusal(reason.kind, explainDenial(reason.denial));
    case "refused":
      if (reason.refusal === "unreadable-status")
        return refusal(
          "refused",
          "cannot read a node's status; the client and node versions probably differ",
        );
      return reason.refusal === "not-permitted"
        ? refusal(reason.refusal, "this client's key is read-only")
        : refusal(
            "refused",
            `a node rejected the request (${reason.refusal}); client and node versions probably differ`,
          );
    case "unreachable":
      return { ...timeout(reason.kind, explainSilence(nodes)), ...reissueAdvice(nodes) };
    case "no-leader": {
      const hasMajority = 2 * nodes.filter(hasAnswered).length > nodes.length;
      const report = formatNodeReports(nodes);
      // Programs test for the code, so the code depends only on how many nodes answered.
      if (findUnreachedLeader(nodes) !== null)
        return {
          ...timeout(hasMajority ? "no-leader" : "no-quorum", report),
          kind: "leader-unreachable",
          advice: unreachedLeaderAdvice,
        };
      return hasMajority
        ? timeout("no-leader", `${explainMissingLeader(nodes)}: ${report}`)
        : timeout("no-quorum", report);
    }
    case "split":
      return {
        ...timeout(reason.kind, reason.split.explanation),
        advice: reason.split.advice,
      };
    case "busy":
      if (nodes.some(({ isRestoring }) => isRestoring))
        return {
          ...timeout(reason.kind, "a restore into the store has not finished"),
          ...errorTable.restoring,
        };
      for (const { slowdown } of nodes) {
        if (slowdown === undefined) continue;
        return {
          ...timeout(reason.kind, formatSlowdown(slowdown)),
          advice: slowdownAdvice,
        };
      }
      return timeout(
        reason.kind,
        `the leader is overloaded: ${formatNodeReports(nodes, slowCommitMs)}`,
      );
    case "no-answer": {
      if (reason.blockedMs !== undefined)
        return timeout(reason.kind, explainBlocked(reason.blockedMs));
      const who =
        reason.leader === null
          ? "the cluster is responding"
          : `node ${reason.leader} is the leader`;
      return timeout(reason.kind, `${who}, but the request timed out ${stages[reason.stage]}`);
    }
    default:
      return unreachable(reason);
  }
}

/** A leader that has received a write can be silent for this long just because commits are slow. */
const slowCommitMs = 2000;

const unreachedLeaderAdvice =
  "if that node is running, allow UDP traffic from here to every node, or connect through a node's HTTPS server (wss://HOST:PORT)";

function reissueAdvice(nodes: readonly NodeReport[]): Pick<Failure, "advice"> {
  const key = findRejectedKey(nodes);
  if (key === undefined) return {};
  const command = `\`rusty-boat cluster key reissue ${key.name}\``;
  const then = key.isChild
    ? "this key's parent again; create a new child key from it"
    : "this key again";
  return { advice: `if the cluster secret was rotated, ${command} prints ${then}` };
}

const storeReplaced =
  "the nodes now have a different store, after a new installation, a restore or a recovery";

type ListedKind = RequestFailure["kind"] & keyof typeof errorTable;

const refusal = (kind: ListedKind, reason: string): RequestFailure => ({
  ...errorTable[kind],
  kind,
  reason,
  applied: "no",
  isTimeout: false,
});

const timeout = (kind: ListedKind, reason: string): RequestFailure => ({
  ...refusal(kind, reason),
  isTimeout: true,
});

const stages: Readonly<Record<RequestStage, string>> = {
  unsent: "before it was sent",
  session: "while the client was waiting for its session, which the nodes must write to disk",
  window: `while it was waiting for earlier writes (a client can have at most ${storeLimits.sessionWindow} in flight)`,
  transfer: "while a large request or response was being transferred",
  sent: "before the response arrived",
};

const explainBlocked = (ms: number): string =>
  `the request timed out while this process's event loop was blocked for ${formatRoundedDuration(ms)}, either by synchronous work or because the process was suspended`;

const hasAnswered = ({ reachability }: NodeReport): boolean => reachability.kind === "answered";

/**
 * Returns whether the client has seen any node fail. If none has failed, a request that timed out
 * simply had too short a timeout.
 */
export const hasFailedNode = (nodes: readonly NodeReport[]): boolean =>
  nodes.some(({ reachability: { kind } }) => kind !== "answered" && kind !== "not-asked");

/**
 * Explains why no node responded to a request. Responses to earlier requests are left out of the
 * explanation.
 */
function explainSilence(nodes: readonly NodeReport[]): string {
  if (!hasFailedNode(nodes)) {
    const addresses = nodes
      .map(({ address }) => (address.port === 0 ? "the embedded node" : formatAddress(address)))
      .join(", ");
    return `the timeout was too short to get a response (${addresses} may be running)`;
  }
  const reachability = { kind: "not-asked" } as const;
  return formatNodeReports(
    nodes.map((node) => (hasAnswered(node) ? { ...node, reachability } : node)),
  );
}

function explainMissingLeader(nodes: readonly NodeReport[]): string {
  const roles = nodes.flatMap(({ reachability }) =>
    reachability.kind === "answered" ? [reachability.role.kind] : [],
  );
  if (roles.includes("leads")) return "the request was not answered";
  if (roles.every((role) => role === "replaying")) return "the cluster is still starting";
  const isLeaderUnknown = roles.every((role) => role === "knows-no-leader");
  return isLeaderUnknown ? "the nodes that answered do not know of a leader" : "no leader answered";
}

function classifyUnknown({
  reason,
  requestId,
  nodes,
  denial,
  blockedMs,
  split,
}: Extract<RequestResult, { kind: "unknown" }>): RequestFailure {
  if (split !== undefined && reason === "deadline")
    return { ...timeout("outcome-unknown", split.explanation), applied: "unknown" };
  if (denial !== undefined) {
    const text = `${explainDenial(denial)}; an earlier attempt may have been applied`;
    return { ...refusal("outcome-expired", text), applied: "unknown" };
  }
  if (reason === "store-replaced") {
    const text = `${storeReplaced}; the previous store may have applied the request`;
    return { ...refusal("outcome-expired", text), applied: "unknown" };
  }
  const failure =
    reason === "deadline"
      ? {
          ...timeout(
            "outcome-unknown",
            blockedMs === undefined
              ? formatNodeReports(nodes, slowCommitMs)
              : explainBlocked(blockedMs),
          ),
          ...reissueAdvice(nodes),
        }
      : timeout("outcome-expired", explainLostReply(reason, requestId));
  return { ...failure, applied: "unknown" };
}

function explainLostReply(
  reason: "session-expired" | "reply-deleted",
  requestId: RequestId | null,
): string {
  const id = requestId === null ? "?" : formatRequestId(requestId);
  return reason === "session-expired"
    ? `the session of request ${id} does not exist, has expired, or belongs to a different store; an earlier attempt may have been applied`
    : `the cluster no longer has the reply to request ${id}, because the client already received it or newer replies needed the space`;
}

/** Returns the failure for an invalid operation, which every node would reject. */
export function explainInvalid(problem: InvalidOperationReason, operation?: Operation): Failure {
  const limit = invalidOperationReasons[problem];
  const size = operation === undefined ? null : actualSize(problem, operation);
  const reason = size === null ? limit : `${limit}; this one has ${size}`;
  return { library: forwardCode(problem), commandLine: problem, exitCode: exitCodes.usage, reason };
}

function actualSize(problem: InvalidOperationReason, operation: Operation): number | null {
  if (problem === "key-too-long" && "key" in operation) return operation.key.length;
  if (problem !== "value-too-long") return null;
  if (operation.kind === "put") return operation.value.length;
  if (operation.kind !== "cas") return null;
  return Math.max(operation.expected.length, operation.value.length);
}

/**
 * A reply that may include the flags that select its cluster. The library adds them to error
 * replies, for the CLI commands that the error suggests.
 */
export type LocatedReply = Reply & { readonly clusterFlags?: readonly string[] };

/** Converts an unexpected or unsuccessful reply from the store into a `Failure`. */
export function classifyReply(reply: LocatedReply, operation?: Operation): Failure {
  const fullGroup = findFullGroup(reply, operation);
  if (fullGroup !== null)
    return { ...errorTable["group-full"], reason: formatFullGroup(fullGroup) };
  const code = forwardCode("reason" in reply ? reply.reason : reply.kind);
  const rows: Readonly<Record<string, ErrorRow>> = errorTable;
  const row: ErrorRow = rows[code] ?? {
    library: code,
    commandLine: code,
    exitCode: negative,
  };
  let advice =
    (reply.kind === "store-full" ? quotaAdvice[reply.resource] : undefined) ?? row.advice;
  if (advice !== undefined && reply.clusterFlags !== undefined)
    advice = withFlags(advice, reply.clusterFlags);
  return { ...row, ...(advice && { advice }), reason: explainReply(reply, operation) };
}

/** A group whose limit has rejected a transaction. The names are regular strings. */
export type FullGroup = {
  readonly queue: string;
  readonly group: string;
  /** The number and the approximate size of the jobs that the transaction tried to add to it. */
  readonly jobs: { readonly count: number; readonly bytes: number };
};

/**
 * Returns the group if the reply means that a job's group is full, and null otherwise. The store
 * reports a full group as "out-of-range" so that earlier releases can decode the reply.
 */
export function findFullGroup(reply: Reply, operation: Operation | undefined): FullGroup | null {
  if (reply.kind !== "txn-refused" || reply.reason !== "out-of-range") return null;
  const steps =
    operation?.kind === "txn" ? operation.success.slice(0, reply.operationIndex + 1) : [operation];
  const step = steps[operation?.kind === "txn" ? reply.operationIndex : 0];
  if (step?.kind !== "schedule" || step.group === undefined) return null;
  const queue = queueNameOf(step.prefix) ?? "";
  const jobs = { count: 0, bytes: 0 };
  for (const one of steps) {
    if (one?.kind !== "schedule" || one.group !== step.group) continue;
    if (queueNameOf(one.prefix) !== queue) continue;
    jobs.count += 1;
    jobs.bytes += addedJobBytes(one.prefix, step.group, one.value);
  }
  const textOf = (name: string): string => decodeUtf8(fromBinaryString(name)) ?? name;
  return { queue: textOf(queue), group: textOf(parseGroup(step.group)), jobs };
}

export const formatFullGroup = (
  { queue, group }: Pick<FullGroup, "queue" | "group">,
  limit: string = "`waitingPerGroup` or `bytesPerGroup` limit",
): string =>
  `group ${JSON.stringify(group)} in queue ${JSON.stringify(queue)} has reached its ${limit}`;

/** Advice for a "store-full" reply, keyed by the resource whose limit was reached. */
const quotaAdvice: Readonly<Record<string, string>> = {
  memory: `delete keys, or give the limiting node more memory (\`memoryBytes\` if it is embedded); \`rusty-boat cluster doctor\` shows which node that is; ${cacheAdvice}`,
  "named-key":
    "delete keys (`rusty-boat client du` shows the sizes), or ask an operator to raise the quota with `rusty-boat cluster key quota NAME SIZE`",
  "rate-limits":
    "space is freed as rate limits and blocks expire, but a counter without a TTL stays until it is deleted; `rusty-boat client du rate-limit/` shows the sizes; delete such counters, use fewer names, or raise the quota",
};

function explainReply(reply: Reply, operation: Operation | undefined): string {
  switch (reply.kind) {
    case "absent":
      return "the key does not exist";
    case "condition-failed":
      return reply.revision === 0
        ? "the key does not exist"
        : `the key has revision ${reply.revision}`;
    case "not-incremented":
      return operationProblems[reply.reason];
    case "txn-refused":
      return `operation ${reply.operationIndex + 1}: ${operationProblems[reply.reason]}`;
    case "range-too-large":
      return explainRangeLimit(operation);
    case "revision-unavailable":
      return `revision ${reply.revision} has been compacted, or the node has not applied it yet`;
    case "lease-exists":
      return `lease ${reply.lease} already exists`;
    case "lease-unknown":
      return `lease ${reply.lease} does not exist; it may have expired or been revoked`;
    case "lease-limit":
      return reply.of === "leases"
        ? `the cluster has reached the limit of ${storeLimits.leasesMax} leases`
        : "a cache entry cannot have a lease";
    case "store-full": {
      if (reply.resource === "named-key")
        return `the data under this named key's prefixes would exceed its quota of ${formatBytes(reply.quotaBytes)}`;
      if (reply.resource === "rate-limits")
        return `the rate limits, blocks and counters without a TTL would exceed their share of the store's or the named key's quota, ${formatBytes(reply.quotaBytes)}`;
      const limit = reply.resource === "memory" ? "memory limit" : "free disk space";
      return `the store would exceed its quota of ${formatBytes(reply.quotaBytes)}, which is set by a node's ${limit}`;
    }
    case "done":
      return "the request was cancelled before it was applied";
    default:
      return `the reply "${reply.kind}" does not belong to this request`;
  }
}

function explainRangeLimit(operation: Operation | undefined): string {
  const { rangeKeysMax, deletedKeyBytesMax, txnRangeKeysMax } = storeLimits;
  const deletion = `delete at most ${rangeKeysMax} keys totaling ${deletedKeyBytesMax >> 10} KiB (excluding values)`;
  const ranges = `the ranges of one transaction can contain at most ${txnRangeKeysMax} keys`;
  if (operation === undefined) return `one request can ${deletion}, and ${ranges}`;
  return operation.kind === "txn"
    ? `${ranges}, and one delete-range can ${deletion}`
    : `one request can ${deletion}`;
}

const operationProblems: Readonly<Record<TxnRefusal, string>> = {
  "not-an-integer": "the value is not a decimal integer",
  "out-of-range": `the result would be outside -${Number.MAX_SAFE_INTEGER} to ${Number.MAX_SAFE_INTEGER}`,
  "reply-too-large": `a transaction can read at most ${storeLimits.txnReplyBytesMax} bytes`,
  "no-such-lease": "the lease does not exist; it may have expired or been revoked",
  "no-such-key": "the key does not exist",
  aborted: "it aborts the transaction",
} satisfies Partial<Record<LibraryErrorCode, string>>;
