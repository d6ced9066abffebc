/**
 * Converts client requests into a history for the linearizability checker, which does not look at
 * the log. The history covers only single-key operations, and omits stale reads and lists.
 */

import { unreachable } from "../../../../src/base/assert.ts";
import { toBinaryString } from "../../../../src/base/bytes.ts";
import { crc32 } from "../../../../src/base/checksum.ts";
import { noRevision } from "../../../../src/base/ids.ts";
import { isCacheKey } from "../../../../src/operations/cache-keys.ts";
import type { Operation, Reply } from "../../../../src/operations/command.ts";
import { isInRange } from "../../../../src/operations/command.ts";
import { parseQueueKey } from "../../../../src/operations/queues/queue-keys.ts";
import type {
  HistoryOperation,
  RegisterAction,
  RegisterOperation,
} from "../linearizability/model.ts";
import type { RequestRecord } from "./oracle.ts";

export function toHistory(requests: readonly RequestRecord[]): readonly HistoryOperation[] {
  const history: HistoryOperation[] = [];
  const operations = requests.flatMap(({ operation }) => withNested(operation));
  const leased = new Set(
    operations.flatMap((one) =>
      one.kind === "update" || (one.kind === "put" && one.expiry !== null) ? [one.key] : [],
    ),
  );
  const incremented = new Set(operations.flatMap((one) => (one.kind === "incr" ? [one.key] : [])));
  const deletedRanges = operations.filter((one) => one.kind === "delete-range");
  for (const request of requests) {
    const { outcome, client, startedAt, completedAt } = request;
    if (outcome === "rejected") continue;
    const returned = outcome === "committed" ? completedAt : null;
    for (const operation of toRegisterOperations(request)) {
      const { key } = operation;
      // A register cannot be incremented. The oracle checks these keys against the model.
      if (incremented.has(key)) continue;
      // A register cannot be evicted. The oracle checks the reads of cache entries against the model.
      if (isCacheKey(key)) continue;
      // The same holds for a completed job, whose data the store can drop.
      if (parseQueueKey(key)?.kind === "id") continue;
      // The register model cannot represent a lease, which may delete its keys at any time, or a
      // range delete, which removes many keys together.
      if (leased.has(key) || deletedRanges.some((range) => isInRange(range, key))) continue;
      history.push({ process: client, operation, called: startedAt, returned });
    }
  }
  return history;
}

/** Returns the operation, followed by all nested operations if it is a transaction. */
const withNested = (operation: Operation): readonly Operation[] =>
  operation.kind === "txn"
    ? [operation, ...[...operation.success, ...operation.failure].flatMap(withNested)]
    : [operation];

/**
 * Converts a request into operations on single keys. The steps of a transaction become separate
 * operations, because the oracle already checks their atomicity against the log.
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
    case "cache-check":
    case "tagged-put":
    case "publish":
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

/**
 * Returns the writes that a transaction applied. Reads are omitted because they may return a value
 * that the same transaction wrote.
 */
const appliedSteps = (
  { success, failure }: Extract<Operation, { kind: "txn" }>,
  { branch, replies }: Extract<Reply, { kind: "transacted" }>,
): readonly RegisterOperation[] =>
  (branch === "then" ? success : failure).flatMap((step, at) => {
    const reply = replies[at];
    if (step.kind === "txn" && reply?.kind === "transacted") return appliedSteps(step, reply);
    return step.kind === "delete" && reply?.kind === "absent" ? [] : writeOfStep(step);
  });

/** Returns a short string that identifies a value. This is enough because values are unique. */
const valueId = (value: Uint8Array): string =>
  value.length <= 64 ? toBinaryString(value) : `${value.length} bytes ${crc32(value)}`;

export type SingleKeyOperation = Extract<Operation, { kind: "get" | "put" | "cas" | "delete" }>;

/**
 * Converts an operation and its reply into an action of the register model. `reply` is null if the
 * outcome is unknown. Returns null if the result reveals nothing about the register.
 */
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
      // The register model has no revisions, so it learns nothing from a write whose revision
      // condition failed.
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
