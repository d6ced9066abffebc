/** `#crc32` in the npm package. Bun does not load `node:zlib`. */
import type { Crc32 } from "../../base/bun-crc32.ts";

export const computeCrc32: Crc32 =
  process.versions.bun === undefined
    ? (require("node:zlib") as typeof import("node:zlib")).crc32
    : Bun.hash.crc32;
