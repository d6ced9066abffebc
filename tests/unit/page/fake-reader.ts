/** An in-memory store for web UI tests that tracks the cost of reads. */
import { revision } from "../../../src/base/ids.ts";
import type { Read } from "../../../src/page/model/reader.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { createStore, readStore } from "../../../src/store/store.ts";

/**
 * Creates a store in which each key has its own revision. `cost` counts the requests, key names and
 * value bytes that the web UI has read.
 */
export function storeWith(keys: readonly string[], valueBytes = 1) {
  const store = createStore();
  for (const [at, key] of keys.entries())
    putValue(store, key, new Uint8Array(valueBytes), { revision: revision(at + 2), lease: 0 });
  const cost = { requests: 0, names: 0, valueBytes: 0 };
  const read: Read = async (operation) => {
    const reply = readStore(store, operation);
    cost.requests += 1;
    for (const { value } of reply.kind === "listed" ? reply.items : []) {
      cost.names += 1;
      cost.valueBytes += value?.length ?? 0;
    }
    return reply;
  };
  return { read, cost };
}

export const numbered = (count: number, name: (number: string) => string): string[] =>
  Array.from({ length: count }, (_, at) => name(`${at}`.padStart(4, "0")));
