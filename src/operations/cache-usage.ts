/** The size of all caches and the number of evictions, as a node's status reports them. */
import { getIntegerField, type Sexp, tagged } from "../base/sexpr.ts";

export type CacheUsage = {
  /** What the entries count toward the store's quota. */
  readonly bytes: number;
  readonly entries: number;
  /** The entries that this node has evicted since it loaded the store. It is not replicated. */
  readonly evictions: number;
};

export const cacheUsageToSexp = ({ bytes, entries, evictions }: CacheUsage): Sexp =>
  tagged(
    "caches",
    tagged("bytes", bytes),
    tagged("entries", entries),
    tagged("evictions", evictions),
  );

/** Parses the output of `cacheUsageToSexp`. Returns null if `list` is missing or malformed. */
export function cacheUsageOfSexp(list: Parameters<typeof getIntegerField>[0]): CacheUsage | null {
  const bytes = getIntegerField(list, "bytes");
  const entries = getIntegerField(list, "entries");
  const evictions = getIntegerField(list, "evictions");
  if (bytes === null || entries === null || evictions === null) return null;
  return { bytes, entries, evictions };
}
