/** The browser implementation of the `#crc32` import. */
import type { Crc32 } from "../../base/bun-crc32.ts";

/** Lookup table for computing CRC-32 (IEEE) one byte at a time. */
const table = Uint32Array.from({ length: 256 }, (_, byte) => {
  let value = byte;
  for (let bit = 0; bit < 8; bit++) value = value & 1 ? (value >>> 1) ^ 0xedb88320 : value >>> 1;
  return value;
});

export const computeCrc32: Crc32 = (data, seed) => {
  const bytes = typeof data === "string" ? new TextEncoder().encode(data) : data;
  let value = ~seed;
  for (let at = 0; at < bytes.length; at++)
    value = (value >>> 8) ^ table[(value ^ bytes[at]!) & 0xff]!;
  return ~value >>> 0;
};
