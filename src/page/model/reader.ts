/**
 * Helpers that the views use to read from the store and check that each reply has the expected
 * kind.
 */
import { noRevision } from "../../base/ids.ts";
import { replyError } from "../../library/errors.ts";
import {
  type HistoryItem,
  type KeyRange,
  type ListOperation,
  listAllKeys,
  type ReadOperation,
  type Reply,
} from "../../operations/command.ts";

/** Performs one read operation. Throws if no node responds or the caller has canceled the read. */
export type Read = (operation: ReadOperation) => Promise<Reply>;

export type ReplyOf<Kind extends Reply["kind"]> = Extract<Reply, { readonly kind: Kind }>;

/**
 * Returns `reply` if it has one of the expected kinds. Otherwise throws the corresponding library
 * error.
 */
export function expectReply<Kind extends Reply["kind"]>(
  reply: Reply,
  ...kinds: readonly Kind[]
): ReplyOf<Kind> {
  if (!kinds.includes(reply.kind as Kind)) throw replyError(reply);
  return reply as ReplyOf<Kind>;
}

export const listPage = async (
  read: Read,
  fields: Partial<ListOperation>,
): Promise<ReplyOf<"listed">> => expectReply(await read({ ...listAllKeys, ...fields }), "listed");

/** Returns a key's latest version, which can be its deletion, or undefined if it has no history. */
export async function readLatestVersion(read: Read, key: string): Promise<HistoryItem | undefined> {
  const reply = await read({ kind: "history", key, before: noRevision, limit: 1 });
  return expectReply(reply, "history").items[0];
}

/**
 * Counts the keys in a range. The nodes can compute the count without scanning the keys. Returns
 * null if the count would take more than one request.
 */
export async function countKeys(read: Read, range: Partial<KeyRange>): Promise<number | null> {
  const { prefix, from, to, after, revision } = { ...listAllKeys, ...range };
  const operation = { kind: "count", prefix, from, to, after, revision } as const;
  const page = expectReply(await read(operation), "counted");
  return page.continueAfter === null ? page.keys : null;
}
