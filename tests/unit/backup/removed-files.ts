/** Runs retention on catalogs, without a real target. */
import { parseFiles } from "../../../src/backup/catalog.ts";
import { Inventory } from "../../../src/backup/writing/inventory.ts";
import { Retention } from "../../../src/backup/writing/retention.ts";

/** Returns the files that the backup of `own` removes, in order. */
export async function removedFiles(own, others, cutoffMs) {
  const context = {
    source: { throwIfAborted() {} },
    report() {},
    clock: { now: () => 0 },
    unixMs: () => cutoffMs,
    keepMs: 0,
    owner: () => own.owner,
  };
  const removed = [];
  const target = { remove: (name) => removed.push({ name, bytes: 1 }) };
  await new Retention(context, new Inventory(context, own, others)).run(target, false);
  return parseFiles(removed);
}
