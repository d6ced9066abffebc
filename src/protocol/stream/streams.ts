/**
 * The streams of all channels of a process: their timers, and the limits of their memory. A stream delivers the messages of
 * one channel once and in order, at the speed of the path. It ends with its channel, and its undelivered messages are lost.
 */

import { addMs, distantPast, type Millis, minTime, noDeadline } from "../../base/ids.ts";
import { codeOfKind, type DatagramKind } from "../datagram.ts";
import { basicFeatures, type PeerFeatures } from "../peer-features.ts";
import { decodeAck, encodeAck, readPacketHeader, streamLimits } from "./packets.ts";
import type { DatagramSizes } from "./path-mtu.ts";
import { type OnMessage, StreamReceiver } from "./receiver.ts";
import { StreamSender } from "./sender.ts";
import { idleRoute, type Route, smallBatchBytes } from "./status.ts";

export const streamBudgets = {
  /**
   * Sent in the first round trip, before anything is known about the path. Channels between servers are few and last long,
   * and every write waits behind a large entry, so they begin faster.
   */
  initialWindowBytes: { peer: 512 << 10, client: 128 << 10 },
  /** Undelivered messages of one stream. A further one is dropped. */
  pendingBytesMax: { peer: 16 << 20, client: 8 << 20 },
  /** Of all streams between clients and servers together, in each direction. A node with little memory has less. */
  clientBytesMax: 64 << 20,
  /** A channel is closed if its sender gets no acknowledgement for this time, or the rest of a message does not arrive. */
  silenceMsMax: 10_000,
  /** If `clientBytesMax` is reached, this time is enough. */
  crowdedSilenceMsMax: 1000,
  crowdedCheckMs: 100,
} as const;

export type StreamHost<Channel> = {
  readonly sizes: DatagramSizes;
  /** Default: the value in `streamBudgets`. */
  readonly clientBytesMax?: number | undefined;
  /** `packet` is valid only during the call. */
  readonly sendPacket: (
    channel: Channel,
    packet: Uint8Array,
    datagrams: { readonly datagramBytes: number; readonly isMtuProbe: boolean },
  ) => void;
  readonly sendAck: (channel: Channel, ack: Uint8Array) => void;
  /** The stream cannot continue. The host closes the channel, and calls `remove`. */
  readonly onFailed: (channel: Channel) => void;
};

/** The other half of `pendingBytesMax` is for the last message, and for those that no window limits. */
export const unusedStreams = {
  peer: idleRoute(streamBudgets.pendingBytesMax.peer / 2),
  client: idleRoute(streamBudgets.pendingBytesMax.client / 2),
} as const;

export class Stream<Channel> implements Route {
  features: PeerFeatures = basicFeatures;
  readonly keepsOrder = true;
  readonly messageBytesMax = streamLimits.messageBytesMax;
  readonly wholeBytesMax = streamLimits.messageBytesMax;
  readonly windowBytes: number;
  readonly channel: Channel;
  readonly group: "peer" | "client";
  readonly sender: StreamSender;
  readonly receiver = new StreamReceiver();
  /** What `Streams` has counted of its memory. */
  readonly counted = { pendingBytes: 0, heldBytes: 0 };
  dueAt: Millis = noDeadline;

  constructor(channel: Channel, group: "peer" | "client", sizes: DatagramSizes) {
    this.channel = channel;
    this.group = group;
    this.windowBytes = unusedStreams[group].windowBytes;
    this.sender = new StreamSender(sizes, streamBudgets.initialWindowBytes[group]);
  }

  get pendingBytes(): number {
    return this.sender.pendingBytes;
  }

  get unsentBytes(): number {
    return this.sender.unsentBytes;
  }

  get pendingSince(): Millis {
    return this.sender.pendingSince;
  }

  get acknowledgedAt(): Millis {
    return this.sender.acknowledgedAt;
  }

  get receivedAt(): Millis {
    return this.receiver.receivedAt;
  }

  get receivingBytes(): number {
    return this.receiver.currentBytes;
  }

  get timeoutMs(): number {
    return this.sender.timeoutMs;
  }

  /** Since when one of its halves waits in vain. */
  get silentSince(): Millis {
    const { sender, receiver } = this;
    return minTime(sender.waitingSince, receiver.heldBytes > 0 ? receiver.receivedAt : noDeadline);
  }

  mayBeReceiving(kind: DatagramKind): boolean {
    const { currentCode } = this.receiver;
    return currentCode === null || currentCode === codeOfKind(kind);
  }

  cancelUnsent(): void {
    this.sender.cancelUnsent();
  }
}

/** After any call, call `flush`. Call it also at `nextDeadline`. */
export class Streams<Channel> {
  /** May be earlier than necessary. */
  nextDeadline: Millis = noDeadline;
  readonly #host: StreamHost<Channel>;
  /** The streams with a deadline. */
  readonly #waiting = new Set<Stream<Channel>>();
  /** The streams that the next `flush` visits in any case. */
  #changed: Stream<Channel>[] = [];
  readonly #clientBytes = { pending: 0, held: 0 };
  readonly #clientBytesMax: number;
  #nextCrowdedCheckAt: Millis = distantPast;
  #packetBuffer: Uint8Array | null = null;

  constructor(host: StreamHost<Channel>) {
    this.#host = host;
    this.#clientBytesMax = host.clientBytesMax ?? streamBudgets.clientBytesMax;
  }

