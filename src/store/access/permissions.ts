/**
 * What each operation needs. `authorize` is the one check of a principal's rights: for reads when they are answered, and for commands
 * before they are proposed and again when they are applied, so that a revocation takes effect at its position in the log.
 *
 * It does not depend on the keys in the store, so a refusal reveals nothing about them: a range must be covered as a whole, and both
 * branches of a transaction count. Only leases differ. A principal may use those that it has created, and others if it may write all their keys.
 * The TTL of a key (key-ttls.ts) has no creator.
 */

import { unreachable } from "../../base/assert.ts";
import { hasLease, keysOfLease, type Lease, type Leases } from "../leases/leases.ts";
import { type Compare, type LeaseId, noLease, type Operation } from "../operations/command.ts";
import type { Denial } from "../operations/denial.ts";
import { keysDenial } from "../operations/denial.ts";
import type { KeyInterval } from "../operations/rights.ts";
import {
  covers,
  keyInterval,
  prefixInterval,
  type Rights,
  rangeInterval,
} from "../operations/rights.ts";
import { keysOfTimedStep } from "../operations/timed-command.ts";
import { needsOperator, operandsOf, readsHash } from "../operations/validation.ts";
import type { Actor } from "./access-table.ts";

type Check = {
  readonly actor: Actor;
  readonly isOnBehalf: boolean;
  readonly leases: Leases;
  /** The leases of others that were found usable, so that a transaction looks at their keys once. */
  usable?: Set<LeaseId>;
};

/** Returns null if the operation is permitted. */
export function authorize(check: Check, operation: Operation): Denial | null {
  const { actor } = check;
  switch (operation.kind) {
    case "noop":
    case "abort":
    case "identity":
    case "time":
    // The list is filtered (`isLeaseVisible`).
    case "leases":
      return null;
    case "get":
    case "history":
      return checkKeys(actor, "read", keyInterval(operation.key));
    case "list":
    case "count":
    case "sizes":
      return checkKeys(actor, "read", rangeInterval(operation));
    case "delete":
      return checkKeys(actor, "write", keyInterval(operation.key));
    case "delete-range":
      return checkKeys(actor, "write", rangeInterval(operation));
    case "put":
    case "update": {
      const { key, condition, expiry } = operation;
      return (
        checkKeys(actor, "write", keyInterval(key)) ??
        (condition.kind === "always" ? null : checkKeys(actor, "read", keyInterval(key))) ??
        (expiry?.kind === "lease" ? checkLease(check, expiry.lease) : null)
      );
    }
    case "cas":
    case "incr":
      return checkBoth(actor, keyInterval(operation.key));
    case "schedule":
    case "take":
    case "admit": {
      const { keys, prefixes } = keysOfTimedStep(operation);
      const intervals = [...prefixes.map(prefixInterval), ...keys.map(keyInterval)];
      return findDenial(intervals, (interval) => checkBoth(actor, interval));
    }
    case "sweep":
      return checkBoth(actor, prefixInterval(operation.prefix));
    case "queue-query":
      return checkKeys(actor, "read", prefixInterval(operation.prefix));
    case "txn":
      return (
        checkCompare(actor, operation.compare) ??
        findDenial(operation.success, (step) => authorize(check, step)) ??
        findDenial(operation.failure, (step) => authorize(check, step))
      );
    case "lease-grant":
      // The operator answers for the ids that etcd's clients choose.
      if (check.isOnBehalf) return null;
      // With the id of a lease that has just expired, it could make the owner believe that it still holds a lock.
      if (operation.lease !== noLease)
        return needsRole(actor, "choose the id of a lease", "client");
      return actor.rights.write.length > 0 ? null : needsRole(actor, "create a lease", "client");
    case "lease-revoke":
    case "lease-keep-alive":
      return checkLease(check, operation.lease);
    case "leases-keep-alive":
      return findDenial(operation.leases, (lease) => checkLease(check, lease));
    case "lease-keys": {
      const isReadable = coversKeys(actor, "read", keysOfLease(check.leases, operation.lease));
      return isReadable ? null : { kind: "lease", name: actor.name, lease: operation.lease };
    }
    case "compact":
    case "jump":
    case "keep-history":
      if (operation.kind === "compact" && actor.user?.isRoot === true) return null;
      return needsRole(actor, `change the history of all keys (${operation.kind})`, "client");
    case "restore-begin":
    case "restore-end":
      return needsRole(actor, "restore the whole store", "client");
    case "access":
    case "access-read":
      if (mayManageUsers(actor, operation)) return null;
      return needsOperator(operation) || isForUsers(operation) ? operatorDenial(actor.name) : null;
    default:
      return unreachable(operation);
  }
}

