/**
 * Restores the users, roles and named keys from a backup, before any data is written. It is safe to
 * run again after an interruption.
 */

import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";
import { pluralize } from "../../base/plural.ts";
import type { Relation } from "../../client/restore-mark.ts";
import type { AccessChange } from "../../operations/access-commands.ts";
import type { Permission, UserChange } from "../../operations/user-commands.ts";
import { formatKeyId } from "../../protocol/encryption.ts";
import type { Destination } from "../destination.ts";
import {
  AccessReader,
  hasAccessRules,
  mapInGroups,
  missingAccessWarning,
  type SavedAccess,
} from "../saved-access.ts";

/**
 * The changes that a restore will make to users, roles and named keys. `groups` must be applied in
 * order, because each group depends on the earlier ones.
 */
export type AccessPlan = {
  readonly relation: Relation;
  readonly groups: readonly (readonly AccessChange[])[];
  /** Warnings about anything that cannot be restored or will still differ from the backup. */
  readonly warnings: readonly string[];
  /** A summary of the restored users, roles and named keys, or null if none are restored. */
  readonly restored: AccessSummary | null;
};

export type AccessSummary = Readonly<Record<"users" | "roles" | "namedKeys", number>> & {
  readonly isAuthEnabled: boolean;
};

/**
 * Plans the changes to users, roles and named keys, without writing anything.
 *
 * Throws if the restored keys would lose the protection of etcd's authentication, or if the caller's
 * role keeps the saved rules from being restored. With `withoutAuth`, the user has accepted that.
 */
export async function planAccess(
  destination: Destination,
  saved: SavedAccess | null,
  { relation, withoutAuth }: { readonly relation: Relation; readonly withoutAuth: boolean },
): Promise<AccessPlan> {
  const nothing = (...warnings: readonly string[]): AccessPlan => ({
    relation,
    groups: [],
    warnings,
    restored: null,
  });
  const missing = missingAccessWarning(saved);
  if (saved === null) return relation === "own" ? nothing() : nothing(missing!);
  if (saved.isComplete && !hasAccessRules(saved) && relation !== "blank") return nothing();
  const current = await new AccessReader((operation) => destination.send(operation)).read();
  const isOpened = saved.isAuthEnabled && !current.isAuthEnabled;
  const leaveUnchanged = (reason: string, ...warnings: readonly string[]): AccessPlan => {
    if (isOpened && !withoutAuth) throw unprotectedError(reason);
    return nothing(...warnings);
  };
  // The backup comes from this store, so the store's current access rules are newer. Restoring the
  // saved rules could bring back a revoked user or key.
  if (relation === "own")
    return leaveUnchanged("a restore does not change the users of the store that was backed up");
  if (missing !== null)
    return leaveUnchanged(
      "the backup has no users, because it ran without an operator key",
      missing,
    );
  const lost = `${formatAccess(summaryOf(saved))} in the backup were not restored`;
  if (!current.isComplete) {
    if (!withoutAuth && hasAccessRules(saved)) throw notRestorableError();
    return nothing(`${lost}: this requires an operator key`);
  }
  if (relation === "other" && hasAccessRules(current))
    return leaveUnchanged(
      "the cluster keeps its own users and named keys",
      `${lost}, because the cluster has its own`,
    );
  if (relation === "blank" && current.isAuthEnabled && !saved.isAuthEnabled && !withoutAuth)
    throw disablingError();
  const secrets = (await destination.source.statuses()).flatMap((status) => status.secrets);
  return planChanges(saved, current, {
    secrets,
    relation: hasAccessRules(current) ? relation : "blank",
  });
}

const summaryOf = ({ users, roles, keys, isAuthEnabled }: SavedAccess): AccessSummary => ({
  users: users.length,
  roles: roles.length,
  namedKeys: keys.length,
  isAuthEnabled,
});

export const formatAccess = ({ users, roles, namedKeys }: AccessSummary): string =>
  `${pluralize(users, "user")}, ${pluralize(roles, "role")} and ${pluralize(namedKeys, "named key")}`;

