/**
 * Adds and strips key timestamps, which were introduced in feature level 3. A client that has not
 * announced support for them (`PeerFeatures.knowsTimes`) cannot decode them.
 */
import type { KeyTimes, Reply } from "./command.ts";

export const hasTimes = ({ expiresAt, changedAt }: KeyTimes): boolean =>
  expiresAt !== undefined || changedAt !== undefined;

export function withoutTimes<Item extends KeyTimes>(item: Item): Item {
  if (!hasTimes(item)) return item;
  const { expiresAt: _, changedAt: __, ...rest } = item;
  return rest as Item;
}

/**
 * Adds `expiresAt` to a copy of the item if it is defined. Few keys expire, and the others are
 * returned as is so that their object shape stays the same.
 */
export const withExpiry = <Item extends object>(
  item: Item,
  expiresAt: number | undefined,
): Item & KeyTimes => (expiresAt === undefined ? item : { ...item, expiresAt });

export const withChangedAt = <Item extends object>(
  item: Item,
  changedAt: number | undefined,
): Item & KeyTimes => (changedAt === undefined ? item : { ...item, changedAt });

export function replyHasTimes(reply: Reply): boolean {
  if (reply.kind === "found") return hasTimes(reply);
  if (reply.kind === "transacted") return reply.replies.some(replyHasTimes);
  return (reply.kind === "listed" || reply.kind === "history") && reply.items.some(hasTimes);
}

export function replyWithoutTimes<One extends Reply>(reply: One): One {
  if (reply.kind === "found") return withoutTimes<One & KeyTimes>(reply);
  if (reply.kind === "transacted")
    return { ...reply, replies: reply.replies.map(replyWithoutTimes) };
  if (reply.kind !== "listed" && reply.kind !== "history") return reply;
  return { ...reply, items: reply.items.map(withoutTimes) };
}
