/** Why the store refuses a caller. */

import { callerDenials } from "../../protocol/requests.ts";
import { byteString, oneOf, text, uint, union, type ValueOf } from "../../protocol/schema.ts";
import type { KeyInterval, Rights } from "./rights.ts";

/** Of the bounds in a denial. It is above the length of the prefix of a subscription. */
export const deniedBytesMax = 1100;

const bound = byteString(deniedBytesMax);

const missingRight = { name: text, right: oneOf({ read: 0, write: 1 }), from: bound, to: bound };

/** `name` is that of the principal; "" for a role key. */
export const denialSchema = union({
  ...callerDenials,
  expired: [1, { name: text }],
  keys: [2, missingRight],
  /** A child key lists this right, which its parent lacks, so the child has no rights. */
  child: [6, missingRight],
  lease: [3, { name: text, lease: uint }],
  /** The request id belongs to a session of another key. */
  session: [4, { name: text }],
  /** Only for a write of `restoringCaller` (identity.ts). */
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
