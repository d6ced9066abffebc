/**
 * The order between a client's calls. Each call that takes part in it has a *link*, which names the
 * earlier calls that it must follow. The window creates the links (window/key-order.ts), and the
 * core names a write's predecessors to the leader.
 *
 * A link that has closed still stands for its own predecessors. If a write is rejected or canceled,
 * its successors therefore keep following the writes before it.
 */
import { assert, must } from "../base/assert.ts";
import type { Call, Link } from "./call.ts";

export const noLinks: readonly Link[] = [];

export const createLink = (kind: Link["kind"]): Link => ({
  kind,
  state: "awaited",
  after: noLinks,
  serial: 0,
  isLarge: false,
  isMarker: false,
  isUrgent: false,
  hasSuccessor: false,
  request: null,
  reader: null,
  listeners: null,
});

export const requestOf = ({ request }: Link): Call =>
  must(request, "a predecessor is submitted first");

export const readerOf = ({ reader }: Link): Call => must(reader, "the read may be passed");

const isOpen = ({ state }: Link): boolean => state !== "closed";

/** Returns false if the link has closed, and nothing that it stood for can still be open. */
export const isRelevant = ({ state, after }: Link): boolean =>
  state !== "closed" || after.length > 0;

/** Returns the nearest links that pass the test, and looks through those that do not. */
export function findLinks(links: readonly Link[], test: (link: Link) => boolean): readonly Link[] {
  if (links.every(test)) return links;
  if (!links.some(isRelevant)) return noLinks;
  const found: Link[] = [];
  // The iteration also visits the links that are added to the set in the meantime.
  const visited = new Set(links);
  for (const link of visited) {
    if (test(link)) found.push(link);
    else if (link.after.some(isRelevant)) for (const earlier of link.after) visited.add(earlier);
    else link.after = noLinks;
  }
  return found;
}

/**
 * Returns the last open link that passes the test, and looks only through closed links. It stops
 * early, because many writes can share one link to many reads.
 */
export function findLastOpen(links: readonly Link[], test: (link: Link) => boolean): Link | null {
  let found = links.findLast((link) => isOpen(link) && test(link));
  if (found !== undefined || links.every(isOpen)) return found ?? null;
  // The iteration also visits the links that are added to the set in the meantime.
  const closed = new Set(links.filter((link) => !isOpen(link)));
  for (const link of closed) {
    found = link.after.findLast((earlier) => isOpen(earlier) && test(earlier));
    if (found !== undefined) return found;
    link.after = link.after.filter(isRelevant);
    for (const earlier of link.after) if (!isOpen(earlier)) closed.add(earlier);
  }
  return null;
}

/** Returns the open links that a link follows, and forgets the closed ones in between. */
export function predecessorsOf(link: Link): readonly Link[] {
  if (link.after.length > 0) link.after = findLinks(link.after, isOpen);
  return link.after;
}

/** Calls `listener` when the link next changes. Returns a function that cancels this. */
export function onChangeOf(link: Link, listener: () => void): () => void {
  assert(isOpen(link), "a closed link does not change");
  link.listeners ??= new Set();
  const { listeners } = link;
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/**
 * Calls `onDone` once `findLinks` finds no link any more. Only open links may pass the test. Returns
 * a function that stops the wait.
 */
export function followLinks(
  links: readonly Link[],
  test: (link: Link) => boolean,
  onDone: () => void,
): () => void {
  let remaining = links;
  let cancel = (): void => undefined;
  // Calls mostly end in order, so the last one is usually the only one to wait for.
  const waitForLast = (): void => {
    remaining = findLinks(remaining, test);
    const last = remaining.at(-1);
    if (last === undefined) onDone();
    else cancel = onChangeOf(last, waitForLast);
  };
  waitForLast();
  return () => cancel();
}

/** Creates a link that only stands for the given ones. */
export function joinLinks(links: readonly Link[]): Link {
  const joined = createLink("barrier");
  joined.state = "closed";
  joined.after = links;
  joined.isLarge = links.some(isLargeAndNeeded);
  return joined;
}

/** Returns true if the link is open, or stands for one that is. */
export const isNeeded = (link: Link): boolean => isOpen(link) || predecessorsOf(link).length > 0;

export const isLargeAndNeeded = (link: Link): boolean => link.isLarge && isNeeded(link);

export function abandonLink(link: Link): void {
  if (link.state !== "awaited") return;
  link.state = "abandoned";
  notifyListeners(link);
}

/** Copying more predecessors than this into each link that closes would take quadratic time. */
const copiedLinksMax = 16;

const isKept = (link: Link): boolean => isOpen(link) || link.after.length > copiedLinksMax;

export function closeLink(link: Link): void {
  link.state = "closed";
  link.request = null;
  link.reader = null;
  // A write that follows a read also follows the earlier writes to that key directly.
  if (link.kind === "read") link.after = noLinks;
  // In an outage, the failed writes to a key would otherwise form an ever longer chain.
  if (link.after.length > 0) link.after = findLinks(link.after, isKept);
  if (link.listeners !== null) notifyListeners(link);
}

/** Closes a read's link. Whatever had to follow the read follows `marker` instead. */
export function replaceLink(link: Link, marker: Link): void {
  link.state = "closed";
  link.reader = null;
  link.after = [marker];
  notifyListeners(link);
}

export function notifyListeners(link: Link): void {
  const { listeners } = link;
  link.listeners = null;
  for (const listener of listeners ?? []) listener();
}
