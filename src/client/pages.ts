/**
 * Pagination of list requests. The client's state machines use this module directly. Async code
 * uses the loop in connection/pages.ts.
 */
import type { ListOperation, Reply } from "../operations/command.ts";

export type ListedReply = Extract<Reply, { kind: "listed" }>;

/**
 * Returns the request for the next page at the same revision, or null if this was the last page.
 */
export const nextPage = <Paged extends Pick<ListOperation, "after" | "revision">>(
  operation: Paged,
  { revision, continueAfter }: Pick<ListedReply, "revision" | "continueAfter">,
): Paged | null =>
  continueAfter === null ? null : { ...operation, after: continueAfter, revision };
