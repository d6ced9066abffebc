/** An in-memory backup target. */
import { BackupTarget } from "../../../src/backup/target.ts";
import { concat } from "../../../src/base/bytes.ts";
import { memoryListing } from "../harness/memory-listing.ts";

/**
 * Creates a backup target backed by `files`. `reach` runs before every access, and can delay it or
 * throw to simulate a fault.
 */
export const memoryTarget = (
  files: Map<string, Uint8Array>,
  reach: () => Promise<void>,
): BackupTarget =>
  new BackupTarget("memory", {
    prepare: async () => undefined,
    ...memoryListing(() => reach().then(() => files)),
    async *read({ name }) {
      await reach();
      if (!files.has(name)) throw Object.assign(new Error("missing"), { code: "ENOENT" });
      yield files.get(name)!;
    },
    async write(name, blocks) {
      await reach();
      files.set(name, concat(await Array.fromAsync(blocks)));
    },
    remove: (name) => reach().then(() => void files.delete(name)),
  });
