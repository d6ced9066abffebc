/** Reads and deletes many keys with few requests, and without holding all values in memory. */
import type { KeyCalls } from "../../library/key-calls.ts";
import type { Pair } from "./namespaces.ts";

/**
 * @internal Yields the pairs under a prefix, with the prefix removed. Each page is read at the
 * current revision, because a cache does not keep the earlier values of its entries.
 */
export async function* pagesOf(storage: KeyCalls, prefix: string): AsyncGenerator<Pair[], void> {
  let from = prefix;
  for (;;) {
    // A value that this client is still writing must not outlive a later `clear`.
    const calls = from === prefix ? storage.within({ followsWrites: "to-range" }) : storage;
    const pages = calls.pages({ prefix, from })[Symbol.asyncIterator]();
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
export async function deleteAll(storage: KeyCalls, keys: readonly string[]): Promise<void> {
  if (keys.length > 0) await storage.txn({ do: keys.map((key) => ({ delete: key })) });
}
