/**
 * Defines the rights that each operation requires. `authorize` is the single place where a
 * principal's rights are checked. A read is checked when it is answered. A command is checked
 * twice, first before it is proposed and again when it is applied. The second check makes a
 * revocation take effect at the revocation's position in the log.
 *
 * The check does not depend on which keys exist, so a denial reveals nothing about the stored keys.
 * The rights must cover a range in full, and both branches of a transaction are checked.
 *
 * Lease checks are the exception, since they do depend on the stored keys. A named key may use any
 * lease that it created. To use another lease, it needs write access to all of that lease's keys.
 * An etcd user needs this write access even for its own leases. A key's TTL (key-ttls.ts) records
 * no creator, so using a TTL always requires this write access.
 */

import { unreachable } from "../../base/assert.ts";
import { tagKeysOf } from "../../operations/cache-tags.ts";
import { type Compare, type LeaseId, noLease, type Operation } from "../../operations/command.ts";
import type { Denial } from "../../operations/denial.ts";
import { keysDenial } from "../../operations/denial.ts";
import { keptPrefixOf } from "../../operations/kept-messages.ts";
import { keysOfTimedStep } from "../../operations/queues/timed-steps.ts";
import type { KeyInterval } from "../../operations/rights.ts";
import {
  covers,
  keyInterval,
  prefixInterval,
  type Rights,
  rangeInterval,
} from "../../operations/rights.ts";
import { needsOperator, operandsOf, readsHash } from "../../operations/validation.ts";
import { hasLease, keysOfLease, type Lease, type Leases } from "../leases/leases.ts";
import type { Actor } from "./access-table.ts";

type Check = {
  readonly actor: Actor;
  readonly isOnBehalf: boolean;
  readonly leases: Leases;
  /**
   * Leases whose keys have already passed the check, so that a transaction scans each lease's keys
   * only once.
   */
  usable?: Set<LeaseId>;
};

/**
 * Checks an operation against the actor's rights. Returns the denial, or null if the operation is
 * permitted.
 */
export function authorize(check: Check, operation: Operation): Denial | null {
  const { actor } = check;
  switch (operation.kind) {
    case "noop":
    case "abort":
    case "identity":
    case "time":
    // Any actor may list leases, because `isLeaseVisible` filters the result.
    case "leases":
      return null;
    case "get":
    case "cache-check":
    case "history":
      return checkKeys(actor, "read", keyInterval(operation.key));
    case "list":
    case "count":
    case "sizes":
      return checkKeys(actor, "read", rangeInterval(operation));
    case "delete":
      return checkKeys(actor, "write", keyInterval(operation.key));
    case "publish": {
      const { key, keepMs } = operation;
      return (
        checkKeys(actor, "write", keyInterval(key)) ??
        (keepMs === undefined ? null : checkKeys(actor, "write", prefixInterval(keptPrefixOf(key))))
      );
    }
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
    case "tagged-put":
      return (
        authorize(check, { ...operation, kind: "put" }) ??
        findDenial(tagKeysOf(operation), (key) => checkKeys(actor, "write", keyInterval(key)))
      );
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
      // etcd clients rely on choosing their own lease IDs, so a request that is forwarded on a
      // principal's behalf may specify the ID. The forwarding process must make sure that the ID is
      // safe to use.
      if (check.isOnBehalf) return null;
      // A client with a named key may not choose the lease ID. Otherwise, the client could reuse
      // the ID of a lease that has just expired, and the old lease's owner would believe that it
      // still holds its lock.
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

/**
 * Returns true if an etcd user may run this operation on users and roles. As in etcd, a user may
 * read its own record and its own roles. Root may do everything except read password hashes.
 */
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

/**
 * Returns a denial unless the actor may use the lease. A lease that does not exist passes the
 * check, so that the operation returns its usual reply for a missing lease.
 */
function checkLease(check: Check, id: LeaseId): Denial | null {
  const { actor, leases } = check;
  if (!hasLease(leases, id) || actor.user?.isRoot === true || check.usable?.has(id)) return null;
  const lease = leases.byId.get(id);
  const isOwn = lease !== undefined && lease.owner === actor.owner;
  // A named key may always use its own lease. However, an etcd user's roles can change, and the
  // user may have lost access to the keys attached to the lease. An etcd user must therefore pass
  // the check below even for a lease that the user owns.
  if (isOwn && actor.user === undefined) return null;
  if ((lease?.keys.size === 0 && !isOwn) || !coversKeys(actor, "write", keysOfLease(leases, id)))
    return { kind: "lease", name: actor.name, lease: id };
  check.usable ??= new Set();
  check.usable.add(id);
  return null;
}

const coversKeys = ({ rights }: Actor, right: keyof Rights, keys: Iterable<string>): boolean =>
  Iterator.from(keys).every((key) => covers(rights[right], keyInterval(key)));

/**
 * Returns true if the actor may see the lease in a listing. Read access to any one of the lease's
 * keys is enough, because the lease determines that key's TTL.
 */
export const isLeaseVisible = ({ owner, rights, user }: Actor, lease: Lease): boolean =>
  lease.owner === owner ||
  user?.isRoot === true ||
  Iterator.from(lease.keys).some((key) => covers(rights.read, keyInterval(key)));
