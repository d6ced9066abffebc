/**
 * Forces short reads and writes in platform/file-io.ts, because real system calls may transfer
 * fewer bytes than requested.
 */
import { spyOn } from "bun:test";
import * as fs from "node:fs";

/**
 * Makes each read and write transfer only a third of the requested bytes, rounded up. After
 * `roomBytes` bytes have been written, writes fail with ENOSPC.
 */
export function shortenTransfers({ roomBytes = Number.POSITIVE_INFINITY } = {}) {
  const { readSync, writeSync } = fs;
  const room = { bytes: roomBytes };
  const read = spyOn(fs, "readSync").mockImplementation((file, bytes, from, length, position) =>
    readSync(file, bytes, from, Math.ceil(length / 3), position),
  );
  const write = spyOn(fs, "writeSync").mockImplementation((file, bytes, from, length, position) => {
    if (room.bytes === 0) throw Object.assign(new Error("no space left"), { code: "ENOSPC" });
    const count = Math.min(Math.ceil(length / 3), room.bytes);
    room.bytes -= count;
    return writeSync(file, bytes, from, count, position);
  });
  return {
    room,
    [Symbol.dispose]() {
      read.mockRestore();
      write.mockRestore();
    },
  };
}
