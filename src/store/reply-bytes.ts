/**
 * Estimates the size of a reply. The result determines which replies stay in the session cache, so
 * the formula must never change.
 */

import { replyBytesMin } from "../machine/sessions.ts";
import type { Reply } from "../operations/command.ts";

export function replyBytes(reply: Reply): number {
  let bytes = replyBytesMin;
  if (reply.kind === "found") bytes += reply.value.length;
  else if (reply.kind === "leases-renewed")
    bytes += 8 * (reply.unknown.length + reply.ttlsMs.length);
  else if (reply.kind === "denied" && reply.denial.kind === "keys")
    bytes += reply.denial.from.length + reply.denial.to.length;
  else if (reply.kind === "swept") bytes += reply.continueAfter?.length ?? 0;
  else if (reply.kind === "transacted") for (const one of reply.replies) bytes += replyBytes(one);
  else if (reply.kind === "listed" || reply.kind === "scheduled") {
    for (const { key, value } of reply.items)
      bytes += replyBytesMin + key.length + (value?.length ?? 0);
  }
  return bytes;
}
