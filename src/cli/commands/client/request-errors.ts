/**
 * Errors of requests: the request was rejected, its outcome is unknown, or its reply is a negative
 * result or belongs to another request with the same request id.
 */
import { unreachable } from "../../../base/assert.ts";
import { formatDuration } from "../../../base/duration.ts";
import {
  exitCodes,
  OperatorError,
  type SuggestedCommand,
  type Suggestion,
} from "../../../base/error.ts";
import { noRevision } from "../../../base/ids.ts";
import {
  formatNodeReports,
  formatRequestId,
  type NodeReport,
  type RequestId,
  type RequestResult,
} from "../../../client/request.ts";
import {
  isReadOperation,
  type Operation,
  type PutCondition,
  type Reply,
  storeLimits,
  type TxnRefusal,
} from "../../../store/command.ts";
import { type InvalidOperationReason, invalidOperationReasons } from "../../../store/validation.ts";
import { usageError } from "../../args/usage-errors.ts";
import { describeOperation, formatKey, shellQuote } from "../../output/format-values.ts";
import type { Connection } from "./connection.ts";
import type { OperationScope } from "./context.ts";
import { type OperationRequest, writeArgs } from "./context.ts";

type FailedRequest = OperationRequest & OperationScope;

type Rejected = Extract<RequestResult, { kind: "rejected" }>;
type Unknown = Extract<RequestResult, { kind: "unknown" }>;

type Explanation = {
  readonly code: string;
  readonly reason: string;
  readonly suggestions: readonly Suggestion[];
};

export const nameOf = ({ name, operation }: OperationRequest): string =>
  name ?? describeOperation(operation);

export function rejectedError(request: FailedRequest, { reason, nodes }: Rejected): OperatorError {
  const waitLonger = `wait longer: --timeout ${formatDuration(request.timeoutMs * 2)}`;
  switch (reason.kind) {
    case "invalid":
      return invalidOperationError(reason.problem, request.operation);
    case "unreachable":
      return noNodeAnswersError(request, nodes);
    case "no-leader": {
      const answered = nodes.filter((node) => node.reachability.kind === "answered").length;
      return notAcceptedError(request, {
        code: answered * 2 > nodes.length ? "no-leader" : "no-quorum",
        reason: formatNodeReports(nodes),
        suggestions: [suggestRestart(request.connection, nodes), waitLonger],
      });
    }
    case "busy":
      return notAcceptedError(request, {
        code: "busy",
        reason: `the leader is overloaded: ${formatNodeReports(nodes)}`,
        suggestions: [waitLonger, "send fewer requests at a time"],
      });
    case "level-too-low":
      return notAcceptedError(request, {
        code: reason.kind,
        reason: `it needs feature level ${reason.level}, and the cluster has a lower one`,
        suggestions: [
          { purpose: "when all nodes run the new release", command: "cluster upgrade" },
        ],
      });
    case "refused":
      if (reason.refusal === "not-permitted") {
        return notAcceptedError(request, {
          code: "not-permitted",
          reason: "the key of this client permits only reads",
          suggestions: ["use a key that permits writes: --secret-file FILE"],
        });
      }
      return notAcceptedError(request, {
        code: "refused",
        reason: `a node rejected the request (${reason.refusal}); client and node versions probably differ`,
        suggestions: ["compare the output of rusty-boat --version here and on the nodes"],
      });
    default:
      return unreachable(reason);
  }
}

export function noNodeAnswersError(
  { connection, timeoutMs }: OperationScope,
  nodes: readonly NodeReport[],
): OperatorError {
  const needsSecret = nodes.some((node) => node.reachability.kind === "other-secret");
  return new OperatorError({
    code: "no-cluster",
    message: "no node answered",
    reason: `${formatNodeReports(nodes)}; timeout ${formatDuration(timeoutMs)}, nodes from ${connection.source}`,
    suggestions: [
      ...(connection.isLocalCluster ? [{ command: "cluster up" }] : []),
      ...(needsSecret ? ["pass the secret of the cluster: --secret-file FILE"] : []),
      "specify the nodes: --nodes HOST:PORT,…",
    ],
    exitCode: exitCodes.unreachable,
    effect: "nothing was done, a retry is safe",
  });
}

