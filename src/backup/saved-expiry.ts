/**
 * The expiry of saved keys in an import or a restore. A key keeps the moment at which it expires. If that has passed, the key is
 * left out: a session or a token that has ended must not come back.
 */

import { noStore } from "../base/ids.ts";
import { pluralize } from "../base/plural.ts";
import { noLease, type OwnExpiry } from "../store/operations/command.ts";
import { rateLimitPrefix, storeLimits } from "../store/operations/limits.ts";
import type { Destination } from "./destination.ts";
import type { SavedLease } from "./export-format.ts";
import { KeyExamples } from "./key-copy.ts";
import type { NewLeases } from "./new-leases.ts";
import { orNoTime } from "./older-levels.ts";

export function expiryOf({ id, ttlMs, expiresAt }: SavedLease): OwnExpiry {
  if (expiresAt === undefined) return { kind: "ttl", ttlMs };
  return id === noLease ? { kind: "at", expiresAt } : { kind: "at", expiresAt, ttlMs };
}

type SavedKey = { readonly key: string; readonly lease?: SavedLease | undefined };

/** By how much the time of day is ahead of the client's monotonic clock. Below feature level 3, this machine's time counts. */
type StoreTime = { readonly offsetMs: number; readonly knowsMoments: boolean };

export class SavedExpiry {
  readonly #destination: Destination;
  readonly #leases: NewLeases;
  readonly #expired = new KeyExamples();
  #time: Promise<StoreTime> | null = null;

  constructor(destination: Destination, leases: NewLeases) {
    this.#destination = destination;
    this.#leases = leases;
  }

  get warnings(): readonly string[] {
    const { count, text } = this.#expired;
    if (count === 0) return [];
    const keys = pluralize(count, "key");
    return [`${this.#destination.name} leaves out ${keys} whose TTL has passed: ${text}`];
  }

  /** A lease that is alive in its own store was renewed. `cluster`: see `BatchWriter.write`. */
  async hasPassed({ lease }: SavedKey, cluster: number | null): Promise<boolean> {
    if (lease?.expiresAt === undefined || lease.expiresAt > (await this.#now())) return false;
    return !(await this.#leases.isAlive(lease, cluster));
  }

  /** The window of a rate limit that has passed is no loss. */
  noteLeftOut(key: string): void {
    if (!key.startsWith(rateLimitPrefix)) this.#expired.add(key);
  }

  /** Returns the keys that have not expired. For a store that knows no moments, their TTL is the remaining time. */
  async remaining<Key extends SavedKey>(keys: readonly Key[], cluster: number | null) {
    if (keys.every(({ lease }) => lease?.expiresAt === undefined)) return keys;
    const now = await this.#now();
    const { knowsMoments } = await this.#time!;
    const remaining: Key[] = [];
    for (const saved of keys) {
      const { lease } = saved;
      if (await this.hasPassed(saved, cluster)) this.noteLeftOut(saved.key);
      else if (knowsMoments || lease?.expiresAt === undefined) remaining.push(saved);
      else {
        const ttlMs = Math.max(Math.ceil(lease.expiresAt - now), storeLimits.leaseMsMin);
        remaining.push({ ...saved, lease: { id: lease.id, ttlMs } });
      }
    }
    return remaining;
  }

  async #now(): Promise<number> {
    this.#time ??= this.#readTime();
    return (await this.#time).offsetMs + this.#destination.connection.client.now;
  }

  /** The offset is never too large, so no key is left out early. */
  async #readTime(): Promise<StoreTime> {
    const destination = this.#destination;
    const { id } = await destination.source.identity();
    const reply =
      id === noStore ? null : await orNoTime(destination.expect({ kind: "time" }, "time"));
    const unixMs = reply?.unixMs ?? destination.unixMs();
    return { offsetMs: unixMs - destination.connection.client.now, knowsMoments: reply !== null };
  }
}
