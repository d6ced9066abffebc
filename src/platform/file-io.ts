/**
 * Helpers that read or write a whole buffer. A single system call may transfer only part of the
 * buffer. Both helpers throw system errors.
 */
import { readSync, writeSync } from "node:fs";

/**
 * Fills `bytes` from the file, starting at `offset`. Returns the number of bytes read, which is
 * less than `bytes.length` only at the end of the file.
 */
export function readFully(descriptor: number, bytes: Uint8Array, offset: number): number {
  let done = 0;
  while (done < bytes.length) {
    const count = readSync(descriptor, bytes, done, bytes.length - done, offset + done);
    if (count === 0) break;
    done += count;
  }
  return done;
}

/**
 * Writes all of `bytes` to the file at `offset`. If it throws, `progress.bytes` is the number of
 * bytes written before the error.
 */
export function writeFully(
  descriptor: number,
  bytes: Uint8Array,
  offset: number,
  progress: { bytes: number } = { bytes: 0 },
): void {
  while (progress.bytes < bytes.length) {
    const done = progress.bytes;
    progress.bytes += writeSync(descriptor, bytes, done, bytes.length - done, offset + done);
  }
}
