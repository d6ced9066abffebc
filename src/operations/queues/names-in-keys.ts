/**
 * How the names of queues and groups appear in keys. This is enough to tell which queue a key belongs
 * to. queue-keys.ts defines what follows `queue/NAME/:`.
 */
import { nameEnd } from "../name-end.ts";

export const queuesPrefix = "queue/";

/** Returns the prefix that all of a queue's keys share. */
export const queuePrefixOf = (name: string): string => queuesPrefix + name + nameEnd;

/**
 * Returns the exclusive upper bound of a queue's keys. It ends in ";", the character after the ":"
 * in `nameEnd`.
 */
export const keyAfterQueue = (name: string): string => `${queuesPrefix}${name}/;`;

/**
 * Returns the name of the queue that a key or prefix belongs to, or undefined if it is outside all
 * queues.
 */
export function queueNameOf(key: string): string | undefined {
  const end = key.startsWith(queuesPrefix) ? key.indexOf(nameEnd, queuesPrefix.length + 1) : -1;
  return end < 0 ? undefined : key.slice(queuesPrefix.length, end);
}

/**
 * Escapes a user-supplied group name for use as the GROUP part of a key. The result never contains
 * "~".
 */
export const formatGroup = (name: string): string =>
  name.replaceAll("%", "%25").replaceAll("~", "%7e");

/** The inverse of `formatGroup`. */
export const parseGroup = (group: string): string =>
  group.replaceAll("%7e", "~").replaceAll("%25", "%");
