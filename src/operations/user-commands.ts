/**
 * Defines the operations on the users and roles of etcd's Auth API (user-table.ts), their answers,
 * and their encodings (feature level 2).
 */
import { encodeUtf8 } from "../base/bytes.ts";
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
} from "../protocol/schema.ts";

export const userLimits = {
  nameBytesMax: 128,
  rolesMax: 10_000,
  userRolesMax: 64,
  /** Maximum length of a permission's key, and of its range end. */
  boundBytesMax: 4096,
  /**
   * Maximum size of one role's permissions. `permissionBytesMax` is the limit for all roles
   * together. A permission's size is the length of its range bounds plus `permissionHeaderBytes`.
   */
  roleBytesMax: 256 << 10,
  permissionBytesMax: 16 << 20,
  permissionHeaderBytes: 32,
  /**
   * Maximum number of users or roles in one answer. It also limits the number of ranges in one
   * query.
   */
  pageLength: 100,
} as const;

export const isUserName = (some: string): boolean =>
  encodeUtf8(some).length <= userLimits.nameBytesMax;

export const userName = text.where(isUserName);
const name = userName;
const bound = byteString(userLimits.boundBytesMax);

/**
 * A permission in the form that etcd clients use. An empty `rangeEnd` selects only `key`, and "\0"
 * selects all keys >= `key`.
 */
export const permissionSchema = struct({
  access: oneOf({ read: 0, write: 1, readwrite: 2 }),
  key: bound,
  rangeEnd: bound,
});
export type Permission = ValueOf<typeof permissionSchema>;

/**
 * A user's bcrypt password hash. An empty string matches no password. Null means that the user was
 * created without a password and can never have one.
 */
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
  /**
   * Reports whether authentication is enabled and which of the `reads` ranges the caller may read.
   * The query is denied if the caller's credentials are invalid.
   */
  status: [
    0,
    {
      needsRoot: boolean,
      reads: array(struct({ from: anyBound, to: anyBound }), userLimits.pageLength),
    },
  ],
  /**
   * Returns the data that a gateway needs to verify a user's password. Only operators may send this
   * query.
   */
  password: [1, { name }],
  user: [2, { name }],
  role: [3, { role: name }],
  users: [4, { after: name }],
  roles: [5, { after: name }],
  /**
   * Like the "password" query, but also works while authentication is disabled. Used for backups.
   * Requires feature level 3.
   */
  hash: [6, { name }],
});
export type UserQuery = ValueOf<typeof userQuerySchema>;

/**
 * The reasons for rejecting a user or role operation. Most are named after etcd's errors
 * (gateway/etcd/errors.ts), and the rest report an exceeded limit.
 */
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
  /** The authentication status. As in etcd, `revision` counts every change except "enable-auth". */
  status: [
    2,
    { isEnabled: boolean, revision: uint, mayRead: array(boolean, userLimits.pageLength) },
  ],
  /** A user's password hash, and the digest used in the user's tokens (see user-table.ts). */
  password: [3, { hash: text, digest: text }],
  user: [4, { roles: roleNames }],
  role: [5, { permissions: array(permissionSchema, Number.POSITIVE_INFINITY) }],
  users: [6, { items: array(listedUser, userLimits.pageLength), hasMore: boolean }],
  roles: [7, { items: array(struct({ name }), userLimits.pageLength), hasMore: boolean }],
});
export type UserAnswer = ValueOf<typeof userAnswerSchema>;
