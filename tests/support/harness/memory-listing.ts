/** Implements the listing calls of a backup's `Storage` for files in a map. */
import { collectFiles, type Storage, type StoredFile } from "../../../src/backup/storage.ts";

type Files = ReadonlyMap<string, { readonly length: number; readonly isArchived?: true }>;

/** `reach` returns the files for each call, and can throw to simulate a fault. */
export function memoryListing(
  reach: () => Files | Promise<Files>,
): Pick<Storage, "list" | "lookUp"> {
  const listAll = async (): Promise<StoredFile[]> =>
    [...(await reach())].map(([name, { length, isArchived }]) => ({
      name,
      bytes: length,
      ...(isArchived && { isArchived }),
    }));
  return {
    async list(_, collector = collectFiles(() => true)) {
      for (const files = await listAll(); files.length > 0;)
        await collector.add(files.splice(0, 10));
      return collector.finish();
    },
    async lookUp(names) {
      // Like S3, a look-up covers only a limited number of names.
      const files = (await listAll()).filter(({ name }) => name >= names[0]!);
      return { checked: Math.min(names.length, 3), files };
    },
  };
}
