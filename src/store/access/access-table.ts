/**
 * The replicated table of principals (see access-commands.ts). Someone who reads the table does not
 * learn enough to authenticate with a named key.
 *
 * In a snapshot, an ACCESS BLOCK is an array of `itemSchema` items. The authors (the names of all
 * past and present principals) come first, ordered by author number. The principals follow.
 */
import { unreachable } from "../../base/assert.ts";
import type { LogIndex } from "../../base/ids.ts";
import {
  type AccessAnswer,
  type AccessChange,
  type AccessQuery,
  accessLimits,
  type ListedPrincipal,
  type PrincipalRecord,
  principalFields,
} from "../../operations/access-commands.ts";
import { type Rights, rightsOf } from "../../operations/rights.ts";
import { array, positive, text, union, type ValueOf } from "../../protocol/schema.ts";
import { RangeSizes } from "../keys/range-sizes.ts";
import type { KeyQuota } from "../space/usage.ts";
import { type UserRights, UserTable } from "./user-table.ts";

/** The identity that an operation runs as: a principal, or a child key of a named key. */
export type Actor = Pick<PrincipalRecord, "name" | "grants"> & {
  /**
   * Log index of the entry that created the principal. If the name is reused later, the new
   * principal has a different serial.
   */
  readonly serial: number;
  readonly rights: Rights;
  /** Owner ID recorded on the sessions and leases that this actor creates. */
  readonly owner: string;
  /**
   * Author number recorded on the key versions that this actor writes. It is a 1-based index into
   * `AccessTable.authors`.
   */
  readonly author: number;
  readonly expiresAt: number | null;
  /** Storage quota, or null if there is no quota. A child key shares its parent's quota. */
  readonly quota: KeyQuota | null;
  /** The user's roles. Present only if the actor is a user of etcd's Auth API. */
  readonly user?: UserRights["user"];
};

/** An entry of the access table. Entries are immutable, so an update replaces the whole object. */
export type Principal = PrincipalRecord & Actor;

export class AccessTable {
  readonly byName = new Map<string, Principal>();
  readonly bySerial = new Map<number, Principal>();
  readonly byKeyId = new Map<string, Principal>();
  readonly users = new UserTable();
  /**
   * The names of all past and present principals. Names are never removed, because a key version
   * can outlive its author.
   */
  readonly authors: string[];
  readonly #authorNumbers = new Map<string, number>();
  /**
   * Tracks the number of bytes stored in selected key ranges. If a principal has a quota, all
   * ranges that it may write are tracked.
   */
  readonly sizes: RangeSizes;
  #hasCaches = false;

  constructor(sizes = new RangeSizes(), authors: string[] = []) {
    this.authors = authors;
    this.sizes = sizes;
  }

