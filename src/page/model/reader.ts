/** How the views read the store: one operation at a time, with the reply that it should have. */
import { countAtOnce } from "../../connection/older-levels.ts";
import { replyError } from "../../library/errors.ts";
import {
  type KeyRange,
  type ListOperation,
  listAllKeys,
  type ReadOperation,
  type Reply,
} from "../../store/operations/command.ts";

/** Throws if no node answers, or if the caller has cancelled its work. */
export type Read = (operation: ReadOperation) => Promise<Reply>;

export type ReplyOf<Kind extends Reply["kind"]> = Extract<Reply, { readonly kind: Kind }>;

/** Throws the error of the library for any other reply. */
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

/** The nodes count without passing the keys. Returns null at feature level 1, at which they cannot. */
export const countKeys = (read: Read, range: Partial<KeyRange>): Promise<number | null> =>
  countAtOnce(async (operation) => expectReply(await read(operation), "counted"), range);
