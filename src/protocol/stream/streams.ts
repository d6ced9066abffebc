/**
 * Manages the timers and memory limits for all of a process's streams. A stream delivers one
 * channel's messages exactly once and in order, as fast as the path allows. When the channel
 * closes, the stream closes with it and any undelivered messages are lost.
 *
 * All of a node's client streams share one memory limit, in addition to each stream's own. At the
 * shared limit, the node closes a stalled client's channel after only 1 s, but can still send 16
 * KiB to each client. A reply to a read in the log may exceed both limits by as much again, because
 * a retry could see later writes.
 */

import { addMs, distantPast, type Millis, minTime, noDeadline } from "../../base/ids.ts";
import { codeOfKind, type DatagramKind, type DatagramToSend } from "../datagram.ts";
import { decodeAck, encodeAck, readPacketHeader, streamLimits } from "./packets.ts";
import type { DatagramSizes } from "./path-mtu.ts";
import { type OnMessage, StreamReceiver } from "./receiver.ts";
import { type SendMode, StreamSender } from "./sender.ts";
import { type Route, smallBatchBytes, unusedStreams } from "./status.ts";

export const streamBudgets = {
  /**
   * The number of bytes that may be sent in the first round trip, before anything is known about
   * the path. Channels between servers get a larger window, because all later writes have to wait
   * while a large log entry is being sent. These channels are also few and long-lived.
   */
  initialWindowBytes: { peer: 512 << 10, client: 128 << 10 },
  /**
   * Memory limit for all client streams combined, in each direction. A node with little memory uses
   * a lower limit.
   */
  clientBytesMax: 64 << 20,
  /**
   * A channel is closed if its stream waits this long for an acknowledgement, or for the rest of an
   * incoming message.
   */
  silenceMsMax: 10_000,
  /**
   * Replaces `silenceMsMax` for client streams once their memory limit (`clientBytesMax`) has been
   * reached, so that stalled clients are disconnected sooner.
   */
  crowdedSilenceMsMax: 1000,
  crowdedCheckMs: 100,
} as const;

export type StreamHost<Channel> = {
  readonly sizes: DatagramSizes;
  readonly acceptsSegments: boolean;
  /** Overrides `streamBudgets.clientBytesMax`. */
  readonly clientBytesMax?: number | undefined;
  /** Encrypts and sends a packet. `packet` is valid only during the call. */
  readonly sendPacket: (
    channel: Channel,
    packet: Uint8Array,
    datagrams: { readonly datagramBytes: number; readonly mode: SendMode },
  ) => void;
  readonly sendAck: (channel: Channel, ack: Uint8Array) => void;
  /** Called when a stream cannot continue. The host must close the channel and call `remove`. */
  readonly onFailed: (channel: Channel) => void;
};

export class Stream<Channel> implements Route {
  readonly windowBytes: number;
  readonly channel: Channel;
  readonly group: "peer" | "client";
  readonly sender: StreamSender;
  readonly receiver = new StreamReceiver();
  /** This stream's current contribution to the memory totals in `Streams`. */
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

