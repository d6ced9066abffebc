/**
 * The sending half of a stream. The sender splits messages into packets, retransmits lost bytes and
 * keeps each message until the receiver has acknowledged it.
 *
 * Loss is detected as in QUIC (RFC 9002): an unacknowledged packet counts as lost once later
 * packets have been acknowledged. If no acknowledgement arrives at all, the sender requests one
 * with a small probe.
 */
import { assert } from "../../base/assert.ts";
import { copyRange, freeBytes } from "../../base/bytes.ts";
import { addMs, distantPast, type Millis, millis, minTime, noDeadline } from "../../base/ids.ts";
import { writeU32 } from "../../base/little-endian.ts";
import { segmentLimits } from "../../base/network.ts";
import { RoundTrip } from "../round-trip.ts";
import { BurstSize } from "./burst-size.ts";
import { burstBytesOf, datagramCountOf, packetCapacity } from "./bursts.ts";
import { CongestionControl, type DeliveryMark } from "./congestion.ts";
import {
  type Ack,
  isAcknowledged,
  messageHeaderBytes,
  packetHeaderBytes,
  streamLimits,
  writePacketHeader,
} from "./packets.ts";
import { type DatagramSizes, PathMtu, searchAfterBytesOf } from "./path-mtu.ts";
import { Segmentation, segmentedProbeCount } from "./segmentation.ts";

const tuning = {
  /**
   * Loss detection thresholds. An unacknowledged packet is declared lost in either of these cases:
   *
   * - A packet whose number is at least `packets` higher has been acknowledged.
   * - Any later packet has been acknowledged, and `roundTrips` round trips have passed.
   */
  reordering: { packets: 3, roundTrips: 9 / 8 },
  /**
   * Time to wait for an acknowledgement before sending a probe. The receiver's acknowledgement
   * delay is added on top. The timeout doubles with each unanswered probe.
   */
  probeMs: { initial: 200, min: 5, max: 1000 },
  /**
   * The sender requests an immediate acknowledgement after sending this fraction of the window or
   * this many bytes, whichever is less.
   */
  ackEvery: { window: 1 / 4, bytes: 128 << 10 },
  /**
   * The largest fraction of the congestion window that one packet may fill, so that a single packet
   * does not tie up a slow link for long.
   */
  packetWindow: 1 / 2,
} as const;

/**
 * How a packet's datagrams are passed to the socket: one by one, as one buffer that the kernel
 * splits (segmentation.ts), or as one datagram that IP must not fragment (path-mtu.ts).
 */
export type SendMode = "single" | "segmented" | "mtu-probe";

export type PacketOutput = {
  /** Whether the socket supports the mode "segmented". */
  readonly acceptsSegments: boolean;
  /**
   * A scratch buffer that is large enough for a whole burst. The sender writes each packet at the
   * start of the buffer.
   */
  readonly buffer: Uint8Array;
  readonly send: (packetBytes: number, datagramBytes: number, mode: SendMode) => void;
};

type QueuedMessage = {
  /** Stream offset of the message's header. */
  readonly start: number;
  readonly header: Uint8Array;
  readonly body: Uint8Array;
  readonly queuedAt: Millis;
};

/** A range of stream offsets. `from` is inclusive and `to` is exclusive. */
type Span = { from: number; readonly to: number };

type PacketToSend = Readonly<Span> & {
  readonly datagramBytes: number;
  readonly needsAckNow: boolean;
  readonly maySegment: boolean;
};

type SentPacket = Readonly<Span> & {
  readonly number: number;
  readonly datagramCount: number;
  /** Size of the packet's largest datagram. */
  readonly datagramBytes: number;
  readonly isSegmented: boolean;
  readonly mark: DeliveryMark;
};

/**
 * Sends a stream's messages reliably. Three offsets divide the bytes that it holds:
 *
 *    deliveredOffset      sentOffset     endOffset
 *    | in flight, or lost | unsent       |
 */
export class StreamSender {
  /** The last time that an acknowledgement covered a new packet. */
  acknowledgedAt: Millis = distantPast;
  readonly #congestion: CongestionControl;
  readonly #roundTrip = new RoundTrip();
  readonly #burstSize = new BurstSize();
  readonly #mtu: PathMtu;
  readonly #segmentation: Segmentation;
  readonly #baseDatagramBytes: number;
  /** The messages that have not been fully delivered, in stream order. */
  readonly #messages: QueuedMessage[] = [];
  #deliveredOffset = 0;
  #sentOffset = 0;
  #endOffset = 0;
  /** The unacknowledged packets, sorted by packet number. */
  #inFlight: SentPacket[] = [];
  /** The byte ranges that need to be retransmitted. */
  readonly #lost: Span[] = [];
  #nextNumber: number;
  #highestAcknowledged = 0;
  #latestRoundTripMs = 0;
  /** When the oldest unacknowledged packet below `#highestAcknowledged` will be declared lost. */
  #lossAt: Millis = noDeadline;
  #lastSentAt: Millis = distantPast;
  #unansweredProbes = 0;
  #isSuspended = false;
  #bytesSinceAckRequest = 0;
  /**
   * The time at which the sender began waiting for an acknowledgement. This time is reset whenever
   * an acknowledgement covers a new packet or data is queued after an idle period.
   */
  #waitingSince: Millis = distantPast;

