/** `#crc32` on Bun. The runtime's implementation is forty times faster than one in TypeScript for long inputs. */
import { hash } from "bun";

/** Text is checksummed in UTF-8. */
export type Crc32 = (data: Uint8Array | string, seed: number) => number;

export const computeCrc32: Crc32 = hash.crc32;