  get unacknowledgedSince(): Millis {
    return this.sender.waitingSince;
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

  /**
   * The time at which the stream began waiting for an acknowledgement or for missing incoming
   * bytes. If the stream is waiting for both, returns the earlier time. If it is not waiting at
   * all, returns `noDeadline`.
   */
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

/**
 * The streams of all channels in a process. Call `flush` after any other method, and again at
 * `nextDeadline`.
 */
export class Streams<Channel> {
  /** When `flush` must be called next. It may be earlier than strictly necessary. */
  nextDeadline: Millis = noDeadline;
  readonly #host: StreamHost<Channel>;
  /** The streams that have a pending deadline. */
  readonly #waiting = new Set<Stream<Channel>>();
  /** The streams that the next `flush` visits regardless of their deadlines. */
  #changed: Stream<Channel>[] = [];
  readonly #clientBytes = { pending: 0, held: 0 };
  readonly #clientBytesMax: number;
  #nextCrowdedCheckAt: Millis = distantPast;
  #packetBuffer: Uint8Array | null = null;

  constructor(host: StreamHost<Channel>) {
    this.#host = host;
    this.#clientBytesMax = host.clientBytesMax ?? streamBudgets.clientBytesMax;
  }

  create(
    channel: Channel,
    group: "peer" | "client",
    sizes: DatagramSizes = this.#host.sizes,
  ): Stream<Channel> {
    return new Stream(channel, group, sizes);
  }

  /**
   * Queues a message on a stream. Returns false if that would exceed a size or memory limit. The
   * stream owns the body from now on.
   */
  enqueue(
    stream: Stream<Channel>,
    message: Pick<DatagramToSend, "kind" | "body" | "usesReserve"> & { readonly at: Millis },
  ): boolean {
    const { kind, body, at, usesReserve } = message;
    const { group, sender } = stream;
    const factor = usesReserve === true ? streamLimits.reserveFactor : 1;
    // A stream with little queued data is exempt from the memory limit that all clients share. That
    // way, slow readers cannot block other clients' small responses and events.
    const isShared = group === "client" && sender.heldBytes + body.length > smallBatchBytes;
    const isFull =
      body.length > streamLimits.messageBytesMax ||
      sender.pendingBytes + body.length > factor * streamLimits.pendingBytesMax[group] ||
      (isShared &&
        this.#clientBytes.pending >= factor * this.#clientBytesMax &&
        !this.#makeRoom(at, "pending", stream));
    if (isFull) return false;
    sender.enqueue(at, codeOfKind(kind), body);
    this.#onChanged(stream);
    return true;
  }

  /** Processes a received packet and takes ownership of its buffer. */
  onPacket(now: Millis, stream: Stream<Channel>, packet: Uint8Array, onMessage: OnMessage): void {
    const { receiver } = stream;
    const header = readPacketHeader(packet, receiver.highestNumber);
    if (header === null) return this.#host.onFailed(stream.channel);
    // Always accept a packet that continues a partially received message, because the message's
    // memory is freed once the message is complete. Any other packet is safe to drop, since the
    // sender will retransmit it.
    const isContinued = receiver.heldBytes > 0 && receiver.isInOrder(header);
    const isClientStream = stream.group === "client";
    if (!isContinued && isClientStream && !this.#makeRoom(now, "held", stream)) return;
    const isValid = receiver.onPacket(now, header, packet, onMessage);
    // A packet that completes one message can also start a larger message and thereby increase
    // memory use. If that increase takes the client streams above twice their memory limit, close
    // this client's channel.
    const growth = receiver.heldBytes - stream.counted.heldBytes;
    const isExcessive =
      isClientStream && growth > 0 && this.#clientBytes.held + growth > 2 * this.#clientBytesMax;
    if (isValid && !isExcessive) this.#onChanged(stream);
    else this.#host.onFailed(stream.channel);
  }

  /**
   * Returns true if the client streams are below their shared memory limit. If the limit has been
   * reached, this method first tries to free memory by closing the channels of stalled clients.
   */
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

  /**
   * Makes all delayed acknowledgements due immediately. Call this method before the process exits.
   * Otherwise the remote senders would hold on to their last messages and keep probing.
   */
  expediteAcks(now: Millis): void {
    for (const stream of this.#waiting) {
      stream.receiver.hurry(now);
      this.#onChanged(stream);
    }
  }

  onAck(now: Millis, stream: Stream<Channel>, body: Uint8Array): void {
    const ack = decodeAck(body, stream.sender.highestNumber);
    if (ack !== null && stream.sender.onAck(now, ack)) this.#onChanged(stream);
    else this.#host.onFailed(stream.channel);
  }

  /**
   * Notifies a stream that a datagram arrived on its channel. When a network partition heals, the
   * stream can then resume without waiting out its backoff.
   */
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
    if (now >= failsAt || sender.isExhausted) return host.onFailed(channel);
    const ack = receiver.takeAck(now);
    if (ack !== null) host.sendAck(channel, encodeAck(ack));
    let sendAt = noDeadline;
    if (sender.pendingBytes > 0) {
      this.#packetBuffer ??= new Uint8Array(1 << 16);
      const buffer = this.#packetBuffer;
      sender.flush(now, {
        acceptsSegments: host.acceptsSegments,
        buffer,
        send: (packetBytes, datagramBytes, mode) =>
          host.sendPacket(channel, buffer.subarray(0, packetBytes), { datagramBytes, mode }),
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