  /** Only tests set `firstNumber`. */
  constructor(sizes: DatagramSizes, initialWindowBytes: number, firstNumber = 1) {
    this.#nextNumber = firstNumber;
    this.#congestion = new CongestionControl(initialWindowBytes, sizes);
    this.#mtu = new PathMtu(sizes);
    this.#segmentation = new Segmentation(searchAfterBytesOf(sizes));
    this.#baseDatagramBytes = sizes.base;
  }

  get highestNumber(): number {
    return this.#nextNumber - 1;
  }

  /** True if the offsets of the queued bytes no longer fit in a packet's header. */
  get isExhausted(): boolean {
    return this.#endOffset > streamLimits.offsetMax;
  }

  get pendingBytes(): number {
    return this.#endOffset - this.#deliveredOffset;
  }

  /**
   * Memory used by queued messages. A message is held in full until all of it has been delivered.
   */
  get heldBytes(): number {
    return this.#endOffset - (this.#messages[0]?.start ?? this.#endOffset);
  }

  get unsentBytes(): number {
    return this.#endOffset - this.#sentOffset;
  }

  /** When the oldest undelivered message was queued, or `noDeadline` if there is none. */
  get pendingSince(): Millis {
    return this.#messages[0]?.queuedAt ?? noDeadline;
  }

  /** Start of the current wait for an acknowledgement, or `noDeadline` if no data is pending. */
  get waitingSince(): Millis {
    return this.pendingBytes === 0 ? noDeadline : this.#waitingSince;
  }

  /** The time within which an acknowledgement normally arrives. */
  get timeoutMs(): number {
    return this.#roundTrip.timeoutMs(tuning.probeMs) + streamLimits.ackDelayMs;
  }

  /** Appends a message to the stream, which owns the body and frees it once it is delivered. */
  enqueue(queuedAt: Millis, code: number, body: Uint8Array): void {
    if (this.pendingBytes === 0) this.#waitingSince = queuedAt;
    this.#isSuspended = false;
    const header = new Uint8Array(messageHeaderBytes);
    header[0] = code;
    writeU32(header, 1, body.length);
    this.#messages.push({ start: this.#endOffset, header, body, queuedAt });
    this.#endOffset += messageHeaderBytes + body.length;
  }

