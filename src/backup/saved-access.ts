/**
 * The access rules that a backup saves: the etcd API's users and roles, whether authentication is
 * enabled, and the named keys. The saved rules include password hashes, but not the secrets needed
 * to use the named keys.
 */

import { assert } from "../base/assert.ts";
import { concat } from "../base/bytes.ts";
import { readPrincipals, readSelf, readUsers, type SendAccess } from "../connection/named-keys.ts";
import { principalFields } from "../operations/access-commands.ts";
import {
  passwordHash,
  permissionSchema,
  roleNames,
  type UserAnswer,
  type UserQuery,
  userName,
} from "../operations/user-commands.ts";
import { array, boolean, struct, type ValueOf } from "../protocol/schema.ts";
import { DamagedBackupError, isEncryptedName } from "./backup-file.ts";
import { BackupKeyError } from "./encryption/errors.ts";
import type { StoredFile } from "./storage.ts";
import type { BackupTarget } from "./target.ts";

const any = Number.POSITIVE_INFINITY;

const savedUser = struct({
  name: userName,
  roles: roleNames,
  passwordHash,
  /**
   * True if the user has a password but the node did not reveal its hash. `passwordHash` is "" in
   * that case.
   */
  isPasswordLost: boolean,
});
export type SavedUser = ValueOf<typeof savedUser>;

const savedRole = struct({ name: userName, permissions: array(permissionSchema, any) });
export type SavedRole = ValueOf<typeof savedRole>;

export const savedAccessSchema = struct({
  isAuthEnabled: boolean,
  /**
   * False if the backup ran without permission to read the roles, users and named keys. Those lists
   * are then empty.
   */
  isComplete: boolean,
  roles: array(savedRole, any),
  users: array(savedUser, any),
  keys: array(struct(principalFields), any),
});
export type SavedAccess = ValueOf<typeof savedAccessSchema>;

export const hasAccessRules = ({ roles, users, keys }: SavedAccess): boolean =>
  roles.length + users.length + keys.length > 0;

/** Returns the warning for a restore into another store, if the backup lacks the access rules. */
export function missingAccessWarning(saved: SavedAccess | null): string | null {
  if (saved === null)
    return "the backup contains no etcd users or named keys, because its access file is gone or the release that wrote it did not save them; if the cluster had any, add them again, and enable etcd authentication before that port is used";
  if (saved.isComplete) return null;
  return "the backup contains no etcd users or named keys because it ran without an operator key; if the cluster had any, add them again";
}

export async function readAccessFile(target: BackupTarget, file: StoredFile): Promise<SavedAccess> {
  const parts: Uint8Array[] = [];
  try {
    for await (const block of target.read(file)) if (block.kind === "part") parts.push(block.bytes);
    const saved = savedAccessSchema.decode(concat(parts));
    if (saved !== null) return saved;
    throw new DamagedBackupError(
      `${target.pathOf(file.name)} is damaged`,
      "it contains no users or named keys",
    );
  } catch (error) {
    const files = isEncryptedName(file.name) ? "*.access.age" : "*.access";
    const skip = `to restore the keys without users and named keys, move all ${files} files out of the target`;
    if (error instanceof BackupKeyError)
      throw new BackupKeyError({
        ...error.details,
        suggestions: [...error.details.suggestions, skip],
      });
    if (!(error instanceof DamagedBackupError)) throw error;
    throw new DamagedBackupError(error.details.message, error.details.reason, [skip]);
  }
}

/** Maximum number of concurrent requests. */
const inFlightMax = 64;

export async function mapInGroups<Item, Result>(
  items: readonly Item[],
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let at = 0; at < items.length; at += inFlightMax)
    results.push(...(await Promise.all(items.slice(at, at + inFlightMax).map(work))));
  return results;
}

/**
 * Polls a cluster's access rules. Users and roles are cached, and read again only after they
 * change.
 */
export class AccessReader {
  readonly #send: SendAccess;
  #known:
    | ({ readonly revision: number } & Pick<SavedAccess, "isAuthEnabled" | "roles" | "users">)
    | null = null;

  constructor(send: SendAccess) {
    this.#send = send;
  }

  async read(): Promise<SavedAccess> {
    const self = await readSelf(this.#send);
    for (;;) {
      const { isEnabled: isAuthEnabled, revision } = await this.#status();
      if (self.role !== "operator")
        return { isAuthEnabled, isComplete: false, roles: [], users: [], keys: [] };
      if (this.#known?.revision === revision && this.#known.isAuthEnabled === isAuthEnabled) {
        const { roles, users } = this.#known;
        const keys = (await readPrincipals(this.#send)).flatMap(({ quota, ...record }) =>
          record.key === null ? [] : { ...record, ...(quota && { quotaBytes: quota.bytes }) },
        );
        return { isAuthEnabled, isComplete: true, roles, users, keys };
      }
      // The next iteration checks whether the users and roles changed while they were being read.
      const [roles, users] = await Promise.all([this.#roles(), this.#users()]);
      this.#known = { revision, isAuthEnabled, roles, users };
    }
  }

  async #ask(query: UserQuery): Promise<UserAnswer> {
    const reply = await this.#send({ kind: "access-read", query: { kind: "users", query } });
    assert(reply.kind === "access" && reply.answer.kind === "users", "the answer fits the query");
    return reply.answer.answer;
  }

  async #status() {
    const answer = await this.#ask({ kind: "status", needsRoot: false, reads: [] });
    assert(answer.kind === "status", "the answer fits the query");
    return answer;
  }

  async #roles(): Promise<readonly SavedRole[]> {
    const names: string[] = [];
    for (let hasMore = true; hasMore;) {
      const page = await this.#ask({ kind: "roles", after: names.at(-1) ?? "" });
      assert(page.kind === "roles", "the answer fits the query");
      names.push(...page.items.map(({ name }) => name));
      hasMore = page.hasMore;
    }
    return mapInGroups(names, async (name) => {
      const answer = await this.#ask({ kind: "role", role: name });
      // The "root" role implicitly has all rights. The node does report a permission for this role,
      // but a restore would not be able to grant that permission. The backup therefore saves the
      // role without permissions.
      return {
        name,
        permissions: answer.kind === "role" && name !== "root" ? answer.permissions : [],
      };
    });
  }

  async #users(): Promise<readonly SavedUser[]> {
    return mapInGroups(await readUsers(this.#send), async ({ name, roles, hasPassword }) => {
      const answer = await this.#ask({ kind: "hash", name });
      if (answer.kind === "password")
        return { name, roles, passwordHash: answer.hash, isPasswordLost: false };
      const hasNone = answer.kind === "refused" && answer.refusal === "noPasswordUser";
      return { name, roles, passwordHash: hasNone ? null : "", isPasswordLost: hasPassword };
    });
  }
}
