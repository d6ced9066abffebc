/**
 * Adapts responses for clients running the earliest releases. If such a client cannot decode a
 * response, it drops the response and times out with no explanation. The adapted responses omit
 * authors and lease tags. Without its tag, a lease that has a 64-bit ID appears under its internal
 * 48-bit ID.
 */

import { transferLimits } from "../protocol/reliable-transfer.ts";
import type { OutcomeOf } from "../protocol/requests.ts";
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

/** Bytes reserved in a response for all fields except the reply itself. */
const responseHeaderBytes = 64;

export const isLargeVersion = ({ key, value }: KeyVersion): boolean =>
  key.length > keyBytesMax || (value !== null && value.length > valueBytesMax);

export const withoutTag = <Item extends LeaseTag>({ leaseTag: _, ...item }: Item): Item =>
  item as Item;

/**
 * Converts a reply for clients from the earliest releases by removing lease tags and authors.
 * Returns null if the reply contains a key or value that is too large for those clients.
 */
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

/**
 * Returns true if `outcomeForFirstRelease` might change the outcome, and false if it certainly
 * would not.
 */
export function mayNeedLaterRelease(outcome: OutcomeOf<Reply, Denial>): boolean {
  if (outcome.kind !== "replied" && outcome.kind !== "stale-read") return false;
  const { reply } = outcome;
  if (reply.kind === "found")
    return reply.leaseTag !== undefined || reply.value.length > valueBytesMax;
  return "items" in reply || reply.kind === "transacted";
}

/**
 * Converts an outcome to a form that clients of the earliest releases can decode.
 *
 * If the reply to a read is too large for such a client, this function returns a rejection. The
 * client reports it as "client and node versions probably differ". A transaction that has written
 * something must not appear to be rejected, so if its reply is too large, the client is told that
 * the reply was lost.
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
