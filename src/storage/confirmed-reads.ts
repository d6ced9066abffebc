/**
 * Confirmed reads, which are repeated until two reads in a row return the same bytes.
 *
 * Faulty memory, a disk controller or a network file system can occasionally return wrong bytes
 * even though the file is intact. A checksum proves that a valid record was read correctly, but
 * there is no such proof for zeros, an invalid record, or the absence of a batch header. Any code
 * that truncates, rewrites or replaces a file therefore uses confirmed reads.
 *
 * Only the process that holds the file's lock can use confirmed reads, because the file must not
 * change between reads.
 */
import { bytesEqual } from "../base/bytes.ts";
import { type Disk, DiskError } from "./disk.ts";
import type { ByteSource } from "./record-reader.ts";

/**
 * A read is confirmed when two consecutive attempts return the same bytes. Four attempts are enough
 * to tolerate one bad result: in the worst case, the second attempt is bad, and the third and
 * fourth agree.
 */
const readsMax = 4;

/**
 * Like `fileSource`, but confirms every read. A read throws a `DiskError` if the disk keeps
 * returning different bytes.
 */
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

/** Reads a file from `offset` to its end, using a confirmed read. */
export function readConfirmed(disk: Disk, name: string, offset = 0): Uint8Array {
  const { size, read } = confirmedSource(disk, name);
  return read(offset, size - offset);
}
