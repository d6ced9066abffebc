/**
 * The wire formats of a channel's stream. A stream is a sequence of messages that is split into
 * packets. The channel encrypts each packet as a whole and sends it as a burst of datagrams
 * (bursts.ts). All integers are little-endian.
 *
 * ```
 * MESSAGE  u8 kind (datagram.ts), u32 length, body
 *          A message can begin and end anywhere in a packet.
 * PACKET   u8 flags, u32 packet number, u48 stream offset, stream bytes
 *          Flag 1 requests an immediate acknowledgement.
 *          Flag 2 marks the bytes as padding, which probes the path.
 * ACK      u48 offset before which all bytes have arrived,
 *          u32 microseconds since the highest-numbered packet arrived,
 *          ranges of received packet numbers, highest range first: u32 first, u32 last
 * ```
 *
 * As in QUIC (RFC 9000), packet numbers are never reused. Lost bytes are retransmitted in a new
 * packet. A stream can outlive 2^32 packets, so only the low 32 bits of a number are sent, and the
 * reader infers the rest.
 */
import { readU32, readU48, writeU32, writeU48 } from "../../base/little-endian.ts";

export const streamLimits = {
  /**
   * Maximum message size. It is enough for the largest log entry (entry.ts) or list of keys,
   * including headers.
   */
  messageBytesMax: 5 << 20,
  /**
   * Maximum number of bytes that may be sent, counting from the first byte that the receiver is
   * still missing.
   */
  windowBytes: 8 << 20,
  /** Maximum undelivered bytes per stream. A message that would exceed the limit is dropped. */
  pendingBytesMax: { peer: 16 << 20, client: 8 << 20 },
  /** The limits on undelivered bytes are this much higher for a message that uses the reserve. */
  reserveFactor: 2,
  ackRangesMax: 16,
  /**
   * How long a receiver may delay an acknowledgement in order to acknowledge several packets at
   * once.
   */
  ackDelayMs: 10,
  /** The offset at which a stream fails, so that its channel is replaced. It is 256 TiB. */
  offsetMax: 2 ** 48 - 1,
} as const;

export const messageHeaderBytes = 5;
export const packetHeaderBytes = 11;

export type PacketHeader = {
  readonly number: number;
  readonly offset: number;
  readonly needsAckNow: boolean;
  readonly isPadding: boolean;
};

export function writePacketHeader(bytes: Uint8Array, header: PacketHeader): void {
  bytes[0] = (header.needsAckNow ? 1 : 0) | (header.isPadding ? 2 : 0);
  writeU32(bytes, 1, header.number);
  writeU48(bytes, 5, header.offset);
}

/** How far a packet number can be from the highest one received, and still be told apart. */
const numberDistanceMax = 2 ** 31;

/** Returns the highest packet number up to `max` with these low bits, or else the bits as they are. */
const expandNumber = (lowBits: number, max: number): number =>
  max - lowBits < 2 ** 32 ? lowBits : max - ((max - lowBits) % 2 ** 32);

/** Parses a packet's header. Returns null if the packet is too short to have one. */
export function readPacketHeader(bytes: Uint8Array, highestReceived: number): PacketHeader | null {
  if (bytes.length < packetHeaderBytes) return null;
  const flags = bytes[0]!;
  return {
    number: expandNumber(readU32(bytes, 1), highestReceived + numberDistanceMax),
    offset: readU48(bytes, 5),
    needsAckNow: (flags & 1) !== 0,
    isPadding: (flags & 2) !== 0,
  };
}

export type PacketRange = { first: number; last: number };

export type Ack = {
  readonly offset: number;
  readonly delayMs: number;
  /** The ranges of received packet numbers, highest first. Never empty. */
  readonly ranges: readonly Readonly<PacketRange>[];
};

const ackHeaderBytes = 10;
const rangeBytes = 8;

/** Encodes an acknowledgement, without the numbers that are so old that they would be ambiguous. */
export function encodeAck({ offset, delayMs, ranges: all }: Ack): Uint8Array {
  const oldest = all[0]!.last - numberDistanceMax;
  const ranges = all.filter(({ last }) => last >= oldest);
  const bytes = new Uint8Array(ackHeaderBytes + ranges.length * rangeBytes);
  writeU48(bytes, 0, offset);
  writeU32(bytes, 6, Math.min(Math.floor(delayMs * 1000), 2 ** 32 - 1));
  for (const [at, { first, last }] of ranges.entries()) {
    writeU32(bytes, ackHeaderBytes + at * rangeBytes, Math.max(first, oldest));
    writeU32(bytes, ackHeaderBytes + at * rangeBytes + 4, last);
  }
  return bytes;
}

/** Decodes an acknowledgement, or returns null if it is malformed. */
export function decodeAck(bytes: Uint8Array, highestSent: number): Ack | null {
  const count = (bytes.length - ackHeaderBytes) / rangeBytes;
  if (!Number.isInteger(count) || count < 1 || count > streamLimits.ackRangesMax) return null;
  const ranges: PacketRange[] = [];
  for (let at = ackHeaderBytes; at < bytes.length; at += rangeBytes)
    ranges.push({
      first: expandNumber(readU32(bytes, at), highestSent),
      last: expandNumber(readU32(bytes, at + 4), highestSent),
    });
  return { offset: readU48(bytes, 0), delayMs: readU32(bytes, 6) / 1000, ranges };
}

export function isAcknowledged({ ranges }: Ack, number: number): boolean {
  for (const { first, last } of ranges) if (number >= first && number <= last) return true;
  return false;
}
