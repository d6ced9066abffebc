/**
 * Pairs each operation with its *result*, the reply that it gets if it succeeds. Any other reply says
 * why the store declined the operation, for example that a key is absent or a revision is compacted.
 */
import type { Operation, ReadOperation, Reply } from "./command.ts";
import { type AppliedReplyKind, appliedRepliesOf, isReadOperation } from "./declarations.ts";
import type { QueueQuery } from "./queues/queue-operations.ts";

const readResults = {
  get: "found",
  list: "listed",
  count: "counted",
  history: "history",
  sizes: "sizes-listed",
  leases: "leases-listed",
  "lease-keys": "lease-keys-listed",
  "access-read": "access",
  identity: "identity",
  time: "time",
  "cache-check": "cache-checked",
} as const satisfies Record<Exclude<ReadOperation, QueueQuery>["kind"], Reply["kind"]>;

const queryResults = {
  usage: "queues-measured",
  groups: "groups-listed",
  "sized-groups": "groups-measured",
  "largest-groups": "groups-measured",
  suspects: "suspects-listed",
  waiting: "listed",
  delayed: "listed",
  failed: "listed",
  "first-keys": "listed",
  job: "jobs-listed",
  counts: "jobs-counted",
  summary: "queue-summarized",
  "waiting-jobs": "jobs-listed",
  "delayed-jobs": "jobs-listed",
  "running-jobs": "jobs-listed",
  "failed-jobs": "jobs-listed",
  "completed-jobs": "jobs-listed",
} as const satisfies Record<QueueQuery["topic"], Reply["kind"]>;

type ResultKind<Sent extends Operation> = Sent extends QueueQuery
  ? (typeof queryResults)[Sent["topic"]]
  : Sent["kind"] extends keyof typeof readResults
    ? (typeof readResults)[Sent["kind"]]
    : AppliedReplyKind<Sent["kind"]>;

export type ReplyOf<Kind> = Extract<Reply, { readonly kind: Kind }>;
export type ResultOf<Sent extends Operation> = ReplyOf<ResultKind<Sent>>;

export function isResultOf(operation: Operation, { kind }: Reply): boolean {
  if (!isReadOperation(operation)) return appliedRepliesOf(operation).includes(kind);
  if (operation.kind === "queue-query") return kind === queryResults[operation.topic];
  return kind === readResults[operation.kind];
}