type AccessOperation = Extract<Operation, { kind: "access" | "access-read" }>;

const isForUsers = (operation: AccessOperation): boolean =>
  (operation.kind === "access" ? operation.change : operation.query).kind === "users";

/** As in etcd, a user may read itself and its roles. Root may do everything but read the hashes of passwords. */
function mayManageUsers({ name, user }: Actor, operation: AccessOperation): boolean {
  if (user === undefined) return false;
  if (operation.kind === "access") return user.isRoot && isForUsers(operation);
  if (operation.query.kind !== "users") return false;
  const { query } = operation.query;
  if (user.isRoot) return !readsHash(query);
  if (query.kind === "status") return !query.needsRoot;
  if (query.kind === "user") return query.name === name;
  return query.kind === "role" && user.roles.includes(query.role);
}

export const operatorDenial = (name: string): Denial =>
  needsRole({ name }, "manage named keys", "operator");

const needsRole = (
  { name }: Pick<Actor, "name">,
  action: string,
  needs: "operator" | "client",
): Denial => ({ kind: "role", name, action, needs });

export function findDenial<Item>(
  items: readonly Item[],
  check: (item: Item) => Denial | null,
): Denial | null {
  for (const item of items) {
    const denial = check(item);
    if (denial !== null) return denial;
  }
  return null;
}

export const checkKeys = (actor: Actor, right: keyof Rights, keys: KeyInterval): Denial | null =>
  covers(actor.rights[right], keys) ? null : keysDenial(actor.name, { right, ...keys });

const checkBoth = (actor: Actor, keys: KeyInterval): Denial | null =>
  checkKeys(actor, "write", keys) ?? checkKeys(actor, "read", keys);

function checkCompare(actor: Actor, compare: Compare): Denial | null {
  if (!("keys" in compare))
    return findDenial(operandsOf(compare), (operand) => checkCompare(actor, operand));
  const { keys } = compare;
  return checkKeys(
    actor,
    "read",
    typeof keys === "string" ? keyInterval(keys) : rangeInterval(keys),
  );
}

/** A lease that does not exist has its usual reply. */
function checkLease(check: Check, id: LeaseId): Denial | null {
  const { actor, leases } = check;
  if (!hasLease(leases, id) || actor.user?.isRoot === true || check.usable?.has(id)) return null;
  const lease = leases.byId.get(id);
  const isOwn = lease !== undefined && lease.owner === actor.owner;
  // A user can lose the right to the keys of its lease.
  if (isOwn && actor.user === undefined) return null;
  if ((lease?.keys.size === 0 && !isOwn) || !coversKeys(actor, "write", keysOfLease(leases, id)))
    return { kind: "lease", name: actor.name, lease: id };
  check.usable ??= new Set();
  check.usable.add(id);
  return null;
}

/** Node.js 20 has no `some` for iterators, and a copy of the keys could be large. */
function hasKey(keys: Iterable<string>, isWanted: (key: string) => boolean): boolean {
  for (const key of keys) if (isWanted(key)) return true;
  return false;
}

const coversKeys = ({ rights }: Actor, right: keyof Rights, keys: Iterable<string>): boolean =>
  !hasKey(keys, (key) => !covers(rights[right], keyInterval(key)));

/** One readable key is enough, because the lease determines the TTL of that key. */
export const isLeaseVisible = ({ owner, rights, user }: Actor, lease: Lease): boolean =>
  lease.owner === owner ||
  user?.isRoot === true ||
  hasKey(lease.keys, (key) => covers(rights.read, keyInterval(key)));
