/**
 * Updates, queries and serializes the etcd users and roles (user-table.ts). The checks are the same
 * as etcd's and run in the same order.
 *
 * In a snapshot, a USERS BLOCK is an array of `itemSchema`. The authentication state comes first,
 * then each role followed by its permissions, and then the users.
 */
import { unreachable } from "../../base/assert.ts";
import type { LogIndex } from "../../base/ids.ts";
import { accessLimits } from "../../operations/access-commands.ts";
import {
  type Permission,
  passwordHash,
  permissionSchema,
  roleNames,
  type UserAnswer,
  type UserChange,
  type UserQuery,
  type UserRefusal,
  userLimits,
  userName,
} from "../../operations/user-commands.ts";
import { array, boolean, uint, union, type ValueOf } from "../../protocol/schema.ts";
import { type AccessTable, type Actor, encodeInBlocks } from "./access-table.ts";
import { checkKeys } from "./permissions.ts";
import { allKeysPermission, bytesOfPermissions, root, type UserTable } from "./user-table.ts";

/**
 * The outcome of a change to users or roles. "kept" means that the request succeeds without
 * incrementing the user table's revision.
 */
type Result = UserRefusal | "changed" | "kept";

const refused = (refusal: UserRefusal): UserAnswer => ({ kind: "refused", refusal });

export function applyUserChange(
  table: AccessTable,
  index: LogIndex,
  change: UserChange,
): UserAnswer {
  const result = apply(table, index, change);
  if (result === "changed") table.users.onChanged();
  return result === "changed" || result === "kept" ? { kind: "changed" } : refused(result);
}

function apply(table: AccessTable, index: LogIndex, change: UserChange): Result {
  const { users } = table;
  switch (change.kind) {
    case "enable-auth": {
      const user = users.byName.get(root);
      if (user === undefined) return "rootUserNotFound";
      if (!user.roles.includes(root)) return "rootRoleNotFound";
      users.isEnabled = true;
      return "kept";
    }
    case "disable-auth":
      if (!users.isEnabled) return "kept";
      users.isEnabled = false;
      users.disabledIndex = index;
      return "changed";
    case "add-user": {
      const { name, passwordHash } = change;
      if (name === "") return "userEmpty";
      if (table.byName.has(name)) return "userExists";
      if (table.byName.size >= accessLimits.principalsMax) return "tooManyUsers";
      table.set({ name, grants: [], key: null }, index);
      users.byName.set(name, { roles: [], passwordHash, passwordIndex: index });
      return "changed";
    }
    case "delete-user":
      if (users.isEnabled && change.name === root) return "invalidAuthManagement";
      if (!users.byName.delete(change.name)) return "userNotFound";
      table.delete(table.byName.get(change.name)!);
      return "changed";
    case "change-password": {
      const user = users.byName.get(change.name);
      if (user === undefined) return "userNotFound";
      const passwordHash = user.passwordHash === null ? null : (change.passwordHash ?? "");
      users.byName.set(change.name, { ...user, passwordHash, passwordIndex: index });
      return "changed";
    }
    case "grant-role":
      return grantRole(users, change);
    case "revoke-role":
      if (users.isEnabled && change.name === root && change.role === root)
        return "invalidAuthManagement";
      return revokeRole(users, change);
    case "add-role":
      if (change.role === "") return "roleEmpty";
      if (users.roles.has(change.role)) return "roleExists";
      if (users.roles.size >= userLimits.rolesMax) return "tooManyRoles";
      users.setRole(change.role, []);
      return "changed";
    case "delete-role": {
      const { role } = change;
      if (users.isEnabled && role === root) return "invalidAuthManagement";
      if (!users.roles.has(role)) return "roleNotFound";
      users.setRole(role, null);
      for (const name of users.byName.keys()) revokeRole(users, { name, role });
      return "changed";
    }
    case "grant-permission":
      return grantPermission(users, change.role, change.permission);
    case "revoke-permission": {
      const before = users.roles.get(change.role);
      if (before === undefined) return "roleNotFound";
      const after = before.filter((one) => !hasSameKeys(one, change));
      if (after.length === before.length) return "permissionNotGranted";
      users.setRole(change.role, after);
      return "changed";
    }
    default:
      return unreachable(change);
  }
}

type Membership = { readonly name: string; readonly role: string };

function grantRole(users: UserTable, { name, role }: Membership): Result {
  const user = users.byName.get(name);
  if (user === undefined) return "userNotFound";
  if (role !== root && !users.roles.has(role)) return "roleNotFound";
  if (user.roles.includes(role)) return "kept";
  if (user.roles.length >= userLimits.userRolesMax) return "tooManyRoles";
  users.byName.set(name, { ...user, roles: [...user.roles, role].sort() });
  return "changed";
}

function revokeRole(users: UserTable, { name, role }: Membership): Result {
  const user = users.byName.get(name);
  if (user === undefined) return "userNotFound";
  if (!user.roles.includes(role)) return "roleNotGranted";
  users.byName.set(name, { ...user, roles: user.roles.filter((one) => one !== role) });
  return "changed";
}

const hasSameKeys = (one: Permission, other: Omit<Permission, "access">): boolean =>
  one.key === other.key && one.rangeEnd === other.rangeEnd;