const byName = <Item extends { readonly name: string }>(items: readonly Item[]) =>
  new Map(items.map((item) => [item.name, item]));

const shownNamesMax = 5;

function formatNames(items: readonly { readonly name: string }[]): string {
  const shown = items.slice(0, shownNamesMax).map(({ name }) => JSON.stringify(name));
  return `${shown.join(", ")}${items.length > shownNamesMax ? `, and ${items.length - shownNamesMax} more` : ""}`;
}

const textOf = ({ access, key, rangeEnd }: Permission): string =>
  JSON.stringify([access, key, rangeEnd]);

function without(permissions: readonly Permission[], others: readonly Permission[]) {
  const known = new Set(others.map(textOf));
  return permissions.filter((permission) => !known.has(textOf(permission)));
}

/**
 * Computes the changes that turn the current access rules into the saved rules. Saved users and
 * roles replace existing users and roles with the same name.
 *
 * Existing users, roles and named keys are normally kept even if the backup does not contain them.
 * The exception is a store that had no access rules when the restore began (`relation` is "blank").
 * In such a store, an extra entry can only come from an earlier restore attempt. The entry is
 * missing from the backup because it has been revoked since that attempt, so the plan removes it.
 */
function planChanges(
  saved: SavedAccess,
  current: SavedAccess,
  {
    secrets,
    relation,
  }: {
    readonly secrets: readonly string[];
    readonly relation: Relation;
  },
): AccessPlan {
  const savedRoles = byName(saved.roles);
  const savedUsers = byName(saved.users);
  const savedKeys = byName(saved.keys);
  const isBlank = relation === "blank";
  const revoked = {
    keys: current.keys.filter(
      ({ name, key }) => isBlank && savedKeys.get(name)?.key?.id !== key?.id,
    ),
    users: current.users.filter(({ name }) => isBlank && !savedUsers.has(name)),
    roles: current.roles.filter(({ name }) => isBlank && !savedRoles.has(name)),
  };
  const roles = byName(current.roles);
  const users = byName(current.users);
  const keys = byName(current.keys);
  for (const { name } of revoked.keys) keys.delete(name);
  for (const { name } of revoked.users) users.delete(name);
  const disabling: UserChange[] =
    isBlank && current.isAuthEnabled && !saved.isAuthEnabled ? [{ kind: "disable-auth" }] : [];
  const removals = revoked.users.map(({ name }): UserChange => ({ kind: "delete-user", name }));
  const additions: UserChange[] = [];
  const grants: UserChange[] = [];
  for (const { name: role, permissions } of saved.roles) {
    const present = roles.get(role)?.permissions;
    if (present === undefined) additions.push({ kind: "add-role", role });
    for (const { key, rangeEnd } of without(present ?? [], permissions))
      removals.push({ kind: "revoke-permission", role, key, rangeEnd });
    for (const permission of without(permissions, present ?? []))
      grants.push({ kind: "grant-permission", role, permission });
  }
  for (const { name, roles, passwordHash, isPasswordLost } of saved.users) {
    if (keys.has(name)) continue;
    const present = users.get(name);
    if (present === undefined) additions.push({ kind: "add-user", name, passwordHash });
    else if (present.passwordHash !== passwordHash && !isPasswordLost)
      additions.push({ kind: "change-password", name, passwordHash });
    for (const role of present?.roles ?? [])
      if (!roles.includes(role)) removals.push({ kind: "revoke-role", name, role });
    for (const role of roles)
      if (!present?.roles.includes(role)) grants.push({ kind: "grant-role", name, role });
  }
  const isTaken = ({ name }: { readonly name: string }): boolean =>
    keys.has(name) || users.has(name);
  const newKeys = saved.keys.filter((key) => !isTaken(key));
  const displaced = [
    ...saved.users.filter(({ name }) => keys.has(name)),
    ...saved.keys.filter((key) => isTaken(key) && keys.get(key.name)?.key?.id !== key.key?.id),
  ];
  const isExtra = ({ name }: { readonly name: string }): boolean =>
    !savedUsers.has(name) && !savedKeys.has(name);
  const extra = [...users.values(), ...keys.values()].filter(isExtra);
  const ofOtherSecret = newKeys.filter(
    ({ key }) => secrets.length > 0 && !secrets.includes(formatKeyId({ id: key!.secret })),
  );
  const withoutPassword = saved.users.filter(({ isPasswordLost }) => isPasswordLost);
  const remarks = [
    [displaced, "not restored, because the name now belongs to another user or key"],
    [extra, "users and named keys that are not in the backup and were kept"],
    [
      ofOtherSecret,
      "named keys derived from a different secret, which work only if you give the nodes the saved cluster's secret, or revoke and re-create the keys",
    ],
    [
      withoutPassword,
      "users whose passwords must be set again, because release 0.2.0 does not export them while authentication is disabled",
    ],
  ] as const;
  const enabling: UserChange[] = saved.isAuthEnabled ? [{ kind: "enable-auth" }] : [];
  const oldRoles = revoked.roles.map(
    ({ name }): UserChange => ({ kind: "delete-role", role: name }),
  );
  return {
    relation,
    groups: [
      revoked.keys.map(({ name }): AccessChange => ({ kind: "revoke-key", name })),
      ...[disabling, removals, oldRoles, additions, grants, enabling].map((changes) =>
        changes.map((change): AccessChange => ({ kind: "users", change })),
      ),
      newKeys.map(
        ({ name, grants, key, quotaBytes }): AccessChange => ({
          kind: "create-key",
          name,
          grants,
          key: key!,
          quotaBytes,
        }),
      ),
    ],
    warnings: remarks.flatMap(([items, text]) =>
      items.length === 0 ? [] : `${text}: ${formatNames(items)}`,
    ),
    restored: hasAccessRules(saved) ? summaryOf(saved) : null,
  };
}

