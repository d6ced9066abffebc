/** Answers a "cache-check" (operations/cache-check.ts) from the replicated state. */
import { emptyBytes, ownSlice } from "../../base/bytes.ts";
import type { CacheCheck } from "../../operations/cache-check.ts";
import type { Reply } from "../../operations/command.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { type RevisionTimes, withTimeOfChange } from "../time/revision-times.ts";
import type { WriteLog } from "./write-log.ts";

type Store = {
  readonly keys: KeyTable;
  readonly cacheWrites: WriteLog;
  readonly revisionTimes: RevisionTimes;
};

export function checkEntry(store: Store, { key, known }: CacheCheck): Reply {
  const writtenAt = store.cacheWrites.writtenAt(key);
  const stored = store.keys.peek(key);
  if (stored === undefined) return { kind: "cache-checked", found: null, writtenAt };
  const value = stored.revision === known ? emptyBytes : ownSlice(stored.value);
  return { kind: "cache-checked", found: withTimeOfChange(store, { ...stored, value }), writtenAt };
}
