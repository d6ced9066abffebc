/**
 * Splits stream packets into datagrams and reassembles them. A packet is encrypted once and then
 * split into a burst of datagrams. All but the last are the same size, so the kernel can send and
 * receive them as one buffer.
 *
 * ```
 * DATAGRAM OF A BURST. All integers are little-endian.
 *    0       header as in datagram.ts, with code f6. The whole burst has one datagram number.
 *   14  u16  length of the encrypted packet, including its tag
 *   16  u16  length of each part except the last
 *   18  u8   index of this part, from 0
 *   19       the part
 * ```
 *
 * Only the complete burst is authenticated. Tampering with one of these fields changes the
 * reassembled bytes, so the tag does not match and the burst is dropped.
 */
import { copyRange } from "../../base/bytes.ts";
import { readU16, writeU16 } from "../../base/little-endian.ts";
import { segmentLimits } from "../../base/network.ts";
import { datagramLimits } from "../datagram.ts";

const { headerBytes, tagBytes } = datagramLimits;
export const partHeaderBytes = headerBytes + 5;

/** Maximum number of incomplete bursts across all channels. On overflow, the oldest is dropped. */
const incompleteMax = 128;

/**
 * Returns the largest packet size that fits in `count` datagrams. `count` is capped at the maximum
 * number of datagrams in a burst.
 */
export function packetCapacity(datagramBytes: number, count: number): number {
  const fitting = Math.max(1, Math.floor(segmentLimits.bytesMax / datagramBytes));
  const parts = Math.min(count, fitting, segmentLimits.countMax);
  return parts * (datagramBytes - partHeaderBytes) - tagBytes;
}

export const datagramCountOf = (packetBytes: number, datagramBytes: number): number =>
  Math.ceil((packetBytes + tagBytes) / (datagramBytes - partHeaderBytes));

/** Returns the total size of the datagrams that carry a packet. */
export const burstBytesOf = (packetBytes: number, datagramBytes: number): number =>
  packetBytes + tagBytes + partHeaderBytes * datagramCountOf(packetBytes, datagramBytes);

/**
 * Writes an encrypted packet into `burst` as consecutive datagrams. `burst` must be `burstBytesOf`
 * bytes long and already start with the channel's datagram header.
 */
export function writeBurst(
  burst: Uint8Array,
  { ciphertext, tag }: { readonly ciphertext: Uint8Array; readonly tag: Uint8Array },
  datagramBytes: number,
): void {
  const partBytes = datagramBytes - partHeaderBytes;
  writeU16(burst, headerBytes, ciphertext.length + tagBytes);
  writeU16(burst, headerBytes + 2, partBytes);
  for (let index = 0, at = 0; at < burst.length; index++, at += datagramBytes) {
    if (index > 0) burst.copyWithin(at, 0, partHeaderBytes);
    burst[at + partHeaderBytes - 1] = index;
    const from = index * partBytes;
    const to = Math.min(from + partBytes, ciphertext.length);
    if (from < to) copyRange({ bytes: ciphertext, from, to }, burst, at + partHeaderBytes);
  }
  // Copy the tag byte by byte, because it can straddle two parts.
  for (let at = ciphertext.length; at < ciphertext.length + tagBytes; at++)
    burst[at + partHeaderBytes * (Math.floor(at / partBytes) + 1)] = tag[at - ciphertext.length]!;
}

export const partIndexAt = (bytes: Uint8Array, at: number): number =>
  bytes[at + partHeaderBytes - 1]!;

/**
 * Returns the length of the burst datagram at offset `at`, according to its header. Returns null if
 * the header is inconsistent or the datagram would overrun the buffer.
 */
export function partLengthAt(bytes: Uint8Array, at: number): number | null {
  if (at + partHeaderBytes > bytes.length) return null;
  const totalBytes = readU16(bytes, at + headerBytes);
  const partBytes = readU16(bytes, at + headerBytes + 2);
  if (totalBytes < tagBytes || totalBytes > partBytes * segmentLimits.countMax) return null;
  const length = Math.min(partBytes, totalBytes - partIndexAt(bytes, at) * partBytes);
  const isValid = length > 0 && at + partHeaderBytes + length <= bytes.length;
  return isValid ? partHeaderBytes + length : null;
}

type IncompleteBurst = {
  readonly buffer: Uint8Array;
  readonly totalBytes: number;
  readonly partBytes: number;
  readonly hasPart: boolean[];
  missingCount: number;
};

/** Reassembles bursts from their parts, which may arrive in any order. */
export class BurstAssembler {
  /** The bursts that are being reassembled, oldest first. */
  readonly #incomplete = new Map<number, IncompleteBurst>();
  /** The buffer of the most recently completed or evicted burst, kept for reuse. */
  #spare: Uint8Array | null = null;

  /**
   * Adds the datagram at offset `at` to the burst identified by `key`. The caller must already have
   * validated the datagram with `partLengthAt`. Returns null if the burst is still incomplete.
   * Otherwise, returns the encrypted packet with its tag. The returned bytes stay valid until the
   * next call.
   */
  add(key: number, bytes: Uint8Array, at: number): Uint8Array | null {
    const totalBytes = readU16(bytes, at + headerBytes);
    const partBytes = readU16(bytes, at + headerBytes + 2);
    const from = at + partHeaderBytes;
    if (totalBytes <= partBytes) return bytes.subarray(from, from + totalBytes);
    const burst = this.#incomplete.get(key) ?? this.#begin(key, totalBytes, partBytes);
    const index = partIndexAt(bytes, at);
    if (burst.totalBytes !== totalBytes || burst.partBytes !== partBytes) return null;
    if (burst.hasPart[index] === true) return null;
    burst.hasPart[index] = true;
    const to = from + Math.min(partBytes, totalBytes - index * partBytes);
    copyRange({ bytes, from, to }, burst.buffer, index * partBytes);
    if (--burst.missingCount > 0) return null;
    this.#remove(key, burst);
    return burst.buffer.subarray(0, totalBytes);
  }

  #begin(key: number, totalBytes: number, partBytes: number): IncompleteBurst {
    if (this.#incomplete.size >= incompleteMax) {
      const [oldest] = this.#incomplete;
      this.#remove(...oldest!);
    }
    const spare = this.#spare;
    const fits = spare !== null && spare.length >= totalBytes;
    this.#spare = null;
    const buffer = fits ? spare : new Uint8Array(totalBytes);
    const missingCount = Math.ceil(totalBytes / partBytes);
    const burst: IncompleteBurst = { buffer, totalBytes, partBytes, hasPart: [], missingCount };
    this.#incomplete.set(key, burst);
    return burst;
  }

  #remove(key: number, { buffer }: IncompleteBurst): void {
    this.#incomplete.delete(key);
    this.#spare = buffer;
  }
}
