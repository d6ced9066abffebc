/**
 * Reads that are repeated until two of them agree. Bad memory, a controller or a network file system can return wrong bytes once,
 * although the file is intact. A checksum shows that a valid record was read correctly. Nothing shows that for zeros, for an invalid
 * record, or for the absence of a batch header. So code that truncates, rewrites or replaces a file uses confirmed reads.
 *
 * Only the process that has locked a file can use them, because the file must not change between two reads.
 */
import { bytesEqual } from "../base/bytes.ts";
import { type Disk, DiskError } from "./disk.ts";
import type { ByteSource } from "./record-reader.ts";

/** If the second read is the wrong one, the third and the fourth agree. */
const readsMax = 4;

/** Like `fileSource`. Its reads throw a DiskError if the disk keeps returning different bytes. */
export function confirmedSource(disk: Disk, name: string): ByteSource {
  const size = disk.size(name);
  const read = (offset: number, length: number): Uint8Array => {
    const expectedLength = Math.max(0, Math.min(length, size - offset));
    let previous = disk.read(name, offset, expectedLength);
    for (let reads = 2; reads <= readsMax; reads++) {
      const bytes = disk.read(name, offset, expectedLength);
      if (bytes.length === expectedLength && bytesEqual(bytes, previous)) return bytes;
      previous = bytes;
    }
    const detail = `${readsMax} reads from byte ${offset} were incomplete or returned different bytes`;
    throw new DiskError({ code: "io", operation: "read", file: name, detail });
  };
  return { size, read };
}

/** Returns the bytes of a file from `offset` to its end. */
export function readConfirmed(disk: Disk, name: string, offset = 0): Uint8Array {
  const { size, read } = confirmedSource(disk, name);
  return read(offset, size - offset);
}
