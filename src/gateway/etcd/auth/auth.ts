/**
 * Implements etcd's Auth service. The nodes store the users and roles, and decide who may change
 * them (store/access/user-table.ts).
 */

import { etcdCaller } from "../../../operations/rights.ts";
import { isUserName, type UserChange } from "../../../operations/user-commands.ts";
import { EtcdError, etcdError } from "../errors.ts";
import type { MessageOf } from "../grpc/protobuf.ts";
import type { Caller } from "../keys/range-source.ts";
import type * as m from "../messages.ts";
import type { EtcdStore } from "../store.ts";
import type { Passwords } from "./passwords.ts";
import type { Tokens } from "./tokens.ts";
import { queryUsers, readStatus } from "./user-requests.ts";

/**
 * Handles AuthStatus. As in etcd, no credentials are required, but a token must be valid if one is
 * sent.
 */
export async function describeAuth(
  store: EtcdStore,
): Promise<MessageOf<typeof m.authStatusResponse>> {
  const hasToken = store.caller?.unknown === "invalidToken";
  const { isEnabled, revision } = await readStatus(hasToken ? store : store.own);
  return { header: store.header(), enabled: isEnabled, authRevision: revision };
}

type Authenticator = {
  readonly store: EtcdStore;
  readonly tokens: Tokens;
  readonly passwords: Passwords;
};

/**
 * Checks a user's password and issues a token, without writing to the store.
 *
 * The password may change while this call is running. In that case, the new token contains a digest
 * of the old password, and the nodes reject the token.
 */
export async function authenticate(
  { store, tokens, passwords }: Authenticator,
  { name, password }: MessageOf<typeof m.authenticateRequest>,
  caller: Caller,
): Promise<MessageOf<typeof m.authenticateResponse>> {
  if (!tokens.canIssue) {
    // Clients call Authenticate even if authentication is disabled, and expect etcd's error for
    // that case.
    if (!(await readStatus(store.own)).isEnabled) throw etcdError("authNotEnabled");
    throw new EtcdError("permissionDenied", "this server needs an operator key to serve users");
  }
  const query = { kind: "password", name: isUserName(name) ? name : "" } as const;
  const { hash, digest } = await queryUsers(store.own, query);
  if (!(await passwords.matches(password, hash, caller))) throw etcdError("authFailed");
  return { header: store.header(), token: tokens.issue(etcdCaller(name, digest)) };
}

export async function toNewUser(
  request: MessageOf<typeof m.userAddRequest>,
  passwords: Passwords,
  caller: Caller,
): Promise<UserChange> {
  const passwordHash = request.options?.noPassword ? null : await passwords.hash(request, caller);
  return { kind: "add-user", name: request.name, passwordHash };
}

export async function toNewPassword(
  request: MessageOf<typeof m.changePasswordRequest>,
  passwords: Passwords,
  caller: Caller,
): Promise<UserChange> {
  const passwordHash = await passwords.hash(request, caller);
  return { kind: "change-password", name: request.name, passwordHash };
}

const accessByType = { READ: "read", WRITE: "write", READWRITE: "readwrite" } as const;
const typeByAccess = { read: "READ", write: "WRITE", readwrite: "READWRITE" } as const;

export function toGrant({ name, perm }: MessageOf<typeof m.grantPermissionRequest>): UserChange {
  if (perm === null) throw etcdError("permissionNotGiven");
  if (perm.permType === null) throw etcdError("invalidAuthManagement");
  const { permType, key, range_end: rangeEnd } = perm;
  const permission = { access: accessByType[permType], key, rangeEnd };
  return { kind: "grant-permission", role: name, permission };
}

export async function readUser(
  store: EtcdStore,
  name: string,
): Promise<MessageOf<typeof m.rolesResponse>> {
  const { roles } = await queryUsers(store, { kind: "user", name });
  return { header: store.header(), roles };
}

export async function readRole(
  store: EtcdStore,
  role: string,
): Promise<MessageOf<typeof m.roleResponse>> {
  const { permissions } = await queryUsers(store, { kind: "role", role });
  const perm = permissions.map(
    ({ access, key, rangeEnd }): m.Permission => ({
      permType: typeByAccess[access],
      key,
      range_end: rangeEnd,
    }),
  );
  return { header: store.header(), perm };
}

export async function listNames(
  store: EtcdStore,
  kind: "users" | "roles",
): Promise<readonly string[]> {
  const names: string[] = [];
  for (;;) {
    const { items, hasMore } = await queryUsers(store, { kind, after: names.at(-1) ?? "" });
    names.push(...items.map(({ name }) => name));
    if (!hasMore) return names;
  }
}
