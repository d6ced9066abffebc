/**
 * Leaves the caches' entries out of backups and exports. Below feature level 9, the keys under the
 * caches' prefix are ordinary data, so only the cluster's level can tell.
 */
import type { ListedReply } from "../client/pages.ts";
import type { ReadPage } from "../connection/pages.ts";
import { cachesPrefix, isCacheKey } from "../operations/cache-keys.ts";
import { prefixInterval } from "../operations/rights.ts";

/** Returns whether the cluster's level has caches. It is asked only if a key has their prefix. */
export type HasCaches = () => Promise<boolean>;

type Keyed = { readonly key: string };

const isEntry = ({ key }: Keyed): boolean => isCacheKey(key);

/** The first key above all entries. */
const afterEntries = prefixInterval(cachesPrefix).to;

async function withoutEntries<Item extends Keyed>(
  items: readonly Item[],
  hasCaches: HasCaches,
): Promise<readonly Item[]> {
  return items.some(isEntry) && (await hasCaches()) ? items.filter((one) => !isEntry(one)) : items;
}

/** Wraps the reads of one ascending listing, so that it reads at most one page of entries. */
export function skippingEntries<Listed extends ListedReply>(
  read: ReadPage<Listed>,
  hasCaches: HasCaches,
): ReadPage<Listed> {
  const hasCachesOnce = askingOnce(hasCaches);
  return async (operation) => {
    const isAmongEntries = isCacheKey(operation.after) && (await hasCachesOnce());
    const page = await read(isAmongEntries ? { ...operation, from: afterEntries } : operation);
    return { ...page, items: await withoutEntries(page.items, hasCachesOnce) };
  };
}

function askingOnce(hasCaches: HasCaches): HasCaches {
  let answer: Promise<boolean> | undefined;
  return () => (answer ??= hasCaches());
}
