/**
 * The npm package's implementation of the `#crc32` import. On Bun, it avoids loading `node:zlib`.
 */
import type { Crc32 } from "../../base/bun-crc32.ts";

export const computeCrc32: Crc32 =
  process.versions.bun === undefined
    ? (require("node:zlib") as typeof import("node:zlib")).crc32
    : Bun.hash.crc32;
