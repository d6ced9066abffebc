/** How a list continues. State machines use this directly; code that can await uses the loop in connection/pages.ts. */
import type { ListOperation, Reply } from "../store/operations/command.ts";

export type ListedReply = Extract<Reply, { kind: "listed" }>;

/** The request for the page after this one, at the same revision; null after the last page. */
export const nextPage = <Paged extends Pick<ListOperation, "after" | "revision">>(
  operation: Paged,
  { revision, continueAfter }: Pick<ListedReply, "revision" | "continueAfter">,
): Paged | null =>
  continueAfter === null ? null : { ...operation, after: continueAfter, revision };
