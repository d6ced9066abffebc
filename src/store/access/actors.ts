/**
 * Looks up the principal or child key that sent a request. The sender is identified either by the
 * caller's credentials or by the command's author header.
 */
import { toBinaryString } from "../../base/bytes.ts";
import type { Caller } from "../../machine/access.ts";
import { childSchema } from "../../operations/access-commands.ts";
import type { Author } from "../../operations/author-header.ts";
import type { Denial } from "../../operations/denial.ts";
import { keysDenial } from "../../operations/denial.ts";
import { restoringCaller } from "../../operations/identity.ts";
import { findExcess, intersect, isEtcdCaller, rightsOf } from "../../operations/rights.ts";
import { childDigest } from "../../protocol/named-keys.ts";
import type { AccessTable, Actor, Principal } from "./access-table.ts";
import type { UserRights } from "./user-table.ts";

export const isDenial = (found: Actor | Denial): found is Denial => "kind" in found;

/**
 * Returns true if the caller has all the rights of its role, rather than the limited rights of a
 * principal. While authentication is disabled, etcd clients have the same rights as their gateway,
 * so they also count as unrestricted.
 */
export const isUnrestricted = ({ users }: AccessTable, caller: Caller): boolean =>
  caller.role !== "named" &&
  (caller.onBehalfOf === undefined ||
    caller.onBehalfOf === restoringCaller ||
    (!users.isEnabled && isEtcdCaller(caller.onBehalfOf)));

/**
 * Returns the actor that a caller's requests run as, or a denial. Returns null for an unrestricted
 * role key, which has no principal. `unixMs` is the wall-clock time used to check for expiry.
 */
export function actorOfCaller(
  table: AccessTable,
  caller: Caller,
  unixMs: number,
): Actor | Denial | null {
  if (caller.role === "named") {
    const { id, name, child } = caller.keyInfo;
    return unlessExpired(actorOf(table.byKeyId.get(id), name, child), unixMs);
  }
  const { role, onBehalfOf } = caller;
  if (onBehalfOf === undefined || isUnrestricted(table, caller)) return null;
  if (role !== "operator")
    return { kind: "role", name: "", action: "act on behalf of others", needs: "operator" };
  const name = isEtcdCaller(onBehalfOf) ? (table.users.nameOf(onBehalfOf) ?? "") : onBehalfOf;
  return unlessExpired(actorOf(withRoles(table, table.byName.get(name)), name, null), unixMs);
}

/**
 * Returns the actor named in a command's author header, or a denial. The leader checked the key's
 * expiry before proposing the command. This function does not check the expiry again, because the
 * nodes' clocks differ and `apply` must be deterministic.
 */
export const actorOfAuthor = (table: AccessTable, author: Author): Actor | Denial =>
  actorOf(withRoles(table, table.bySerial.get(author.serial)), author.name, author.child);

const userActors = new WeakMap<UserRights, Principal>();

/**
 * If the principal is an etcd user, returns a copy with the current rights of the user's roles.
 * Named keys are returned unchanged.
 */
function withRoles(
  { users }: AccessTable,
  principal: Principal | undefined,
): Principal | undefined {
  if (principal?.key !== null) return principal;
  const rights = users.rightsOf(principal.name);
  if (!userActors.has(rights)) userActors.set(rights, { ...principal, ...rights });
  return userActors.get(rights);
}

function unlessExpired(actor: Actor | Denial, unixMs: number): Actor | Denial {
  if (isDenial(actor) || actor.expiresAt === null || unixMs < actor.expiresAt) return actor;
  return { kind: "expired", name: actor.name };
}

/**
 * Cache of recently decoded child keys, grouped by parent. The cache is purely an optimization that
 * avoids decoding a key for every request.
 */
const children = new WeakMap<Principal, Map<string, Actor | Denial>>();
const childrenMax = 1024;

function actorOf(
  principal: Principal | undefined,
  name: string,
  child: Uint8Array | null,
): Actor | Denial {
  if (principal === undefined) return { kind: "unknown", name };
  if (child === null) return principal;
  const known = children.get(principal) ?? new Map<string, Actor | Denial>();
  if (known.size === childrenMax) known.clear();
  const text = toBinaryString(child);
  const actor = known.get(text) ?? decodeChild(principal, child);
  children.set(principal, known.set(text, actor));
  return actor;
}

/**
 * Decodes a child key into an actor. If the child claims any right that its parent lacks, the whole
 * key is denied.
 */
function decodeChild(parent: Principal, bytes: Uint8Array): Actor | Denial {
  const { name, serial, author, quota } = parent;
  const child = childSchema.decode(bytes);
  if (child === null) return { kind: "expired", name };
  const { grants } = child;
  const excess = findExcess(parent.rights, grants);
  if (excess !== null) return keysDenial(name, excess, "child");
  const owner = `${parent.owner}/${childDigest(bytes).toHex()}`;
  const expiresAt = Math.min(child.expiresAt, parent.expiresAt ?? child.expiresAt);
  // The child's grants cover caches and channels only as far as the parent's do, which depends on
  // the level.
  const { read, write } = rightsOf(grants, { hasCaches: true });
  const rights = {
    read: intersect(read, parent.rights.read),
    write: intersect(write, parent.rights.write),
  };
  return { name, grants, serial, rights, owner, author, expiresAt, quota };
}