function notAcceptedError(request: FailedRequest, explanation: Explanation): OperatorError {
  const isRead = isReadOperation(request.operation);
  return new OperatorError({
    ...explanation,
    message: `${nameOf(request)} was not ${isRead ? "answered" : "accepted"}`,
    exitCode: exitCodes.notApplied,
    effect: `nothing was ${isRead ? "read" : "written"}, a retry is safe`,
  });
}

/** Suggests to restart the first node that is down, if it runs on this machine. */
function suggestRestart(connection: Connection, nodes: readonly NodeReport[]): Suggestion {
  const firstThat = (kind: "refused" | "silent"): NodeReport | undefined =>
    nodes.find(({ reachability }) => reachability.kind === kind);
  const id = (firstThat("refused") ?? firstThat("silent"))?.id ?? null;
  const canRestart = id !== null && connection.isLocalCluster;
  return { command: canRestart ? `cluster restart ${id}` : "client status" };
}

/** The error of a write that may or may not have been applied. */
export function unknownOutcomeError(
  request: FailedRequest,
  { reason, requestId, nodes }: Unknown,
): OperatorError {
  const id = requestId === null ? "?" : formatRequestId(requestId);
  switch (reason) {
    case "deadline":
      return noResponseError(request, nodes, requestId);
    case "session-expired":
      return outcomeExpiredError(
        request,
        id,
        `the session of request ${id} does not exist or has expired; an earlier attempt may have been applied`,
      );
    case "reply-deleted":
      return outcomeExpiredError(request, id, deletedReplyReason(id));
    default:
      return unreachable(reason);
  }
}

function noResponseError(
  request: FailedRequest,
  nodes: readonly NodeReport[],
  requestId: RequestId | null,
): OperatorError {
  const { timeoutMs, connection } = request;
  const signal = connection.interruptedBy();
  const time = signal === null ? `within ${formatDuration(timeoutMs)}` : `before ${signal}`;
  const common = {
    code: "outcome-unknown",
    message: `${nameOf(request)} may or may not have been applied`,
    reason: `it was sent, but no response arrived ${time}: ${formatNodeReports(nodes)}`,
    exitCode: exitCodes.outcomeUnknown,
  } as const;
  if (requestId === null) {
    const suggestions = [suggestRead(request)];
    return new OperatorError({ ...common, suggestions, effect: "the outcome is unknown" });
  }
  const id = formatRequestId(requestId);
  return new OperatorError({
    ...common,
    suggestions: [...suggestRetry(request, id), { command: `client outcome ${id}` }],
    requestId: id,
    effect: `the request id is ${id}; a retry with this id is applied at most once`,
  });
}

/** The same command line with the request id. The flags that select the cluster are added when the error is printed. */
function suggestRetry({ context }: FailedRequest, id: string): readonly Suggestion[] {
  const { commandLineFlags, positionals } = context.line;
  const { name: commandName, args } = context.line.command;
  if (!("request-id" in args)) return [];
  const given = [...commandLineFlags].flatMap(([name, value]) => {
    if (!(name in args) || name in writeArgs) return [];
    if (args[name]?.type === "boolean") return value === "true" ? [`--${name}`] : [];
    return [`--${name}=${shellQuote(value)}`];
  });
  const command = commandName.replace(/^rusty-boat /, "");
  return [{ command, args: positionals, flags: [...given, "--request-id", id] }];
}

/** The cluster no longer has the reply of the request. */
const outcomeExpiredError = (request: FailedRequest, id: string, reason: string): OperatorError =>
  new OperatorError({
    code: "outcome-expired",
    message: `${nameOf(request)} may or may not have been applied`,
    reason,
    suggestions: [suggestRead(request)],
    exitCode: exitCodes.outcomeUnknown,
    ...(id === "?" ? {} : { requestId: id }),
    effect: "the outcome cannot be determined any more; a retry with this request id has no effect",
  });

const deletedReplyReason = (id: string): string =>
  `the cluster no longer has the reply to request ${id}: the client has received it, or newer replies needed the space`;

/** A command that shows the current state of the key. */
const suggestRead = ({ operation }: FailedRequest): SuggestedCommand =>
  "key" in operation
    ? { command: "client get", args: [formatKey(operation.key)] }
    : { command: "client status" };