export async function writeAccess(destination: Destination, { groups }: AccessPlan): Promise<void> {
  for (const changes of groups) {
    await mapInGroups(changes, async (change) => {
      const operation = { kind: "access", change } as const;
      const { answer } = await destination.expect(operation);
      const result = answer.kind === "users" ? answer.answer : answer;
      if (result.kind === "changed") return;
      throw new OperatorError({
        code: "access-not-restored",
        message: "cannot restore the users and named keys",
        reason: `the cluster rejected "${change.kind === "users" ? change.change.kind : change.kind}": ${result.kind === "refused" ? result.refusal : result.kind}`,
        suggestions: [{ purpose: "look for a conflicting named key", command: "cluster key list" }],
        exitCode: exitCodes.negative,
      });
    });
  }
}

const accessError = (
  message: string,
  reason: string,
  ...suggestions: readonly Suggestion[]
): OperatorError =>
  new OperatorError({
    code: "access-not-restored",
    message,
    reason,
    suggestions,
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

const passWithoutAuth = (purpose: string): Suggestion => ({
  commandLine: `${purpose}, pass --without-auth`,
  embedded: `${purpose}, open the folder without \`backup\` and \`restoreIfEmpty\`, and run \`rusty-boat cluster restore TARGET --without-auth\` while it is open`,
});

/** The error for saved keys that etcd's authentication has protected, but would no longer protect. */
export const unprotectedError = (reason: string): OperatorError =>
  accessError(
    "etcd authentication protected the saved keys, but every client of this cluster's etcd API could read them",
    reason,
    "first add the users to this cluster, and run `etcdctl auth enable`",
    passWithoutAuth("to write the keys anyway"),
  );

const notRestorableError = (): OperatorError =>
  accessError(
    "cannot restore the etcd users and named keys",
    "this requires an operator key",
    "pass the cluster secret: --secret-file FILE",
    passWithoutAuth("to restore the keys without them, and without etcd authentication"),
  );

const disablingError = (): OperatorError =>
  accessError(
    "the restore would disable etcd authentication",
    "it is enabled in this cluster, but disabled in the backup",
    passWithoutAuth("to disable it"),
  );
