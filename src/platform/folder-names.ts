/** Reads the names in a folder of any size, without holding all of them in memory. */
import type { Dir } from "node:fs";
import { open, opendir, readdir, stat } from "node:fs/promises";
import { setImmediate as nextTurn } from "node:timers/promises";
import { errorCode } from "../base/error.ts";
import { linuxFolders } from "./libc.ts";

const pageNames = 128;
const pageBytes = 16 << 10;
/** About 2,000 names on ext4. */
const largeFolderBytes = 192 << 10;

/** The offsets of two fields in Linux's `struct linux_dirent64`. */
const entryOffsets = { length: 16, name: 19 } as const;

/**
 * Yields the names in pages, in no particular order. A file that is added or removed in the meantime
 * may or may not be included. Throws ENOENT only if the folder itself is missing.
 */
export async function* readFolderNames(folder: string): AsyncGenerator<readonly string[]> {
  // Reading a folder in pieces blocks the thread, so it is done only for large folders.
  if ((await stat(folder)).size <= largeFolderBytes) {
    const names = await readdir(folder);
    for (let at = 0; at <= names.length; at += pageNames) yield names.slice(at, at + pageNames);
    return;
  }
  // Bun's `opendir` loads the whole folder, at about 280 bytes per name.
  const library = linuxFolders();
  if (library !== null) {
    await using handle = await open(folder, "r");
    const buffer = Buffer.allocUnsafeSlow(pageBytes);
    for (; ; await nextTurn()) {
      const length = library.getdents64(handle.fd, buffer, buffer.length);
      if (length === 0) return;
      if (length < 0) throw new Error("the folder's entries cannot be read");
      yield decodeEntries(buffer.subarray(0, length));
    }
  }
  const entries = await opendir(folder, { bufferSize: 1 });
  try {
    for (let names = readPage(entries); names.length > 0; names = readPage(entries)) {
      yield names;
      await nextTurn();
    }
  } finally {
    await entries.close();
  }
}

/**
 * If the file system reports no file types, Node.js calls `lstat` for each entry. If that fails, it
 * drops the rest of its buffer, so `entries` must buffer only one entry.
 */
function readPage(entries: Dir): readonly string[] {
  const names: string[] = [];
  while (names.length < pageNames) {
    try {
      const entry = entries.readSync();
      if (entry === null) break;
      names.push(entry.name);
    } catch (error) {
      const { syscall } = error as NodeJS.ErrnoException;
      if (errorCode(error) !== "ENOENT" || syscall !== "lstat") throw error;
    }
  }
  return names;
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
