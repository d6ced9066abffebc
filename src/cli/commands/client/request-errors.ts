/**
 * Builds the errors for failed requests. A request counts as failed in any of these cases:
 *
 * - It was rejected.
 * - Its outcome is unknown.
 * - The store's reply is negative, for example because a condition failed.
 * - The reply belongs to an earlier request that used the same request ID.
 */

import { unreachable } from "../../../base/assert.ts";
import type { SuggestedCommand } from "../../../base/command-line.ts";
import { formatDuration } from "../../../base/duration.ts";
import { exitCodes, OperatorError, type Suggestion } from "../../../base/error.ts";
import type { KnownErrorCode } from "../../../base/error-codes.ts";
import { noRevision } from "../../../base/ids.ts";
import {
  cacheAdvice,
  classifyReply,
  classifyResult,
  errorTable,
  explainInvalid,
  type Failure,
  hasFailedNode,
} from "../../../client/failure.ts";
import {
  formatRequestId,
  type NodeReport,
  type RequestId,
  type RequestResult,
} from "../../../client/request.ts";
import { type Failed, toFailed } from "../../../connection/connection.ts";
import { isCacheKey } from "../../../operations/cache-keys.ts";
import type { Operation, PutCondition, Reply } from "../../../operations/command.ts";
import { isReadOperation } from "../../../operations/declarations.ts";
import type { InvalidOperationReason } from "../../../operations/validation.ts";
import { udpAdvice } from "../../args/target.ts";
import { usageError } from "../../args/usage-errors.ts";
import { describeOperation, formatKey } from "../../output/format-values.ts";
import type { CommandConnection } from "./connection.ts";
import type { OperationScope } from "./context.ts";
import { type OperationRequest, writeArgs } from "./context.ts";

type FailedRequest = OperationRequest & OperationScope;

type Rejected = Extract<RequestResult, { kind: "rejected" }>;

type Explanation = {
  readonly code: KnownErrorCode;
  readonly reason: string;
  readonly suggestions: readonly Suggestion[];
};

export const nameOf = ({ name, operation }: OperationRequest): string =>
  name ?? describeOperation(operation);

export const rejectedError = (request: FailedRequest, result: Rejected): OperatorError =>
  requestError(request, toFailed(result, request.operation));

/** Creates the error for a request that received no reply from the store. */
export function requestError(request: FailedRequest, failed: Failed): OperatorError {
  const { failure, nodes, requestId } = failed;
  const waitLonger = suggestWaiting(request);
  const notAccepted = (...suggestions: readonly Suggestion[]): OperatorError =>
    notAcceptedError(request, failure, suggestions);
  const { kind, advice = "" } = failure;
  switch (kind) {
    case "invalid":
      return invalidOperationError(
        failure.commandLine as InvalidOperationReason,
        request.operation,
      );
    case "unreachable":
      return noNodeAnswersError(request, nodes);
    case "no-leader":
    case "no-quorum":
      return notAccepted(suggestRestart(request.connection, nodes), waitLonger);
    case "leader-unreachable":
      // All nodes of a local cluster are within reach, so its leader must have stopped.
      return request.connection.isLocalCluster
        ? notAccepted(suggestRestart(request.connection, nodes), waitLonger)
        : notAccepted(advice, { command: "client status" });
    case "split":
      return notAccepted(advice, { command: "cluster status" });
    case "no-answer":
      return notAccepted(waitLonger, { command: "cluster doctor" });
    case "busy":
      return notAccepted(waitLonger, advice);
    case "level-too-low":
      return notAccepted({
        purpose: "once all nodes run the new release",
        command: "cluster upgrade",
      });
    case "not-permitted":
      return notAccepted(`${advice}: --secret-file FILE`);
    case "denied":
      return notAccepted({
        purpose: "as an operator, check the key's permissions",
        command: "cluster key list",
      });
    case "refused":
    case "overwritten":
    case "store-replaced":
      return notAccepted(advice);
    case "outcome-unknown":
      return noResponseError(request, failure, requestId);
    case "outcome-expired":
      return outcomeExpiredError(request, failure, requestId);
    default:
      return unreachable(kind);
  }
}