/** The error for a reply that is not the expected one. */
export function replyError(
  request: FailedRequest,
  requestId: RequestId | null,
  reply: Reply,
): OperatorError {
  const { operation } = request;
  const explanation = explainNegativeReply(request, reply);
  if (explanation !== null) {
    const isRead = isReadOperation(operation);
    return new OperatorError({
      ...explanation,
      message: `${nameOf(request)} ${isRead ? "found nothing" : "was not applied"}`,
      exitCode: exitCodes.negative,
      effect: isRead ? "nothing was read" : "nothing was written",
    });
  }
  const id = requestId === null ? "?" : formatRequestId(requestId);
  if (reply.kind === "revision-unavailable") return revisionError(request, reply.revision);
  const isCancelled = reply.kind === "done";
  return new OperatorError({
    code: isCancelled ? "cancelled" : "request-id-reused",
    message: `${nameOf(request)} was not applied`,
    reason: isCancelled
      ? `\`client outcome\` was called for request ${id} before it was applied, which cancelled it`
      : `request id ${id} belongs to another request that was already answered`,
    suggestions: ["send a new request: leave out --request-id"],
    exitCode: isCancelled ? exitCodes.negative : exitCodes.usage,
    effect: isCancelled
      ? "nothing was written, a new request is safe"
      : "nothing was written by this command",
  });
}

/** Why the operation had no effect. Null if the reply does not say so, or belongs to another operation. */
function explainNegativeReply(request: FailedRequest, reply: Reply): Explanation | null {
  const { operation } = request;
  const showValue =
    "key" in operation
      ? { purpose: "see the current value", ...suggestRead(request) }
      : { purpose: "see the current values", command: "client ls --values" };
  switch (reply.kind) {
    case "absent":
      if (!["get", "delete", "update"].includes(operation.kind)) return null;
      if (operation.kind === "get" && operation.revision !== noRevision) {
        return {
          code: "no-such-key",
          reason: `the key did not exist at revision ${operation.revision}`,
          suggestions: [{ command: "client history", args: [formatKey(operation.key)] }],
        };
      }
      return {
        code: "no-such-key",
        reason: "the key does not exist",
        suggestions: [{ command: "client ls" }],
      };
    case "condition-failed":
      return explainFailedCondition(operation, reply.revision, showValue);
    case "not-incremented":
    case "txn-refused": {
      if (operation.kind !== "incr" && operation.kind !== "txn") return null;
      const position =
        reply.kind === "txn-refused" ? `operation ${reply.operationIndex + 1}: ` : "";
      const reason = `${position}${operationProblems[reply.reason]}`;
      return { code: reply.reason, reason, suggestions: [showValue] };
    }
    case "transacted":
      if (operation.kind !== "txn" || !failedWithoutElse(operation, reply)) return null;
      return {
        code: "compare-failed",
        reason: "its comparison is false, and it has no else branch",
        suggestions: [
          'add an else branch to see the current value: (if … (put "k" "v") (get "k"))',
        ],
      };
    case "range-too-large":
      if (operation.kind !== "delete-range" && operation.kind !== "txn") return null;
      return {
        code: "too-many-keys",
        reason: explainRangeLimit(operation),
        suggestions: ["use smaller ranges: a longer prefix, --from or --to"],
      };
    case "lease-exists":
      return {
        code: "lease-exists",
        reason: `lease ${reply.lease} exists already`,
        suggestions: ["choose another id, or leave out --lease"],
      };
    case "lease-unknown":
      return {
        code: "no-such-lease",
        reason: `lease ${reply.lease} does not exist; it may have expired or been revoked`,
        suggestions: [{ command: "client lease ls" }, { command: "client lease grant 30s" }],
      };
    case "lease-limit":
      return reply.of === "leases"
        ? {
            code: "lease-limit",
            reason: `the cluster has the maximum of ${storeLimits.leasesMax} leases`,
            suggestions: ["revoke leases that are not needed"],
          }
        : {
            code: "lease-limit",
            reason: `the lease has the maximum of ${storeLimits.leaseKeysMax} keys, or of ${storeLimits.deletedKeyBytesMax >> 10} KiB of keys`,
            suggestions: ["use another lease"],
          };
    default:
      return null;
  }
}

function explainRangeLimit({ kind }: Operation): string {
  const { rangeKeysMax, deletedKeyBytesMax, txnRangeKeysMax } = storeLimits;
  const deletion = `delete at most ${rangeKeysMax} keys with ${deletedKeyBytesMax >> 10} KiB (without values)`;
  return kind === "txn"
    ? `the ranges of one transaction can contain at most ${txnRangeKeysMax} keys, and one delete-range can ${deletion}`
    : `one request can ${deletion}`;
}

