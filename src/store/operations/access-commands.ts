/**
 * The operations on the table of principals (access-table.ts), their answers, and their encodings (feature level 2).
 * connection/named-keys.ts has the calls that use them. Times are those of the day, in milliseconds since 1970.
 *
 * A *principal* is a name with rights. A named key is a principal with a credential. Any other one acts only through an
 * operator (`Request.onBehalfOf`). Another kind of principal, or a change of the table, is a further variant of the unions below.
 */

import { isKeyId, isKeyName, namedKeyLimits, seedBytes } from "../../protocol/named-keys.ts";
import {
  array,
  boolean,
  byteString,
  bytes,
  integer,
  nullable,
  oneOf,
  optional,
  positive,
  type Schema,
  struct,
  text,
  uint,
  uint32,
  union,
  type ValueOf,
} from "../../protocol/schema.ts";
import type { Grant } from "./rights.ts";
import { namePrefixes } from "./rights.ts";
import { userAnswerSchema, userChangeSchema, userQuerySchema } from "./user-commands.ts";

export const accessLimits = {
  principalsMax: 10_000,
  /** The grants of a named key, and the total length of their bounds. */
  grantsMax: 64,
  grantBytesMax: 2048,
  quotaBytesMax: 2 ** 44,
  /** Principals in one answer. */
  pageLength: 250,
} as const;

const bound = byteString(Number.POSITIVE_INFINITY);
const grant: Schema<Grant> = struct({
  access: oneOf({ read: 0, write: 1, readwrite: 2 }),
  from: bound,
  to: bound,
  coversNames: boolean,
});
const grants = array(grant, Number.POSITIVE_INFINITY);

/** A right to "q" would include all queues. */
const isStartOfNamePrefix = ({ from }: Grant): boolean =>
  from !== "" && namePrefixes.some((prefix) => prefix !== from && prefix.startsWith(from));

export const areKeyGrants = (some: readonly Grant[]): boolean =>
  !some.some(isStartOfNamePrefix) &&
  some.length <= accessLimits.grantsMax &&
  some.reduce((sum, { from, to }) => sum + from.length + to.length, 0) <=
    accessLimits.grantBytesMax;

const name = text.where((some) => some !== "");
const keyId = text.where(isKeyId);

const namedKey = struct({
  id: keyId,
  /** Id of the secret from which the key was derived, as in the status of a node. The key ends with that secret. */
  secret: uint32,
  createdAt: uint,
  expiresAt: nullable(uint),
});
export type NamedKey = ValueOf<typeof namedKey>;

/** From feature level 3 on: what the keys that it may write can take together (keys/quota.ts). */
const quotaBytes = optional(integer(1, accessLimits.quotaBytesMax));

export const principalFields = { name, grants, key: nullable(namedKey), quotaBytes } as const;
const principal = struct(principalFields);
export type PrincipalRecord = ValueOf<typeof principal>;

const listedPrincipal = struct({
  name,
  grants,
  key: nullable(namedKey),
  quota: optional(struct({ bytes: positive, usedBytes: uint })),
});
export type ListedPrincipal = ValueOf<typeof listedPrincipal>;

/** Only operators may send these. */
export const accessChangeSchema = union({
  /** "changed", "exists" or "full". */
  "create-key": [
    0,
    { name: text.where(isKeyName), grants: grants.where(areKeyGrants), key: namedKey, quotaBytes },
  ],
  /** "changed" or "missing". */
  "revoke-key": [1, { name }],
  /** Notes that the key was derived again, from a new secret. "changed" or "missing". */
  "reissue-key": [2, { id: keyId, secret: uint32 }],
  "revoke-all-keys": [3, {}],
  /** From feature level 3 on. Without `quotaBytes`, the key has no quota any more. "changed" or "missing". */
  "set-key-quota": [4, { name, quotaBytes }],
  /** Also for a user with the role "root". */
  users: [20, { change: userChangeSchema }],
});
export type AccessChange = ValueOf<typeof accessChangeSchema>;

export const accessQuerySchema = union({
  /** Who the caller is, and what it may do. Every caller may ask. */
  self: [0, {}],
  /** A page of the principals whose names are greater than `after`. Only for operators. `withQuotas` needs feature level 3. */
  principals: [1, { after: text, withQuotas: optional(boolean) }],
  /** The named key for a seed (protocol/named-keys.ts). Only for operators, and never through the log. */
  issue: [2, { seed: bytes(seedBytes).where(({ length }) => length === seedBytes) }],
  users: [20, { query: userQuerySchema }],
});
export type AccessQuery = ValueOf<typeof accessQuerySchema>;

export const accessAnswerSchema = union({
  changed: [0, {}],
  exists: [1, {}],
  missing: [2, {}],
  /** The table has `principalsMax` principals. */
  full: [3, {}],
  /** A role key has no name, and one grant for all keys. */
  self: [
    4,
    {
      role: oneOf({ operator: 0, client: 1, reader: 2, named: 3, child: 4 }),
      name: nullable(name),
      grants,
      expiresAt: nullable(uint),
    },
  ],
  principals: [5, { items: array(listedPrincipal, accessLimits.pageLength), hasMore: boolean }],
  issued: [6, { id: keyId, bytes: bytes(32), secret: uint32 }],
  users: [20, { answer: userAnswerSchema }],
});
export type AccessAnswer = ValueOf<typeof accessAnswerSchema>;

/** `KeyInfo.child`. The nonce distinguishes children with the same rights, which must not share sessions and leases. */
export const childSchema = struct({ nonce: uint, expiresAt: uint, grants });

export const isChildSize = (child: Uint8Array): boolean =>
  child.length <= namedKeyLimits.childBytesMax;
