/**
 * The users and roles of etcd's Auth API. A user is a principal (access-table.ts) that has no key
 * and gets its rights from its roles.
 *
 * A gateway labels every request from an etcd client with an *etcd caller*, even if the client has
 * no credentials. The node, not the gateway, then decides whether credentials are required.
 * Enabling authentication therefore takes effect even if a gateway has not noticed the change.
 * While authentication is disabled, the gateway's own rights apply.
 *
 * An etcd caller is a string in one of these forms:
 *
 *     /              no credentials
 *     //NAME         the common name of a certificate
 *     /DIGEST/NAME   a token
 *
 * The digest changes when the password changes and when authentication is disabled.
 */
import { encodeUtf8 } from "../../base/bytes.ts";
import { type Grant, keyInterval, type Rights, rightsOf } from "../../operations/rights.ts";
import { type Permission, userLimits } from "../../operations/user-commands.ts";
import { computeMac } from "../../protocol/encryption.ts";

/**
 * Name of the superuser, and also of the role that has all permissions. This role can be granted
 * even if it was never added.
 */
export const root = "root";

/** An etcd user. The object is immutable, so an update replaces it. */
export type User = {
  /** Names of the user's roles, in sorted order. */
  readonly roles: readonly string[];
  readonly passwordHash: string | null;
  /** Log index of the entry that set the password. */
  readonly passwordIndex: number;
};

/** The effective rights of a user, computed from its roles. */
export type UserRights = {
  readonly grants: readonly Grant[];
  readonly rights: Rights;
  readonly user: { readonly roles: readonly string[]; readonly isRoot: boolean };
};

export const allKeysPermission: Permission = { access: "readwrite", key: "", rangeEnd: "\0" };

export const bytesOfPermissions = (permissions: readonly Permission[]): number =>
  permissions.reduce(
    (sum, { key, rangeEnd }) =>
      sum + key.length + rangeEnd.length + userLimits.permissionHeaderBytes,
    0,
  );

export class UserTable {
  readonly byName = new Map<string, User>();
  /** The permissions of each role, by role name. A role's permissions are sorted by key. */
  readonly roles = new Map<string, readonly Permission[]>();
  isEnabled = false;
  revision = 1;
  /** Log index of the entry that last disabled authentication. */
  disabledIndex = 0;
  permissionBytes = 0;
  /**
   * Cache of each user's rights. It is filled lazily, so that changing a role does not have to
   * recompute the rights of every user with that role.
   */
  readonly #rights = new Map<string, UserRights>();
  readonly #digests = new Map<string, string>();

  onChanged(): void {
    this.revision += 1;
    this.#rights.clear();
    this.#digests.clear();
  }

  /** Sets the permissions of a role, or deletes the role if `permissions` is null. */
  setRole(role: string, permissions: readonly Permission[] | null): void {
    this.permissionBytes +=
      bytesOfPermissions(permissions ?? []) - bytesOfPermissions(this.roles.get(role) ?? []);
    if (permissions === null) this.roles.delete(role);
    else this.roles.set(role, permissions);
  }

  rightsOf(name: string): UserRights {
    const known = this.#rights.get(name);
    if (known !== undefined) return known;
    const roles = this.byName.get(name)?.roles ?? [];
    const isRoot = roles.includes(root);
    const permissions = isRoot
      ? [allKeysPermission]
      : roles.flatMap((role) => this.roles.get(role) ?? []);
    const grants = permissions.map(toGrant);
    const computed = { grants, rights: rightsOf(grants), user: { roles, isRoot } };
    this.#rights.set(name, computed);
    return computed;
  }

  /**
   * Returns the digest that the user's tokens must contain. The user must exist. The salt in the
   * password hash makes the digest unpredictable.
   */
  digestOf(name: string): string {
    const known = this.#digests.get(name);
    if (known !== undefined) return known;
    const { passwordHash, passwordIndex } = this.byName.get(name)!;
    const state = encodeUtf8(`${passwordIndex} ${this.disabledIndex} ${passwordHash}`);
    const digest = computeMac(digestLabel, state).toHex();
    this.#digests.set(name, digest);
    return digest;
  }

  /**
   * Returns the name of the user that an etcd caller string identifies. Returns null if there is no
   * such user or the token's digest does not match.
   */
  nameOf(caller: string): string | null {
    const end = caller.indexOf("/", 1);
    const name = caller.slice(end + 1);
    if (end < 0 || !this.byName.has(name)) return null;
    return end === 1 || caller.slice(1, end) === this.digestOf(name) ? name : null;
  }
}

const digestLabel = encodeUtf8("rusty-boat password stamp, version 1");

const toGrant = ({ access, key, rangeEnd }: Permission): Grant => ({
  access,
  ...(rangeEnd === "" ? keyInterval(key) : { from: key, to: rangeEnd === "\0" ? "" : rangeEnd }),
  coversNames: false,
});
