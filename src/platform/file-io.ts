/** Complete reads and writes of an open file. One system call may transfer only some of the bytes. Both throw system errors. */
import { readSync, writeSync } from "node:fs";

/** Fills `bytes` from `offset` of the file. Returns their number, which is lower only at the end of the file. */
export function readFully(descriptor: number, bytes: Uint8Array, offset: number): number {
  let done = 0;
  while (done < bytes.length) {
    const count = readSync(descriptor, bytes, done, bytes.length - done, offset + done);
    if (count === 0) break;
    done += count;
  }
  return done;
}

/** Writes `bytes` at `offset` of the file. After an error, `progress` has the number of bytes that were written. */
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
