/**
 * Maps saved leases to leases in the destination during an import or a restore.
 *
 * If the destination is the original cluster, a saved lease may still be alive. Such a lease is
 * reused, because its owner is still renewing it.
 *
 * Every other saved lease is replaced by a new one. No client knows the new ID, so the store must
 * remove the lease automatically once its last key is deleted. To get such a lease, we write the
 * first key with a TTL and then attach the other keys to the resulting lease. The first key and the
 * lease are created atomically, so an interruption never leaves behind a lease without keys.
 */
import { type LeaseId, type ListedLease, noLease } from "../operations/command.ts";
import type { Destination } from "./destination.ts";
import type { SavedLease } from "./export-format.ts";

/**
 * The new lease that replaces a saved lease. `createdAt` is the new lease's creation time on the
 * client's clock, or Infinity if the lease was created by an earlier, interrupted attempt.
 */
type NewLease = { readonly id: LeaseId; readonly createdAt?: number } | "expired";

export class NewLeases {
  readonly #destination: Destination;
  readonly #bySaved = new Map<LeaseId, NewLease>();
  /**
   * The pending writes that are creating new leases, keyed by the saved lease ID. A new lease is
   * created by writing its first key.
   */
  readonly #creating = new Map<LeaseId, Promise<unknown>>();
  readonly #adopted = new Set<LeaseId>();
  readonly #ended = new Set<LeaseId>();
  #existing: Promise<ReadonlyMap<LeaseId, ListedLease>> | null = null;
  #ownCluster: Promise<number | null> | null = null;

  constructor(destination: Destination) {
    this.#destination = destination;
  }

  #listExisting(): Promise<ReadonlyMap<LeaseId, ListedLease>> {
    this.#existing ??= this.#destination.source.leases();
    return this.#existing;
  }

  async isOwn(cluster: number | null): Promise<boolean> {
    if (cluster === null) return false;
    this.#ownCluster ??= this.#destination.source.clusterId();
    return (await this.#ownCluster) === cluster;
  }

  async isAlive({ id, ttlMs }: SavedLease, cluster: number | null): Promise<boolean> {
    return (await this.isOwn(cluster)) && (await this.#listExisting()).get(id)?.ttlMs === ttlMs;
  }

  /**
   * Returns a predicate that tests whether a lease in the destination corresponds to a saved lease.
   * The predicate also accepts a lease created by an earlier, interrupted attempt. That lease is
   * then reused for the rest of the saved lease's keys.
   *
   * `cluster` is the ID of the saved cluster, or null if unknown.
   */
  async matcher(cluster: number | null): Promise<(saved: SavedLease, current: LeaseId) => boolean> {
    const [existing, isOwn] = await Promise.all([this.#listExisting(), this.isOwn(cluster)]);
    return ({ id, ttlMs }, current) => {
      const known = this.#bySaved.get(id);
      if (known !== undefined) return known !== "expired" && known.id === current;
      if (isOwn && (id === current || existing.get(id)?.ttlMs === ttlMs)) return id === current;
      const lease = existing.get(current);
      const isLike = lease?.origin === "put" && lease.ttlMs === ttlMs;
      if (!isLike || this.#adopted.has(current) || this.#creating.has(id)) return false;
      this.#adopted.add(current);
      this.#bySaved.set(id, { id: current, createdAt: Number.POSITIVE_INFINITY });
      return true;
    };
  }

  /**
   * Returns the lease in the destination store that corresponds to `saved`, or null if that lease
   * has expired.
   *
   * If there is no corresponding lease yet, this method calls `create` and returns "created".
   * `create` must write the key that needs the lease and return the new lease's ID. It must return
   * `noLease` if it wrote nothing.
   */
  async find(
    saved: SavedLease,
    cluster: number | null,
    create: () => Promise<LeaseId>,
  ): Promise<LeaseId | "created" | null> {
    const { id } = saved;
    if (id === noLease) return create().then(() => "created");
    const isAlive = await this.isAlive(saved, cluster);
    while (this.#creating.has(id)) await this.#creating.get(id);
    const known = this.#bySaved.get(id);
    if (known !== undefined) return known === "expired" ? null : known.id;
    if (isAlive && !this.#ended.has(id)) return id;
    const createdAt = this.#destination.connection.client.now;
    const created = create()
      .then((lease) => void (lease !== noLease && this.#bySaved.set(id, { id: lease, createdAt })))
      .finally(() => this.#creating.delete(id));
    this.#creating.set(id, created);
    await created;
    return "created";
  }

  /**
   * Records that `lease` no longer exists in the cluster. If its TTL has not elapsed yet, it cannot
   * have expired, so it must have been removed because all of its keys were overwritten. In that
   * case, a new lease is created for the next key that had the same lease in the backup.
   */
  onEnded({ id, ttlMs, expiresAt }: SavedLease, lease: LeaseId): void {
    const known = this.#bySaved.get(id) ?? { id };
    if (known === "expired" || known.id !== lease) return;
    const { now } = this.#destination.connection.client;
    // A lease with an absolute expiry time is safe to create again, because the new lease expires
    // at the same time.
    if (expiresAt !== undefined) this.#ended.add(id);
    if (expiresAt !== undefined || now < (known.createdAt ?? Number.NEGATIVE_INFINITY) + ttlMs)
      this.#bySaved.delete(id);
    else this.#bySaved.set(id, "expired");
  }
}
