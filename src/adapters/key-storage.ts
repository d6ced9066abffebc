/** Where the adapters for Keyv and unstorage keep their values: in ordinary keys, or in a cache. */
import type { Boat } from "../library/boat.ts";
import type { Entry } from "../library/entry.ts";
import type { PublicCalls } from "../library/host/host.ts";
import { storeLimits } from "../operations/limits.ts";

/** @internal */
export type KeyStorage = {
  get(key: string): Promise<Entry | null>;
  /** Returns false if a cache has not stored the value. */
  put(key: string, value: string, options: { readonly ttlMs?: number }): Promise<boolean>;
  delete(key: string): Promise<boolean>;
  clearPrefix(prefix: string): Promise<void>;
  entries(): PublicCalls;
};

/** @internal */
export function keyStorageOf(boat: Boat, cache: string | undefined): KeyStorage {
  if (cache !== undefined) return boat.cache(cache);
  return {
    get: (key) => boat.get(key),
    async put(key, value, options) {
      await boat.put(key, value, options);
      return true;
    },
    delete: async (key) => (await boat.delete(key)) > 0,
    async clearPrefix(prefix) {
      await boat.delete({ prefix }, { inParts: true });
    },
    entries: () => boat,
  };
}

/**
 * @internal Raises a short TTL to the store's minimum. Keyv 6 passes the time that remains, so even
 * a TTL of 100 ms can arrive as 99. Keyv still hides the value once its own TTL has passed.
 */
export const storedTtlMs = (ttlMs: number): number =>
  ttlMs > 0 ? Math.max(Math.ceil(ttlMs), storeLimits.leaseMsMin) : ttlMs;
