/** Formats permission denials and key ranges as human-readable text. */
import { unreachable } from "../base/assert.ts";
import { fromBinaryString } from "../base/bytes.ts";
import { formatSexp, stringOrBytes } from "../base/sexpr.ts";
import { cacheOfTagKey } from "../operations/cache-tags.ts";
import type { Denial } from "../operations/denial.ts";
import { channelOfKeptKey, isKeptKey } from "../operations/kept-messages.ts";
import type { KeyInterval } from "../operations/rights.ts";
import { prefixOfInterval } from "../operations/rights.ts";

/**
 * A permission denial with an extra flag, `isOfChild`. When a node denies access to a client that
 * uses a child key, the denial names only the parent key (see own-key.ts). The client sets the flag
 * to record that it was actually using a child of that key.
 */
export type OwnDenial = Denial & { readonly isOfChild?: true };

/**
 * Returns a message that names the credential and the permission that it lacks. If the credential
 * is a child key, the message says so, since the parent key may have more permissions or expire
 * later.
 */
export function explainDenial(denial: OwnDenial): string {
  const named = denial.name === "" ? "this client's key" : `the key ${JSON.stringify(denial.name)}`;
  const key = denial.isOfChild === true ? `this child of ${named}` : named;
  switch (denial.kind) {
    case "unknown":
      return `${named} was revoked, or was not created by this cluster`;
    case "expired":
      return `${key} has expired`;
    case "keys":
      return `${key} is not allowed to ${denial.right} ${formatDenied(denial)}`;
    case "child":
      return `this child of ${named} is not valid: its parent is not allowed to ${denial.right} ${formatInterval(denial)}`;
    case "lease":
      return `${key} is not allowed to use lease ${denial.lease}: that requires access to all of the lease's keys, and a lease without keys belongs to its creator`;
    case "session":
      return `${key} is not allowed to use this request id, which belongs to another key`;
    case "restore-ended":
      return "another command finished or abandoned the restore in the meantime";
    case "role":
      // Creating a lease only requires write access to at least one key. If the client has no write
      // access, the nodes misleadingly report a missing role.
      if (denial.action === "create a lease")
        return `${key} is not allowed to create a lease: that requires write access to some keys`;
      return `${key} is not allowed to ${denial.action}: that requires the role "${denial.needs}"`;
    default:
      return unreachable(denial);
  }
}

const quotedBytesMax = 200;

const quote = (key: string): string =>
  formatSexp(stringOrBytes(fromBinaryString(key.slice(0, quotedBytesMax)))) +
  (key.length > quotedBytesMax ? "…" : "");

/** The keys of tags and of kept messages are not text, so their owner is named instead. */
function formatDenied(interval: KeyInterval): string {
  const { from } = interval;
  const cache = cacheOfTagKey(from);
  if (cache !== undefined) return `the tags of the cache ${quote(cache)}`;
  if (isKeptKey(from)) return `the kept messages of the channel ${quote(channelOfKeptKey(from))}`;
  return formatInterval(interval);
}

export function formatInterval(interval: KeyInterval): string {
  const { from, to } = interval;
  // Check whether the interval covers just one key. If that key is very long, truncation makes the
  // two bounds identical, so equal bounds also count as one key.
  if (to === `${from}\0` || (to === from && from !== "")) return quote(from);
  const prefix = prefixOfInterval(interval);
  if (prefix !== null) return prefix === "" ? "all keys" : `the keys under ${quote(prefix)}`;
  return `the keys from ${quote(from)}${to === "" ? " on" : ` to ${quote(to)}`}`;
}
