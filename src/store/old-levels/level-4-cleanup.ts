/**
 * Deletes the index keys of feature level 4 (level-4-index.ts) at higher levels.
 *
 * Only old data needs this file: an upgrade, a restore or an import can leave those keys behind.
 * Its behavior must never change (tests/unit/store/released-rules.test.ts).
 */
import type { QueueKeys } from "../../operations/queues/queue-keys.ts";
import { oldIndexKinds } from "../queues/queue-table.ts";
import type { QueueView } from "../queues/queue-view.ts";
import { keysAfter } from "../queues/select-jobs.ts";

/** Maximum number of index keys that one step deletes. */
const deletedIndexKeysMax = 1000;

/** Deletes one page of a queue's index keys. */
export function deleteStoredIndex(view: QueueView, keys: QueueKeys): void {
  if (!view.queues.byName.get(keys.name)?.oldIndexKeys) return;
  view.allowIndexWork();
  let count = 0;
  for (const kind of oldIndexKinds)
    for (const { key } of keysAfter(view.committed, keys[kind], "")) {
      if (count++ === deletedIndexKeysMax) return;
      if (view.peek(key) !== undefined) view.delete(key);
    }
}
