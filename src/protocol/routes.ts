/**
 * The single entry point for sending a message of any size. A message that fits in a datagram is
 * normally sent as a single datagram. Larger messages, and messages whose order matters, go through
 * the channel's stream. If the channel has no stream, a large message is split into chunks
 * (reliable-transfer.ts).
 */

import type { Millis } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { DatagramGroup, DatagramKind } from "./datagram.ts";
import { firstReleaseFeatures } from "./peer-features.ts";
import {
  type ReceiveResult,
  ReliableTransfer,
  type TransferDatagram,
  type TransferMessage,
  transferLimits,
} from "./reliable-transfer.ts";
import { idleRoute, type Route, type StreamTo, smallBatchBytes } from "./stream/status.ts";

/**
 * The preferred size of a message that has to be sent in chunks. Senders try to build messages of
 * about this size, and flow control counts every chunked message as this many bytes.
 */
export const splitMessageBytes = 1 << 18;

/**
 * Options for `Routes`. `To` is the type of a destination, and `Key` is the map key that stands for
 * a destination during a chunked transfer.
 */
type RoutesOptions<To, Key> = {
  readonly group: DatagramGroup;
  /** Maximum size of a message body that fits in one datagram. */
  readonly bodyBytesMax: number;
  readonly random: Random;
  readonly keyOf: (to: To) => Key;
  readonly destinationOf: (key: Key) => To;
  readonly streamTo: (to: To) => ReturnType<StreamTo>;
  /**
   * Queues a message to be sent with the current batch of datagrams. See `DatagramToSend` for the
   * parameters.
   */
  readonly emit: (
    to: To,
    kind: DatagramKind,
    body: Uint8Array,
    streamedAt?: Millis,
    usesReserve?: boolean,
  ) => void;
  /**
   * Maximum number of chunked messages pending per destination. Further ones are rejected. By
   * default, only the limits of `ReliableTransfer` apply.
   */
  readonly splitMessagesMax?: number;
  readonly onSplit?: (isAccepted: boolean) => void;
};

export class Routes<To, Key extends string | number> {
  #options: RoutesOptions<To, Key>;
  readonly #transfers: ReliableTransfer<Key>;
  #withoutChannel: Route;
  #toFirstRelease: Route;
  #streamed: (TransferDatagram<To> & { readonly usesReserve: boolean })[] = [];

  constructor(options: RoutesOptions<To, Key>) {
    const { group, bodyBytesMax, random } = options;
    this.#options = options;
    this.#transfers = new ReliableTransfer({ group, chunkBodyBytes: bodyBytesMax, random });
    this.#withoutChannel = {
      ...idleRoute(4 * splitMessageBytes),
      keepsOrder: false,
      wholeBytesMax: bodyBytesMax,
    };
    const messageBytesMax = transferLimits.firstReleaseBytesMax;
    this.#toFirstRelease = {
      ...this.#withoutChannel,
      features: firstReleaseFeatures,
      messageBytesMax,
    };
  }

  /** Changes the size of a datagram's body for the messages that are sent from now on. */
  setBodyBytesMax(bodyBytesMax: number): void {
    this.#options = { ...this.#options, bodyBytesMax };
    this.#transfers.setChunkBodyBytes(bodyBytesMax);
    this.#withoutChannel = { ...this.#withoutChannel, wholeBytesMax: bodyBytesMax };
    this.#toFirstRelease = { ...this.#toFirstRelease, wholeBytesMax: bodyBytesMax };
  }

  routeTo(to: To): Route {
    const stream = this.#options.streamTo(to);
    return stream === "first-release" ? this.#toFirstRelease : (stream ?? this.#withoutChannel);
  }

  /** Returns true if a channel to `to` is open, and its handshake did not announce streams. */
  isFirstRelease(to: To): boolean {
    return this.#options.streamTo(to) === "first-release";
  }

  /**
   * Sends a message. Returns false if the message was dropped because too many messages are already
   * queued. `body` must never be modified afterwards.
   *
   * A small message is normally sent immediately. However, if `inOrder` is set and the route
   * preserves order, the message is queued behind earlier messages. For `usesReserve`, see
   * `DatagramToSend`.
   */
  send(
    to: To,
    kind: DatagramKind,
    body: Uint8Array,
    inOrder = false,
    usesReserve = false,
  ): boolean {
    const options = this.#options;
    const fits = body.length <= options.bodyBytesMax;
    if ((inOrder || !fits) && this.routeTo(to).keepsOrder)
      this.#streamed.push({ to, kind, body, usesReserve });
    else if (fits) options.emit(to, kind, body);
    else {
      const key = options.keyOf(to);
      const isAccepted =
        this.#transfers.pendingTo(key) !== options.splitMessagesMax &&
        this.#transfers.enqueue(key, { kind, body }) === "queued";
      options.onSplit?.(isAccepted);
      return isAccepted;
    }
    return true;
  }

  /**
   * Returns the batch size in bytes to use for small requests or responses. A batch may normally
   * exceed one datagram, because one streamed batch is cheaper than several datagrams. However, if
   * the stream has a backlog, a streamed batch would wait behind large messages. Batches are then
   * limited to one datagram, so that they bypass the stream.
   */
  batchBytesTo(to: To): number {
    const { bodyBytesMax } = this.#options;
    const { wholeBytesMax, unsentBytes } = this.routeTo(to);
    if (unsentBytes > 0) return bodyBytesMax;
    return Math.max(bodyBytesMax, Math.min(wholeBytesMax, smallBatchBytes));
  }

  /** Returns how many bytes of the send window are taken up by undelivered messages. */
  pendingBytesTo(to: To): number {
    const splitCount = this.#transfers.pendingTo(this.#options.keyOf(to));
    return this.routeTo(to).pendingBytes + splitCount * splitMessageBytes;
  }

  cancel(to: To): void {
    this.#transfers.cancelAllTo(this.#options.keyOf(to));
    this.routeTo(to).cancelUnsent();
  }

  receive(from: To, message: TransferMessage, now: Millis): ReceiveResult {
    // Return early if the message is not part of a chunked transfer. This avoids calling `keyOf`,
    // which allocates a string if the sender is a client.
    if (!this.#transfers.isTransferKind(message.kind)) return { kind: "message", message };
    return this.#transfers.receive(this.#options.keyOf(from), message, now);
  }

  /**
   * Emits the pending chunks and streamed messages. Call this at the end of a turn, so that large
   * transfers do not delay small messages.
   */
  flush(now: Millis): void {
    const chunks = this.#transfers.drainDatagrams(now);
    if (chunks.length > 0 || this.#streamed.length > 0) this.#emitLarge(chunks, now);
  }

  #emitLarge(chunks: readonly TransferDatagram<Key>[], now: Millis): void {
    const { emit, destinationOf } = this.#options;
    for (const { to, kind, body } of chunks) emit(destinationOf(to), kind, body);
    for (const { to, kind, body, usesReserve } of this.#streamed)
      emit(to, kind, body, now, usesReserve);
    this.#streamed = [];
  }

  nextDeadline(): Millis {
    return this.#transfers.nextDeadline();
  }
}
