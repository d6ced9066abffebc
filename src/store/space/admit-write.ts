/**
 * Admits the write of a single key, by the rules for cache entries (entry-space.ts) or for all other
 * keys (quota.ts, make-space.ts). A transaction applies the same rules to the net effect of its writes.
 */
import type { Revision } from "../../base/ids.ts";
import type { KeyWrite } from "../keys/key-writes.ts";
import { deleteKey, type Keyspace } from "../keys/keyspace.ts";
import { EntrySpace } from "./entry-space.ts";
import { makeSpace } from "./make-space.ts";
import { type StoreFull, shortageOfGrowth, shortageOfWrites } from "./quota.ts";

export type SingleWrite = NonNullable<KeyWrite> & {
  readonly key: string;
  /** The length of the current value. Set if the write replaces only the value, and keeps the lease. */
  readonly replacedLength?: number;
};

/**
 * Returns null if the write is admitted. The caller must then apply it at `revision`, because the
 * data of jobs may have been dropped for it. Otherwise, returns a "store-full" reply.
 */
export function admitWrite(
  store: Keyspace,
  write: SingleWrite,
  revision: Revision,
): StoreFull | null {
  const { key, value, replacedLength } = write;
  if (store.keys.isEntry(key)) {
    const full = new EntrySpace(store).take(key, write);
    // The entry's older value must not be served any longer.
    if (full !== null) deleteKey(store, key, revision);
    return full;
  }
  const shortage =
    replacedLength === undefined
      ? shortageOfWrites(store, [[key, write]])
      : shortageOfGrowth(store, key, value.length - replacedLength);
  return makeSpace(store, shortage, revision);
}