const suggestWaiting = ({ timeoutMs }: OperationScope): string =>
  `wait longer: --timeout ${formatDuration(Math.max(1000, timeoutMs * 2))}`;

/** Converts a `Failure` to the code, exit code and reason of a command-line error. */
const detailsOf = ({ commandLine, exitCode, reason }: Failure) => ({
  code: commandLine,
  exitCode,
  reason,
});

export function noNodeAnswersError(
  scope: OperationScope,
  nodes: readonly NodeReport[],
): OperatorError {
  const { connection, timeoutMs } = scope;
  const failure = classifyResult({ kind: "rejected", reason: { kind: "unreachable" }, nodes });
  const needsSecret = nodes.some((node) => node.reachability.kind === "other-secret");
  const isLocal = connection.isLocalCluster || connection.isDefaultAddress === true;
  const isFoundByFolder = connection.isLocalCluster || connection.embeddedAdvice != null;
  const tunnelAdvice = isFoundByFolder || needsSecret ? [] : [udpAdvice];
  return new OperatorError({
    ...detailsOf(failure),
    message: "no node answered",
    reason: `${failure.reason}; timeout ${formatDuration(timeoutMs)}, nodes from ${connection.source}`,
    suggestions: hasFailedNode(nodes)
      ? ((needsSecret ? null : connection.embeddedAdvice) ?? [
          ...(needsSecret
            ? [failure.advice ?? "pass the cluster secret: --secret-file FILE"]
            : isLocal
              ? [{ command: "cluster up" }]
              : []),
          "specify the nodes: --nodes HOST:PORT,…",
          ...tunnelAdvice,
        ])
      : [suggestWaiting(scope), ...tunnelAdvice],
    effect: "nothing was done, a retry is safe",
  });
}

function notAcceptedError(
  request: FailedRequest,
  failure: Failed["failure"],
  suggestions: readonly Suggestion[],
): OperatorError {
  const isRead = isReadOperation(request.operation);
  const details = { ...detailsOf(failure), suggestions };
  if (failure.kind === "denied" || failure.kind === "not-permitted")
    return new OperatorError({
      ...details,
      message: `${nameOf(request)} is not permitted`,
      effect: "nothing was changed",
    });
  return new OperatorError({
    ...details,
    message: `${nameOf(request)} was not ${isRead ? "answered" : "accepted"}`,
    effect: `nothing was ${isRead ? "read" : "written"}, a retry is safe`,
  });
}

/**
 * Returns a suggestion for dealing with nodes that are down. For a cluster on this machine, the
 * suggestion is to restart one of those nodes. For any other cluster, the suggestion is to run
 * `client status`.
 */
function suggestRestart(connection: CommandConnection, nodes: readonly NodeReport[]): Suggestion {
  const firstThat = (kind: "refused" | "silent"): NodeReport | undefined =>
    nodes.find(({ reachability }) => reachability.kind === kind);
  const id = (firstThat("refused") ?? firstThat("silent"))?.id ?? null;
  const canRestart = id !== null && connection.isLocalCluster;
  return { command: canRestart ? `cluster restart ${id}` : "client status" };
}

/**
 * Creates the error for a write that received no response, and so may or may not have been applied.
 */
