/**
 * Sends the store operations that query and sweep a queue's jobs
 * (operations/queues/queue-operations.ts). All keys here are binary strings.
 */

import { noRevision } from "../base/ids.ts";
import { outpacedText, type RemovalRequests, sweepOperation } from "../connection/queue-removal.ts";
import type { QueueQuery, SweepStep, SweptReply } from "../operations/queues/queue-operations.ts";
import type { ResultOf } from "../operations/results.ts";
import { withStack } from "./call-stack.ts";
import type { CallOptions, Requests } from "./calls.ts";
import { BoatError, replyError } from "./errors.ts";
import { reader } from "./reads.ts";

/** @internal */
export type QueryReply<Topic extends QueueQuery["topic"]> = ResultOf<QueueQuery & { topic: Topic }>;

/** @internal */
export type Query<Topic extends QueueQuery["topic"]> = Pick<QueueQuery, "prefix" | "limit"> & {
  readonly topic: Topic;
  readonly group?: string | undefined;
  readonly after?: string;
} & Pick<QueueQuery, "revision" | "id">;

/** @internal */
export function queryQueue<Topic extends QueueQuery["topic"]>(
  calls: Requests,
  { topic, prefix, limit, group = "", after = "", ...optionalFields }: Query<Topic>,
  options: CallOptions,
): Promise<QueryReply<Topic>> {
  const query: QueueQuery & { topic: Topic } = {
    kind: "queue-query",
    topic,
    prefix,
    group,
    after,
    limit,
    ...optionalFields,
  };
  return reader(calls, options)(query);
}

/** @internal */
export async function sweepQueue(calls: Requests, step: SweepStep): Promise<SweptReply> {
  const operation = sweepOperation(step);
  const { reply } = await withStack(calls.send(operation, {}));
  const result = reply.kind === "transacted" ? reply.replies[0] : undefined;
  if (result?.kind !== "swept") throw replyError(reply, operation);
  return result;
}

/**
 * @internal Thrown when a queue cannot be removed because producers keep adding jobs. To
 * applications, it looks like a plain BoatError.
 */
export class OutpacedError extends BoatError {}

/** @internal */
export const removalRequests = (calls: Requests): RemovalRequests => ({
  sweep: (step) => sweepQueue(calls, step),
  deleteKey: (key) => withStack(calls.send({ kind: "delete", key }, {})),
  count: async (prefix) => {
    const range = { prefix, from: "", to: "", after: "", revision: noRevision };
    return (await reader(calls, {})({ kind: "count", ...range })).keys;
  },
  outpacedError: () => new OutpacedError(outpacedText, { code: "conflict", applied: "no" }),
});
