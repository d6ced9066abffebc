/** Reads and deletes many keys with few requests, and without holding all values in memory. */
import { Boat } from "../../library/boat.ts";
import type { KeyStorage } from "../key-storage.ts";
import type { Pair } from "./namespaces.ts";

/**
 * @internal Yields the pairs under a prefix, with the prefix removed. Each page is read at the
 * current revision, because a cache does not keep the earlier values of its entries.
 */
export async function* pagesOf(storage: KeyStorage, prefix: string): AsyncGenerator<Pair[], void> {
  let from = prefix;
  for (;;) {
    // A value that this client is still writing must not outlive a later `clear`.
    const options = from === prefix ? Boat.afterWrites : {};
    const pages = storage.entries().pages({ prefix, from }, options)[Symbol.asyncIterator]();
    let next = await pages.next();
    while (next.done !== true && next.value.length === 0) next = await pages.next();
    await pages.return?.();
    if (next.done === true) return;
    const entries = next.value;
    yield entries.map((entry) => ({ key: entry.key.slice(prefix.length), value: entry.text() }));
    from = `${entries.at(-1)?.key}\0`;
  }
}

/** @internal Deletes the keys of one page in one transaction. */
export async function deleteAll(storage: KeyStorage, keys: readonly string[]): Promise<void> {
  if (keys.length > 0) await storage.entries().txn({ do: keys.map((key) => ({ delete: key })) });
}
