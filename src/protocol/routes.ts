/**
 * The one way to send a message of any size. A message that fits travels as a datagram. A larger one, or one whose order matters, goes
 * through the stream of its channel. If there is no stream, a large message is split into chunks (reliable-transfer.ts).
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

/** Senders give a message in chunks about this size, so each one counts as that much of the window. */
export const splitMessageBytes = 1 << 18;

/** `Key` identifies the destination `To` while chunks are sent to it. */
type RoutesOptions<To, Key> = {
  readonly group: DatagramGroup;
  /** Maximum size of a message that fits one datagram. */
  readonly bodyBytesMax: number;
  readonly random: Random;
  readonly keyOf: (to: To) => Key;
  readonly destinationOf: (key: Key) => To;
  readonly streamTo: (to: To) => ReturnType<StreamTo>;
  /** Adds the message to the output of the turn. See `DatagramToSend`. */
  readonly emit: (to: To, kind: DatagramKind, body: Uint8Array, streamedAt?: Millis) => void;
  /** Messages in chunks per destination; further ones are refused. Default: the limits of `ReliableTransfer`. */
  readonly splitMessagesMax?: number;
  readonly onSplit?: (isAccepted: boolean) => void;
};

export class Routes<To, Key extends string | number> {
  readonly #options: RoutesOptions<To, Key>;
  readonly #transfers: ReliableTransfer<Key>;
  readonly #withoutChannel: Route;
  readonly #toFirstRelease: Route;
  #streamed: TransferDatagram<To>[] = [];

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

  routeTo(to: To): Route {
    const stream = this.#options.streamTo(to);
    return stream === "first-release" ? this.#toFirstRelease : (stream ?? this.#withoutChannel);
  }

  /**
   * Returns false if the message is dropped, because too many wait. `inOrder`: a small message also waits behind the earlier
   * ones, if the route keeps the order. The body must never change.
   */
  send(to: To, kind: DatagramKind, body: Uint8Array, inOrder = false): boolean {
    const options = this.#options;
    const fits = body.length <= options.bodyBytesMax;
    if ((inOrder || !fits) && this.routeTo(to).keepsOrder) this.#streamed.push({ to, kind, body });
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
   * The size of the batches in which small requests or responses travel. One batch in the stream costs less than several
   * datagrams. But small messages must not wait behind large ones, so they use datagrams while the stream has a backlog.
   */
  batchBytesTo(to: To): number {
    const { bodyBytesMax } = this.#options;
    const { wholeBytesMax, unsentBytes } = this.routeTo(to);
    if (unsentBytes > 0) return bodyBytesMax;
    return Math.max(bodyBytesMax, Math.min(wholeBytesMax, smallBatchBytes));
  }

  /** The part of the window that messages on their way use. */
  pendingBytesTo(to: To): number {
    const splitCount = this.#transfers.pendingTo(this.#options.keyOf(to));
    return this.routeTo(to).pendingBytes + splitCount * splitMessageBytes;
  }

  cancel(to: To): void {
    this.#transfers.cancelAllTo(this.#options.keyOf(to));
    this.routeTo(to).cancelUnsent();
  }

  receive(from: To, message: TransferMessage, now: Millis): ReceiveResult {
    // The key of a client is a new string.
    if (!this.#transfers.isTransferKind(message.kind)) return { kind: "message", message };
    return this.#transfers.receive(this.#options.keyOf(from), message, now);
  }

  /** Emits chunks and streamed messages. Called at the end of a turn, so that they do not delay small messages. */
  flush(now: Millis): void {
    const chunks = this.#transfers.drainDatagrams(now);
    if (chunks.length > 0 || this.#streamed.length > 0) this.#emitLarge(chunks, now);
  }

  #emitLarge(chunks: readonly TransferDatagram<Key>[], now: Millis): void {
    const { emit, destinationOf } = this.#options;
    for (const { to, kind, body } of chunks) emit(destinationOf(to), kind, body);
    for (const { to, kind, body } of this.#streamed) emit(to, kind, body, now);
    this.#streamed = [];
  }

  nextDeadline(): Millis {
    return this.#transfers.nextDeadline();
  }
}