  /**
   * Adds a principal or replaces an existing one. A replacement must have the same name, serial and
   * grants.
   */
  set({ name, grants, key, quotaBytes }: PrincipalRecord, serial: number): void {
    const rights = rightsOf(grants, { hasCaches: this.#hasCaches });
    const quota = quotaBytes === undefined ? null : { bytes: quotaBytes, intervals: rights.write };
    const oldQuota = this.bySerial.get(serial)?.quota ?? null;
    // The new ranges are tracked first, so that the ranges that stay need no recount.
    if (quota !== null) this.sizes.track(quota.intervals);
    if (oldQuota !== null) this.sizes.untrack(oldQuota.intervals);
    const principal: Principal = {
      name,
      grants,
      key,
      serial,
      rights,
      quotaBytes,
      quota,
      owner: `${serial}`,
      author: this.addAuthor(name),
      expiresAt: key?.expiresAt ?? null,
    };
    this.byName.set(name, principal);
    this.bySerial.set(serial, principal);
    if (key !== null) this.byKeyId.set(key.id, principal);
  }

  /**
   * Extends the rights of all present and future principals to caches and channels. Call
   * `sizes.count` afterward.
   */
  coverCaches(): void {
    this.#hasCaches = true;
    for (const principal of this.bySerial.values()) this.set(principal, principal.serial);
  }

  delete({ name, serial, key, quota }: Principal): void {
    if (quota !== null) this.sizes.untrack(quota.intervals);
    this.byName.delete(name);
    this.bySerial.delete(serial);
    if (key !== null) this.byKeyId.delete(key.id);
  }

  /** Returns true if the change would add a name to `authors`. */
  addsAuthor(change: AccessChange): boolean {
    const added = change.kind === "users" ? change.change : change;
    const isNew = added.kind === "create-key" || added.kind === "add-user";
    return isNew && !this.#authorNumbers.has(added.name);
  }

  addAuthor(name: string): number {
    const number = this.#authorNumbers.get(name) ?? this.authors.push(name);
    this.#authorNumbers.set(name, number);
    return number;
  }
}

export function applyAccessChange(
  table: AccessTable,
  index: LogIndex,
  change: Exclude<AccessChange, { kind: "users" }>,
): AccessAnswer {
  switch (change.kind) {
    case "create-key":
      if (table.byName.has(change.name) || table.byKeyId.has(change.key.id))
        return { kind: "exists" };
      if (table.byName.size >= accessLimits.principalsMax) return { kind: "full" };
      table.set(change, index);
      break;
    case "revoke-key":
    case "revoke-key-by-id": {
      const principal =
        change.kind === "revoke-key" ? table.byName.get(change.name) : table.byKeyId.get(change.id);
      if (principal?.key == null) return { kind: "missing" };
      table.delete(principal);
      break;
    }
    case "reissue-key": {
      const principal = table.byKeyId.get(change.id);
      if (principal?.key == null) return { kind: "missing" };
      const key = { ...principal.key, secret: change.secret };
      table.set({ ...principal, key }, principal.serial);
      break;
    }
    case "set-key-quota": {
      const principal = table.byName.get(change.name);
      if (principal?.key == null) return { kind: "missing" };
      table.set({ ...principal, quotaBytes: change.quotaBytes }, principal.serial);
      break;
    }
    case "revoke-all-keys":
      for (const principal of table.byKeyId.values()) table.delete(principal);
      break;
    default:
      return unreachable(change);
  }
  return { kind: "changed" };
}

export function listPrincipals(
  { byName }: AccessTable,
  { after, withQuotas }: Extract<AccessQuery, { kind: "principals" }>,
  usageOf: (quota: KeyQuota) => number,
): AccessAnswer {
  const names = [...byName.keys()].filter((name) => name > after).sort();
  const items = names.slice(0, accessLimits.pageLength).map((name): ListedPrincipal => {
    const { grants, key, quota } = byName.get(name)!;
    if (quota === null || withQuotas === undefined) return { name, grants, key };
    const usedBytes = usageOf(quota);
    return { name, grants, key, quota: { bytes: quota.bytes, usedBytes } };
  });
  return { kind: "principals", items, hasMore: names.length > items.length };
}

const itemSchema = union({
  author: [0, { name: text }],
  principal: [1, { serial: positive, ...principalFields }],
});
const blockSchema = array(itemSchema, Number.POSITIVE_INFINITY);
const itemsPerBlock = 128;

export function serializeAccess({ authors, bySerial }: AccessTable): Iterator<Uint8Array> {
  const items: ValueOf<typeof itemSchema>[] = authors.map((name) => ({ kind: "author", name }));
  for (const { serial, name, grants, key, quotaBytes } of bySerial.values())
    items.push({ kind: "principal", serial, name, grants, key, quotaBytes });
  return encodeInBlocks(blockSchema, items);
}

export function* encodeInBlocks<Item>(
  schema: { encode(items: readonly Item[]): Uint8Array },
  items: readonly Item[],
): Generator<Uint8Array> {
  for (let at = 0; at < items.length; at += itemsPerBlock)
    yield schema.encode(items.slice(at, at + itemsPerBlock));
}

export const deserializeAccess = (table: AccessTable, block: Uint8Array): boolean =>
  blockSchema.decode(block)?.every((item) => {
    const count = table.authors.length;
    if (item.kind === "author") return table.addAuthor(item.name) > count;
    if (table.byName.has(item.name) || table.bySerial.has(item.serial)) return false;
    table.set(item, item.serial);
    return table.authors.length === count;
  }) ?? false;
