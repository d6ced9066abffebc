/**
 * Makes the reads and writes of platform/file-io.ts transfer only some of their bytes, as system
 * calls may.
 */
import { spyOn } from "bun:test";
import * as fs from "node:fs";

/**
 * Each call transfers a third of what was asked for, and at least one byte. After `roomBytes`,
 * writes fail with ENOSPC.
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
