/**
 * The single entry point for sending a message of any size. A message that fits in a datagram is
 * normally sent as a single datagram. Larger messages, and messages whose order matters, go through
 * the channel's stream.
 */

import type { Millis } from "../base/ids.ts";
import type { DatagramKind, EncodedMessage } from "./datagram.ts";
import { type Route, smallBatchBytes } from "./stream/status.ts";

/** The size up to which a sender combines large requests or log entries into one message. */
export const largeBatchBytes = 1 << 18;

/** Options for `Routes`. `To` is the type of a destination. */
type RoutesOptions<To> = {
  /** Maximum size of a message body that fits in one datagram. */
  readonly bodyBytesMax: number;
  readonly routeTo: (to: To) => Route;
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
};

export class Routes<To> {
  /** A change applies to the messages that are sent from then on. */
  bodyBytesMax: number;
  readonly routeTo: (to: To) => Route;
  readonly #emit: RoutesOptions<To>["emit"];
  #streamed: (EncodedMessage & { readonly to: To; readonly usesReserve: boolean })[] = [];

  constructor(options: RoutesOptions<To>) {
    this.bodyBytesMax = options.bodyBytesMax;
    this.routeTo = options.routeTo;
    this.#emit = options.emit;
  }

  /**
   * Sends a message, and takes ownership of `body`.
   *
   * A small message is normally sent immediately. However, if `inOrder` is set, the message is
   * queued behind earlier messages. For `usesReserve`, see `DatagramToSend`.
   */
  send(to: To, kind: DatagramKind, body: Uint8Array, inOrder = false, usesReserve = false): void {
    if (inOrder || body.length > this.bodyBytesMax)
      this.#streamed.push({ to, kind, body, usesReserve });
    else this.#emit(to, kind, body);
  }

  /**
   * Returns the batch size in bytes to use for small requests or responses. A batch may normally
   * exceed one datagram, because one streamed batch is cheaper than several datagrams. However, if
   * the stream has a backlog, a streamed batch would wait behind large messages. Batches are then
   * limited to one datagram, so that they bypass the stream.
   */
  batchBytesTo(to: To): number {
    const { bodyBytesMax } = this;
    return this.routeTo(to).unsentBytes > 0
      ? bodyBytesMax
      : Math.max(bodyBytesMax, smallBatchBytes);
  }

  /** Returns how many bytes of the send window are taken up by undelivered messages. */
  pendingBytesTo(to: To): number {
    return this.routeTo(to).pendingBytes;
  }

  cancel(to: To): void {
    this.routeTo(to).cancelUnsent();
  }

  /**
   * Emits the streamed messages. Call this at the end of a turn, so that large messages do not delay
   * small ones.
   */
  flush(now: Millis): void {
    if (this.#streamed.length === 0) return;
    for (const { to, kind, body, usesReserve } of this.#streamed)
      this.#emit(to, kind, body, now, usesReserve);
    this.#streamed = [];
  }
}