  create(channel: Channel, group: "peer" | "client"): Stream<Channel> {
    return new Stream(channel, group, this.#host.sizes);
  }

  /** Returns false if there is no room. The body is not copied. */
  enqueue(
    stream: Stream<Channel>,
    message: { readonly kind: DatagramKind; readonly body: Uint8Array; readonly at: Millis },
  ): boolean {
    const { kind, body, at } = message;
    const { group, sender } = stream;
    // Clients that read slowly must not stop the small responses and events of other clients.
    const isShared = group === "client" && sender.heldBytes + body.length > smallBatchBytes;
    const isFull =
      body.length > streamLimits.messageBytesMax ||
      sender.pendingBytes + body.length > streamBudgets.pendingBytesMax[group] ||
      (isShared && !this.#makeRoom(at, "pending", stream));
    if (isFull) return false;
    sender.enqueue(at, codeOfKind(kind), body);
    this.#onChanged(stream);
    return true;
  }

  /** Keeps or frees `packet`. */
  onPacket(now: Millis, stream: Stream<Channel>, packet: Uint8Array, onMessage: OnMessage): void {
    const { receiver } = stream;
    const header = readPacketHeader(packet);
    if (header === null) return this.#host.onFailed(stream.channel);
    // A message that has begun can always be completed, which frees its memory. Other packets come again.
    const isContinued = receiver.heldBytes > 0 && receiver.isInOrder(header);
    const isOfClient = stream.group === "client";
    if (!isContinued && isOfClient && !this.#makeRoom(now, "held", stream)) return;
    const isValid = receiver.onPacket(now, header, packet, onMessage);
    // The packet that completes a message can begin a larger one.
    const growth = receiver.heldBytes - stream.counted.heldBytes;
    const isExcessive =
      isOfClient && growth > 0 && this.#clientBytes.held + growth > 2 * this.#clientBytesMax;
    if (isValid && !isExcessive) this.#onChanged(stream);
    else this.#host.onFailed(stream.channel);
  }

  /** At the limit for all clients, closes the channels of those that are silent. Returns whether there is room. */
  #makeRoom(now: Millis, direction: "pending" | "held", except: Stream<Channel>): boolean {
    const hasRoom = (): boolean => this.#clientBytes[direction] < this.#clientBytesMax;
    if (hasRoom() || now < this.#nextCrowdedCheckAt) return hasRoom();
    this.#nextCrowdedCheckAt = addMs(now, streamBudgets.crowdedCheckMs);
    for (const stream of this.#waiting) {
      const isStalled = now >= addMs(stream.silentSince, streamBudgets.crowdedSilenceMsMax);
      if (stream !== except && stream.group === "client" && isStalled)
        this.#host.onFailed(stream.channel);
    }
    return hasRoom();
  }

  /** Call this before the process ends, or the senders keep their last messages and probe. */
  hurryAcks(now: Millis): void {
    for (const stream of this.#waiting) {
      stream.receiver.hurry(now);
      this.#onChanged(stream);
    }
  }

  onAck(now: Millis, stream: Stream<Channel>, body: Uint8Array): void {
    const ack = decodeAck(body);
    if (ack !== null && stream.sender.onAck(now, ack)) this.#onChanged(stream);
    else this.#host.onFailed(stream.channel);
  }

  /** A datagram has arrived in the channel. After a partition, the stream continues without waiting for its backoff. */
  onContact(stream: Stream<Channel>): void {
    if (stream.sender.onContact()) this.#onChanged(stream);
  }

  remove(stream: Stream<Channel>): void {
    this.#count(stream, 0, 0);
    this.#waiting.delete(stream);
    this.#changed = this.#changed.filter((other) => other !== stream);
  }

  #onChanged(stream: Stream<Channel>): void {
    this.#count(stream, stream.sender.heldBytes, stream.receiver.heldBytes);
    if (this.#changed.at(-1) !== stream) this.#changed.push(stream);
  }

  #count({ group, counted }: Stream<Channel>, pendingBytes: number, heldBytes: number): void {
    if (group === "peer") return;
    this.#clientBytes.pending += pendingBytes - counted.pendingBytes;
    this.#clientBytes.held += heldBytes - counted.heldBytes;
    counted.pendingBytes = pendingBytes;
    counted.heldBytes = heldBytes;
  }

  /** Sends the packets and acknowledgements that are due. */
  flush(now: Millis): void {
    while (this.#changed.length > 0) this.#flushOne(now, this.#changed.pop()!);
    if (now < this.nextDeadline) return;
    this.nextDeadline = noDeadline;
    for (const stream of this.#waiting) {
      if (now >= stream.dueAt) this.#flushOne(now, stream);
      else this.nextDeadline = minTime(this.nextDeadline, stream.dueAt);
    }
  }

  #flushOne(now: Millis, stream: Stream<Channel>): void {
    const { channel, sender, receiver } = stream;
    const host = this.#host;
    const failsAt = addMs(stream.silentSince, streamBudgets.silenceMsMax);
    if (now >= failsAt) return host.onFailed(channel);
    const ack = receiver.takeAck(now);
    if (ack !== null) host.sendAck(channel, encodeAck(ack));
    let sendAt = noDeadline;
    if (sender.pendingBytes > 0) {
      this.#packetBuffer ??= new Uint8Array(1 << 16);
      const buffer = this.#packetBuffer;
      sender.flush(now, {
        buffer,
        send: (packetBytes, datagramBytes, isMtuProbe) =>
          host.sendPacket(channel, buffer.subarray(0, packetBytes), { datagramBytes, isMtuProbe }),
      });
      sendAt = sender.nextDeadline(now);
    }
    this.#count(stream, sender.heldBytes, receiver.heldBytes);
    stream.dueAt = minTime(minTime(sendAt, receiver.ackAt), failsAt);
    if (stream.dueAt === noDeadline) this.#waiting.delete(stream);
    else this.#waiting.add(stream);
    this.nextDeadline = minTime(this.nextDeadline, stream.dueAt);
  }
}
