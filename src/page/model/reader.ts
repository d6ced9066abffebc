/** Helpers that the views use to read from the store. */

import { noRevision } from "../../base/ids.ts";
import { requestResult } from "../../connection/request-result.ts";
import { replyError } from "../../library/errors.ts";
import {
  type HistoryItem,
  type KeyRange,
  type ListOperation,
  listAllKeys,
  type Operation,
  type ReadOperation,
  type Reply,
} from "../../operations/command.ts";
import type { ReplyOf, ResultOf } from "../../operations/results.ts";

/** Performs one read operation. Throws if no node responds or the caller has canceled the read. */
export type Read = (operation: ReadOperation) => Promise<Reply>;

/**
 * Sends an operation, and returns its result or a reply of one of the `accepted` kinds. Otherwise
 * throws the corresponding library error.
 */
export const request = <Sent extends Operation, Kind extends Reply["kind"] = never>(
  send: (operation: NoInfer<Sent>) => Promise<Reply>,
  operation: Sent,
  ...accepted: readonly Kind[]
): Promise<ResultOf<Sent> | ReplyOf<Kind>> =>
  requestResult(send, operation, (reply) => {
    if (!accepted.includes(reply.kind as Kind)) throw replyError(reply);
    return reply as ReplyOf<Kind>;
  });

export const listPage = (
  read: Read,
  fields: Partial<ListOperation>,
): Promise<ResultOf<ListOperation>> => request(read, { ...listAllKeys, ...fields });

/** Returns a key's latest version, which can be its deletion, or undefined if it has no history. */
export async function readLatestVersion(read: Read, key: string): Promise<HistoryItem | undefined> {
  return (await request(read, { kind: "history", key, before: noRevision, limit: 1 })).items[0];
}

/**
 * Counts the keys in a range. The nodes can compute the count without scanning the keys. Returns
 * null if the count would take more than one request.
 */
export async function countKeys(read: Read, range: Partial<KeyRange>): Promise<number | null> {
  const { prefix, from, to, after, revision } = { ...listAllKeys, ...range };
  const operation = { kind: "count", prefix, from, to, after, revision } as const;
  const page = await request(read, operation);
  return page.continueAfter === null ? page.keys : null;
}
