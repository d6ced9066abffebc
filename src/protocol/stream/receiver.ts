/**
 * The receiving half of a stream. It puts packets in order, delivers each message exactly once, and
 * acknowledges the packets.
 */
import { copyRange, freeBytes } from "../../base/bytes.ts";
import { addMs, distantPast, type Millis, minTime, noDeadline } from "../../base/ids.ts";
import { readU32 } from "../../base/little-endian.ts";
import {
  type Ack,
  messageHeaderBytes,
  type PacketHeader,
  type PacketRange,
  packetHeaderBytes,
  streamLimits,
} from "./packets.ts";

/** Called for each complete message. The callback owns `body`. */
export type OnMessage = (code: number, body: Uint8Array) => void;

/** A packet that arrived out of order, before some of the bytes that precede it. */
type EarlyPacket = { readonly offset: number; readonly packet: Uint8Array };

/** Estimated memory overhead of buffering an out-of-order packet, on top of its bytes. */
const earlyOverheadBytes = 256;

export class StreamReceiver {
  /** When new bytes last arrived. */
  receivedAt: Millis = distantPast;
  /** When the next acknowledgement is due. */
  ackAt: Millis = noDeadline;
  /**
   * Size in bytes of the message that is currently arriving. Between messages, this is the size of
   * the previous message.
   */
  currentBytes = 0;
  /** All bytes before this offset have arrived. */
  #offset = 0;
  /** The buffered out-of-order packets, sorted by offset. */
  readonly #early: EarlyPacket[] = [];
  #earlyBytes = 0;
  readonly #header = new Uint8Array(messageHeaderBytes);
  /** The body of the partially received message. Null while a message header is being read. */
  #body: Uint8Array | null = null;
  /** How many bytes of the current header or body have arrived. */
  #filledBytes = 0;
  /** The ranges of received packet numbers, highest first. */
  readonly #ranges: PacketRange[] = [];
  #highestAt: Millis = distantPast;

  /**
   * Memory used by data that cannot be delivered yet: out-of-order packets and the incomplete
   * message.
   */
  get heldBytes(): number {
    return this.#earlyBytes + (this.#body?.length ?? 0);
  }

  /**
   * The kind code of the message that is currently arriving. Between messages, this is the code of
   * the previous message. Null if the code is unknown because some bytes of the stream are missing.
   */
  get currentCode(): number | null {
    return this.#early.length > 0 ? null : this.#header[0]!;
  }

  get highestNumber(): number {
    return this.#ranges[0]?.last ?? 0;
  }

  isInOrder({ offset }: PacketHeader): boolean {
    return offset <= this.#offset;
  }

  /**
   * Processes a packet and takes ownership of its buffer. Returns false if the sender has violated
   * a limit, in which case the stream cannot continue.
   */
  onPacket(now: Millis, header: PacketHeader, packet: Uint8Array, onMessage: OnMessage): boolean {
    const { offset, isPadding } = header;
    const end = offset + packet.length - packetHeaderBytes;
    if (isPadding || end <= this.#offset) return this.#acknowledge(now, header);
    if (end > this.#offset + streamLimits.windowBytes) return false;
    this.receivedAt = now;
    if (!this.isInOrder(header))
      return this.#keep({ offset, packet }) ? this.#acknowledge(now, header) : true;
    if (!this.#read({ offset, packet }, onMessage)) return false;
    const early = this.#early;
    let count = 0;
    for (; count < early.length && early[count]!.offset <= this.#offset; count++) {
      this.#earlyBytes -= early[count]!.packet.length + earlyOverheadBytes;
      if (!this.#read(early[count]!, onMessage)) return false;
    }
    if (count > 0) early.splice(0, count);
    return this.#acknowledge(now, header);
  }

  /**
   * Buffers an out-of-order packet. Returns false if the buffer is full. The packet is then not
   * acknowledged, so the sender will retransmit its bytes.
   */
  #keep(early: EarlyPacket): boolean {
    if (this.#earlyBytes >= 2 * streamLimits.windowBytes) return false;
    this.#earlyBytes += early.packet.length + earlyOverheadBytes;
    const before = this.#early.findLastIndex(({ offset }) => offset <= early.offset);
    this.#early.splice(before + 1, 0, early);
    return true;
  }

  #read({ offset, packet }: EarlyPacket, onMessage: OnMessage): boolean {
    const header = this.#header;
    let at = packetHeaderBytes + this.#offset - offset;
    if (at < packet.length) this.#offset += packet.length - at;
    while (at < packet.length) {
      if (this.#body === null) {
        header[this.#filledBytes++] = packet[at++]!;
        if (this.#filledBytes < messageHeaderBytes) continue;
        this.#filledBytes = 0;
        const length = readU32(header, 1);
        if (length > streamLimits.messageBytesMax) return false;
        this.currentBytes = length;
        if (at + length > packet.length) this.#body = new Uint8Array(length);
        else {
          onMessage(header[0]!, packet.slice(at, at + length));
          at += length;
        }
        continue;
      }
      const body = this.#body;
      const to = Math.min(packet.length, at + body.length - this.#filledBytes);
      copyRange({ bytes: packet, from: at, to }, body, this.#filledBytes);
      this.#filledBytes += to - at;
      at = to;
      if (this.#filledBytes < body.length) continue;
      this.#body = null;
      this.#filledBytes = 0;
      onMessage(header[0]!, body);
    }
    freeBytes(packet);
    return true;
  }

  /**
   * Records a packet number and schedules its acknowledgement. A gap in the numbers is acknowledged
   * immediately, so that the sender detects the loss quickly. Always returns true.
   */
  #acknowledge(now: Millis, { number, needsAckNow }: PacketHeader): true {
    const ranges = this.#ranges;
    const highest = this.highestNumber;
    const isDue = needsAckNow || number !== highest + 1;
    this.ackAt = minTime(this.ackAt, isDue ? now : addMs(now, streamLimits.ackDelayMs));
    if (number > highest) this.#highestAt = now;
    let at = 0;
    while (at < ranges.length && ranges[at]!.first > number + 1) at += 1;
    const range = ranges[at];
    if (range === undefined || range.last < number - 1) {
      ranges.splice(at, 0, { first: number, last: number });
      if (ranges.length > streamLimits.ackRangesMax) ranges.pop();
      return true;
    }
    range.first = Math.min(range.first, number);
    range.last = Math.max(range.last, number);
    if (ranges[at + 1]?.last === range.first - 1) range.first = ranges.splice(at + 1, 1)[0]!.first;
    return true;
  }

  /** Makes any delayed acknowledgement due immediately. */
  hurry(now: Millis): void {
    if (this.ackAt !== noDeadline) this.ackAt = now;
  }

  /**
   * Returns the acknowledgement to send, or null if none is due. The result is valid only until the
   * next packet arrives.
   */
  takeAck(now: Millis): Ack | null {
    if (now < this.ackAt) return null;
    this.ackAt = noDeadline;
    return { offset: this.#offset, delayMs: now - this.#highestAt, ranges: this.#ranges };
  }
}
