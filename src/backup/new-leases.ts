/**
 * The lease that each saved lease becomes in an import or a restore.
 *
 * If the saved lease is still alive in its own cluster, its keys return to it, because its owner renews it. Otherwise nobody knows
 * the id of the new lease, so it must end with its last key: the first key is written with a TTL, which creates such a lease in the
 * same step, and the other keys join it. No interruption leaves a lease without keys.
 */
import { type LeaseId, type ListedLease, noLease } from "../store/operations/command.ts";
import type { Destination } from "./destination.ts";
import type { SavedLease } from "./export-format.ts";

/** `createdAt`: by the clock of the client, if this class has seen it created. */
type NewLease = { readonly id: LeaseId; readonly createdAt?: number } | "expired";

export class NewLeases {
  readonly #destination: Destination;
  readonly #bySaved = new Map<LeaseId, NewLease>();
  /** The first key of each of these is being written. */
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
   * Returns a function that says whether a lease of the cluster stands for a saved one. It can be one that an earlier attempt has
   * created; further keys then join it. `cluster` is the one that was saved, if known.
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
   * Returns the lease for a key; null if it has expired. If there is none yet, calls `create`, which writes the key and returns
   * its lease, or `noLease` if it has written nothing. The result is then "created".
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

  /** The cluster does not know `lease`. Before its time, it has ended because its keys were written again; the next key gets a new one. */
  onEnded({ id, ttlMs, expiresAt }: SavedLease, lease: LeaseId): void {
    const known = this.#bySaved.get(id) ?? { id };
    if (known === "expired" || known.id !== lease) return;
    const { now } = this.#destination.connection.client;
    // A lease with a moment is created again for that moment, so it cannot live longer.
    if (expiresAt !== undefined) this.#ended.add(id);
    if (expiresAt !== undefined || now < (known.createdAt ?? Number.NEGATIVE_INFINITY) + ttlMs)
      this.#bySaved.delete(id);
    else this.#bySaved.set(id, "expired");
  }
}
