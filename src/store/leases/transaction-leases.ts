/**
 * Tracks the leases that a transaction's writes refer to. A new lease is assigned its ID
 * immediately, but is created only when the transaction commits.
 */
import { type KeyExpiry, type LeaseId, noLease, type OwnExpiry } from "../../operations/command.ts";
import { realTime, type StoreClock, wallClockTimeOf } from "../time/clock.ts";
import { ttlFor } from "./key-ttls.ts";
import type { EntryContext } from "./lease-commands.ts";
import { attachKey, createLease, hasLease, type Leases, unusedLeaseId } from "./leases.ts";
import type { Ttl } from "./ttl-table.ts";

export class TransactionLeases {
  readonly #leases: Leases;
  readonly #entry: EntryContext;
  /**
   * IDs of the new ordinary leases, by duration. Keys written with the same duration share a lease.
   */
  readonly #ordinaryByTtl = new Map<number, LeaseId>();
  readonly #ttlsByTtl = new Map<number, LeaseId>();
  readonly #newTtls = new Map<LeaseId, Ttl>();
  #lastId: LeaseId | undefined;

  constructor(leases: Leases, entry: EntryContext) {
    this.#leases = leases;
    this.#entry = entry;
  }

  get time(): number {
    return this.#entry.time;
  }

  get clock(): StoreClock {
    return this.#entry.clock;
  }

  #ttlOf(id: LeaseId): Ttl | undefined {
    return id === noLease ? undefined : (this.#newTtls.get(id) ?? this.#leases.ttls.get(id));
  }

  /**
   * Returns the wall-clock time at which a TTL expires (`KeyMetadata.expiresAt`), or undefined if
   * `id` is not a TTL.
   */
  expiryOf(id: LeaseId): number | undefined {
    const ttl = this.#ttlOf(id);
    return ttl && wallClockTimeOf(this.clock, ttl.deadline);
  }

  /**
   * Returns the time since the lease was created or last renewed, or 0 if this transaction creates
   * it.
   */
  elapsedMs(id: LeaseId): number {
    const ttl = this.#ttlOf(id);
    const lease = ttl ?? this.#leases.byId.get(id);
    const now = ttl === undefined ? this.time : realTime(this.clock, this.time);
    return lease === undefined ? 0 : Math.max(0, now - (lease.deadline - lease.ttlMs));
  }

  /**
   * Returns the lease ID to write a key with, allocating a new ID if needed. Returns null if
   * `expiry` refers to a lease that does not exist.
   */
  idFor(key: string, expiry: KeyExpiry | null): LeaseId | null {
    if (expiry !== null && expiry.kind !== "lease") return this.newId(key, expiry);
    const id = expiry?.lease ?? noLease;
    return id === noLease || hasLease(this.#leases, id) ? id : null;
  }

  newId(key: string, expiry: OwnExpiry): LeaseId {
    const ttl = ttlFor(key, expiry, this.#entry);
    const shared = ttl === null ? this.#ordinaryByTtl : this.#ttlsByTtl;
    const known = expiry.kind === "ttl" ? shared.get(expiry.ttlMs) : undefined;
    if (known !== undefined) return known;
    const id = unusedLeaseId(this.#leases, this.#entry.index, this.#lastId);
    this.#lastId = id;
    if (expiry.kind === "ttl") shared.set(expiry.ttlMs, id);
    if (ttl !== null) this.#newTtls.set(id, ttl);
    return id;
  }

  /**
   * Creates a TTL for a transaction that is certain to commit, and that writes `key` with this TTL.
   * The store's clock must be set.
   */
  holdTtl(key: string, ttlMs: number): LeaseId {
    const id = this.newId(key, { kind: "ttl", ttlMs });
    this.#leases.ttls.hold(id, this.#newTtls.get(id)!);
    return id;
  }

  /**
   * Prepares the leases for the transaction's commit. Each new lease is created only if it has at
   * least one key.
   *
   * A lease created by a put is normally removed as soon as its last key is detached. During the
   * commit, that could happen before the lease's new keys are attached. This method therefore keeps
   * every lease in `attached` alive until the new keys are written.
   *
   * Returns false without changing anything if the new leases would exceed the lease limit.
   */
  prepare(attached: ReadonlyMap<LeaseId, readonly string[]>): boolean {
    const leases = this.#leases;
    const { owner, time: now } = this.#entry;
    const needed: (readonly [ttlMs: number, id: LeaseId])[] = [];
    for (const entry of this.#ordinaryByTtl) if (attached.has(entry[1])) needed.push(entry);
    if (needed.length > 0 && leases.byId.size + needed.length > leases.limits.leasesMax)
      return false;
    for (const [ttlMs, id] of needed) createLease(leases, { id, owner, origin: "put", ttlMs, now });
    for (const [id, keys] of attached) {
      const ttl = this.#ttlOf(id);
      if (ttl !== undefined) leases.ttls.hold(id, ttl);
      else for (const key of keys) attachKey(leases, leases.byId.get(id)!, key);
    }
    return true;
  }
}
