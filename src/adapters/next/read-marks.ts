/**
 * Tells a render how old the results of `use cache` are that it has used.
 *
 * If a cached function is already running, Next.js gives its result to later callers without asking
 * the handler. A page that is looked up after a revalidation can thus contain data from before it.
 * Next.js passes such a caller the result's tags, once the handler's `set` has finished. `set`
 * therefore adds a *read mark* to these tags: the log index of a lookup that preceded the function.
 * Callers can also join a `get` that is in progress, so a hit is marked with its log index.
 * A render is stored only if none of its tags has been revalidated since its oldest mark.
 */
import type { LogIndex } from "../../base/ids.ts";

const markPrefix = "_rusty_boat_read_at_";

const isMark = (tag: string): boolean => tag.startsWith(markPrefix);

/** @internal */
export const readMarkOf = (index: number): string => markPrefix + index;

/** @internal */
export const withoutMarks = (tags: readonly string[]): string[] =>
  tags.filter((tag) => !isMark(tag));

/** @internal Returns the index in the oldest mark, or infinity if there is no mark. */
export const oldestMarkIn = (tags: readonly string[]): LogIndex =>
  Math.min(...tags.filter(isMark).map((tag) => Number(tag.slice(markPrefix.length)))) as LogIndex;
