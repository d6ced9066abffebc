/**
 * What the clients of the first releases get instead of data that they cannot decode. They would drop it, and time out without a reason.
 * They see a lease with a tag by its id in the store, and no authors.
 */

import { transferLimits } from "../../protocol/reliable-transfer.ts";
import type { OutcomeOf } from "../../protocol/requests.ts";
import {
  firstLevelLimits,
  type HistoryItem,
  type KeyVersion,
  type LeaseTag,
  type Reply,
} from "./command.ts";
import type { Denial } from "./denial.ts";
import { replySchema } from "./encoding.ts";

const { keyBytesMax, valueBytesMax } = firstLevelLimits;

/** Room for the other fields of a response. */
const responseHeaderBytes = 64;

export const isLargeVersion = ({ key, value }: KeyVersion): boolean =>
  key.length > keyBytesMax || (value !== null && value.length > valueBytesMax);

export const withoutTag = <Item extends LeaseTag>({ leaseTag: _, ...item }: Item): Item =>
  item as Item;

/** Returns the reply without tags, or null if it has a key or a value that is too large. */
function toFirstRelease<One extends Reply>(reply: One): One | null {
  switch (reply.kind) {
    case "found":
      return reply.value.length > valueBytesMax ? null : (withoutTag(reply) as One);
    case "listed":
    case "history": {
      const isLarge = reply.kind === "listed" && (reply.continueAfter?.length ?? 0) > keyBytesMax;
      if (isLarge || reply.items.some(isLargeVersion)) return null;
      const withoutAuthor = ({ author: _, ...item }: HistoryItem): KeyVersion => item;
      return { ...reply, items: reply.items.map(withoutAuthor).map(withoutTag) };
    }
    case "leases-listed":
      return { ...reply, items: reply.items.map(withoutTag) };
    case "transacted": {
      const replies = reply.replies.map(toFirstRelease);
      return replies.includes(null) ? null : { ...reply, replies };
    }
    default:
      return reply;
  }
}

const hasWritten = (reply: Reply): boolean =>
  reply.kind === "transacted"
    ? reply.replies.some(hasWritten)
    : !["found", "absent", "listed", "history"].includes(reply.kind);

/** False if `outcomeForFirstRelease` would certainly return the same outcome. */
export function mayNeedLaterRelease(outcome: OutcomeOf<Reply, Denial>): boolean {
  if (outcome.kind !== "replied" && outcome.kind !== "stale-read") return false;
  const { reply } = outcome;
  if (reply.kind === "found")
    return reply.leaseTag !== undefined || reply.value.length > valueBytesMax;
  return "items" in reply || reply.kind === "transacted";
}

/**
 * A read is refused, which such a client reports with "client and node versions probably differ". A transaction that has written
 * must not be: its client learns that the reply is lost.
 */
export function outcomeForFirstRelease(
  outcome: OutcomeOf<Reply, Denial>,
): OutcomeOf<Reply, Denial> {
  if (outcome.kind !== "replied" && outcome.kind !== "stale-read") return outcome;
  const reply = toFirstRelease(outcome.reply);
  const bytes = reply?.kind === "transacted" ? replySchema.encode(reply).length : 0;
  if (reply !== null && bytes + responseHeaderBytes <= transferLimits.firstReleaseBytesMax)
    return { ...outcome, reply };
  return hasWritten(outcome.reply)
    ? { ...outcome, reply: { kind: "already-acknowledged" } }
    : { kind: "refused", reason: "malformed" };
}
