/** Adds and strips the timestamps of keys. */
import type { KeyTimes, Reply } from "./command.ts";

export const hasTimes = ({ expiresAt, changedAt }: KeyTimes): boolean =>
  expiresAt !== undefined || changedAt !== undefined;

export function withoutTimes<Item extends KeyTimes>(item: Item): Item {
  if (!hasTimes(item)) return item;
  const { expiresAt: _, changedAt: __, ...rest } = item;
  return rest as Item;
}

/**
 * Returns a copy of the item with `expiresAt` added, if `expiresAt` is defined. Otherwise, returns
 * the item itself, so that the common non-expiring items all keep the same object shape.
 */
export const withExpiry = <Item extends object>(
  item: Item,
  expiresAt: number | undefined,
): Item & KeyTimes => (expiresAt === undefined ? item : { ...item, expiresAt });

export const withChangedAt = <Item extends object>(
  item: Item,
  changedAt: number | undefined,
): Item & KeyTimes => (changedAt === undefined ? item : { ...item, changedAt });

export function replyWithoutTimes<One extends Reply>(reply: One): One {
  if (reply.kind === "found") return withoutTimes<One & KeyTimes>(reply);
  if (reply.kind === "transacted")
    return { ...reply, replies: reply.replies.map(replyWithoutTimes) };
  if (reply.kind !== "listed" && reply.kind !== "history") return reply;
  return { ...reply, items: reply.items.map(withoutTimes) };
}
