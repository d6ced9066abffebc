/**
 * Converts client requests into a history for the linearizability checker, which knows nothing
 * about the log. It covers single keys; stale reads and lists are left out.
 */
import { unreachable } from "../../../src/base/assert.ts";
import { toBinaryString } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/checksum.ts";
import { noRevision } from "../../../src/base/ids.ts";
import type { Operation, Reply } from "../../../src/store/operations/command.ts";
import { isInRange } from "../../../src/store/operations/command.ts";
import type {
  HistoryOperation,
  RegisterAction,
  RegisterOperation,
} from "../linearizability/model.ts";
import { incrKeyPrefix } from "../workload/request-generator.ts";
import type { RequestRecord } from "./oracle.ts";

export function toHistory(requests: readonly RequestRecord[]): readonly HistoryOperation[] {
  const history: HistoryOperation[] = [];
  const operations = requests.flatMap(({ operation }) => withNested(operation));
  const leased = new Set(
    operations.flatMap((one) =>
      one.kind === "update" || (one.kind === "put" && one.expiry !== null) ? [one.key] : [],
    ),
  );
  const deletedRanges = operations.filter((one) => one.kind === "delete-range");
  for (const request of requests) {
    const { outcome, client, startedAt, completedAt } = request;
    if (outcome === "rejected") continue;
    const returned = outcome === "committed" ? completedAt : null;
    for (const operation of toRegisterOperations(request)) {
      const { key } = operation;
      if (key.startsWith(incrKeyPrefix)) continue;
      // A lease can delete its keys at any time, which the register model does not support. A range
      // deletes many keys at once.
      if (leased.has(key) || deletedRanges.some((range) => isInRange(range, key))) continue;
      history.push({ process: client, operation, called: startedAt, returned });
    }
  }
  return history;
}

/** The operation and, if it is a transaction, all operations in it. */
const withNested = (operation: Operation): readonly Operation[] =>
  operation.kind === "txn"
    ? [operation, ...[...operation.success, ...operation.failure].flatMap(withNested)]
    : [operation];

/**
 * Treats the operations of a transaction as separate ones. The oracle checks from the log that they
 * are atomic.
 */
function toRegisterOperations(request: RequestRecord): readonly RegisterOperation[] {
  const { operation, reply } = request;
  switch (operation.kind) {
    case "access":
    case "access-read":
    case "noop":
    case "compact":
    case "jump":
    case "abort":
    case "keep-history":
    case "identity":
    case "time":
    case "restore-begin":
    case "restore-end":
    case "schedule":
    case "take":
    case "admit":
    case "delete-range":
    case "list":
    case "count":
    case "sizes":
    case "sweep":
    case "queue-query":
    case "history":
    case "incr":
    case "update":
    case "lease-grant":
    case "lease-revoke":
    case "lease-keep-alive":
    case "leases-keep-alive":
    case "lease-keys":
    case "leases":
      return [];
    case "txn": {
      // If the outcome is unknown, any write of either branch may have happened.
      if (request.outcome !== "committed") return withNested(operation).flatMap(writeOfStep);
      return reply?.kind === "transacted" ? appliedSteps(operation, reply) : [];
    }
    default: {
      if (request.consistency === "stale") return [];
      const action = toRegisterAction(operation, reply);
      return action === null ? [] : [{ key: operation.key, action }];
    }
  }
}

function writeOfStep(step: Operation): readonly RegisterOperation[] {
  if (step.kind === "put")
    return [{ key: step.key, action: { kind: "write", value: valueId(step.value) } }];
  if (step.kind !== "delete") return [];
  return [{ key: step.key, action: { kind: "delete", outcome: "unknown" } }];
}

/** Reads in a transaction are left out: they may return a value written by the same transaction. */
const appliedSteps = (
  { success, failure }: Extract<Operation, { kind: "txn" }>,
  { branch, replies }: Extract<Reply, { kind: "transacted" }>,
): readonly RegisterOperation[] =>
  (branch === "then" ? success : failure).flatMap((step, at) => {
    const reply = replies[at];
    if (step.kind === "txn" && reply?.kind === "transacted") return appliedSteps(step, reply);
    return step.kind === "delete" && reply?.kind === "absent" ? [] : writeOfStep(step);
  });

/** Values are unique, so a short identifier is enough. */
const valueId = (value: Uint8Array): string =>
  value.length <= 64 ? toBinaryString(value) : `${value.length} bytes ${crc32(value)}`;

export type SingleKeyOperation = Extract<Operation, { kind: "get" | "put" | "cas" | "delete" }>;

/** `reply` is null if the outcome is unknown. Returns null if the result gives no information. */
export function toRegisterAction(
  operation: SingleKeyOperation,
  reply: Reply | null,
): RegisterAction | null {
  if (reply?.kind === "store-full") return null;
  switch (operation.kind) {
    case "get":
      if (reply === null || operation.revision !== noRevision) return null;
      return { kind: "read", value: reply.kind === "found" ? valueId(reply.value) : null };
    case "put": {
      const value = valueId(operation.value);
      if (operation.condition.kind === "absent")
        return { kind: "cas", from: null, to: value, outcome: casOutcome(reply) };
      // The register model has no revisions, so a write rejected because of one gives no
      // information.
      return reply?.kind === "condition-failed" ? null : { kind: "write", value };
    }
    case "cas": {
      const [from, to] = [valueId(operation.expected), valueId(operation.value)];
      return { kind: "cas", from, to, outcome: casOutcome(reply) };
    }
    case "delete":
      if (reply === null) return { kind: "delete", outcome: "unknown" };
      return { kind: "delete", outcome: reply.kind === "absent" ? "absent" : "deleted" };
    default:
      return unreachable(operation);
  }
}

function casOutcome(reply: Reply | null): "done" | "refused" | "unknown" {
  if (reply === null) return "unknown";
  return reply.kind === "written" ? "done" : "refused";
}
