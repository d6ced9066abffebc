/**
 * A node refuses a range of which a named key may read only a part. So the page asks for the parts that the key may read, and joins
 * the replies. This only avoids refusals: the nodes check every request.
 */

import {
  type CountOperation,
  type KeyVersion,
  type ListOperation,
  type Reply,
  storeLimits,
} from "../../store/operations/command.ts";
import type { KeyInterval } from "../../store/operations/rights.ts";
import { covers, type Intervals, rangeInterval } from "../../store/operations/rights.ts";
import { expectReply, type Read } from "./reader.ts";

export const withinRights =
  (read: Read, readable: Intervals): Read =>
  (operation) => {
    if (operation.kind !== "list" && operation.kind !== "count") return read(operation);
    const wanted = rangeInterval(operation);
    if (covers(readable, wanted)) return read(operation);
    const parts = readable
      .filter(({ to }) => to > operation.after)
      .map(({ from, to }) => ({
        from: [from, wanted.from].sort()[1]!,
        // The end of an interval that has none is no byte.
        to: earlierEnd(to.charCodeAt(0) > 0xff ? "" : to, wanted.to),
      }))
      .filter(({ from, to }) => to === "" || from < to);
    // The reply for an empty range still has the revision.
    if (parts.length === 0) return read({ ...operation, prefix: "", from: "0", to: "0" });
    return operation.kind === "list"
      ? listParts(read, operation, parts)
      : countParts(read, operation, parts);
  };

/** "" is no end. */
const earlierEnd = (a: string, b: string): string => (a === "" || (b !== "" && b < a) ? b : a);

async function listParts(
  read: Read,
  operation: ListOperation,
  parts: readonly KeyInterval[],
): Promise<Reply> {
  const items: KeyVersion[] = [];
  let bytes = 0;
  for (let at = 0; ; at++) {
    const page = expectReply(
      await read({ ...operation, ...parts[at], limit: operation.limit - items.length }),
      "listed",
    );
    items.push(...page.items);
    for (const { key, value } of page.items) bytes += key.length + (value?.length ?? 0);
    if (page.continueAfter !== null || at === parts.length - 1) return { ...page, items };
    if (items.length === operation.limit || bytes >= storeLimits.listBytesMax)
      return { ...page, items, continueAfter: items.at(-1)!.key };
  }
}

async function countParts(
  read: Read,
  operation: CountOperation,
  parts: readonly KeyInterval[],
): Promise<Reply> {
  const pages = await Promise.all(
    parts.map(async (part) => expectReply(await read({ ...operation, ...part }), "counted")),
  );
  const incomplete = pages.findIndex(({ continueAfter }) => continueAfter !== null);
  const counted = incomplete < 0 ? pages : pages.slice(0, incomplete + 1);
  return { ...counted.at(-1)!, keys: counted.reduce((sum, { keys }) => sum + keys, 0) };
}
