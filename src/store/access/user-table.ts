/**
 * The users and roles of etcd's Auth API. A user is a principal (access-table.ts) without a key, whose rights are those of its roles.
 *
 * A gateway sends each request of an etcd client on behalf of an *etcd caller*, also if it has no credentials. So the node decides
 * whether they are needed, and no gateway can miss that authentication was enabled. While it is disabled, the gateway's own rights count.
 *
 *     /              no credentials
 *     //NAME         the common name of a certificate
 *     /DIGEST/NAME   a token. The digest changes with the password, and when authentication is disabled.
 */
import { encodeUtf8, toHex } from "../../base/bytes.ts";
import { computeMac } from "../../protocol/encryption.ts";
import { type Grant, keyInterval, type Rights, rightsOf } from "../operations/rights.ts";
import { type Permission, userLimits } from "../operations/user-commands.ts";

/** The user, and the role, that may do everything. The role can be granted although it was not added. */
export const root = "root";

/** Never changed, only replaced. */
export type User = {
  /** Sorted. */
  readonly roles: readonly string[];
  readonly passwordHash: string | null;
  /** Log index of the entry that set the password. */
  readonly passwordIndex: number;
};

/** What follows from the roles of a user. */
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
  /** The permissions of each role, sorted by their keys. */
  readonly roles = new Map<string, readonly Permission[]>();
  isEnabled = false;
  revision = 1;
  /** Log index of the entry that last disabled authentication. */
  disabledIndex = 0;
  permissionBytes = 0;
  /** Computed at the first use after a change, so that a change of a role takes no time for each of its users. */
  readonly #rights = new Map<string, UserRights>();
  readonly #digests = new Map<string, string>();

  onChanged(): void {
    this.revision += 1;
    this.#rights.clear();
    this.#digests.clear();
  }

  /** null: deletes the role. */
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

  /** For a user that exists. The salt in the hash makes it unpredictable. */
  digestOf(name: string): string {
    const known = this.#digests.get(name);
    if (known !== undefined) return known;
    const { passwordHash, passwordIndex } = this.byName.get(name)!;
    const state = encodeUtf8(`${passwordIndex} ${this.disabledIndex} ${passwordHash}`);
    const digest = toHex(computeMac(digestLabel, state));
    this.#digests.set(name, digest);
    return digest;
  }

  /** Returns the name of the user for whom an etcd caller stands, or null. */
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
