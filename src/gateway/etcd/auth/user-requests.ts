/**
 * Sends user and role operations (operations/user-commands.ts) to the cluster, and converts
 * rejections to etcd errors.
 */

import { accessLimits } from "../../../operations/access-commands.ts";
import type { Operation } from "../../../operations/command.ts";
import type { KeyInterval } from "../../../operations/rights.ts";
import {
  type UserAnswer,
  type UserChange,
  type UserQuery,
  type UserRefusal,
  userLimits,
} from "../../../operations/user-commands.ts";
import { validateOperation } from "../../../operations/validation.ts";
import { DeniedError, EtcdError, etcdError } from "../errors.ts";
import { type EtcdStore, unexpected } from "../store.ts";

const tooMany = (limit: string): EtcdError => new EtcdError("resourceExhausted", limit);

function refusalError(refusal: UserRefusal): EtcdError {
  const { rolesMax, userRolesMax, roleBytesMax, permissionBytesMax } = userLimits;
  if (refusal === "tooManyUsers")
    return tooMany(`a cluster can have ${accessLimits.principalsMax} users and named keys`);
  if (refusal === "tooManyRoles")
    return tooMany(`a cluster can have ${rolesMax} roles, and a user ${userRolesMax}`);
  if (refusal === "tooManyPermissions")
    return tooMany(
      `the permissions of a role can have ${roleBytesMax} bytes, and those of all roles ${permissionBytesMax}`,
    );
  if (refusal !== "noPasswordUser") return etcdError(refusal);
  return new EtcdError(
    "unknown",
    "auth: authentication failed, password was given for no password user",
  );
}

async function send(store: EtcdStore, operation: Operation, isStale = false): Promise<UserAnswer> {
  if (validateOperation(operation) !== null) {
    const { nameBytesMax, boundBytesMax } = userLimits;
    const limits = `a name can have ${nameBytesMax} bytes, and a key of a permission ${boundBytesMax}`;
    throw new EtcdError("invalidArgument", limits);
  }
  const reply = await store.request(operation, isStale);
  if (reply.kind !== "access" || reply.answer.kind !== "users") throw unexpected(reply);
  return reply.answer.answer;
}

export async function changeUsers(store: EtcdStore, change: UserChange): Promise<void> {
  const operation = { kind: "access", change: { kind: "users", change } } as const;
  const answer = await send(store, operation);
  if (answer.kind === "refused") throw refusalError(answer.refusal);
}

export async function queryUsers<Query extends UserQuery>(
  store: EtcdStore,
  query: Query,
  isStale = false,
): Promise<Extract<UserAnswer, { kind: Query["kind"] }>> {
  const operation = { kind: "access-read", query: { kind: "users", query } } as const;
  const answer = await send(store, operation, isStale);
  if (answer.kind === "refused") throw refusalError(answer.refusal);
  return answer as never;
}

export type AuthStatus = Extract<UserAnswer, { kind: "status" }>;

/**
 * Maximum total size of the range bounds in one query. A query with a single range may exceed it.
 */
const queryBytesMax = 64 << 10;

/**
 * Asks the leader for the authentication status, and whether the caller may read each of the
 * ranges. If the ranges have to be split across several queries, the status is taken from the first
 * query. Throws if the caller's credentials are invalid.
 */
export async function readStatus(
  store: EtcdStore,
  ranges: readonly KeyInterval[] = [],
): Promise<AuthStatus> {
  const queries: KeyInterval[][] = [[]];
  let bytes = 0;
  for (const { from, to } of ranges) {
    const { length } = queries.at(-1)!;
    bytes += from.length + to.length;
    if (length === userLimits.pageLength || (length > 0 && bytes > queryBytesMax)) {
      queries.push([]);
      bytes = from.length + to.length;
    }
    queries.at(-1)!.push({ from, to });
  }
  const answers: AuthStatus[] = [];
  for (const reads of queries)
    answers.push(await queryUsers(store, { kind: "status", needsRoot: false, reads }));
  return { ...answers[0]!, mayRead: answers.flatMap(({ mayRead }) => mayRead) };
}

/**
 * Throws unless the caller has the `needed` rights. "user" accepts any valid user, and "root"
 * requires the root role. The check always passes while authentication is disabled.
 *
 * The "user" check reads any node's local state. The "root" check asks the leader, and falls back
 * to any node's local state if that request fails. Operators can therefore still inspect the
 * cluster's members while there is no leader.
 */
export async function checkCaller(store: EtcdStore, needed: "user" | "root"): Promise<void> {
  if (store.caller === null) return;
  const query = { kind: "status", needsRoot: needed === "root", reads: [] } as const;
  try {
    await queryUsers(store, query, needed === "user");
  } catch (error) {
    if (error instanceof DeniedError || needed === "user") throw error;
    await queryUsers(store, query, true);
  }
}