  /**
   * Drops the messages that we have not started to send, and pauses the rest. See
   * `Route.cancelUnsent`.
   */
  cancelUnsent(): void {
    this.#isSuspended = true;
    while ((this.#messages.at(-1)?.start ?? -1) >= this.#sentOffset)
      this.#endOffset = this.#messages.pop()!.start;
  }

  /**
   * Called when a datagram arrives from the other process, which suggests that the path is working
   * again. Resets the probe backoff and resumes sending. Returns true if the sender was backing off
   * or paused.
   */
  onContact(): boolean {
    const hadBackoff = this.#unansweredProbes > 0 || this.#isSuspended;
    this.#isSuspended = false;
    this.#unansweredProbes = 0;
    return hadBackoff;
  }

  /**
   * Processes an acknowledgement. Returns false if it refers to packets or bytes that were never
   * sent.
   */
  onAck(now: Millis, ack: Ack): boolean {
    const highest = ack.ranges[0]!.last;
    if (highest >= this.#nextNumber || ack.offset > this.#sentOffset) return false;
    this.#mtu.onAck(ack);
    this.#segmentation.onAck(ack, this.#sentOffset);
    this.#highestAcknowledged = Math.max(this.#highestAcknowledged, highest);
    this.#onDelivered(ack.offset);
    const remaining: SentPacket[] = [];
    let newest: SentPacket | null = null;
    let bytes = 0;
    for (const packet of this.#inFlight) {
      if (packet.number > highest || !isAcknowledged(ack, packet.number)) remaining.push(packet);
      else {
        newest = packet;
        bytes += packet.to - packet.from;
        this.#record(now, packet, "acknowledged");
      }
    }
    this.#inFlight = remaining;
    if (newest?.number === highest) this.#addRoundTrip(now, newest.mark, ack.delayMs);
    this.#detectLoss(now);
    if (newest === null) return true;
    this.acknowledgedAt = now;
    this.#waitingSince = now;
    this.#congestion.onAcknowledged(now, bytes, newest.mark);
    return true;
  }

  #onDelivered(offset: number): void {
    if (offset <= this.#deliveredOffset) return;
    this.#deliveredOffset = offset;
    const messages = this.#messages;
    let count = 0;
    while (count < messages.length && (messages[count + 1]?.start ?? this.#endOffset) <= offset)
      count += 1;
    for (const { body } of messages.splice(0, count)) freeBytes(body);
  }

  #addRoundTrip(now: Millis, mark: DeliveryMark, delayMs: number): void {
    const ms = Math.max(0, now - mark.sentAt - delayMs);
    this.#latestRoundTripMs = ms;
    this.#roundTrip.addSample(ms);
    this.#congestion.onRoundTrip(now, ms, mark);
  }

  #record(now: Millis, packet: SentPacket, outcome: "acknowledged" | "lost"): void {
    this.#burstSize.record(packet.datagramCount, outcome);
    this.#mtu.record(now, packet.datagramBytes, outcome);
    if (!packet.isSegmented) return;
    if (outcome === "lost") this.#segmentation.onLost(packet.datagramCount, this.#sentOffset);
    else this.#segmentation.onDelivered(packet.datagramCount);
  }

  #detectLoss(now: Millis): void {
    const { packets, roundTrips } = tuning.reordering;
    const roundTripMs = Math.max(this.#latestRoundTripMs, this.#roundTrip.meanMs ?? 0);
    const waitMs = Math.min(tuning.probeMs.max, Math.max(1, roundTrips * roundTripMs));
    this.#lossAt = noDeadline;
    let count = 0;
    for (const packet of this.#inFlight) {
      const overtakenBy = this.#highestAcknowledged - packet.number;
      if (overtakenBy <= 0) break;
      const lossAt = addMs(packet.mark.sentAt, waitMs);
      if (overtakenBy < packets && now < lossAt) {
        this.#lossAt = lossAt;
        break;
      }
      count += 1;
      this.#lost.push({ from: packet.from, to: packet.to });
      this.#congestion.onLost(packet.to - packet.from);
      this.#record(now, packet, "lost");
    }
    if (count > 0) this.#inFlight.splice(0, count);
  }

  /** Sends the packets that are due, as far as the congestion window and pacing allow. */
  flush(now: Millis, output: PacketOutput): void {
    if (this.#isSuspended) return;
    if (now >= this.#lossAt) this.#detectLoss(now);
    const congestion = this.#congestion;
    for (;;) {
      const span = this.#nextSpan();
      const { windowBytes } = congestion;
      if (congestion.inFlightBytes >= windowBytes) break;
      if (span === null) congestion.onNothingToSend();
      if (span === null || now < congestion.nextSendAt) break;
      this.#probePath(now, span, output);
      const { datagramBytes } = this.#mtu;
      const fitting = Math.ceil((tuning.packetWindow * windowBytes) / datagramBytes);
      const count = Math.min(this.#burstSize.datagramCount, fitting);
      const { from } = span;
      const to = Math.min(span.to, from + packetCapacity(datagramBytes, count) - packetHeaderBytes);
      const isRepeated = from < this.#sentOffset;
      if (isRepeated) span.from = to;
      else this.#sentOffset = to;
      this.#bytesSinceAckRequest += to - from;
      const { window, bytes } = tuning.ackEvery;
      const needsAckNow =
        isRepeated || this.#bytesSinceAckRequest >= Math.min(window * windowBytes, bytes);
      // A retransmission is never segmented, so that the offload cannot lose the same bytes twice.
      const maySegment = this.#segmentation.isEnabled && !isRepeated;
      this.#sendPacket(now, { from, to, datagramBytes, needsAckNow, maySegment }, output);
    }
    if (now >= this.#probeAt()) this.#sendProbe(now, output);
  }

  /** Tests whether the path carries larger datagrams and segmented sends, if either test is due. */
  #probePath(now: Millis, next: Span, output: PacketOutput): void {
    this.#mtu.searchIfDue(now, this.#endOffset, (bytes) =>
      this.#sendPadding(bytes, "mtu-probe", output),
    );
    if (!output.acceptsSegments || !this.#segmentation.isProbeDue(this.#sentOffset)) return;
    // The offload gains nothing for short messages, or for the large datagrams of loopback.
    const { datagramBytes } = this.#mtu;
    const canGain =
      next.to - next.from > datagramBytes &&
      segmentedProbeCount * datagramBytes <= segmentLimits.bytesMax;
    if (canGain)
      this.#segmentation.onProbeSent(this.#sendPadding(datagramBytes, "segmented", output));
  }

  /**
   * Returns the next range of bytes to send, or null if there is none. Retransmissions come first.
   */
  #nextSpan(): Span | null {
    for (let span = this.#lost[0]; span !== undefined; span = this.#lost[0]) {
      span.from = Math.max(span.from, this.#deliveredOffset);
      if (span.from < span.to) return span;
      this.#lost.shift();
    }
    const to = Math.min(this.#endOffset, this.#deliveredOffset + streamLimits.windowBytes);
    return this.#sentOffset < to ? { from: this.#sentOffset, to } : null;
  }

  #probeAt(): Millis {
    const { inFlightBytes, windowBytes } = this.#congestion;
    if (this.#sentOffset === this.#deliveredOffset && inFlightBytes < windowBytes)
      return noDeadline;
    const backoffMs = this.timeoutMs * 2 ** Math.min(this.#unansweredProbes, 10);
    return addMs(this.#lastSentAt, Math.min(backoffMs, tuning.probeMs.max));
  }

  /**
   * Sends a one-datagram probe that contains the first undelivered bytes. It ignores the congestion
   * window.
   */
  #sendProbe(now: Millis, output: PacketOutput): void {
    this.#unansweredProbes += 1;
    const datagramBytes = this.#baseDatagramBytes;
    const from = this.#deliveredOffset;
    const capacity = packetCapacity(datagramBytes, 1) - packetHeaderBytes;
    const to = Math.min(this.#sentOffset, from + capacity);
    this.#sendPacket(
      now,
      { from, to, datagramBytes, needsAckNow: true, maySegment: false },
      output,
    );
  }

  #sendPacket(now: Millis, packet: PacketToSend, { buffer, send }: PacketOutput): void {
    const { from, to, datagramBytes, needsAckNow, maySegment } = packet;
    const number = this.#nextNumber++;
    const packetBytes = packetHeaderBytes + to - from;
    writePacketHeader(buffer, { number, offset: from, needsAckNow, isPadding: false });
    this.#copy(from, to, buffer);
    const burstBytes = burstBytesOf(packetBytes, datagramBytes);
    // A packet of one full datagram can share a buffer with its neighbors (joined-datagrams.ts).
    const isSegmented = maySegment && burstBytes >= datagramBytes;
    send(packetBytes, datagramBytes, isSegmented ? "segmented" : "single");
    if (needsAckNow) this.#bytesSinceAckRequest = 0;
    this.#lastSentAt = now;
    this.#inFlight.push({
      from,
      to,
      number,
      datagramCount: datagramCountOf(packetBytes, datagramBytes),
      datagramBytes: Math.min(datagramBytes, burstBytes),
      isSegmented,
      mark: this.#congestion.onSent(now, to - from),
    });
  }

  /** Sends a packet without stream bytes, whose loss delays nothing. Returns its number. */
  #sendPadding(datagramBytes: number, mode: SendMode, { buffer, send }: PacketOutput): number {
    const number = this.#nextNumber++;
    const count = mode === "segmented" ? segmentedProbeCount : 1;
    const packetBytes = packetCapacity(datagramBytes, count);
    buffer.fill(0, 0, packetBytes);
    writePacketHeader(buffer, { number, offset: 0, needsAckNow: true, isPadding: true });
    send(packetBytes, datagramBytes, mode);
    return number;
  }

  /** Copies a range of the stream into `packet`, after the packet header. */
  #copy(from: number, to: number, packet: Uint8Array): void {
    const messages = this.#messages;
    const copyPart = (bytes: Uint8Array, start: number): void => {
      const first = Math.max(from, start);
      const end = Math.min(to, start + bytes.length);
      if (first >= end) return;
      const range = { bytes, from: first - start, to: end - start };
      copyRange(range, packet, packetHeaderBytes + first - from);
    };
    for (let at = this.#indexOf(from); at < messages.length && messages[at]!.start < to; at++) {
      const { start, header, body } = messages[at]!;
      // A freed body would leave the bytes of an earlier packet in its place.
      const end = messages[at + 1]?.start ?? this.#endOffset;
      assert(start + messageHeaderBytes + body.length === end, "a queued body has not been freed");
      copyPart(header, start);
      copyPart(body, start + messageHeaderBytes);
    }
  }

  /** Returns the index of the queued message that contains this stream offset. */
  #indexOf(offset: number): number {
    let low = 0;
    let high = this.#messages.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#messages[middle]!.start <= offset) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /**
   * Returns the time at which `flush` should be called again, unless an acknowledgement arrives
   * first.
   */
  nextDeadline(now: Millis): Millis {
    if (this.#isSuspended) return noDeadline;
    const { inFlightBytes, windowBytes, nextSendAt } = this.#congestion;
    const maySend = inFlightBytes < windowBytes && this.#nextSpan() !== null;
    // Wait at least a millisecond, because timers have no finer resolution.
    const sendAt = maySend ? millis(Math.max(nextSendAt, now + 1)) : noDeadline;
    return minTime(minTime(sendAt, this.#lossAt), this.#probeAt());
  }
}