function noResponseError(
  request: FailedRequest,
  failure: Failure,
  requestId: RequestId | null,
): OperatorError {
  const { timeoutMs, connection } = request;
  const signal = connection.interruptedBy();
  const time = signal === null ? `within ${formatDuration(timeoutMs)}` : `before ${signal}`;
  const common = {
    ...detailsOf(failure),
    message: `${nameOf(request)} may or may not have been applied`,
    reason: `it was sent, but no response arrived ${time}: ${failure.reason}`,
  };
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

/**
 * Suggests running the failed command again with `--request-id`. Returns no suggestion if the
 * command does not accept that flag. The cluster selection flags are added later, when the error is
 * printed.
 */
function suggestRetry({ context }: FailedRequest, id: string): readonly Suggestion[] {
  const { commandLineFlags, positionals } = context.line;
  const { name: commandName, args } = context.line.command;
  if (!("request-id" in args)) return [];
  const given = [...commandLineFlags].flatMap(([name, value]): [string, string | true][] => {
    if (!(name in args) || name in writeArgs) return [];
    if (args[name]?.type === "boolean") return value === "true" ? [[name, true]] : [];
    return [[name, value]];
  });
  const command = commandName.replace(/^rusty-boat /, "");
  return [
    { command, args: positionals, options: { ...Object.fromEntries(given), "request-id": id } },
  ];
}

/**
 * Creates the error for a request whose outcome is unknown because the cluster has discarded its
 * reply.
 */
const outcomeExpiredError = (
  request: FailedRequest,
  failure: Failure,
  id: RequestId | null,
): OperatorError =>
  new OperatorError({
    ...detailsOf(failure),
    message: `${nameOf(request)} may or may not have been applied`,
    suggestions: [suggestRead(request)],
    ...(id === null ? {} : { requestId: formatRequestId(id) }),
    effect: "the outcome can no longer be determined; a retry with this request id has no effect",
  });

/**
 * Suggests a command that shows the current state of the request's key, or `client status` if the
 * request has no key.
 */
const suggestRead = ({ operation }: FailedRequest): SuggestedCommand =>
  "key" in operation
    ? { command: "client get", args: [formatKey(operation.key)] }
    : { command: "client status" };

/** Creates the error for a reply other than the expected one. */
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
      effect: isRead ? "nothing was read" : effectOfRefusedWrite(operation, reply),
    });
  }
  const id = requestId === null ? "?" : formatRequestId(requestId);
  if (reply.kind === "revision-unavailable") return revisionError(request, classifyReply(reply));
  const isCancelled = reply.kind === "done";
  return new OperatorError({
    code: isCancelled ? errorTable.done.commandLine : "request-id-reused",
    message: `${nameOf(request)} was not applied`,
    reason: isCancelled
      ? `request ${id} was cancelled before it was applied, either by \`client outcome\` or because a node rejected it`
      : `request id ${id} belongs to another request that was already answered`,
    suggestions: ["send a new request: omit --request-id"],
    exitCode: isCancelled ? exitCodes.negative : exitCodes.usage,
    effect: isCancelled
      ? "nothing was written, a new request is safe"
      : "nothing was written by this command",
  });
}

/**
 * Explains a negative reply, such as a failed condition or a missing key. Returns null if the reply
 * is not negative or belongs to a different operation.
 */
function explainNegativeReply(request: FailedRequest, reply: Reply): Explanation | null {
  const { operation } = request;
  const showValue =
    "key" in operation
      ? { purpose: "see the current value", ...suggestRead(request) }
      : { purpose: "see the current values", command: "client ls --values" };
  const { commandLine: code, reason, advice } = classifyReply(reply, operation);
  const suggest = (...suggestions: readonly Suggestion[]): Explanation => ({
    code,
    reason,
    suggestions,
  });
  switch (reply.kind) {
    case "absent":
      if (!["get", "delete", "update"].includes(operation.kind)) return null;
      if (operation.kind === "get" && operation.revision !== noRevision) {
        return {
          ...suggest({ command: "client history", args: [formatKey(operation.key)] }),
          reason: `the key did not exist at revision ${operation.revision}`,
        };
      }
      return suggest({ command: "client ls" });
    case "condition-failed":
      return explainFailedCondition(operation, reply.revision, suggest(showValue));
    case "not-incremented":
    case "txn-refused":
      if (code === "group-full") return suggest(advice!);
      return operation.kind === "incr" || operation.kind === "txn" ? suggest(showValue) : null;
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
      return suggest(`${advice}: a longer prefix, --from or --to`);
    case "lease-exists":
      return suggest("choose another id, or omit --lease");
    case "lease-unknown":
      return suggest({ command: "client lease ls" }, { command: "client lease grant 30s" });
    case "store-full":
      if (reply.resource === "named-key" || reply.resource === "rate-limits")
        return suggest(`${advice}`);
      return suggest(
        { purpose: "see which node sets the quota", command: "cluster doctor" },
        { purpose: "see which prefixes use the most space", command: "client du" },
        { purpose: "delete keys so that writes can resume", command: "client del --prefix PREFIX" },
        ...(reply.resource === "memory" ? ["raise --memory-max on that node"] : []),
        cacheAdvice,
      );
    case "lease-limit":
      return suggest(
        reply.of === "leases" ? "revoke leases that are not needed" : "use another lease",
      );
    default:
      return null;
  }
}

