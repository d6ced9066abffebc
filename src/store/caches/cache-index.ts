/**
 * The totals of all cache entries, and their order by last write. The index is derived from the keys
 * and is not stored in snapshots. The key table keeps it up to date, and has a second one for the
 * limiters' window counters.
 */
import type { Revision } from "../../base/ids.ts";
import { isKeptKey } from "../../operations/kept-messages.ts";
import { KeysByAge } from "../keys/keys-by-age.ts";

export class CacheIndex {
  entries = 0;
  /** How many of the entries belong to channels (operations/kept-messages.ts). */
  keptEntries = 0;
  keyLengths = 0;
  valueLengths = 0;
  /** The entries that were evicted since the store was loaded. This counter is not replicated. */
  evictions = 0;
  readonly byAge = new KeysByAge();
  /** Called for each entry that is replaced or deleted. It must not modify the store. */
  onRemoved: ((key: string) => void) | null = null;

  /** Runs writes that `onRemoved` is not told about. */
  withoutReports(write: () => void): void {
    const { onRemoved } = this;
    this.onRemoved = null;
    write();
    this.onRemoved = onRemoved;
  }

  /** Adds (`by` is 1) or removes (`by` is -1) an entry. */
  count(
    {
      key,
      revision,
      valueLength,
    }: Readonly<{ key: string; revision: Revision; valueLength: number }>,
    by: 1 | -1,
  ): void {
    this.entries += by;
    if (isKeptKey(key)) this.keptEntries += by;
    this.keyLengths += by * key.length;
    this.valueLengths += by * valueLength;
    if (by > 0) this.byAge.add(key, revision);
    else this.byAge.remove(key, revision);
    if (by < 0) this.onRemoved?.(key);
  }
}
