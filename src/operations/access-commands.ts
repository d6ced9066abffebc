/**
 * Defines the operations on the table of principals (access-table.ts), their answers, and their
 * encodings (feature level 2). The client calls that use them are in connection/named-keys.ts. All
 * times are wall-clock times in milliseconds since the Unix epoch.
 *
 * A *principal* is a name with rights. A named key is a principal with a credential. Any other
 * principal can act only through an operator (`Request.onBehalfOf`). To add a new kind of principal
 * or a new table operation, add a variant to the unions below.
 */

import { isKeyId, isKeyName, seedBytes } from "../protocol/named-keys.ts";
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
} from "../protocol/schema.ts";
import type { Grant } from "./rights.ts";
import { namePrefixes } from "./rights.ts";
import { userAnswerSchema, userChangeSchema, userQuerySchema } from "./user-commands.ts";

export const accessLimits = {
  principalsMax: 10_000,
  /**
   * Maximum number of grants per named key. `grantBytesMax` limits the total length of their range
   * bounds.
   */
  grantsMax: 64,
  grantBytesMax: 2048,
  quotaBytesMax: 2 ** 44,
  /** Maximum number of principals in one answer. */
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

/**
 * Returns true if a grant's start key is an incomplete form of one of the `namePrefixes`. For
 * example, "q" is an incomplete form of "queue/". A grant on the prefix "q" would also give access
 * to every queue, so such grants are rejected.
 */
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
  /**
   * ID of the cluster secret from which the key was derived, as shown in a node's status. The key
   * stops working when that secret is retired.
   */
  secret: uint32,
  createdAt: uint,
  expiresAt: nullable(uint),
});
export type NamedKey = ValueOf<typeof namedKey>;

/**
 * Optional limit on the total size of the keys that a principal may write (space/quota.ts). Requires
 * feature level 3.
 */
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

/** Changes to the table of principals. Only operators may send them. */
export const accessChangeSchema = union({
  /** Creates a named key. The answer is "changed", "exists" or "full". */
  "create-key": [
    0,
    { name: text.where(isKeyName), grants: grants.where(areKeyGrants), key: namedKey, quotaBytes },
  ],
  /** Revokes a named key. The answer is "changed" or "missing". */
  "revoke-key": [1, { name }],
  /**
   * Records that a named key has been derived again from a new cluster secret. The answer is
   * "changed" or "missing".
   */
  "reissue-key": [2, { id: keyId, secret: uint32 }],
  "revoke-all-keys": [3, {}],
  /**
   * Sets a named key's quota, or removes it if `quotaBytes` is omitted. The answer is "changed" or
   * "missing". Requires feature level 3.
   */
  "set-key-quota": [4, { name, quotaBytes }],
  /**
   * Like "revoke-key", but cannot hit a newer key with the same name. Requires feature level 11.
   */
  "revoke-key-by-id": [5, { id: keyId }],
  /**
   * Changes etcd users and roles. Operators and users with the "root" role may send this change.
   */
  users: [20, { change: userChangeSchema }],
});
export type AccessChange = ValueOf<typeof accessChangeSchema>;

export const accessQuerySchema = union({
  /** Returns the caller's identity and rights. Any caller may send this query. */
  self: [0, {}],
  /**
   * Returns a page of the principals whose names are greater than `after`. Only operators may send
   * this query. `withQuotas` requires feature level 3.
   */
  principals: [1, { after: text, withQuotas: optional(boolean) }],
  /**
   * Derives the named key for a seed (protocol/named-keys.ts). Only operators may send this query,
   * and it never goes through the log.
   */
  issue: [2, { seed: bytes(seedBytes).where(({ length }) => length === seedBytes) }],
  users: [20, { query: userQuerySchema }],
});
export type AccessQuery = ValueOf<typeof accessQuerySchema>;

export const accessAnswerSchema = union({
  changed: [0, {}],
  exists: [1, {}],
  missing: [2, {}],
  /** The table already contains `principalsMax` principals. */
  full: [3, {}],
  /**
   * The caller's identity and rights. For a role key, the answer has no name and contains a single
   * grant that covers all keys.
   */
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

/**
 * The encoding of a child key (`KeyInfo.child`), which is a credential derived from a named key.
 * The nonce gives each child key its own identity, so that two child keys with identical rights do
 * not share sessions or leases.
 */
export const childSchema = struct({ nonce: uint, expiresAt: uint, grants });
