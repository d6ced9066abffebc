/** The operations on the users and roles of etcd's Auth API (user-table.ts), their answers, and their encodings (feature level 2). */
import { encodeUtf8 } from "../../base/bytes.ts";
import {
  array,
  boolean,
  byteString,
  nullable,
  oneOf,
  struct,
  text,
  uint,
  union,
  type ValueOf,
} from "../../protocol/schema.ts";

export const userLimits = {
  nameBytesMax: 128,
  rolesMax: 10_000,
  userRolesMax: 64,
  /** The key, and the end of the range, of a permission. */
  boundBytesMax: 4096,
  /** The permissions of one role, and of all. Each counts with its bounds and `permissionHeaderBytes`. */
  roleBytesMax: 256 << 10,
  permissionBytesMax: 16 << 20,
  permissionHeaderBytes: 32,
  /** Users or roles in one answer, and ranges in one query. */
  pageLength: 100,
} as const;

export const isUserName = (some: string): boolean =>
  encodeUtf8(some).length <= userLimits.nameBytesMax;

export const userName = text.where(isUserName);
const name = userName;
const bound = byteString(userLimits.boundBytesMax);

/** As etcd's clients state it. An empty range end selects one key, "\0" all keys from the first one on. */
export const permissionSchema = struct({
  access: oneOf({ read: 0, write: 1, readwrite: 2 }),
  key: bound,
  rangeEnd: bound,
});
export type Permission = ValueOf<typeof permissionSchema>;

/** A bcrypt hash. "": no password matches. null: the user was created without a password, and never gets one. */
export const passwordHash = nullable(text.where(({ length }) => length <= 60));
export const roleNames = array(name, userLimits.userRolesMax);

export const userChangeSchema = union({
  "enable-auth": [0, {}],
  "disable-auth": [1, {}],
  "add-user": [2, { name, passwordHash }],
  "delete-user": [3, { name }],
  "change-password": [4, { name, passwordHash }],
  "grant-role": [5, { name, role: name }],
  "revoke-role": [6, { name, role: name }],
  "add-role": [7, { role: name }],
  "delete-role": [8, { role: name }],
  "grant-permission": [9, { role: name, permission: permissionSchema }],
  "revoke-permission": [10, { role: name, key: bound, rangeEnd: bound }],
});
export type UserChange = ValueOf<typeof userChangeSchema>;

const anyBound = byteString(Number.POSITIVE_INFINITY);

export const userQuerySchema = union({
  /** Whether authentication is enabled, and which of the ranges the caller may read. It is denied if the caller is not valid. */
  status: [
    0,
    {
      needsRoot: boolean,
      reads: array(struct({ from: anyBound, to: anyBound }), userLimits.pageLength),
    },
  ],
  /** What a gateway needs to check a password. Only for operators. */
  password: [1, { name }],
  user: [2, { name }],
  role: [3, { role: name }],
  users: [4, { after: name }],
  roles: [5, { after: name }],
  /** Like "password", also while authentication is disabled. For backups, from feature level 3 on. */
  hash: [6, { name }],
});
export type UserQuery = ValueOf<typeof userQuerySchema>;

/** The names of etcd's errors (gateway/etcd/errors.ts), and of the limits. */
const refusal = oneOf({
  rootUserNotFound: 0,
  rootRoleNotFound: 1,
  userExists: 2,
  userEmpty: 3,
  userNotFound: 4,
  roleExists: 5,
  roleEmpty: 6,
  roleNotFound: 7,
  roleNotGranted: 8,
  permissionNotGranted: 9,
  invalidAuthManagement: 10,
  authNotEnabled: 11,
  authFailed: 12,
  noPasswordUser: 13,
  tooManyUsers: 14,
  tooManyRoles: 15,
  tooManyPermissions: 16,
});
export type UserRefusal = ValueOf<typeof refusal>;

const listedUser = struct({ name, roles: roleNames, hasPassword: boolean });
export type ListedUser = ValueOf<typeof listedUser>;

export const userAnswerSchema = union({
  changed: [0, {}],
  refused: [1, { refusal }],
  /** `revision` counts the changes as etcd does: all but "enable-auth". */
  status: [
    2,
    { isEnabled: boolean, revision: uint, mayRead: array(boolean, userLimits.pageLength) },
  ],
  /** See user-table.ts for the digest. */
  password: [3, { hash: text, digest: text }],
  user: [4, { roles: roleNames }],
  role: [5, { permissions: array(permissionSchema, Number.POSITIVE_INFINITY) }],
  users: [6, { items: array(listedUser, userLimits.pageLength), hasMore: boolean }],
  roles: [7, { items: array(struct({ name }), userLimits.pageLength), hasMore: boolean }],
});
export type UserAnswer = ValueOf<typeof userAnswerSchema>;
