/**
 * The addresses at which a process looks for a cluster's nodes, and the rule for forgetting them.
 * Addresses that the nodes have left must be forgotten, because every search would wait for them.
 *
 * A client keeps its nodes in an address book (nodes.ts), and so does a `ClusterObserver`. A
 * gateway's relay reads the book of the gateway's client.
 *
 * A client forgets a former address after three seconds in which it is silent and missing from the
 * member lists. It trusts a list only if the sender belongs to its store and hears from a majority.
 */
import { type Address, isNumericHost } from "../base/address.ts";
import { AddressMap } from "../base/address-map.ts";
import { assert } from "../base/assert.ts";
import { distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { clientLimits } from "./timing.ts";

export type NodeAddress = { readonly id: NodeId | null; readonly address: Address };

export type AddressOrigin =
  /** The configuration leads to the address, directly or through a host name. */
  | "configuration"
  /** A configured host name led to the address earlier. */
  | "earlier-lookup"
  /** A gateway supplied the address when the client connected. */
  | "gateway"
  /** The address was learned later, usually from a node. */
  | "cluster";

export type AddressEntry = {
  readonly address: Address;
  /** The node's ID, from the configuration, a member list or the node itself. Null while unknown. */
  id: NodeId | null;
  origin: AddressOrigin;
  /** False if the latest member list omitted the address. That list may be outdated. */
  isListed: boolean;
  /** When a member list last contained the address. */
  listedAt: Millis;
  lastResponseAt: Millis;
  /** When `forgetFormer` first found no use for the address. Null while the address is in use. */
  unusedSince: Millis | null;
};

/** Only a former address is forgotten, unless the book is full. */
export function stateOf({ origin, isListed }: AddressEntry): "configured" | "listed" | "former" {
  if (origin === "configuration") return "configured";
  return isListed ? "listed" : "former";
}

/** Returns whether the address came from the application or its gateway, rather than from a node. */
export const isGiven = ({ origin }: AddressEntry): boolean => origin !== "cluster";

type AddressBookOptions<Entry> = {
  /** How long a former address must stay unused before it is forgotten. */
  readonly formerMs: number;
  /** Adds the owner's fields to a new entry. */
  readonly createEntry: (entry: AddressEntry) => Entry;
  readonly onForgotten?: ((entry: Entry) => void) | undefined;
};

export class AddressBook<Entry extends AddressEntry> {
  readonly all: Entry[] = [];
  readonly #byAddress = new AddressMap<Entry>();
  readonly #options: AddressBookOptions<Entry>;

  constructor(options: AddressBookOptions<Entry>) {
    this.#options = options;
  }

  find(address: Address): Entry | null {
    return this.#byAddress.get(address, 0) ?? null;
  }

  /** Returns the entry for an address, and marks it as being in use. */
  getOrAdd(address: Address): Entry {
    const entry = this.find(address) ?? this.#add(address);
    entry.unusedSince = null;
    return entry;
  }

  /** Adds an address that the application or its gateway has supplied at the start. */
  addInitial({ id, address }: NodeAddress, origin: "configuration" | "gateway"): void {
    const entry = this.getOrAdd(address);
    entry.id = id;
    entry.origin = origin;
  }

  /** Adds addresses to try. Like former ones, they are forgotten unless a member turns up there. */
  addUnconfirmed(addresses: readonly Address[]): void {
    const unknown = addresses.filter((address) => this.find(address) === null);
    // They count as listed until all have been added, so that they do not replace each other.
    const added = unknown.map((address) => this.addMember({ id: null, address }));
    for (const entry of added) if (entry !== null) entry.isListed = false;
  }

  /**
   * Adds an address as listed. If the book is full, the address replaces one that is not listed.
   * Returns null if there is no such address.
   */
  addMember({ id, address }: NodeAddress): Entry | null {
    if (this.all.length >= clientLimits.nodesMax && this.find(address) === null) {
      const unlisted = this.all
        .filter(({ isListed }) => !isListed)
        .sort((a, b) => a.lastResponseAt - b.lastResponseAt);
      const oldest = unlisted.find((entry) => stateOf(entry) === "former") ?? unlisted[0];
      if (oldest === undefined) return null;
      this.#forget(oldest);
    }
    const entry = this.getOrAdd(address);
    entry.id = id ?? entry.id;
    entry.isListed = true;
    return entry;
  }

  /** Records a member list. The addresses that it omits stay until `forgetFormer` drops them. */
  onMembers(members: readonly NodeAddress[], now: Millis): void {
    const ids = new Set(members.map(({ id }) => id));
    // An address from which a member has just responded counts as listed. The member may be
    // reachable only there, for example through a forwarded port.
    for (const entry of this.all)
      entry.isListed = entry.id !== null && ids.has(entry.id) && entry.lastResponseAt >= now;
    for (const member of members) {
      const entry = this.addMember(member);
      if (entry !== null) entry.listedAt = now;
    }
  }

  /**
   * Forgets the addresses that have been former and silent for `formerMs`. Call this after
   * `onMembers`, and only with members that are likely to be current.
   *
   * Each member keeps its latest IP address. The list may contain only the member's host name, which
   * this process may be unable to resolve.
   */
  forgetFormer(memberIds: readonly (number | null)[], now: Millis): void {
    const latest = memberIds.map((id) => this.#latestNumericEntry(id));
    for (const entry of [...this.all]) {
      // The search for other stores needs the gateway's addresses that belong to no member.
      const isOutsider = entry.origin === "gateway" && !memberIds.includes(entry.id);
      const isUsed = stateOf(entry) !== "former" || isOutsider || latest.includes(entry);
      entry.unusedSince = isUsed ? null : (entry.unusedSince ?? now);
      if (entry.unusedSince !== null && now - entry.unusedSince >= this.#options.formerMs)
        this.#forget(entry);
    }
  }

  /** Marks addresses as configured, and adds those that are new. */
  configure(addresses: readonly Address[]): void {
    for (const address of addresses) {
      const entry = this.find(address) ?? this.addMember({ id: null, address });
      if (entry !== null) entry.origin = "configuration";
    }
  }

  /**
   * Records that the configuration leads to no addresses but these. If no node was ever known at an
   * address that it has left, that address is forgotten without waiting for a member list. Such
   * addresses would otherwise pile up while the cluster is down.
   */
  unconfigureOthers(addresses: readonly Address[], mayHaveNode: (entry: Entry) => boolean): void {
    const current = addresses.map((address) => this.find(address));
    for (const entry of this.all.filter((one) => isGiven(one) && !current.includes(one))) {
      entry.origin = "earlier-lookup";
      if (!mayHaveNode(entry) && this.all.length > 1) this.#forget(entry);
    }
  }

  #latestNumericEntry(id: number | null): Entry | undefined {
    const seenAt = (entry: Entry): number => Math.max(entry.listedAt, entry.lastResponseAt);
    return this.all
      .filter((entry) => entry.id === id && isNumericHost(entry.address.host))
      .sort((a, b) => seenAt(b) - seenAt(a))[0];
  }

  #add(address: Address): Entry {
    const entry = this.#options.createEntry({
      address,
      id: null,
      origin: "cluster",
      isListed: true,
      listedAt: distantPast,
      lastResponseAt: distantPast,
      unusedSince: null,
    });
    this.all.push(entry);
    this.#byAddress.set(address, 0, entry);
    return entry;
  }

  #forget(entry: Entry): void {
    this.all.splice(this.all.indexOf(entry), 1);
    this.#byAddress.delete(entry.address, 0);
    assert(this.all.length > 0, "the book still has an address");
    this.#options.onForgotten?.(entry);
  }
}
