/**
 * Several datagrams in one buffer, which saves system calls. Linux cuts such a buffer when it is sent (`UDP_SEGMENT`), and
 * joins datagrams of one sender that arrive together (`UDP_GRO`). All but the last have the same size.
 */
import { readU16, readU48 } from "../base/little-endian.ts";
import { type OutgoingDatagram, segmentLimits } from "../base/network.ts";
import { datagramMagic, datagramVersion, streamCodes } from "./datagram.ts";
import { handshakeBytesOf, unknownBytes } from "./handshake.ts";
import { partLengthAt } from "./stream/bursts.ts";

/** Adds a burst. If it continues the last one in memory and has the same size of datagrams, they become one buffer. */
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
 * The size of the first datagram in a received buffer. The runtime does not pass on the size that the kernel reports. The
 * datagram of a burst states its length, and a handshake message has a fixed one. Any other one ends where the next begins: with magic, version, and either the id
 * of a channel, or the code of a handshake message that has the right length.
 */
export function joinedDatagramBytes(
  bytes: Uint8Array,
  isChannelId: (id: number) => boolean,
): number {
  if (bytes[3] === streamCodes.stream) return partLengthAt(bytes, 0) ?? bytes.length;
  // After an `open` comes a datagram of a channel that does not exist yet.
  const fixedBytes = handshakeBytesOf(bytes[3] ?? 0);
  if (fixedBytes !== undefined)
    return beginsDatagram(bytes, fixedBytes) ? fixedBytes : bytes.length;
  const first = datagramMagic & 0xff;
  for (let at = bytes.indexOf(first, unknownBytes); at > 0; at = bytes.indexOf(first, at + 1)) {
    if (!beginsDatagram(bytes, at)) continue;
    // The kernel joins no more than this.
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
