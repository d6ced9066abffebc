/**
 * Handles buffers that contain several datagrams, which saves system calls. Linux splits such a
 * buffer when sending it (`UDP_SEGMENT`), and joins datagrams that arrive together from one sender
 * (`UDP_GRO`). All datagrams in a buffer except the last have the same size.
 */
import { readU16, readU48 } from "../base/little-endian.ts";
import { type OutgoingDatagram, segmentLimits } from "../base/network.ts";
import { datagramMagic, datagramVersion, streamCodes } from "./datagram.ts";
import { handshakeBytesOf, unknownBytes } from "./handshake.ts";
import { partLengthAt } from "./stream/bursts.ts";

/**
 * Appends a burst of datagrams to `outgoing`. If the burst directly follows the previous one in
 * memory and has the same destination and datagram size, the two are merged into one buffer.
 */
export function addSegments(
  outgoing: OutgoingDatagram[],
  burst: Required<Pick<OutgoingDatagram, "to" | "bytes" | "segmentBytes">>,
): void {
  const { to, bytes, segmentBytes } = burst;
  const last = outgoing.at(-1);
  if (
    last?.to !== to ||
    last.segmentBytes !== segmentBytes ||
    last.bytes.length % segmentBytes !== 0
  )
    return void outgoing.push(burst);
  const { buffer, byteOffset } = last.bytes;
  const length = last.bytes.length + bytes.length;
  const isAdjacent = bytes.buffer === buffer && bytes.byteOffset === byteOffset + last.bytes.length;
  if (
    isAdjacent &&
    length <= Math.min(segmentLimits.bytesMax, segmentLimits.countMax * segmentBytes)
  )
    outgoing[outgoing.length - 1] = {
      to,
      bytes: new Uint8Array(buffer, byteOffset, length),
      segmentBytes,
    };
  else outgoing.push(burst);
}

/**
 * Returns the size of the first datagram in a received buffer. The size has to be inferred, because
 * the runtime does not pass on the value that the kernel reports.
 *
 * A stream datagram states its own length, and a handshake message has a fixed length. For any
 * other datagram, we search for the start of the next one. A datagram starts with the magic and
 * version, followed by either a known channel ID or the code of a handshake message whose length
 * matches.
 */
export function joinedDatagramBytes(
  bytes: Uint8Array,
  isChannelId: (id: number) => boolean,
): number {
  if (bytes[3] === streamCodes.stream) return partLengthAt(bytes, 0) ?? bytes.length;
  // Handshake messages must be split by their fixed length. Searching for the next datagram would
  // fail after an `open`, because the next datagram's channel ID is not known yet.
  const fixedBytes = handshakeBytesOf(bytes[3] ?? 0);
  if (fixedBytes !== undefined)
    return beginsDatagram(bytes, fixedBytes) ? fixedBytes : bytes.length;
  const first = datagramMagic & 0xff;
  for (let at = bytes.indexOf(first, unknownBytes); at > 0; at = bytes.indexOf(first, at + 1)) {
    if (!beginsDatagram(bytes, at)) continue;
    // Skip a match that is too close to the start. It would imply more than `countMax` datagrams in
    // the buffer, and the kernel never joins that many.
    if (at * segmentLimits.countMax < bytes.length) continue;
    const isHandshake = handshakeBytesOf(bytes[at + 3]!) === Math.min(at, bytes.length - at);
    if (isHandshake || isChannelId(readU48(bytes, at + 4))) return at;
  }
  return bytes.length;
}

const beginsDatagram = (bytes: Uint8Array, at: number): boolean =>
  at + unknownBytes <= bytes.length &&
  readU16(bytes, at) === datagramMagic &&
  bytes[at + 2] === datagramVersion;
