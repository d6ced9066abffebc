/** The reasons for which the store denies a caller access. */

import { callerDenials } from "../protocol/requests.ts";
import { byteString, oneOf, text, uint, union, type ValueOf } from "../protocol/schema.ts";
import type { KeyInterval, Rights } from "./rights.ts";

/**
 * Maximum length of each key range bound that is reported in a denial. Longer bounds are truncated.
 * The limit is high enough that the prefix of a watch subscription is never truncated.
 */
export const deniedBytesMax = 1100;

const bound = byteString(deniedBytesMax);

const missingRight = { name: text, right: oneOf({ read: 0, write: 1 }), from: bound, to: bound };

/** The encoding of a denial. `name` is the principal's name, or "" for a role key. */
export const denialSchema = union({
  ...callerDenials,
  expired: [1, { name: text }],
  keys: [2, missingRight],
  /**
   * A child key claims an access right that its parent key does not have. The denial's fields
   * describe the missing right. Such a child key is denied all access.
   */
  child: [6, missingRight],
  lease: [3, { name: text, lease: uint }],
  /** The request's session belongs to a different named key. */
  session: [4, { name: text }],
  /** A write sent as `restoringCaller` (identity.ts) arrived after the restore had ended. */
  "restore-ended": [7, { name: text }],
});
export type Denial = ValueOf<typeof denialSchema>;

export function keysDenial(
  name: string,
  { right, from, to }: { readonly right: keyof Rights } & KeyInterval,
  kind: "keys" | "child" = "keys",
): Denial {
  const cut = (bound: string): string => bound.slice(0, deniedBytesMax);
  return { kind, name, right, from: cut(from), to: cut(to) };
}
