/** Reads the names in a folder of any size, without holding all of them in memory. */
import { open, opendir, stat } from "node:fs/promises";
import { setImmediate as nextTurn } from "node:timers/promises";
import { linuxFolders } from "./libc.ts";

const pageNames = 128;
const pageBytes = 16 << 10;
/** About 2,000 names on ext4. */
const largeFolderBytes = 192 << 10;

/** The offsets of two fields in Linux's `struct linux_dirent64`. */
const entryOffsets = { length: 16, name: 19 } as const;

/**
 * Yields the names in pages, in no particular order. A file that is added or removed in the meantime
 * may or may not be included.
 */
export async function* readFolderNames(folder: string): AsyncGenerator<readonly string[]> {
  // Bun's `opendir` loads the whole folder, at about 280 bytes per name. The system call that avoids
  // this blocks the thread, so it is used only for large folders.
  const library = linuxFolders();
  if (library !== null && (await stat(folder)).size > largeFolderBytes) {
    await using handle = await open(folder, "r");
    const buffer = Buffer.allocUnsafeSlow(pageBytes);
    for (; ; await nextTurn()) {
      const length = library.getdents64(handle.fd, buffer, buffer.length);
      if (length === 0) return;
      if (length < 0) throw new Error("the folder's entries cannot be read");
      yield decodeEntries(buffer.subarray(0, length));
    }
  }
  const names: string[] = [];
  for await (const { name } of await opendir(folder, { bufferSize: pageNames }))
    if (names.push(name) === pageNames) yield names.splice(0);
  yield names;
}

function decodeEntries(entries: Buffer): readonly string[] {
  const names: string[] = [];
  for (let at = 0; at < entries.length; at += entries.readUInt16LE(at + entryOffsets.length)) {
    const start = at + entryOffsets.name;
    const name = entries.toString("utf8", start, entries.indexOf(0, start));
    if (name !== "." && name !== "..") names.push(name);
  }
  return names;
}