/** The store deletes a cache entry whose new value does not fit, because the old one is stale. */
const effectOfRefusedWrite = (operation: Operation, reply: Reply): string =>
  reply.kind === "store-full" && operation.kind === "put" && isCacheKey(operation.key)
    ? "the value was not written, and a cache entry loses its old value"
    : "nothing was written";

function explainFailedCondition(
  operation: Operation,
  revision: number,
  state: Explanation,
): Explanation | null {
  if (operation.kind === "cas") {
    const reason =
      revision === 0 ? state.reason : `the value at revision ${revision} is not the expected one`;
    return { ...state, code: "compare-failed", reason };
  }
  if (operation.kind !== "put" && operation.kind !== "update") return null;
  return { ...state, reason: `${state.reason}${formatCondition(operation.condition)}` };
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

/** Returns whether a transaction's comparison was false and there was no else branch to run. */
export const failedWithoutElse = (
  { failure }: Extract<Operation, { kind: "txn" }>,
  reply: Reply,
): boolean =>
  reply.kind === "transacted" &&
  reply.branch === "else" &&
  failure.length === 0 &&
  reply.replies.length === 0;

/**
 * Creates the error for a request whose revision is unavailable. This includes a paginated list
 * whose revision was compacted between two pages.
 */
function revisionError(request: FailedRequest, failure: Failure): OperatorError {
  const { operation } = request;
  const isNextPage = operation.kind === "list" && operation.after !== "";
  return new OperatorError({
    ...detailsOf(failure),
    message: isNextPage ? `${nameOf(request)} is incomplete` : `${nameOf(request)} failed`,
    suggestions: isNextPage
      ? [
          "try again, or list fewer keys with a longer prefix, --from or --to",
          "read each page at the latest revision: --latest",
        ]
      : [
          operation.kind === "compact"
            ? "use a revision between the last compacted one and the current one"
            : "use another revision, or omit --at to read the current one",
        ],
    effect: isNextPage
      ? "the keys that were printed are the start of the list at that revision"
      : "nothing was done",
  });
}

export const isRevisionUnavailable = (error: unknown): error is OperatorError =>
  error instanceof OperatorError && error.details.code === "revision-unavailable";

const suggestions: Readonly<Record<InvalidOperationReason, string>> = {
  "key-empty": "pass a non-empty key",
  "key-too-long": "use a shorter key",
  "value-too-long": "split the value over several keys",
  "request-too-large": "use shorter keys or values",
  "count-out-of-range": "use a smaller increment",
  "number-out-of-range": "use a number printed by an earlier command",
  "not-in-transaction": 'use a comparison: (if (absent "k") (put "k" "v"))',
  "transaction-too-large": "split it into several transactions, if it does not have to be atomic",
  "limit-out-of-range": "continue the list after its last key",
  "invalid-access": "use fewer or shorter prefixes, and end each with /",
  "invalid-queue-step": "use `client queue` or the library's queue API",
  "invalid-restore": "use a shorter path or URL for the backup",
  "too-many-leases": "renew the leases in several requests",
  "ttl-out-of-range": "use another TTL, like 30s",
};

/** Creates the error for an invalid operation, which every node would reject. */
export function invalidOperationError(
  problem: InvalidOperationReason,
  operation: Operation,
): OperatorError {
  return usageError({
    code: problem,
    message: `${describeOperation(operation)} is invalid`,
    reason: explainInvalid(problem, operation).reason,
    suggestions: [suggestions[problem]],
  });
}
