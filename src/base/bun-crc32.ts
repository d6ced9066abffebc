/**
 * The Bun implementation of `#crc32`. On long inputs, Bun's native CRC-32 is 40 times faster than a
 * TypeScript version.
 */
import { hash } from "bun";

/** Computes a CRC-32, continuing from `seed`. Strings are encoded as UTF-8. */
export type Crc32 = (data: Uint8Array | string, seed: number) => number;

export const computeCrc32: Crc32 = hash.crc32;