function explainFailedCondition(
  operation: Operation,
  revision: number,
  showValue: Suggestion,
): Explanation | null {
  const state = revision === 0 ? "the key does not exist" : `the key has revision ${revision}`;
  const suggestions = [showValue];
  if (operation.kind === "cas") {
    const reason =
      revision === 0 ? state : `the value at revision ${revision} is not the expected one`;
    return { code: "compare-failed", reason, suggestions };
  }
  if (operation.kind !== "put" && operation.kind !== "update") return null;
  const reason = `${state}${formatCondition(operation.condition)}`;
  return { code: "condition-failed", reason, suggestions };
}

function formatCondition(condition: PutCondition): string {
  switch (condition.kind) {
    case "always":
      return "";
    case "absent":
      return ", but --if-absent requires that it does not exist";
    case "revision":
      return `, but --if-revision requires ${condition.revision}`;
    default:
      return unreachable(condition);
  }
}

const operationProblems: Readonly<Record<TxnRefusal, string>> = {
  "not-an-integer": "the value is not a decimal integer",
  "out-of-range": `the result would be outside -${Number.MAX_SAFE_INTEGER} to ${Number.MAX_SAFE_INTEGER}`,
  "reply-too-large": `a transaction can read at most ${storeLimits.txnReplyBytesMax} bytes`,
  "no-such-lease": "the lease does not exist; it may have expired or been revoked",
  "no-such-key": "the key does not exist",
};

/** Whether the comparison of a transaction without an else branch was false. */
export const failedWithoutElse = (
  { failure }: Extract<Operation, { kind: "txn" }>,
  reply: Reply,
): boolean =>
  reply.kind === "transacted" &&
  reply.branch === "else" &&
  failure.length === 0 &&
  reply.replies.length === 0;

/** The revision cannot be read, or the next page of a list cannot be read any more. */
function revisionError(request: FailedRequest, revision: number): OperatorError {
  const { operation } = request;
  const isNextPage = operation.kind === "list" && operation.after !== "";
  return new OperatorError({
    code: "revision-unavailable",
    message: isNextPage ? `${nameOf(request)} is incomplete` : `${nameOf(request)} failed`,
    reason: `revision ${revision} is compacted, or the node has not applied it yet`,
    suggestions: isNextPage
      ? [
          "try again, or list fewer keys: use a longer prefix, --from or --to",
          "read each page in its latest state: --latest",
        ]
      : [
          operation.kind === "compact"
            ? "use a revision between the last compacted one and the current one"
            : "use another revision, or read the current one: leave out --at",
        ],
    exitCode: exitCodes.negative,
    effect: isNextPage
      ? "the keys that were printed are the start of the list at that revision"
      : "nothing was done",
  });
}

export const isRevisionUnavailable = (error: unknown): error is OperatorError =>
  error instanceof OperatorError && error.details.code === "revision-unavailable";

const suggestions: Readonly<Record<InvalidOperationReason, string>> = {
  "key-empty": "pass a key that is not empty",
  "key-too-long": "use a shorter key",
  "value-too-long": "split the value over several keys",
  "count-out-of-range": "use a smaller increment",
  "number-out-of-range": "use a number that a command has printed",
  "not-in-transaction": 'use a comparison: (if (absent "k") (put "k" "v"))',
  "transaction-too-large":
    "split it into several transactions, if they need not be atomic together",
  "limit-out-of-range": "continue the list after its last key",
  "too-many-leases": "renew the leases in several requests",
  "ttl-out-of-range": "use another TTL, like 30s",
};

/** The error for an operation that every node would reject. */
export function invalidOperationError(
  problem: InvalidOperationReason,
  operation: Operation,
): OperatorError {
  const reason = invalidOperationReasons[problem];
  const size = actualSize(problem, operation);
  return usageError({
    code: problem,
    message: `${describeOperation(operation)} is invalid`,
    reason: size === null ? reason : `${reason}; this one has ${size}`,
    suggestions: [suggestions[problem]],
  });
}

function actualSize(problem: InvalidOperationReason, operation: Operation): number | null {
  if (problem === "key-too-long" && "key" in operation) return operation.key.length;
  if (problem !== "value-too-long") return null;
  if (operation.kind === "put") return operation.value.length;
  return operation.kind === "cas" ? operation.expected.length + operation.value.length : null;
}
