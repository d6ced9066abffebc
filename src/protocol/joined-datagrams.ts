/**
 * Handles buffers that contain several datagrams. Such buffers save system calls. When sending,
 * Linux splits a buffer into datagrams (`UDP_SEGMENT`). When receiving, it joins datagrams that
 * arrive together from one sender (`UDP_GRO`). All datagrams in a buffer except the last have the
 * same size.
 */
import { readU16, readU48 } from "../base/little-endian.ts";
import { type OutgoingDatagram, segmentLimits } from "../base/network.ts";
import { unknownBytes } from "./channel/handshake.ts";
import { handshakeBytesOf } from "./channel/message-lengths.ts";
import { datagramMagic, datagramVersion, streamCodes } from "./datagram.ts";
import { partLengthAt } from "./stream/bursts.ts";

/**
 * Appends a burst of datagrams to `outgoing`. The burst is merged into the previous burst's buffer
 * if the two are adjacent in memory and have the same destination and datagram size. In addition,
 * the previous burst must end with a full-size datagram, and the merged buffer must stay within
 * `segmentLimits`.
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
 * Returns the size of the first datagram in a received buffer. The kernel reports this size, but
 * the runtime does not pass it on. We therefore infer the size from the bytes.
 *
 * A stream datagram states its own length, and a handshake message has a fixed length. In all other
 * cases, we search for the start of the second datagram. A datagram starts with the magic number
 * and version, followed by either a known channel ID or the code of a handshake message of the
 * right length.
 */
export function joinedDatagramBytes(
  bytes: Uint8Array,
  isChannelId: (id: number) => boolean,
): number {
  if (bytes[3] === streamCodes.stream) return partLengthAt(bytes, 0) ?? bytes.length;
  // Handshake messages must be split by their fixed length. The search below only recognizes known
  // channel IDs. It would miss the datagram after a `confirm` or an `open`, because that datagram's
  // channel does not exist yet.
  const fixedBytes = handshakeBytesOf(bytes[3] ?? 0);
  if (fixedBytes !== undefined)
    return beginsDatagram(bytes, fixedBytes) ? fixedBytes : bytes.length;
  const first = datagramMagic & 0xff;
  for (let at = bytes.indexOf(first, unknownBytes); at > 0; at = bytes.indexOf(first, at + 1)) {
    if (!beginsDatagram(bytes, at)) continue;
    // Skip a match that is too close to the start. If the datagrams were that short, the buffer
    // would hold more than `countMax` of them. The kernel never joins that many.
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