function grantPermission(users: UserTable, role: string, permission: Permission): Result {
  const { key, rangeEnd } = permission;
  if (key === "" || (rangeEnd !== "" && rangeEnd !== "\0" && key >= rangeEnd))
    return "invalidAuthManagement";
  const before = users.roles.get(role);
  if (before === undefined) return "roleNotFound";
  const known = before.findIndex((one) => hasSameKeys(one, permission));
  if (known >= 0) {
    users.setRole(role, before.with(known, permission));
    return "changed";
  }
  const after = before.toSpliced(before.findLastIndex((one) => one.key <= key) + 1, 0, permission);
  const totalBytes = users.permissionBytes + bytesOfPermissions([permission]);
  if (bytesOfPermissions(after) > userLimits.roleBytesMax) return "tooManyPermissions";
  if (totalBytes > userLimits.permissionBytesMax) return "tooManyPermissions";
  users.setRole(role, after);
  return "changed";
}

/**
 * Answers a query about users and roles. The caller must already have checked that `actor` may run
 * the query. `actor` is null if the client authenticated with a role key.
 */
export function answerUserQuery(
  users: UserTable,
  query: UserQuery,
  actor: Actor | null,
): UserAnswer {
  switch (query.kind) {
    case "status": {
      const mayRead = query.reads.map(
        (keys) => actor === null || checkKeys(actor, "read", keys) === null,
      );
      return { kind: "status", isEnabled: users.isEnabled, revision: users.revision, mayRead };
    }
    case "password":
    case "hash": {
      if (!users.isEnabled && query.kind === "password") return refused("authNotEnabled");
      const hash = users.byName.get(query.name)?.passwordHash;
      if (hash === undefined) return refused("authFailed");
      if (hash === null) return refused("noPasswordUser");
      return { kind: "password", hash, digest: users.digestOf(query.name) };
    }
    case "user": {
      const roles = users.byName.get(query.name)?.roles;
      return roles === undefined ? refused("userNotFound") : { kind: "user", roles };
    }
    case "role": {
      const permissions = users.roles.get(query.role);
      if (permissions === undefined) return refused("roleNotFound");
      return { kind: "role", permissions: query.role === root ? [allKeysPermission] : permissions };
    }
    case "users": {
      const { names, hasMore } = pageOf(users.byName, query.after);
      const items = names.map((name) => {
        const { roles, passwordHash } = users.byName.get(name)!;
        return { name, roles, hasPassword: Boolean(passwordHash) };
      });
      return { kind: "users", items, hasMore };
    }
    case "roles": {
      const { names, hasMore } = pageOf(users.roles, query.after);
      return { kind: "roles", items: names.map((name) => ({ name })), hasMore };
    }
    default:
      return unreachable(query);
  }
}

function pageOf(all: ReadonlyMap<string, unknown>, after: string) {
  const names = [...all.keys()].filter((name) => name > after).sort();
  const { pageLength } = userLimits;
  return { names: names.slice(0, pageLength), hasMore: names.length > pageLength };
}

const itemSchema = union({
  state: [0, { isEnabled: boolean, revision: uint, disabledIndex: uint }],
  role: [1, { role: userName }],
  permission: [2, { role: userName, permission: permissionSchema }],
  user: [3, { name: userName, roles: roleNames, passwordHash, passwordIndex: uint }],
});
type Item = ValueOf<typeof itemSchema>;
const blockSchema = array(itemSchema, Number.POSITIVE_INFINITY);

export function serializeUsers(users: UserTable): Iterator<Uint8Array> {
  const { isEnabled, revision, disabledIndex } = users;
  const items: Item[] =
    revision === 1 ? [] : [{ kind: "state", isEnabled, revision, disabledIndex }];
  for (const [role, permissions] of users.roles) {
    items.push({ kind: "role", role });
    for (const permission of permissions) items.push({ kind: "permission", role, permission });
  }
  for (const [name, user] of users.byName) items.push({ kind: "user", name, ...user });
  return encodeInBlocks(blockSchema, items);
}

/**
 * Loads a snapshot block of users and roles, and returns false if it is invalid. The principals
 * must already be loaded.
 */
export const deserializeUsers = (table: AccessTable, block: Uint8Array): boolean =>
  blockSchema.decode(block)?.every((item) => loadItem(table, item)) ?? false;

function loadItem({ users, byName }: AccessTable, item: Item): boolean {
  switch (item.kind) {
    case "state":
      users.isEnabled = item.isEnabled;
      users.revision = item.revision;
      users.disabledIndex = item.disabledIndex;
      return true;
    case "role":
      users.setRole(item.role, []);
      return true;
    case "permission": {
      // Mutating the readonly array is safe, because no other code has a reference to it yet.
      const permissions = users.roles.get(item.role) as Permission[] | undefined;
      permissions?.push(item.permission);
      users.permissionBytes += bytesOfPermissions([item.permission]);
      return permissions !== undefined;
    }
    case "user": {
      const { name, roles, passwordHash, passwordIndex } = item;
      users.byName.set(name, { roles, passwordHash, passwordIndex });
      return byName.get(name)?.key === null;
    }
    default:
      return unreachable(item);
  }
}
