/** A target for backups that keeps its files in memory. */
import { BackupTarget } from "../../src/backup/target.ts";
import { concat } from "../../src/base/bytes.ts";

/** `reach` runs before each access. It can be slow, or throw. */
export const memoryTarget = (
  files: Map<string, Uint8Array>,
  reach: () => Promise<void>,
): BackupTarget =>
  new BackupTarget("memory", {
    prepare: async () => undefined,
    list: () =>
      reach().then(() => [...files].map(([name, { length: bytes }]) => ({ name, bytes }))),
    async *read({ name }) {
      await reach();
      if (!files.has(name)) throw Object.assign(new Error("missing"), { code: "ENOENT" });
      yield files.get(name)!;
    },
    write: (name, blocks) => reach().then(() => void files.set(name, concat([...blocks]))),
    remove: (name) => reach().then(() => void files.delete(name)),
  });
